package cluster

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
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// oneNodeHas waits until exactly one node has the series, with a value in the range.
func (s *sleepers) oneNodeHas(series string, least, most float64) {
	s.T.Helper()
	line := regexp.MustCompile(`(?m)^quorate_` + regexp.QuoteMeta(series) + ` (.+)$`)
	testcluster.Eventually(s.T, series, func() error {
		var values []float64
		for _, n := range s.Running() {
			if found := line.FindStringSubmatch(e2e.MetricsOf(s.T, n)); found != nil {
				value, err := strconv.ParseFloat(found[1], 64)
				s.Must(value, err)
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
	alerts, err := s.At(n).SubscribeSync("es.cluster.event.alert." + api.AlertErasure)
	s.Must(alerts, err)
	return alerts
}

func (s *sleepers) nextAlert(alerts *nats.Subscription, within time.Duration, state string) (e api.AlertEvent) {
	s.T.Helper()
	m, err := alerts.NextMsg(within)
	s.Must(m, err)
	s.Must(nil, json.Unmarshal(m.Data, &e))
	if e.State != state {
		s.T.Fatalf("got %s, want it %s", m.Data, state)
	}
	return e
}

// noAlert lets virtual time pass, and checks that no alert is raised or cleared meanwhile.
func (s *sleepers) noAlert(alerts *nats.Subscription, within time.Duration) {
	s.T.Helper()
	if m, err := alerts.NextMsg(within); !errors.Is(err, nats.ErrTimeout) {
		s.T.Fatalf("got %+v, %v", m, err)
	}
}

// TestErasureProof: the commands list followers beside the nodes, and only --followers makes the
// exit code depend on them.
func TestErasureProof(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3))
		st := s.WithFollower("people")
		view := &client.View{
			Store: st, Name: "table",
			Apply: func(context.Context, client.Batch) error { return nil },
			Erase: func(context.Context, []api.Erasure, client.ErasureMark) error { return nil },
		}
		s.Must(nil, view.CatchUp(e2e.Patiently(t)))
		s.Must(st.Subscription("plain").Create(e2e.Patiently(t), api.SubscriptionConfig{}))
		s.Prints("stream erased people --followers", 0, "subscription crm done", "view table done",
			"not registered as followers of erasures: plain")
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- view.Run(ctx) }()
		defer func() { stop(); <-ended }()

		s.Prints("stream erase people s", 0, "n1 gone from every file",
			"subscription crm owing since", "view table done")
		s.Prints("stream erased people s --wait 1s", 0, "subscription crm owing")
		s.Prints("stream erase people s --followers --wait 8s", 1, "not followed by crm (owing)")
		s.Prints("stream erase people s --followers --wait 0", 2)
		s.Prints("subscription list people", 0, "FAILING ERASURES OWED", "crm 0 1 0 0 0 1", "table 1 0 0 0 0 0")
		s.Prints("subscription info people crm", 0, "erasures owed 1, since")
		v := e2e.NewVisitor(t, s.Nodes[0])
		v.Sees("subscriptions?store=people", "crm owes 1 erasure")
		v.Sees("subscription?store=people&name=crm", "Erasures owed 1 since")
		v.Sees("subscription?store=people&name=table", "Erasures owed 0")

		waits := s.StartCommand(t, nil, "stream", "erase", "people", "s", "--followers").Says("deleted forever")
		s.Must(st.AckErased(e2e.Patiently(t), "crm", api.ErasedAckRequest{UpTo: 1}))
		waits.Ends(0, "done")

		s.Must(st.Append(e2e.Patiently(t), "other", []api.NewEvent{{Type: "T"}}, client.Any))
		s.Must(st.ReportView(e2e.Patiently(t), "silent", api.ViewRequest{Position: 2, Parked: 1}))
		s.Prints("stream erased people --followers", 1, "view silent unknown", "not followed by silent (unknown)")
		v.Sees("event?store=people&position=2", "silent passed or parked", "may be among those")
		s.Prints("stream erase people other --wait 0", 0)
		s.Prints("stream erased people s", 0, "subscription crm done")
		s.Prints("stream erased people other", 0, "subscription crm owing")
	})
}

// TestAnOwedErasureIsAnAlert: the alert is raised while the store sleeps, survives the loss of a node, and is
// not raised again by that node's outdated sleep record.
func TestAnOwedErasureIsAnAlert(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		const series = `subscription_erasure_owed_seconds{store="people",subscription="crm"}`
		s := newSleepers(t, testcluster.Start(t, 3, e2e.SleepSoon...))
		s.Must(s.Cl.SetCluster(e2e.Patiently(t),
			api.ClusterSetRequest{Thresholds: map[string]float64{api.AlertErasure: 120}}))
		st := s.WithFollower("people")
		s.Must(st.EraseStream(e2e.Patiently(t), "s", api.EraseRequest{}))
		s.Asleep("people")
		home := s.Node(s.Leader(s.Cl, "people").Leader)
		alerts := s.erasureAlerts(s.Nodes[(slices.Index(s.Nodes, home)+1)%3])
		s.SleepThrough("the alert", func() {
			s.noAlert(alerts, 100*time.Second)
			if e := s.nextAlert(alerts, time.Minute, "raised"); e.Subject != "people" ||
				!strings.Contains(e.Text, "crm of store people") {
				t.Errorf("got %+v", e)
			}
			s.oneNodeHas(series, 120, 200)
			s.Prints("stream erased people", 0, "subscription crm owing")
			home.Kill()
			s.noAlert(alerts, time.Minute)
			s.oneNodeHas(series, 180, 300)
		}, "people")
		s.Must(st.AckErased(e2e.Patiently(t), "crm", api.ErasedAckRequest{UpTo: 1}))
		s.nextAlert(alerts, testcluster.Patience, "cleared")
		s.Asleep("people")
		home.Start()
		s.noAlert(alerts, time.Minute)
		s.oneNodeHas(series, 0, 0)
	})
}

