package node_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/server/node"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestAgeGoesByTheSlowestClock: a node whose clock is two hours ahead leads a store, answers its reads, and
// stamps its events. Young events stay, on every node, and events that are old by all clocks expire.
func TestAgeGoesByTheSlowestClock(t *testing.T) {
	t.Parallel()
	c := start(t, 3, func(cfg *node.Config) {
		if cfg.Name == "n3" {
			cfg.Now = func() time.Time { return time.Now().Add(2 * time.Hour) }
		}
	})
	testcluster.Eventually(t, "the nodes know each other's clocks", func() error {
		for i, n := range c.nodes {
			if known := n.Directory().Clocks(); len(known) != 2 {
				return fmt.Errorf("n%d knows %v", i+1, known)
			}
		}
		return nil
	})
	cl := c.client(0)
	if _, err := cl.CreateStore(t.Context(), "orders", api.ConfigPutRequest{}); err != nil {
		t.Fatal(err)
	}
	c.leads("orders")
	st := cl.Store("orders")
	add := func(stream string) {
		t.Helper()
		if _, err := st.Append(t.Context(), stream, []api.NewEvent{{Type: "T"}}, api.ExpectAny); err != nil {
			t.Fatal(err)
		}
	}
	limit := func(stream string, age uint64) {
		t.Helper()
		if _, err := st.SetStreamMetadata(t.Context(), stream, api.StreamMetadataRequest{MaxAge: age}); err != nil {
			t.Fatal(err)
		}
	}
	limit("young", 3600)
	limit("old", 1)
	add("young")
	ahead, _ := c.nodes[2].Stores().Get("orders")
	testcluster.Eventually(t, "n3 leads", func() error {
		if c.leads("orders") == 2 {
			return nil
		}
		s, _ := c.nodes[c.leads("orders")].Stores().Get("orders")
		return errors.Join(errors.New("it does not"), s.Transfer(ahead.Spec().Members[2]))
	})
	add("young") // stamped by the node that is ahead
	add("old")
	first := func(stream string) uint64 {
		t.Helper()
		s, err := ahead.StreamState(t.Context(), stream, api.StreamStateRequest{})
		if err != nil {
			t.Fatal(err)
		}
		return s.FirstVersion
	}
	testcluster.Eventually(t, "the leader cuts off what is old", func() error {
		if first("old") == 0 {
			return errors.New("it has not yet")
		}
		return nil
	})
	if n := first("young"); n != 0 {
		t.Errorf("%d young events were cut off", n)
	}
	for i, n := range c.nodes {
		s, _ := n.Stores().Get("orders")
		read, err := s.ReadStream(t.Context(), "young", api.ReadStreamRequest{})
		if err != nil || len(read.Events) != 2 {
			t.Errorf("n%d answers %d young events, %v", i+1, len(read.Events), err)
			continue
		}
		for _, e := range read.Events {
			if time.Until(e.Time) > time.Minute {
				t.Errorf("n%d: an event was taken at %v", i+1, e.Time)
			}
		}
	}
}
