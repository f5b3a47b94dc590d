package stores

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/internal/storetest"
	"github.com/quorate/quorate/stores/replica"
)

// openThree opens a store with three replicas, each with its own node and manager. It waits until one of them
// serves as leader, and returns its index.
func openThree(t *testing.T) (managers [3]*Manager, replicas [3]*Store, leads int) {
	t.Helper()
	nodes, ids := storetest.Nodes(t, 3)
	for i, node := range nodes {
		// Maintenance compares the replicas, and could repair damage before the test meets it.
		managers[i] = NewManager(Config{
			Node: node.Node, Dir: node.Dir, maintainEvery: time.Hour, OnFatal: func(err error) { t.Error(err) },
		})
		var err error
		t.Cleanup(func() { managers[i].Close() })
		if replicas[i], err = managers[i].Open(replica.Spec{
			Name: "orders", ID: 1, Incarnation: 1, Members: ids,
		}); err != nil {
			t.Fatal(err)
		}
	}
	return managers, replicas, awaitElections(t, replicas[:]...)
}

// awaitElections returns the index of the serving replica, once all replicas have followed it for many
// checks. Members that start one after the other may each campaign, and the later one deposes the first.
func awaitElections(t *testing.T, replicas ...*Store) (leads int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var last raftnode.Leadership
	looks := 0
	err := watch.Poll(ctx, 5*time.Millisecond, func() bool {
		leads = slices.IndexFunc(replicas, func(s *Store) bool { return s.Leadership().Role == raftnode.Serving })
		looks++
		if leads < 0 || slices.ContainsFunc(replicas, func(s *Store) bool {
			return s.Leadership().Leader != last.Leader || s.Leadership().Term != last.Term
		}) {
			looks, last = 0, replicas[0].Leadership()
		}
		return looks == 40
	})
	if err != nil {
		t.Fatalf("the replicas do not agree on a leader: %v", err)
	}
	return leads
}

// marked is the data of the second of the three events that damageEvent appends.
var marked = bytes.Repeat([]byte{0xA5, 0x5A, 0xC3, 0x3C}, 16)

// damageEvent appends three events at the leader, and corrupts the second in the file of the replica at,
// which stays open. If whole is set, it also destroys the record's checksum, so that another replica's copy
// of the event cannot be matched to it.
func damageEvent(t *testing.T, leader, at *Store, whole bool) {
	t.Helper()
	for i := range 3 {
		data := []byte("sound")
		if i == 1 {
			data = marked
		}
		if _, err := leader.Append(&replica.Append{
			Stream: fmt.Sprint("s", i), Expected: api.ExpectAny, Events: []api.NewEvent{{Type: "T", DataBase64: data}},
		}); err != nil {
			t.Fatal(err)
		}
	}
	if err := at.Machine.WaitPosition(t.Context(), 3); err != nil {
		t.Fatal(err)
	}
	if err := at.Machine.Flush(); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(at.dir, replica.StateFile)
	raw, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	found := false
	for at := bytes.Index(raw, marked); at >= 0; at = bytes.Index(raw, marked) {
		found = true
		from := at
		if whole { // the record begins with its checksum, after its key
			from = bytes.LastIndex(raw[:at], []byte{0, 0, 0, 0, 0, 0, 0, 2}) + 8
			clear(raw[from : from+4])
		}
		clear(raw[at : at+len(marked)])
		if _, err := file.WriteAt(raw[from:at+len(marked)], int64(from)); err != nil {
			t.Fatal(err)
		}
	}
	if !found {
		t.Fatal("the event is not on disk")
	}
}

// repaired waits until the store can be read at the manager's node.
func repaired(t *testing.T, m *Manager) *Store {
	t.Helper()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(time.Minute); ; <-tick.C {
		s, open := m.Get("orders")
		if open {
			page, err := s.ReadAll(t.Context(),
				api.ReadAllRequest{Consistency: api.Local})
			if err == nil && len(page.Events) == 3 && bytes.Equal(page.Events[1].DataBase64, marked) {
				return s
			}
		}
		if time.Now().After(deadline) {
			t.Fatalf("the event cannot be read: %v", m.Failures())
		}
	}
}