// TestWhatIsOwedOutlivesALeader: another leader reports the same unacknowledged erasures, and the alert is
// not interrupted.
func TestWhatIsOwedOutlivesALeader(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3))
		s.Must(s.Cl.SetCluster(e2e.Patiently(t),
			api.ClusterSetRequest{Thresholds: map[string]float64{api.AlertErasure: 5}}))
		st := s.WithFollower("people")
		leader := s.Node(s.Leader(s.Cl, "people").Leader)
		alerts := s.erasureAlerts(s.Nodes[(slices.Index(s.Nodes, leader)+1)%3])
		s.FailTwoOfThree(st)
		s.Must(st.EraseStream(e2e.Patiently(t), "s", api.EraseRequest{}))
		s.nextAlert(alerts, time.Minute, "raised")
		leader.Kill()
		s.noAlert(alerts, time.Minute)
		s.Prints("subscription info people crm", 0, "erasures owed 1, since")
		s.Prints("subscription info people mail", 0, "failing 2")
		s.Must(st.Subscription("crm").Delete(e2e.Patiently(t)))
		s.nextAlert(alerts, testcluster.Patience, "cleared")
	})
}

// TestFailingEvents: failing events are counted while the store sleeps, and until they are acknowledged.
func TestFailingEvents(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		const series = `subscription_failing_events{store="shop",subscription="mail"}`
		s := newSleepers(t, testcluster.Start(t, 3, "--sleep-after", "2s"))
		st := s.Create("shop", api.StoreOptions{})
		s.FailTwoOfThree(st)
		s.oneNodeHas(series, 2, 2)
		s.SleepThrough("looking at failing events", func() {
			s.oneNodeHas(series, 2, 2)
			s.Prints("subscription list shop", 0, "mail 2 2 0 0 2 -")
			e2e.NewVisitor(t, s.Nodes[0]).Sees("subscription?store=shop&name=mail", "Postponed 2 Failing 2")
		}, "shop")
		s.Must(st.Subscription("mail").Ack(e2e.Patiently(t), 2))
		s.oneNodeHas(series, 1, 1)
		s.Must(st.DeleteStream(e2e.Patiently(t), "mails", api.DeleteStreamRequest{}))
		s.Must(st.Subscription("mail").Fetch(e2e.Patiently(t), 1, 0))
		s.oneNodeHas(series, 0, 0)
	})
}

// TestWhoSeesFollowers: a consumer may register as a follower, and learns no names from read.erased,
// also at a node that has to forward the read.
func TestWhoSeesFollowers(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		g, ok := e2e.StartGuarded(t, 3), e2e.Succeeds(t)
		ok(g.Admin.CreateStore(e2e.Patiently(t),
			"people", api.ConfigPutRequest{Options: &api.StoreOptions{Replicas: 1}}))
		ok(g.Admin.Store("people").Subscription("crm").Create(e2e.Patiently(t), api.SubscriptionConfig{}))
		for _, role := range []api.Role{api.Consumer, api.Reader, api.Writer} {
			user := g.AddUser(string(role), api.Grant{Role: role, Stores: []string{"people"}})
			for _, n := range g.Nodes {
				st := client.New(n.Connect(user.Login())).Store("people")
				if _, err := st.AckErased(e2e.Patiently(t),
					"crm", api.ErasedAckRequest{}); errors.Is(err, api.ErrForbidden) != (role == api.Reader) {
					t.Errorf("a %s registers at %s: %v", role, n.Name, err)
				}
				res, err := st.Erased(e2e.Patiently(t), api.ErasedRequest{})
				ok(res, err)
				if (len(res.Followers) == 1) != (role != api.Consumer) {
					t.Errorf("a %s sees %+v at %s", role, res.Followers, n.Name)
				}
			}
		}
	})
}

// TestAnErasureBetweenTwoReads: a read that has missed an erasure is answered at once instead of waiting,
// whether the store is awake or asleep.
func TestAnErasureBetweenTwoReads(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, e2e.SleepSoon...))
		s.Must(s.WithFollower("people").EraseStream(e2e.Patiently(t), "s", api.EraseRequest{}))
		nc := s.Connect()
		read := func() {
			m, err := nc.Request("es.people.read.all", []byte(`{"after":1,"wait_ms":60000,"erasures":0}`),
				testcluster.Patience)
			s.Must(nil, err)
			if !strings.Contains(string(m.Data), `"erasures":1`) {
				t.Errorf("got %s", m.Data)
			}
		}
		read()
		s.Asleep("people")
		s.SleepThrough("a read", read, "people")
	})
}
