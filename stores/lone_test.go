package stores

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"testing"

	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/internal/storetest"
	"github.com/quorate/quorate/stores/replica"
)

// openLone opens a store of one replica, which serves when it returns. cfg says what the manager needs beside a node and a folder.
func openLone(t *testing.T, cfg Config) (*Manager, *Store) {
	t.Helper()
	nodes, ids := storetest.Nodes(t, 1)
	cfg.Node, cfg.Dir, cfg.OnFatal = nodes[0].Node, nodes[0].Dir, func(err error) { t.Error(err) }
	serves, told := make(chan struct{}), cfg.OnLeadership // told when everything in the store knows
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

// The entries that a replica applies while it is opened may show damage before the manager has listed it. It is closed, and not left open with a machine that has failed.
func TestDamageThatIsMetBeforeAStoreIsListed(t *testing.T) {
	var closing []string
	m, first := openLone(t, Config{OnClosing: func(s *Store, dropped bool) { closing = append(closing, s.Name()) }})
	spec := replica.Spec{Name: "other", ID: 2, Incarnation: 1, Members: first.Spec().Members}
	dir := m.dir(spec)
	if err := os.MkdirAll(dir, 0o750); err != nil {
		t.Fatal(err)
	}
	s, err := openStore(m, spec, dir, false)
	if err != nil {
		t.Fatal(err)
	}
	reason := fmt.Errorf("%w: an event is missing", fsm.ErrDamaged)
	s.SetAside(reason)
	if _, err := m.list(spec, s, nil); !errors.Is(err, fsm.ErrDamaged) {
		t.Errorf("the store is opened: %v", err)
	}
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
