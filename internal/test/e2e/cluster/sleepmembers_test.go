package cluster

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
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// awaitFiles waits until the node has a complete replica of each store. It sends no request to the stores.
func (s *sleepers) awaitFiles(n *testcluster.Node, stores ...string) {
	s.T.Helper()
	for _, store := range stores {
		dir := filepath.Join(n.Data, "stores", s.Folders[store])
		testcluster.Eventually(s.T, n.Name+" has "+store, func() error {
			_, err := os.Stat(filepath.Join(dir, "store.db"))
			if _, whole := os.Stat(filepath.Join(dir, "join.json")); whole == nil {
				return fmt.Errorf("%s is on its way", store)
			}
			return err
		})
	}
}

// TestSleepAddAndRemove: replicas of stores that get no requests move to a new node.
func TestSleepAddAndRemove(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, e2e.SleepSoon...))
		three, one := s.CreateMany("three", 8, api.StoreOptions{}),
			s.CreateMany("one", 6, api.StoreOptions{Replicas: 1})
		all := slices.Concat(three, one)
		s.Closed(all...)
		four := s.Add(e2e.SleepSoon...)
		four.Start()
		s.Change(s.Cl, "add", four.Name, api.MemberRequest{})
		s.WaitMembers(s.Cl, "n1", "n2", "n3", "n4")
		s.WaitReady()
		s.Closed(all...)
		s.Change(s.Cl, "remove", "n1", api.MemberRequest{})
		s.WaitMembers(s.Cl, "n2", "n3", "n4")
		s.Nodes[0].Kill()
		s.awaitFiles(four, three...)
		s.Asleep(all...)
		s.Write(all...)
		s.have(2, all...)
		s.Closed(all...)
		s.Nodes[1].Kill() // the new node is needed for a majority
		s.Write(three...)
		s.have(3, three...)
	})
}

// TestSleepReplaceADisk: all disks are replaced, one after the other, while the stores get no requests.
func TestSleepReplaceADisk(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, e2e.SleepSoon...))
		stores := s.CreateMany("store", 10, api.StoreOptions{})
		for _, lost := range s.Nodes {
			s.Closed(stores...)
			lost.Kill()
			lost.Wipe()
			lost.Start()
			s.Change(s.Cl, "replace", lost.Name, api.MemberRequest{})
			s.WaitReady()
			s.WaitMembers(s.Cl, "n1", "n2", "n3")
			s.awaitFiles(lost, stores...)
		}
		s.Asleep(stores...)
		s.Write(stores...)
		s.have(2, stores...)
	})
}

// TestSleepRecover: two of three disks are lost while the stores sleep.
func TestSleepRecover(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, e2e.SleepSoon...))
		stores := s.CreateMany("store", 6, api.StoreOptions{})
		s.Asleep(stores...)
		s.KillAll()
		s.StartCommand(t, nil, "recover", "--data", s.Nodes[0].Data,
			"--lost", "n2,n3", "--accept-loss").Ends(0, "n1 is recovered")
		s.Nodes[0].Start()
		s.WaitReady()
		s.have(1, stores[:3]...) // the first request to the other stores is a write
		s.Write(stores...)
		s.Asleep(stores...)
		s.Write(stores...)
		s.have(3, stores...)
	})
}

// TestSleepUpgrade: stores fall asleep and wake while nodes are upgraded, and while they are downgraded.
func TestSleepUpgrade(t *testing.T) {
	e2e.Soak(t)
	old := testcluster.Released(t, testcluster.LastRelease)
	t.Parallel()
	c := testcluster.New(t, 3, e2e.SleepSoon...)
	c.Use(old)
	c.StartAll()
	s := newSleepers(t, c)
	stores, events := s.CreateMany("store", 6, api.StoreOptions{}), 1
	stores = append(stores, s.Create("apart", api.StoreOptions{Nodes: "n2"}).Name())
	works := func(first *testcluster.Node) {
		s.have(events, stores[3:]...)
		for _, n := range append([]*testcluster.Node{first}, s.Nodes...) {
			for _, store := range stores {
				s.Asks(n, store+".write.append.s", `{"events":[{"type":"T"}]}`)
			}
			events++
		}
		s.have(events, stores...)
	}

	for _, binary := range []string{testcluster.Binary(t), old} {
		c.Use(binary)
		s.RestartEach(s.Nodes, func(n *testcluster.Node) {
			s.Asleep(stores...)
			works(n)
		})
	}
	s.Asleep(stores...)
	s.have(events, stores...)
}

// TestSleepWithFewFiles: nodes have more stores than file descriptors, and would otherwise keep all of them awake.
func TestSleepWithFewFiles(t *testing.T) {
	e2e.Soak(t)
	few := testcluster.Place{In: []string{"sh", "-c", `ulimit -n 256 && exec "$@"`, "sh"}}
	c := testcluster.NewAt(t, []testcluster.Place{few, few, few}, "--sleep-after", "1h")
	c.StartAll()
	s := newSleepers(t, c)
	stores := s.CreateMany("store", 400, api.StoreOptions{})
	askAll := func(verb, payload string) {
		var wg sync.WaitGroup
		for i, store := range stores {
			nc := s.At(s.Nodes[i%len(s.Nodes)])
			wg.Go(func() { // exits when the answer arrives
				if err := e2e.Ask(t, nc, &nats.Msg{Subject: "es." + store + verb, Data: []byte(payload)}); err != nil {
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
