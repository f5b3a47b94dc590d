package clients

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
	leaf "github.com/quorate/quorate/natsbus/hub"
)

const shownStores = `<tr role="row" data-key="([^"]*)"`

// TestUsage: every node reports what sleeping stores hold and what is stuck, even for stores of which it has
// no replica, and even after a restart. The console stays usable without a majority.
func TestUsage(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := e2e.NewSleepers(t, testcluster.Start(t, 3, e2e.SleepSoon...))
		began := time.Now().Truncate(time.Second)
		s.Create("-calm", api.StoreOptions{Description: markup})
		s.Create("far", api.StoreOptions{Nodes: "n3"})
		s.FailTwoOfThree(s.Create("t-failing", api.StoreOptions{}))
		mail := s.Create("t-parked", api.StoreOptions{}).Subscription("mail")
		s.Must(mail.Create(e2e.Patiently(t), api.SubscriptionConfig{}))
		s.Must(mail.Fetch(e2e.Patiently(t), 1, time.Second))
		s.Must(mail.Nack(e2e.Patiently(t), api.SubscriptionNackRequest{Positions: []uint64{1}, Park: true}))
		s.Must(s.WithFollower("t-owes").EraseStream(e2e.Patiently(t), "s", api.EraseRequest{}))
		s.Create("gone", api.StoreOptions{})
		s.Must(s.Cl.DeleteStore(e2e.Patiently(t), "gone", api.ConfigDeleteRequest{}))
		stores := []string{"t-owes", "t-parked", "t-failing", "-calm", "far"}
		s.Asleep(stores[:4]...)
		s.Closed("far")
		s.RestartEach(s.Nodes[:1], func(*testcluster.Node) {})

		v := e2e.NewVisitor(t, s.Nodes[0])
		s.SleepThrough("looking at usage", func() {
			for _, n := range s.Nodes {
				res, err := client.New(s.At(n)).Usage(e2e.Patiently(t), api.UsageRequest{Sort: api.SortTrouble})
				s.Must(res, err)
				var got []string
				for _, u := range res.Stores {
					got = append(got, fmt.Sprint(u.Store, " ", u.Parked, u.Failing, u.Troubles))
					if u.Events == 0 || u.Bytes == 0 || u.Unsure ||
						u.Store != "t-owes" && (u.LastWrite.Before(began) || u.LastWrite.After(time.Now())) {
						t.Errorf("%s reports %+v", n.Name, u)
					}
				}
				if want := []string{
					"t-owes 0 0 [{owes_erasure crm}]", "t-parked 1 0 [{parked mail}]", "t-failing 0 2 [{failing mail}]",
					"-calm 0 0 []", "far 0 0 []",
				}; !slices.Equal(got, want) {
					t.Errorf("%s reports %q", n.Name, got)
				}
			}
			s.Prints("store list --usage t-* --sort events --limit 1", 0, "TROUBLE t-failing 4 ",
				"failing (mail) 3 stores", "3 in trouble")
			s.Prints("store list --usage --csv",
				0, "store,events,bytes,last_write,lag,lag_of,parked,failing,troubles,unsure '-calm,1,",
				"Z,0,,1,0,parked,false")
			s.Prints("store list --usage far --json", 0, `[{"store":"far","events":1,"bytes":`)
			s.Prints("store list --sort lag", 2, "--sort needs --usage")
			s.Prints("store list --usage --csv --json", 2, "not both")
			v.EventuallySees("", "The cluster is well")
			page := v.Sees("",
				"3 stores are in trouble: 1 owing an erasure, 1 with parked events, 1 with failing events",
				"t-parked mail: parked", "onerror")
			if got := captures(shownStores, page); !slices.Equal(got, stores) || strings.Contains(page, "<img") ||
				!strings.Contains(page, `href="subscription?store=t-parked&amp;name=mail"`) {
				t.Errorf("the first page has %v:\n%s", got, page[strings.Index(page, "<main"):])
			}
			for query, want := range map[string]string{
				"?q=T-&sort=events": "t-failing t-owes t-parked", "?q=t*d": "t-parked",
				"?after=t-failing": "t-owes t-parked", "?sort=name&reverse=yes&after=t-failing": "far -calm",
			} {
				if got := strings.Join(captures(shownStores, v.Sees(query)), " "); got != want {
					t.Errorf("%s has %q, want %q", query, got, want)
				}
			}
			v.Ask("GET", "?sort=colour", "", 400, "give name, events")
			s.Closed(stores...)
		}, stores[:4]...)

		s.Nodes[2].Kill()
		v.EventuallySees("", "1 without a majority")
		v.Sees("", "The cluster needs attention", "1 of 3 nodes is down: n3", "far no majority",
			"figures of 1 store may be out of date")
		s.Prints("store list --usage far", 0, "no majority, unsure", "figures of 1 store may be out of date")
		s.Nodes[1].Kill()
		v.EventuallySees("", "5 without a majority")
		v.Sees("", "2 of 3 nodes are down", "t-parked no majority mail: parked")
		var res api.UsageResponse
		if err := e2e.Call(s.At(s.Nodes[0]), "es.cluster.read.usage", "", &res); !errors.Is(err, api.ErrNotReady) {
			t.Errorf("a node without a majority answers a linearizable request: %v", err)
		}
	})
}

