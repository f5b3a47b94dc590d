package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// prints runs a command, and wants the exit code and the texts. A run of spaces counts as one.
func (s *sleepers) prints(args string, code int, texts ...string) {
	s.t.Helper()
	out, errs, got := s.Run(s.t, "", strings.Fields(args)...)
	all := strings.Join(strings.Fields(out+errs), " ")
	if got != code || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(all, text) }) {
		s.t.Fatalf("%s: exit code %d, want %d and %q\n%s%s", args, got, code, texts, out, errs)
	}
}

// oneNodeHas waits until exactly one node has the series, with a value in the range.
func (s *sleepers) oneNodeHas(series string, least, most float64) {
	s.t.Helper()
	line := regexp.MustCompile(`(?m)^quorate_` + regexp.QuoteMeta(series) + ` (.+)$`)
	testcluster.Eventually(s.t, series, func() error {
		var values []float64
		for _, n := range s.running() {
			if found := line.FindStringSubmatch(metricsOf(s.t, n)); found != nil {
				value, err := strconv.ParseFloat(found[1], 64)
				s.must(value, err)
				values = append(values, value)
			}
		}
		if len(values) != 1 || values[0] < least || values[0] > most {
			return fmt.Errorf("the nodes have %v", values)
		}
		return nil
	})
}

func (s *sleepers) erasureAlerts(n *testcluster.Node) *nats.Subscription {
	alerts, err := s.at(n).SubscribeSync("es.cluster.event.alert." + api.AlertErasure)
	s.must(alerts, err)
	return alerts
}

func (s *sleepers) nextAlert(alerts *nats.Subscription, within time.Duration, state string) (e api.AlertEvent) {
	s.t.Helper()
	m, err := alerts.NextMsg(within)
	s.must(m, err)
	if s.must(nil, json.Unmarshal(m.Data, &e)); e.State != state {
		s.t.Fatalf("got %s, want it %s", m.Data, state)
	}
	return e
}

// noAlert lets virtual time pass, and wants no alert raised or cleared meanwhile.
func (s *sleepers) noAlert(alerts *nats.Subscription, within time.Duration) {
	s.t.Helper()
	if m, err := alerts.NextMsg(within); !errors.Is(err, nats.ErrTimeout) {
		s.t.Fatalf("got %+v, %v", m, err)
	}
}

// withFollower creates a store whose subscription crm follows erasures.
func (s *sleepers) withFollower(store string) *client.Store {
	st := s.create(store, api.StoreOptions{})
	s.must(st.Subscription("crm").Create(patiently(s.t), api.SubscriptionConfig{}))
	s.must(st.AckErased(patiently(s.t), "crm", api.ErasedAckRequest{}))
	return st
}

// TestErasureProof: the commands list followers beside the nodes, and only --followers makes the
// exit code depend on them.
func TestErasureProof(t *testing.T) {
	virtual(t, inSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3))
		st := s.withFollower("people")
		view := &client.View{
			Store: st, Name: "table",
			Apply: func(context.Context, client.Batch) error { return nil },
			Erase: func(context.Context, []api.Erasure, client.ErasureMark) error { return nil },
		}
		s.must(nil, view.CatchUp(patiently(t)))
		s.must(st.Subscription("plain").Create(patiently(t), api.SubscriptionConfig{}))
		s.prints("stream erased people --followers", 0, "subscription crm done", "view table done", "not registered as followers of erasures: plain")
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- view.Run(ctx) }()
		defer func() { stop(); <-ended }()

		s.prints("stream erase people s", 0, "n1 gone from every file", "subscription crm owing since", "view table done")
		s.prints("stream erased people s --wait 1s", 0, "subscription crm owing")
		s.prints("stream erase people s --followers --wait 8s", 1, "not followed by crm (owing)")
		s.prints("stream erase people s --followers --wait 0", 2)
		s.prints("subscription list people", 0, "FAILING ERASURES OWED", "crm 0 1 0 0 0 1", "table 1 0 0 0 0 0")
		s.prints("subscription info people crm", 0, "erasures owed 1, since")
		v := newVisitor(t, s.Nodes[0])
		v.sees("subscriptions?store=people", "crm owes 1 erasure")
		v.sees("subscription?store=people&name=crm", "Erasures owed 1 since")
		v.sees("subscription?store=people&name=table", "Erasures owed 0")

		waits := s.StartCommand(t, nil, "stream", "erase", "people", "s", "--followers").Says("deleted forever")
		s.must(st.AckErased(patiently(t), "crm", api.ErasedAckRequest{UpTo: 1}))
		waits.Ends(0, "done")

		s.must(st.Append(patiently(t), "other", []api.NewEvent{{Type: "T"}}, client.Any))
		s.must(st.ReportView(patiently(t), "silent", api.ViewRequest{Position: 2, Parked: 1}))
		s.prints("stream erased people --followers", 1, "view silent unknown", "not followed by silent (unknown)")
		v.sees("event?store=people&position=2", "silent passed or parked", "may be among those")
		s.prints("stream erase people other --wait 0", 0)
		s.prints("stream erased people s", 0, "subscription crm done")
		s.prints("stream erased people other", 0, "subscription crm owing")
	})
}