// A damaged event is fetched from another replica, whether a reader finds the damage or the leader does when it
// compares. This closes nothing and needs no majority: two of three replicas may each have a damaged event.
func TestADamagedEventIsHealed(t *testing.T) {
	t.Parallel()
	t.Run("a reader meets it", func(t *testing.T) {
		managers, replicas, leads := openThree(t)
		s := replicas[(leads+1)%3]
		damageEvent(t, replicas[leads], s, false)
		if _, err := s.ReadAll(t.Context(), api.ReadAllRequest{}); !errors.Is(err, api.ErrReplicaDamaged) {
			t.Errorf("answered %v", err)
		}
		if repaired(t, managers[(leads+1)%3]) != s {
			t.Error("the replica was closed")
		}
	})
	t.Run("the leader compares", func(t *testing.T) {
		managers, replicas, leads := openThree(t)
		damageEvent(t, replicas[leads], replicas[leads], false)
		for !replicas[leads].CompareRest() {
		}
		if repaired(t, managers[leads]) != replicas[leads] {
			t.Error("the replica was closed")
		}
	})
	t.Run("the third replica is gone", func(t *testing.T) {
		managers, replicas, leads := openThree(t)
		damageEvent(t, replicas[leads], replicas[leads], false)
		if err := managers[(leads+1)%3].Close(); err != nil {
			t.Fatal(err)
		}
		if _, err := replicas[leads].ReadAll(t.Context(),
			api.ReadAllRequest{}); !errors.Is(err, api.ErrReplicaDamaged) {
			t.Errorf("answered %v", err)
		}
		repaired(t, managers[leads])
	})
}

// A replica whose event differs from that of the other two is set aside and recopied, including its log. Its
// log need not contradict theirs: here it has applied something else at the same index.
func TestAReplicaThatDiffersIsCopiedAnew(t *testing.T) {
	t.Parallel()
	managers, replicas, leads := openThree(t)
	leader, odd := replicas[leads], (leads+1)%3
	s := replicas[odd]
	for i, data := range [][]byte{[]byte("sound"), marked, []byte("sound")} {
		if i == 1 {
			if err := s.Machine.WaitPosition(t.Context(), 1); err != nil {
				t.Fatal(err)
			}
			index, term := s.Machine.Applied()
			other := fsm.Encode(fsm.Append{Time: 1, Stream: "s1", Expected: api.ExpectAny, Events: []fsm.EventRecord{{
				ID: "x", Type: "T", Data: []byte("another"),
			}}})
			s.Machine.ApplyBatch([]*raft.Log{{Index: index + 1, Term: term, Type: raft.LogCommand, Data: other}})
		}
		if _, err := leader.Append(&replica.Append{
			Stream: fmt.Sprint("s", i), Expected: api.ExpectAny, Events: []api.NewEvent{{Type: "T", DataBase64: data}},
		}); err != nil {
			t.Fatal(err)
		}
	}
	for _, r := range replicas {
		if err := r.Machine.WaitPosition(t.Context(), 3); err != nil {
			t.Fatal(err)
		}
	}
	for !leader.CompareRest() {
	}
	if repaired(t, managers[odd]) == s {
		t.Error("the same replica is open")
	}
}

