package e2e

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
	"github.com/quorate/quorate/internal/test/testcluster"
	leaf "github.com/quorate/quorate/natsbus/hub"
)

const shownStores = `<tr role="row" data-key="([^"]*)"`

// eventuallySees waits until a page has the text.
func (v *visitor) eventuallySees(page, text string) {
	v.t.Helper()
	testcluster.Eventually(v.t, "the page says "+text, func() error {
		if got := v.sees(page); !strings.Contains(got, text) {
			return fmt.Errorf("it says %.900s", strings.Join(strings.Fields(notText.ReplaceAllString(got, " ")), " "))
		}
		return nil
	})
}

// TestUsage: every node reports what sleeping stores hold and what is stuck, also of stores of which
// it has no replica, and also after a restart. The console stays of use without a majority.
func TestUsage(t *testing.T) {
	virtual(t, never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, sleepSoon...))
		began := time.Now().Truncate(time.Second)
		s.create("-calm", api.StoreOptions{Description: markup})
		s.create("far", api.StoreOptions{Nodes: "n3"})
		s.failTwoOfThree(s.create("t-failing", api.StoreOptions{}))
		mail := s.create("t-parked", api.StoreOptions{}).Subscription("mail")
		s.must(mail.Create(patiently(t), api.SubscriptionConfig{}))
		s.must(mail.Fetch(patiently(t), 1, time.Second))
		s.must(mail.Nack(patiently(t), api.SubscriptionNackRequest{Positions: []uint64{1}, Park: true}))
		s.must(s.withFollower("t-owes").EraseStream(patiently(t), "s", api.EraseRequest{}))
		s.create("gone", api.StoreOptions{})
		s.must(s.cl.DeleteStore(patiently(t), "gone", api.ConfigDeleteRequest{}))
		stores := []string{"t-owes", "t-parked", "t-failing", "-calm", "far"}
		s.asleep(stores[:4]...)
		s.closed("far")
		s.restartEach(s.Nodes[:1], func(*testcluster.Node) {})

		v := newVisitor(t, s.Nodes[0])
		s.sleepThrough("looking at usage", func() {
			for _, n := range s.Nodes {
				res, err := client.New(s.at(n)).Usage(patiently(t), api.UsageRequest{Sort: api.SortTrouble})
				s.must(res, err)
				var got []string
				for _, u := range res.Stores {
					got = append(got, fmt.Sprint(u.Store, " ", u.Parked, u.Failing, u.Troubles))
					if u.Events == 0 || u.Bytes == 0 || u.Unsure || u.Store != "t-owes" && (u.LastWrite.Before(began) || u.LastWrite.After(time.Now())) {
						t.Errorf("%s reports %+v", n.Name, u)
					}
				}
				if want := []string{"t-owes 0 0 [{owes_erasure crm}]", "t-parked 1 0 [{parked mail}]", "t-failing 0 2 [{failing mail}]", "-calm 0 0 []", "far 0 0 []"}; !slices.Equal(got, want) {
					t.Errorf("%s reports %q", n.Name, got)
				}
			}
			s.prints("store list --usage t-* --sort events --limit 1", 0, "TROUBLE t-failing 4 ", "failing (mail) 3 stores", "3 in trouble")
			s.prints("store list --usage --csv", 0, "store,events,bytes,last_write,lag,lag_of,parked,failing,troubles,unsure '-calm,1,", "Z,0,,1,0,parked,false")
			s.prints("store list --usage far --json", 0, `[{"store":"far","events":1,"bytes":`)
			s.prints("store list --sort lag", 2, "--sort needs --usage")
			s.prints("store list --usage --csv --json", 2, "not both")
			v.eventuallySees("", "The cluster is well")
			page := v.sees("", "3 stores are in trouble: 1 owing an erasure, 1 with parked events, 1 with failing events", "t-parked mail: parked", "onerror")
			if got := captures(shownStores, page); !slices.Equal(got, stores) || strings.Contains(page, "<img") || !strings.Contains(page, `href="subscription?store=t-parked&amp;name=mail"`) {
				t.Errorf("the first page has %v:\n%s", got, page[strings.Index(page, "<main"):])
			}
			for query, want := range map[string]string{
				"?q=T-&sort=events": "t-failing t-owes t-parked", "?q=t*d": "t-parked", "?after=t-failing": "t-owes t-parked", "?sort=name&reverse=yes&after=t-failing": "far -calm",
			} {
				if got := strings.Join(captures(shownStores, v.sees(query)), " "); got != want {
					t.Errorf("%s has %q, want %q", query, got, want)
				}
			}
			v.ask("GET", "?sort=colour", "", 400, "give name, events")
			s.closed(stores...)
		}, stores[:4]...)

		s.Nodes[2].Kill()
		v.eventuallySees("", "1 without a majority")
		v.sees("", "The cluster needs attention", "1 of 3 nodes is down: n3", "far no majority", "figures of 1 store may be out of date")
		s.prints("store list --usage far", 0, "no majority, unsure", "figures of 1 store may be out of date")
		s.Nodes[1].Kill()
		v.eventuallySees("", "5 without a majority")
		v.sees("", "2 of 3 nodes are down", "t-parked no majority mail: parked")
		var res api.UsageResponse
		if err := call(s.at(s.Nodes[0]), "es.cluster.read.usage", "", &res); !errors.Is(err, api.ErrNotReady) {
			t.Errorf("a node without a majority answers a linearizable request: %v", err)
		}
	})
}