// TestAnOwedErasureIsAnAlert: the alert is raised while the store sleeps, outlives a node, and is
// not raised again by that node's outdated note.
func TestAnOwedErasureIsAnAlert(t *testing.T) {
	virtual(t, never, func(t *testing.T) {
		const series = `subscription_erasure_owed_seconds{store="people",subscription="crm"}`
		s := newSleepers(t, testcluster.Start(t, 3, sleepSoon...))
		s.must(s.cl.SetCluster(patiently(t), api.ClusterSetRequest{Thresholds: map[string]float64{api.AlertErasure: 120}}))
		st := s.withFollower("people")
		s.must(st.EraseStream(patiently(t), "s", api.EraseRequest{}))
		s.asleep("people")
		home := s.Node(s.Leader(s.cl, "people").Leader)
		alerts := s.erasureAlerts(s.Nodes[(slices.Index(s.Nodes, home)+1)%3])
		s.sleepThrough("the alert", func() {
			s.noAlert(alerts, 100*time.Second)
			if e := s.nextAlert(alerts, time.Minute, "raised"); e.Subject != "people" || !strings.Contains(e.Text, "crm of store people") {
				t.Errorf("got %+v", e)
			}
			s.oneNodeHas(series, 120, 200)
			s.prints("stream erased people", 0, "subscription crm owing")
			home.Kill()
			s.noAlert(alerts, time.Minute)
			s.oneNodeHas(series, 180, 300)
		}, "people")
		s.must(st.AckErased(patiently(t), "crm", api.ErasedAckRequest{UpTo: 1}))
		s.nextAlert(alerts, testcluster.Patience, "cleared")
		s.asleep("people")
		home.Start()
		s.noAlert(alerts, time.Minute)
		s.oneNodeHas(series, 0, 0)
	})
}

// TestWhatIsOwedOutlivesALeader: another leader reports the same, and the alert is not interrupted.
func TestWhatIsOwedOutlivesALeader(t *testing.T) {
	virtual(t, never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3))
		s.must(s.cl.SetCluster(patiently(t), api.ClusterSetRequest{Thresholds: map[string]float64{api.AlertErasure: 5}}))
		st := s.withFollower("people")
		leader := s.Node(s.Leader(s.cl, "people").Leader)
		alerts := s.erasureAlerts(s.Nodes[(slices.Index(s.Nodes, leader)+1)%3])
		s.failTwoOfThree(st)
		s.must(st.EraseStream(patiently(t), "s", api.EraseRequest{}))
		s.nextAlert(alerts, time.Minute, "raised")
		leader.Kill()
		s.noAlert(alerts, time.Minute)
		s.prints("subscription info people crm", 0, "erasures owed 1, since")
		s.prints("subscription info people mail", 0, "failing 2")
		s.must(st.Subscription("crm").Delete(patiently(t)))
		s.nextAlert(alerts, testcluster.Patience, "cleared")
	})
}