// A reader that finds damage that cannot be healed gets an error. Once a majority confirms that it has the
// event, the replica is closed and stays closed, as after damage found while applying. The other replicas
// continue with a leader of their own.
func TestDamageThatAReaderMeets(t *testing.T) {
	for _, r := range []struct {
		name string
		read func(t *testing.T, s *Store) *api.Error
		told *api.Error
	}{
		{"read", func(t *testing.T, s *Store) *api.Error {
			_, err := s.ReadAll(t.Context(), api.ReadAllRequest{})
			return err
		}, api.ErrReplicaDamaged},
		{"backup", func(t *testing.T, s *Store) *api.Error {
			_, err := s.BackupEvents(t.Context(), api.BackupRequest{})
			return err
		}, api.ErrReplicaDamaged},
		{"fetch", func(t *testing.T, s *Store) *api.Error {
			_, err := fetchAll(s)
			return err
		}, api.ErrInternal},
	} {
		t.Run(r.name, func(t *testing.T) {
			managers, replicas, leads := openThree(t)
			s, m := replicas[leads], managers[leads]
			createSubscription(t, s, api.SubscriptionConfig{})
			damageEvent(t, s, s, true)
			// Delay the repair until another replica leads. A repair is quick, and the repaired replica
			// might lead again.
			release := holdBack(m, moves)
			if err := r.read(t, s); !errors.Is(err, r.told) {
				t.Errorf("answered %v", err)
			}
			storetest.ComesTrue(t, s.IsClosing)
			if list := m.Failures(); len(list) != 1 || !errors.Is(list[0].Err, fsm.ErrDamaged) {
				t.Errorf("failures: %v", list)
			}
			if _, err := m.Open(s.Spec()); !errors.Is(err, fsm.ErrDamaged) {
				t.Errorf("opened again: %v", err)
			}
			others := []*Store{replicas[(leads+1)%3], replicas[(leads+2)%3]}
			other := others[awaitElections(t, others...)]
			release()
			if page, err := other.ReadAll(t.Context(), api.ReadAllRequest{}); err != nil || len(page.Events) != 3 ||
				!bytes.Equal(page.Events[1].DataBase64, marked) {
				t.Errorf("at another node: %+v, %v", page, err)
			}
		})
	}
}

// A read that is waiting when its replica is set aside as damaged gets the error about the damage, not the
// error that the node is stopping.
func TestDamageEndsReadsThatWait(t *testing.T) {
	_, replicas, leads := openThree(t)
	s := replicas[(leads+1)%3]
	wait := waitingRead(t, s, func() (*api.ReadResponse, *api.Error) {
		return s.ReadAll(t.Context(),
			api.ReadAllRequest{WaitMS: api.MaxWait, Consistency: api.Local})
	})
	s.SetAside(fsm.ErrDamaged)
	if _, err := wait(); !errors.Is(err, api.ErrReplicaDamaged) {
		t.Errorf("answered %v", err)
	}
}

// No other node has the data of a lone replica, so it stays open to serve its undamaged part. A replica with
// peers also stays open if a reader merely panicked, since the request may be the cause.
func TestDamageThatSetsNothingAside(t *testing.T) {
	t.Parallel()
	m, lone := openLone(t, Config{})
	damageEvent(t, lone, lone, false)
	if _, err := lone.ReadAll(t.Context(), api.ReadAllRequest{}); !errors.Is(err, api.ErrInternal) {
		t.Errorf("answered %v", err)
	}
	lone.Examine()
	if page, err := lone.ReadStream(t.Context(), "s2", api.ReadStreamRequest{}); err != nil || len(page.Events) != 1 {
		t.Errorf("a sound stream: %+v, %v", page, err)
	}
	managers, replicas, leads := openThree(t)
	if err := replicas[leads].APIError(fmt.Errorf("read: %w: index out of range",
		fsm.ErrPanic)); !errors.Is(err, api.ErrReplicaDamaged) {
		t.Errorf("a panic is answered %v", err)
	}
	examined(t, replicas[leads])
	if !storetest.ComesTrue(t, lone.Differs) {
		t.Error("the damage of the lone replica is not reported")
	}
	for _, m := range append(managers[:], m) {
		if f := m.Failures(); len(f) > 0 {
			t.Errorf("set aside: %v", f)
		}
	}
}
