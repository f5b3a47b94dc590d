package cluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// movingStore is a store that moves from n1 to n4. Both are in zone a, n2 and n5 in b, and n3 in c.
type movingStore struct {
	name     string
	from, to api.NodeNames
	sleeps   bool // asleep when the move begins; otherwise a client writes to it throughout
	damaged  bool // its first event has a wrong bit on n3
}

var movingStores = []movingStore{
	{name: "busy", from: "n1,n2,n3", to: "n2,n3,n4"},
	{name: "asleep", from: "n1,n2,n3", to: "n2,n3,n4", sleeps: true},
	{name: "damaged", from: "n1,n2,n3", to: "n2,n3,n4", sleeps: true, damaged: true},
	{name: "single", from: "n1", to: "n4"},
	{name: "napping", from: "n1", to: "n4", sleeps: true},
}

// lostInAMove lists the nodes that a trial loses: each node, each zone, both ends of the move, and the new
// node together with a node that stays.
var lostInAMove = []string{"n1", "n2", "n3", "n4", "n5", "n1,n4", "n2,n5", "n3,n4"}

// Without a fault, the votes have changed after votesTake, and the old replicas have left after movesTake.
const (
	votesTake = 50 * time.Millisecond
	movesTake = 100 * time.Millisecond
)

// moveTrial loses disks at a moment of the moves.
type moveTrial struct {
	lost  string
	at    time.Duration
	stale bool // n2 is down from before the last writes until after the loss
}

// TestLossesDuringAMove loses disks permanently at each round trip of a move, and then does what the
// product's messages advise. No acknowledged event that a remaining disk has is lost. A store of three
// replicas needs no recovery, unless its zone is lost while the new replica's vote is being committed.
//
// Under make soak, every loss is tried at every moment. Otherwise the seed picks some combinations.
func TestLossesDuringAMove(t *testing.T) {
	t.Parallel()
	var trials []moveTrial
	for at := time.Duration(0); at <= movesTake; at += 2 * sweepStep {
		if at > votesTake && at%(25*time.Millisecond) > 0 {
			continue
		}
		for _, lost := range lostInAMove {
			trials = append(trials, moveTrial{lost, at, false})
			if !strings.Contains(lost, "n2") {
				trials = append(trials, moveTrial{lost, at, true})
			}
		}
	}
	if !e2e.Soaking {
		rand.New(rand.NewPCG(seed(), 74)).Shuffle(len(trials), func(i, j int) {
			trials[i], trials[j] = trials[j], trials[i]
		})
		trials = append(trials[:8], moveTrial{"n1,n4", 21 * time.Millisecond, false},
			moveTrial{"n3,n4", movesTake, true}, moveTrial{"n1", 16 * time.Millisecond, true},
			moveTrial{"n3,n4", 15 * time.Millisecond, false})
	}
	for _, trial := range trials {
		name := fmt.Sprintf("%s-%v-stale=%v", strings.ReplaceAll(trial.lost, ",", ""), trial.at, trial.stale)
		t.Run(name, func(t *testing.T) { e2e.Virtual(t, e2e.Never, trial.run) })
	}
}

// ledger has the ids of the events that were acknowledged, by store. Each id is also in its event's data.
type ledger struct {
	mu    sync.Mutex // guards acked
	acked map[string][]string
}

func (l *ledger) append(ctx context.Context, store *client.Store, label string) error {
	id := store.Name() + "_" + label + "_"
	_, err := store.Append(ctx, "s",
		[]api.NewEvent{{ID: id, Type: "T", Data: fmt.Appendf(nil, `"DATA%s"`, id)}}, client.Any)
	if err == nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.acked[store.Name()] = append(l.acked[store.Name()], id)
	}
	return err
}

// label spells a number in letters, for eraser.search.
func label(n int) string {
	return strings.Map(func(digit rune) rune { return digit - '0' + 'a' }, fmt.Sprint(n))
}

