package replica

import (
	"cmp"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/internal/storetest"
)

// options are the fields of Host and Config that a test can set.
type options struct {
	Now, Stamp    func() time.Time
	CheckUpgraded func(feature string) *api.Error
	Space         func() (free, total uint64)
	Reserve       int64
	Shared        *fsm.Shared
	OnCommitted   func([]api.Event)
}

func newHost(t *testing.T, node storetest.Node, o options) *Host {
	if o.Space == nil {
		o.Space = func() (free, total uint64) { return 0, 0 }
	}
	h := NewHost(node.Node, o.Space, o.Reserve)
	h.OnFatal, h.CheckUpgraded, h.Shared = func(err error) { t.Error(err) }, o.CheckUpgraded, cmp.Or(o.Shared, h.Shared)
	if o.Now != nil {
		h.Now, h.Stamp = o.Now, o.Now
	}
	if o.Stamp != nil {
		h.Stamp = o.Stamp
	}
	return h
}

// openAt opens a replica, which is closed when the test ends. The only replica of a store serves
// when openAt returns.
func openAt(t *testing.T, h *Host, spec Spec, onCommitted func([]api.Event)) *Replica {
	t.Helper()
	serves := make(chan struct{})
	served, nothing := sync.OnceFunc(func() { close(serves) }), func() {}
	s := New(h, Config{
		Spec: spec, Dir: t.TempDir(), OnCommitted: onCommitted, OnGone: nothing,
		OnErasure: nothing, OnRestored: nothing, OnDamage: nothing,
		OnLeadership: func(l raftnode.Leadership) {
			if l.Role == raftnode.Serving {
				served()
			}
		},
	})
	if err := s.Open(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.StopWrites(); s.Close(true) })
	if len(spec.Members) == 1 {
		<-serves
	}
	return s
}

// openLone opens the only replica of the store orders.
func openLone(t *testing.T, o options) *Replica {
	t.Helper()
	nodes, ids := storetest.Nodes(t, 1)
	return openAt(t, newHost(t, nodes[0], o), Spec{Name: "orders", ID: 1, Incarnation: 1, Members: ids}, o.OnCommitted)
}

// appendTo appends an event with the given number of data bytes; id may be empty.
func appendTo(s *Replica, stream, id string, bytes int) *api.Error {
	_, err := s.Append(&Append{Stream: stream, Expected: api.ExpectAny, Events: []api.NewEvent{{
		ID: id, Type: "T", DataBase64: make([]byte, bytes),
	}}})
	return err
}

func setMetadata(t *testing.T, s *Replica, stream string, r api.StreamMetadataRequest) {
	t.Helper()
	done := make(chan *api.Error, 1)
	if err := s.PutStreamMetadata(stream, r, func(_ any, err *api.Error) { done <- err }); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}
