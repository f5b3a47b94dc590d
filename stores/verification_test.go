package stores

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/replica"
)

// A replica with a snapshot that the others lack has correct checksums, and the same events as the others.
func TestVerifyFindsAStateThatDiffers(t *testing.T) {
	t.Parallel()
	c := newSleepers(t, 3, Config{})
	leader, odd := c.write("orders", "second"), 0
	if s, _ := c.nodes[odd].Get("orders"); s == leader {
		odd++
	}
	s := c.woken(odd, 2)
	index, term := s.Machine.Applied()
	other := fsm.EncodeBodies([]fsm.Body{fsm.ChangeBody(&fsm.SnapshotChange{
		Op: fsm.SnapshotPut, Stream: "s", Version: 1, Time: 1, Data: []byte("another"),
	})})
	s.Machine.ApplyBatch([]*raft.Log{{Index: index + 1, Term: term, Type: raft.LogCommand, Data: other}})
	done := make(chan *api.Error, 1)
	if err := leader.PutSnapshot("s", api.SnapshotPutRequest{DataBase64: []byte("right")},
		func(_ any, err *api.Error) { done <- err }); err != nil || <-done != nil {
		t.Fatal("the snapshot is refused", err)
	}
	for i := range c.nodes {
		c.await("all have the snapshot", func() bool { return c.woken(i, 2).Applied() == leader.Applied() })
	}
	for i, m := range c.nodes {
		if got := m.Verifications.Ask(t.Context(), "orders", 1, "run"); i != odd && got.State != api.ReplicaSound {
			t.Errorf("node %d: %+v", i, got)
		} else if i == odd && (got.State != api.ReplicaRepaired || !strings.Contains(got.Problem, "differs")) {
			t.Errorf("the replica that differs: %+v", got)
		}
	}
	got, _, err := c.woken(odd, 2).Machine.AggregateSnapshot("s", 1)
	if err != nil || string(got.Body()) != "right" {
		t.Errorf("got %+v, %v", got, err)
	}
}

// A replica that cannot be opened for its scheduled verification stays due, even across a restart.
func TestThePatrolOwesAMissedTurn(t *testing.T) {
	t.Parallel()
	const every = time.Second
	c := newSleepers(t, 1, Config{VerifyEvery: every})
	c.sleep()
	file := filepath.Join(dirOf(c.nodes[0], c.specs[0]), replica.StateFile)
	c.stop(0)
	if err := errors.Join(os.Rename(file, file+".away"), os.Mkdir(file, 0o700)); err != nil {
		t.Fatal(err)
	}
	broken, m := time.Now(), c.start(0)
	// Counts verifications of the config store.
	c.await("its turn has passed twice", func() bool { return m.Patrol.Stats().Sound >= 3 })
	if oldest := m.Patrol.Stats().Oldest; oldest.After(broken) {
		t.Errorf("the oldest verification is %v after the replica broke", oldest.Sub(broken))
	}
	c.stop(0)
	if err := errors.Join(os.Remove(file), os.Rename(file+".away", file)); err != nil {
		t.Fatal(err)
	}
	c.cfg.VerifyEvery = time.Hour
	m = c.start(0)
	c.await("the patrol has looked", func() bool { return !m.Patrol.Stats().Oldest.IsZero() })
	if oldest := m.Patrol.Stats().Oldest; oldest.After(broken) {
		t.Errorf("a restart has forgiven the turn: %v", oldest.Sub(broken))
	}
}
