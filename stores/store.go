package stores

import (
	"cmp"
	"context"
	"path/filepath"
	"sync/atomic"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/delivery"
	"github.com/quorate/quorate/stores/heads"
	"github.com/quorate/quorate/stores/replica"
)

// Store is an open replica with its subscriptions. Its methods may be called concurrently.
type Store struct {
	*replica.Replica
	*delivery.Service

	slot    *slot
	dir     string
	silent  atomic.Bool // the replica is being copied: its leaderships are not reported
	usage   usage
	woke    bool         // the replica was opened with a sleep record
	rebuilt atomic.Bool  // the files were missing or truncated at open, and no verification has reported it yet
	scrubBy atomic.Int64 // see scrubDue

	heads        *heads.Table
	headOutdated atomic.Bool // the table of heads has been notified that the row has changed
}

// openStore opens the replica in its folder. With mayOpenReadOnly it does not wake a sleeping store.
func openStore(m *Manager, sl *slot, spec replica.Spec, mayOpenReadOnly bool) (*Store, error) {
	cfg, dir := &m.cfg, m.folders.of(spec.Group())
	if err := m.folders.create(dir); err != nil {
		return nil, err
	}
	s := &Store{slot: sl, dir: dir, heads: m.Heads}
	n := m.sleepRecords.read(spec)
	if n != nil {
		s.woke = true
		// Add the row here: startup reads no sleep records if no store should sleep, and a wake applies no
		// entry that would add it.
		s.heads.Raise(n.row())
		s.rebuilt.Store(!n.files.areIn(dir))
		s.scrubBy.Store(n.Scrub)
	}
	s.silent.Store(exists(filepath.Join(dir, joinFile)))
	c := replica.Config{
		Spec: spec, Dir: dir, Join: s.silent.Load(), ReadOnly: mayOpenReadOnly && s.woke,
		Finding: m.findings.of(spec.Group()), OnFinding: func(f replica.Finding) { m.findings.set(spec.Group(), f) },
		OnLeadership: func(l raftnode.Leadership) {
			s.Leads(l)
			if cfg.OnLeadership != nil && !s.silent.Load() && !s.Group.IsReadOnly() {
				cfg.OnLeadership(s, l)
			}
		},
		OnGone:      func() { s.SweepGone() },
		OnApplied:   s.touchHead,
		OnRestored:  func() { s.Restored() },
		OnErasure:   func() { m.scrubber.Look(scrubbed(spec)) },
		OnDamage:    func() { m.repairer.onDamage(s) },
		Irreparable: func() string { return m.repairer.irreparable(s.Placed()) },
		MovedItems: func(ctx context.Context, position uint64) ([][]byte, bool) {
			return m.scrubber.MovedItems(ctx, spec.Group(), position)
		},
		Ask: func(ctx context.Context, wish raftnode.Wish) (raftnode.Standing, error) {
			return m.leaders.ask(ctx, s.Placed(), wish)
		},
	}
	if cfg.OnCommitted != nil {
		c.OnCommitted = func(events []api.Event) { cfg.OnCommitted(s, events) }
	}
	if cfg.Listens != nil {
		c.Listens = func(stream string) bool { return cfg.Listens(s, stream) }
	}
	if cfg.AwaitTurn != nil {
		c.AwaitTurn = func(term uint64) { cfg.AwaitTurn(s, term) }
	}
	s.Replica = replica.New(m.host, c)
	s.Service = delivery.New(s.Replica, cfg.Push, &m.host.Times.Fetches, cfg.Recoveries)
	if err := s.Open(); err != nil {
		s.heads.Forget(headSource{s})
		return nil, err
	}
	if n == nil || n.History == "" || s.rebuilt.Load() {
		s.touchHead()
	}
	if s.rebuilt.Load() {
		s.Log.Warn("files of a sleeping replica were missing or cut short; it is rebuilt from the log")
	}
	s.usage.applied.Store(s.OpenedAt.Applied)
	return s, nil
}

// Elections returns the number of leader changes in view, not counting the first election after a wake.
func (s *Store) Elections(view raftnode.Leadership) uint64 {
	if s.woke {
		return max(view.Changes, 1) - 1
	}
	return view.Changes
}

// EndWaits answers waiting fetches and reads as if they had timed out, because the node is stopping. Later
// requests do not wait at all.
func (s *Store) EndWaits() {
	s.Replica.EndWaits()
	s.EndFetches()
}

// close waits for the Raft group, appends under way, subscriptions and live events, in this order.
// See replica.Replica.Close for flush.
func (s *Store) close(flush bool) error {
	defer s.heads.Forget(headSource{s})
	err := s.StopWrites()
	s.Service.Close()
	return cmp.Or(err, s.Replica.Close(flush))
}
