package raftnode_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/raftnode/wal"
)

// sum is a Machine: it adds up the numbers in the log, and keeps the sum in a file.
type sum struct {
	path string

	mu      sync.Mutex // guards what follows
	state   state
	applied chan struct{} // closed and replaced when entries are applied
}

type state struct{ Index, Term, Sum uint64 }

func openSum(path string) (*sum, error) {
	s := &sum{path: path, applied: make(chan struct{})}
	raw, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return s, nil
	}
	if err != nil {
		return nil, err
	}
	return s, json.Unmarshal(raw, &s.state)
}

func (s *sum) Apply(entry *raft.Log) any { return s.ApplyBatch([]*raft.Log{entry})[0] }

// ApplyBatch returns when the effects and the index of the last entry are on the disk together.
func (s *sum) ApplyBatch(entries []*raft.Log) []any {
	s.mu.Lock()
	defer s.mu.Unlock()
	results := make([]any, len(entries))
	for i, e := range entries {
		if e.Type != raft.LogCommand || e.Index <= s.state.Index { // applied before a restart
			continue
		}
		var n uint64
		fmt.Sscan(string(e.Data), &n)
		s.state = state{e.Index, e.Term, s.state.Sum + n}
		results[i] = s.state.Sum
	}
	s.save()
	return results
}

func (s *sum) save() {
	if err := disk.WriteJSON(s.path, s.state); err != nil {
		panic(err) // a replica that cannot apply must not continue
	}
	close(s.applied)
	s.applied = make(chan struct{})
}

func (s *sum) Applied() (index, term uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.Index, s.state.Term
}

func (s *sum) WaitApplied(ctx context.Context, index uint64) error {
	for {
		s.mu.Lock()
		done, more := s.state.Index >= index, s.applied
		s.mu.Unlock()
		if done {
			return nil
		}
		select {
		case <-more:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Snapshot costs nothing: the state is on the disk already. OpenSnapshot reads it when a follower
// needs it.
func (s *sum) Snapshot() (raft.FSMSnapshot, error) { return marker{}, nil }

type marker struct{}

func (marker) Persist(raft.SnapshotSink) error { return nil }
func (marker) Release()                        {}

func (s *sum) OpenSnapshot() (index, term uint64, size int64, r io.ReadCloser, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	raw, err := json.Marshal(s.state)
	return s.state.Index, s.state.Term, int64(len(raw)), io.NopCloser(bytes.NewReader(raw)), err
}

func (s *sum) Restore(r io.ReadCloser) error {
	defer r.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := json.NewDecoder(r).Decode(&s.state); err != nil {
		return err
	}
	s.save()
	return nil
}

func (s *sum) Bytes() (int64, error) { return 64, nil }

// A node with one replicated group. For more members, name more ids in Bootstrap, and open the same
// group on each node. A node that is started again sets Config.HasData, so that a lost log is noticed.
func Example() {
	dir, err := os.MkdirTemp("", "raftnode")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	identity, err := raftnode.OpenIdentity(dir, "n1", time.Now())
	if err != nil {
		log.Fatal(err)
	}
	defer identity.Close()
	node, err := raftnode.Open(raftnode.Config{
		Identity:  identity,
		Listen:    "127.0.0.1:0",
		ClusterID: func() string { return "example" },
		Resolve:   func(id string) (string, error) { return "", fmt.Errorf("no server %s", id) },
	})
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()

	machine, err := openSum(filepath.Join(dir, "sum.json"))
	if err != nil {
		log.Fatal(err)
	}
	group, err := node.OpenGroup(raftnode.GroupConfig{
		ID:        wal.GroupID{Store: 1, Incarnation: 1},
		Name:      "sum",
		Dir:       dir,
		Machine:   machine,
		Bootstrap: []string{identity.ServerID()},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer group.Close()

	serves := func(l raftnode.Leadership) bool { return l.Role == raftnode.Serving }
	if _, err := group.WaitLeadership(context.Background(), serves); err != nil {
		log.Fatal(err)
	}
	for _, n := range []string{"20", "22"} {
		proposal, err := group.Propose([]byte(n))
		if err != nil {
			log.Fatal(err)
		}
		total, err := proposal.Wait() // returns when a majority has the entry and it is applied here
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(total)
	}
	// Output:
	// 20
	// 42
}