// failTwoOfThree appends three events for the subscription mail. One fails, one fails and is
// postponed as a webhook does it, and one is postponed without an attempt.
func (s *sleepers) failTwoOfThree(st *client.Store) {
	s.t.Helper()
	ctx, mail := patiently(s.t), st.Subscription("mail")
	s.must(mail.Create(ctx, api.SubscriptionConfig{After: 1}))
	s.must(st.Append(ctx, "mails", []api.NewEvent{{Type: "T"}, {Type: "T"}, {Type: "T"}}, client.Any))
	s.must(mail.Fetch(ctx, 3, time.Second))
	s.must(mail.Nack(ctx, api.SubscriptionNackRequest{Positions: []uint64{2}}))
	s.must(mail.Fetch(ctx, 1, time.Second))
	s.must(mail.Nack(ctx, api.SubscriptionNackRequest{Positions: []uint64{2, 4}, LaterMS: api.Delays{0}}))
	s.must(mail.Nack(ctx, api.SubscriptionNackRequest{Positions: []uint64{3}}))
}

// TestFailingEvents: they are counted while the store sleeps, and until they are acknowledged.
func TestFailingEvents(t *testing.T) {
	virtual(t, never, func(t *testing.T) {
		const series = `subscription_failing_events{store="shop",subscription="mail"}`
		s := newSleepers(t, testcluster.Start(t, 3, "--sleep-after", "2s"))
		st := s.create("shop", api.StoreOptions{})
		s.failTwoOfThree(st)
		s.oneNodeHas(series, 2, 2)
		s.sleepThrough("looking at failing events", func() {
			s.oneNodeHas(series, 2, 2)
			s.prints("subscription list shop", 0, "mail 2 2 0 0 2 -")
			newVisitor(t, s.Nodes[0]).sees("subscription?store=shop&name=mail", "Postponed 2 Failing 2")
		}, "shop")
		s.must(st.Subscription("mail").Ack(patiently(t), 2))
		s.oneNodeHas(series, 1, 1)
		s.must(st.DeleteStream(patiently(t), "mails", api.DeleteStreamRequest{}))
		s.must(st.Subscription("mail").Fetch(patiently(t), 1, 0))
		s.oneNodeHas(series, 0, 0)
	})
}

// TestWhoSeesFollowers: a consumer may register as a follower, and learns no names from read.erased,
// also at a node that has to forward the read.
func TestWhoSeesFollowers(t *testing.T) {
	virtual(t, inSoak, func(t *testing.T) {
		g, ok := startGuarded(t, 3), succeeds(t)
		ok(g.admin.CreateStore(patiently(t), "people", api.ConfigPutRequest{Options: &api.StoreOptions{Replicas: 1}}))
		ok(g.admin.Store("people").Subscription("crm").Create(patiently(t), api.SubscriptionConfig{}))
		for _, role := range []api.Role{api.Consumer, api.Reader, api.Writer} {
			user := g.add(string(role), api.Grant{Role: role, Stores: []string{"people"}})
			for _, n := range g.Nodes {
				st := client.New(n.Connect(user.login())).Store("people")
				if _, err := st.AckErased(patiently(t), "crm", api.ErasedAckRequest{}); errors.Is(err, api.ErrForbidden) != (role == api.Reader) {
					t.Errorf("a %s registers at %s: %v", role, n.Name, err)
				}
				res, err := st.Erased(patiently(t), api.ErasedRequest{})
				if ok(res, err); (len(res.Followers) == 1) != (role != api.Consumer) {
					t.Errorf("a %s sees %+v at %s", role, res.Followers, n.Name)
				}
			}
		}
	})
}

// TestAnErasureBetweenTwoReads: the second read does not wait, whether the store is awake or asleep.
func TestAnErasureBetweenTwoReads(t *testing.T) {
	virtual(t, inSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, sleepSoon...))
		s.must(s.withFollower("people").EraseStream(patiently(t), "s", api.EraseRequest{}))
		nc := s.Connect()
		read := func() {
			m, err := nc.Request("es.people.read.all", []byte(`{"after":1,"wait_ms":60000,"erasures":0}`), testcluster.Patience)
			if s.must(nil, err); !strings.Contains(string(m.Data), `"erasures":1`) {
				t.Errorf("got %s", m.Data)
			}
		}
		read()
		s.asleep("people")
		s.sleepThrough("a read", read, "people")
	})
}
