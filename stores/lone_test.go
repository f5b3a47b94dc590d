package stores

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/internal/storetest"
	"github.com/quorate/quorate/stores/replica"
)

// openLone opens a store of one replica, and returns once it serves. cfg holds the manager's settings other
// than the node and the folder.
func openLone(t *testing.T, cfg Config) (*Manager, *Store) {
	t.Helper()
	nodes, ids := storetest.Nodes(t, 1)
	cfg.Node, cfg.Dir, cfg.OnFatal = nodes[0].Node, nodes[0].Dir, func(err error) { t.Error(err) }
	serves, told := make(chan struct{}), cfg.OnLeadership // called once all parts of the store are notified
	var once sync.Once
	cfg.OnLeadership = func(s *Store, l raftnode.Leadership) {
		if told != nil {
			told(s, l)
		}
		if l.Role == raftnode.Serving {
			once.Do(func() { close(serves) })
		}
	}
	m := NewManager(cfg)
	t.Cleanup(func() { m.Close() })
	s, err := m.Open(replica.Spec{Name: "orders", ID: 1, Incarnation: 1, Members: ids})
	if err != nil {
		t.Fatal(err)
	}
	<-serves
	return m, s
}

// The entries that a replica applies while it opens may reveal damage before the manager has listed the
// replica. The replica must be closed, not left open with a failed machine.
func TestDamageThatIsMetBeforeAStoreIsListed(t *testing.T) {
	var closing []string
	m, first := openLone(t, Config{OnClosing: func(s *Store, dropped bool) { closing = append(closing, s.Name()) }})
	spec := replica.Spec{Name: "other", ID: 2, Incarnation: 1, Members: first.Spec().Members}
	release := holdBack(m, records)
	followed := make(chan struct{})
	go func() { m.Follow([]replica.Spec{spec}, nil); close(followed) }() // ends when the replica has failed
	storetest.ComesTrue(t, func() bool { return m.sleepRecords.sleeps("other") && !slotOf(m, "other").busy })
	m.mu.Lock()
	sl := m.slots["other"]
	m.mu.Unlock()
	var s *Store
	m.runNow(t.Context(), sl, wake, func(context.Context) {
		var err error
		if s, err = openStore(m, sl, spec, false); err != nil {
			t.Fatal(err)
		}
		s.SetAside(fmt.Errorf("%w: an event is missing", fsm.ErrDamaged))
		if m.list(sl, spec, s, nil) != nil {
			t.Error("the store is opened")
		}
	})
	release()
	<-followed
	<-s.Closed()
	if len(closing) != 1 || closing[0] != "other" {
		t.Errorf("whoever heard of its leadership is told that %v close", closing)
	}
	if _, ok := m.Get("other"); ok {
		t.Error("it is listed")
	}
	if list := m.Failures(); len(list) != 1 || !errors.Is(list[0].Err, fsm.ErrDamaged) {
		t.Errorf("failures: %v", list)
	}
	if _, err := s.Group.Propose([]byte("x")); !errors.Is(err, raftnode.ErrClosed) {
		t.Errorf("its group goes on: %v", err)
	}
}