// TestUsageOfUsers: a user gets its own stores, on pages of any size, and no names of subscriptions
// that it could not list.
func TestUsageOfUsers(t *testing.T) {
	virtual(t, never, func(t *testing.T) {
		g, ok := startGuarded(t, 1), succeeds(t)
		fillShop(t, g.Cluster, g.admin, 0)
		var changes []api.StoreChange
		for i := range 60 {
			changes = append(changes, api.StoreChange{Store: fmt.Sprint("other-", i), Put: &api.StorePut{}})
		}
		ok(g.admin.ChangeStores(t.Context(), changes...))
		v := newVisitor(t, g.Nodes[0])
		v.ask("POST", "sign-in", "token="+g.addWithToken(t, api.Reader, "shop"), 200, "1 store ·", "mailer: parked", "!other-", "!cluster", "!Leaderships")
		if page := v.ask("POST", "sign-in", "token="+g.addWithToken(t, api.Consumer, "shop"), 200, "shop parked"); strings.Contains(page, "mailer") {
			t.Error("a consumer is told the name of a subscription")
		}
		page := v.ask("POST", "sign-in", "token="+g.addWithToken(t, api.Monitor), 200, "The cluster is well", "61 stores", "mailer: parked")
		all := captures(shownStores, page+v.sees(captures(nextPage, page)[0], "!Next stores"))
		if all[0] != "shop" || len(all) != 61 || len(slices.Compact(slices.Sorted(slices.Values(all)))) != 61 || strings.Contains(page, `href="subscription`) {
			t.Errorf("a monitor's pages have %v, or a link that it may not follow", all)
		}

		const most = 4000 // bytes, as a hub may demand
		nc, seen := g.Nodes[0].Connect(g.add("biller", api.Grant{Role: api.Reader, Stores: []string{"other-1*"}}).login()), 0
		for after, more := "", true; more; more = after != "" {
			m, err := nc.RequestMsgWithContext(patiently(t), &nats.Msg{
				Subject: "es.cluster.read.usage", Data: fmt.Appendf(nil, `{"after":%q}`, after), Header: nats.Header{leaf.HeaderMost: {strconv.Itoa(most)}},
			})
			ok(m, err)
			var res api.UsageResponse
			if ok(nil, json.Unmarshal(m.Data, &res)); res.Totals.Stores != 11 || len(res.Stores) == 11 || len(m.Data) > most {
				t.Fatalf("the reply is %s", m.Data)
			}
			seen, after = seen+len(res.Stores), res.Next
		}
		if seen != 11 {
			t.Errorf("the pages have %d of 11 stores", seen)
		}
	})
}

// TestUsageThroughAnUpgrade: while a node runs 0.3.0, the command says so at once, and
// the console lists names.
func TestUsageThroughAnUpgrade(t *testing.T) {
	old := testcluster.Released(t, testcluster.Release030)
	t.Parallel()
	c := testcluster.New(t, 3)
	c.Use(old)
	c.StartAll()
	s := newSleepers(t, c)
	s.create("shop", api.StoreOptions{Description: "tea"})
	c.Use(testcluster.Binary(t))
	s.restartEach(c.Nodes[:1], func(*testcluster.Node) {})
	for _, n := range c.Nodes[:2] {
		if _, err := client.New(n.Connect()).Usage(patiently(t), api.UsageRequest{}); !errors.Is(err, api.ErrFeature) || !strings.Contains(err.Error(), "upgrade") {
			t.Errorf("%s answers %v", n.Name, err)
		}
	}
	s.prints("store list --usage", 1, "feature_unavailable", "upgrade")
	newVisitor(t, c.Nodes[0]).sees("", "once all nodes are upgraded", "shop tea", "!no store is in trouble")
	s.restartEach(c.Nodes[1:], func(*testcluster.Node) {})
	s.prints("store list --usage", 0, "shop 1 ")
}