// TestUsageOfUsers: a user gets its own stores, on pages of any size, and no names of subscriptions
// that it could not list.
func TestUsageOfUsers(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		g, ok := e2e.StartGuarded(t, 1), e2e.Succeeds(t)
		fillShop(t, g.Cluster, g.Admin, 0)
		var changes []api.StoreChange
		for i := range 60 {
			changes = append(changes, api.StoreChange{Store: fmt.Sprint("other-", i), Put: &api.StorePut{}})
		}
		ok(g.Admin.ChangeStores(t.Context(), changes...))
		v := e2e.NewVisitor(t, g.Nodes[0])
		v.Ask("POST", "sign-in", "token="+g.AddWithToken(t, api.Reader, "shop"), 200, "1 store ·", "mailer: parked",
			"!other-", "!cluster", "!Leaderships")
		if page := v.Ask("POST", "sign-in", "token="+g.AddWithToken(t, api.Consumer, "shop"),
			200, "shop parked"); strings.Contains(page, "mailer") {
			t.Error("a consumer is told the name of a subscription")
		}
		page := v.Ask("POST", "sign-in", "token="+g.AddWithToken(t, api.Monitor), 200, "The cluster is well",
			"61 stores", "mailer: parked")
		all := captures(shownStores, page+v.Sees(captures(nextPage, page)[0], "!Next stores"))
		if all[0] != "shop" || len(all) != 61 || len(slices.Compact(slices.Sorted(slices.Values(all)))) != 61 ||
			strings.Contains(page, `href="subscription`) {
			t.Errorf("a monitor's pages have %v, or a link that it may not follow", all)
		}

		const most = 4000 // bytes; a hub may impose such a limit
		nc, seen := g.Nodes[0].Connect(g.AddUser("biller",
			api.Grant{Role: api.Reader, Stores: []string{"other-1*"}}).Login()), 0
		for after, more := "", true; more; more = after != "" {
			m, err := nc.RequestMsgWithContext(e2e.Patiently(t), &nats.Msg{
				Subject: "es.cluster.read.usage", Data: fmt.Appendf(nil, `{"after":%q}`, after),
				Header: nats.Header{leaf.HeaderMost: {strconv.Itoa(most)}},
			})
			ok(m, err)
			var res api.UsageResponse
			ok(nil, json.Unmarshal(m.Data, &res))
			if res.Totals.Stores != 11 || len(res.Stores) == 11 || len(m.Data) > most {
				t.Fatalf("the reply is %s", m.Data)
			}
			seen, after = seen+len(res.Stores), res.Next
		}
		if seen != 11 {
			t.Errorf("the pages have %d of 11 stores", seen)
		}
	})
}

// TestUsageThroughAnUpgrade: the usage of a store written by 0.3.0 is known.
func TestUsageThroughAnUpgrade(t *testing.T) {
	old := testcluster.Released(t, testcluster.Release030)
	t.Parallel()
	c := testcluster.New(t, 3)
	c.Use(old)
	c.StartAll()
	s := e2e.NewSleepers(t, c)
	s.Create("shop", api.StoreOptions{Description: "tea"})
	s.UpgradeAtOnce()
	s.Prints("store list --usage", 0, "shop 1 ")
}
