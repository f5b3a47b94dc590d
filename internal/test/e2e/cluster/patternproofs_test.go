package cluster

import (
	"context"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestANoticeWaitsForWorkThatHasTimedOut: a receiver that has not answered may still write the event.
func TestANoticeWaitsForWorkThatHasTimedOut(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 1))
		const ackWait = 20 * time.Second
		for i, reason := range []error{fmt.Errorf("no answer: %w", client.ErrOutcomeUnknown), context.Canceled} {
			st, began := s.Create(fmt.Sprint("t", i, "-0"), api.StoreOptions{}), time.Now()
			mail := s.Cl.Across(fmt.Sprint("t", i, "-*")).Subscription("mail",
				api.SubscriptionConfig{AckWaitMS: int(ackWait.Milliseconds())})
			for m, err := range mail.Messages(t.Context(), client.ConsumeOptions{Erasures: true}) {
				s.Must(nil, err)
				if m.Position == 0 {
					break
				}
				s.Must(nil, m.Fail(time.Hour, reason))
				s.Must(st.EraseStream(e2e.Patiently(t), "s", api.EraseRequest{}))
			}
			if took := time.Since(began); (took >= ackWait) != (i == 0) {
				t.Errorf("after the failure %q, the notice takes %v", reason, took)
			}
		}
	})
}

// TestAStoresProofListsAFollowerThatIsNotRegistered: as after a restore into a new cluster.
func TestAStoresProofListsAFollowerThatIsNotRegistered(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s, l := startWithConsumer(t, time.Second)
		st := s.Create("t-0", api.StoreOptions{})
		s.Must(st.Subscription("mail").Create(e2e.Patiently(t), api.SubscriptionConfig{}))
		s.Must(st.Subscription("plain").Create(e2e.Patiently(t), api.SubscriptionConfig{}))
		s.Must(st.AckErased(e2e.Patiently(t), "mail", api.ErasedAckRequest{}))
		s.Prints("store erase t-0 --followers --wait 3s", 1, "subscription mail", "has not acknowledged this one")
		l.ack(l.gets("t-0/$dropped")...)
		s.Prints("store erased t-0 --followers --wait 30s", 0)
	})
}

// TestAFollowerThatOwesOutlivesItsSubscriptions: people delete those to have everything sent again.
func TestAFollowerThatOwesOutlivesItsSubscriptions(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s, l := startWithConsumer(t, time.Second)
		stores := s.CreateMany("t", 2, api.StoreOptions{})
		l.ack(l.gets("t-0/1", "t-1/1")...)
		s.Must(s.Cl.EraseStore(e2e.Patiently(t), stores[0], api.StoreEraseRequest{}))
		s.Prints("subscription delete t-* mail", 0, "stays, since it owes erasures in 1 store")
		l.ack(l.gets("t-0/$dropped", "t-1/1")...)
		s.Prints("subscription delete t-* mail", 0, "is retired")
	})
}

// TestARestoreByATenantBringsNoRetiredCursor: its user cannot list the followers of others.
func TestARestoreByATenantBringsNoRetiredCursor(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		g := e2e.StartGuarded(t, 1)
		s, backup := newSleepers(t, g.Cluster), filepath.Join(t.TempDir(), "backup")
		tenant := " --creds " + e2e.CredsOf(t,
			g.AddUser("tenant", e2e.GrantOf(api.Admin, "t-0"), e2e.GrantOf(api.Provisioner, "t-0")))
		s.Create("t-0", api.StoreOptions{})
		l := looperOf(t, s.Cl.Conn(), "t-*")
		l.ack(l.gets("t-0/1")...)
		s.Prints("backup t-0 "+backup+tenant, 0)
		s.Must(s.Cl.DeleteStore(e2e.Patiently(t), "t-0", api.ConfigDeleteRequest{}))
		s.Prints("follower delete mail --creds "+e2e.CredsOf(t, g.Boss), 0)
		l.gets()
		s.Prints("restore t-0 "+backup+tenant, 0, "from its first event: mail")
		l.gets("t-0/1")
	})
}

// TestAViewThatStartsEmptyHasLag: it has been caught up before.
func TestAViewThatStartsEmptyHasLag(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 1))
		s.Create("t-0", api.StoreOptions{})
		looperOf(t, s.Cl.Conn(), "other-*").fetch(1000) // the store is older than the report
		spec := api.FollowerSpec{Stores: "t-*", View: true}
		for _, c := range []struct {
			report api.FollowerReport
			lag    uint64
		}{
			{api.FollowerReport{Resumes: true, CaughtUpMS: 1}, 0}, {api.FollowerReport{Resumes: true}, 0},
			{api.FollowerReport{}, 1},
		} {
			c.report.FollowerSpec = spec
			s.Must(s.Cl.ReportFollower(e2e.Patiently(t), "people", c.report))
			all, err := s.Cl.Followers(e2e.Patiently(t))
			if s.Must(all, err); all[1].Lag != c.lag {
				t.Errorf("after %+v, the view is %+v", c.report, all[1])
			}
		}
	})
}
