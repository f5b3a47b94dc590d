package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// awaitFiles waits until the node has a whole replica of each store. It asks the stores nothing.
func (s *sleepers) awaitFiles(n *testcluster.Node, stores ...string) {
	s.t.Helper()
	for _, store := range stores {
		dir := filepath.Join(n.Data, "stores", s.folders[store])
		testcluster.Eventually(s.t, n.Name+" has "+store, func() error {
			_, err := os.Stat(filepath.Join(dir, "store.db"))
			if _, whole := os.Stat(filepath.Join(dir, "join.json")); whole == nil {
				return fmt.Errorf("%s is on its way", store)
			}
			return err
		})
	}
}

// TestSleepAddAndRemove: replicas of stores that nobody asks for move to a new node.
func TestSleepAddAndRemove(t *testing.T) {
	virtual(t, inSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, sleepSoon...))
		three, one := s.createMany("three", 8, api.StoreOptions{}), s.createMany("one", 6, api.StoreOptions{Replicas: 1})
		all := slices.Concat(three, one)
		s.closed(all...)
		four := s.Add(sleepSoon...)
		four.Start()
		s.Change(s.cl, "add", four.Name, api.MemberRequest{})
		s.WaitMembers(s.cl, "n1", "n2", "n3", "n4")
		s.WaitReady()
		s.closed(all...)
		s.Change(s.cl, "remove", "n1", api.MemberRequest{})
		s.WaitMembers(s.cl, "n2", "n3", "n4")
		s.Nodes[0].Kill()
		s.awaitFiles(four, three...)
		s.asleep(all...)
		s.write(all...)
		s.have(2, all...)
		s.closed(all...)
		s.Nodes[1].Kill() // the new node is needed for a majority
		s.write(three...)
		s.have(3, three...)
	})
}

// TestSleepReplaceADisk: all disks are replaced, one after the other, while nobody asks for a store.
func TestSleepReplaceADisk(t *testing.T) {
	virtual(t, inSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, sleepSoon...))
		stores := s.createMany("store", 10, api.StoreOptions{})
		for _, lost := range s.Nodes {
			s.closed(stores...)
			lost.Kill()
			lost.Wipe()
			lost.Start()
			s.Change(s.cl, "replace", lost.Name, api.MemberRequest{})
			s.WaitReady()
			s.WaitMembers(s.cl, "n1", "n2", "n3")
			s.awaitFiles(lost, stores...)
		}
		s.asleep(stores...)
		s.write(stores...)
		s.have(2, stores...)
	})
}

// TestSleepRecover: two of three disks are lost while the stores sleep.
func TestSleepRecover(t *testing.T) {
	virtual(t, inSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, sleepSoon...))
		stores := s.createMany("store", 6, api.StoreOptions{})
		s.asleep(stores...)
		s.KillAll()
		s.StartCommand(t, nil, "recover", "--data", s.Nodes[0].Data, "--lost", "n2,n3", "--accept-loss").Ends(0, "n1 is recovered")
		s.Nodes[0].Start()
		s.WaitReady()
		s.have(1, stores[:3]...) // the others are written first
		s.write(stores...)
		s.asleep(stores...)
		s.write(stores...)
		s.have(3, stores...)
	})
}

// TestSleepUpgrade: stores fall asleep and wake while nodes are upgraded, and while they go back.
func TestSleepUpgrade(t *testing.T) {
	soak(t)
	old := testcluster.Released(t, testcluster.LastRelease)
	t.Parallel()
	c := testcluster.New(t, 3, sleepSoon...)
	c.Use(old)
	c.StartAll()
	s := newSleepers(t, c)
	stores, events := s.createMany("store", 6, api.StoreOptions{}), 1
	stores = append(stores, s.create("apart", api.StoreOptions{Nodes: "n2"}).Name())
	works := func(first *testcluster.Node) {
		s.have(events, stores[3:]...)
		for _, n := range append([]*testcluster.Node{first}, s.Nodes...) {
			for _, store := range stores {
				s.asks(n, store+".write.append.s", `{"events":[{"type":"T"}]}`)
			}
			events++
		}
		s.have(events, stores...)
	}

	for _, binary := range []string{testcluster.Binary(t), old} {
		c.Use(binary)
		s.restartEach(s.Nodes, func(n *testcluster.Node) {
			s.asleep(stores...)
			works(n)
		})
	}
	s.asleep(stores...)
	s.have(events, stores...)
}

// TestSleepWithFewFiles: nodes have more stores than file descriptors, and would keep all awake.
func TestSleepWithFewFiles(t *testing.T) {
	soak(t)
	few := testcluster.Place{In: []string{"sh", "-c", `ulimit -n 256 && exec "$@"`, "sh"}}
	c := testcluster.NewAt(t, []testcluster.Place{few, few, few}, "--sleep-after", "1h")
	c.StartAll()
	s := newSleepers(t, c)
	stores := s.createMany("store", 400, api.StoreOptions{})
	askAll := func(verb, payload string) {
		var wg sync.WaitGroup
		for i, store := range stores {
			nc := s.at(s.Nodes[i%len(s.Nodes)])
			wg.Go(func() { // ends with the answer
				if err := ask(t, nc, &nats.Msg{Subject: "es." + store + verb, Data: []byte(payload)}); err != nil {
					t.Errorf("%s%s: %v", store, verb, err)
				}
			})
		}
		wg.Wait()
	}
	askAll(".write.append.s", `{"events":[{"type":"T"}]}`)
	askAll(".read.all", "")
	s.KillAll()
	s.StartAll()
	s.have(2, stores...)
	for _, n := range s.Nodes {
		if strings.Contains(n.Log(), "too many open files") {
			t.Errorf("%s has run out of file descriptors", n.Name)
		}
	}
}