func (tr moveTrial) run(t *testing.T) {
	s, written := startZoned(t, 5, e2e.SleepSoon[:2]...), &ledger{acked: map[string][]string{}}
	n2 := s.Node("n2")
	s.Cl = client.New(s.Node("n5").Connect())
	changes := tr.prepare(s, written)

	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	clients.Go(func() { s.Cl.ChangeStores(ctx, changes...) }) // the disks may be lost before this request is answered
	for _, m := range movingStores {
		clients.Go(func() {
			for n := 0; !m.sleeps && ctx.Err() == nil; n++ {
				written.append(ctx, s.Cl.Store(m.name), label(n)) // the ledger records the event if the append succeeds
				time.Sleep(5 * time.Millisecond)
			}
		})
	}
	time.Sleep(tr.at)
	stop()
	promoted, left := s.logged("change=promote"), s.logged("a replica leaves")
	if tr.at == movesTake && !tr.stale && len(left) != len(movingStores) {
		t.Errorf("only %v have moved: the sweep misses the last steps", left)
	}
	o := s.lose(strings.Split(tr.lost, ",")...)
	clients.Wait()
	surviving := strings.Join(newEraser(t, s.Cluster).search("DATA[a-z]+", s.Nodes...), "\n")
	if tr.stale {
		n2.Start()
	}
	time.Sleep(10 * time.Second) // an operator reacts no sooner

	for _, m := range movingStores {
		inWindow := tr.lost == "n1,n4" && !slices.Contains(promoted, m.name)
		if m.from != "n1" && !tr.stale && tr.lost != "n3,n4" && !inWindow ||
			m.from == "n1" && !strings.ContainsAny(tr.lost, "14") {
			s.Write(m.name)
		}
	}
	givenUp := o.removeAll()
	for _, m := range movingStores {
		saved := slices.DeleteFunc(slices.Clone(written.acked[m.name]), func(id string) bool {
			return !strings.Contains(surviving, "DATA"+id)
		})
		if m.from != "n1" && tr.lost != "n3,n4" && len(saved) < len(written.acked[m.name]) {
			t.Errorf("%s: acknowledged events are on no remaining disk", m.name)
		}
		if len(saved) > 0 {
			o.hasKept(m.name, saved)
		}
	}
	t.Logf("given up: %v; recovered: %v", givenUp, o.recovered != "")
}

// prepare creates the stores, and returns the changes that move them.
func (tr moveTrial) prepare(s *sleepers, written *ledger) (changes []api.StoreChange) {
	var names []string
	for _, m := range movingStores {
		s.Must(nil, written.append(e2e.Patiently(s.T), s.Create(m.name, api.StoreOptions{Nodes: m.from}), "first"))
		names = append(names, m.name)
		changes = append(changes,
			api.StoreChange{Store: m.name, Put: &api.StorePut{Options: &api.StoreOptions{Nodes: m.to}}})
	}
	s.Closed(names...)
	if tr.stale {
		s.Node("n2").Stop()
	}
	for _, name := range names {
		s.Must(nil, written.append(e2e.Patiently(s.T), s.Cl.Store(name), "second"))
	}
	s.Closed(names...)
	for _, m := range movingStores {
		if m.damaged && filesOfStore(s.T, s.Cl, m.name).flip(s.Node("n3"), "DATA"+m.name+"_first_") == 0 {
			s.T.Fatal("the event is not in the file")
		}
		if !m.sleeps {
			e2e.Lead(s.T, s.Cluster, s.Cl, m.name, "n1")
		}
	}
	return changes
}

// logged returns the moving stores for which a node has logged the text.
func (s *sleepers) logged(text string) (stores []string) {
	for _, n := range s.Nodes {
		for line := range strings.Lines(n.Log()) {
			for _, m := range movingStores {
				if strings.Contains(line, text) && slices.Contains(strings.Fields(line), "store="+m.name) {
					stores = append(stores, m.name)
				}
			}
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(stores)))
}

// hasKept checks that the store has the events, accepts another event, and becomes sound.
func (o *operator) hasKept(store string, ids []string) {
	o.T.Helper()
	o.Write(store)
	testcluster.Eventually(o.T, store+" is sound", func() error {
		if stdout, stderr, code := o.Run(o.T, "", "verify", store); code != 0 {
			return fmt.Errorf("%s%s", stdout, stderr)
		}
		return nil
	})
	events := o.events(o.Nodes[0], store)
	for _, id := range ids {
		if !slices.ContainsFunc(events, func(e api.Event) bool { return e.ID == id }) {
			o.T.Errorf("%s has lost %s, which a remaining disk had\n%s", store, id, o.recovered)
		}
	}
}
