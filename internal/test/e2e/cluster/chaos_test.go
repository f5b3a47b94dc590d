package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// chaos is a cluster that suffers faults. The kind, the victim and the duration are drawn from a seed, so
// that a schedule can be replayed. Histories cannot be replayed, because the cluster itself decides which
// node leads when.
type chaos struct {
	t       *testing.T
	c       *testcluster.Cluster
	cl      *client.Client
	nw      *testcluster.Network // nil without root, which leaves fewer kinds of faults
	disks   []*testcluster.Disk  // also nil without root
	random  *rand.Rand
	longest time.Duration // longest duration of one fault
	deck    []fault
	store   string // the store that is currently written to
	quiet   []*quietStore
	counts  map[string]int
}

// fault is one kind of fault. begin applies it to the node, and returns the function that ends it.
type fault struct {
	name  string
	root  bool // the fault needs root, for hosts and disks
	begin func(x *chaos, i int) (end func())
}

var faults = []fault{
	{"kill", false, func(x *chaos, i int) func() {
		n := x.c.Nodes[i]
		n.Kill()
		return n.Start
	}},
	{"kill all", false, func(x *chaos, _ int) func() {
		x.c.KillAll()
		return func() {
			for _, n := range x.c.Nodes {
				n.Start()
			}
		}
	}},
	{"pause", false, func(x *chaos, i int) func() {
		n := x.c.Nodes[i]
		n.Signal(syscall.SIGSTOP)
		return func() { n.Signal(syscall.SIGCONT) }
	}},
	{"transfer", false, func(x *chaos, i int) func() {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if _, err := x.cl.Transfer(ctx, x.store, x.c.Nodes[i].Name); err != nil {
			x.t.Logf("transfer: %v", err)
		}
		return func() {}
	}},
	{"new disk", false, func(x *chaos, i int) func() {
		n := x.c.Nodes[i]
		x.quietInStep()
		n.Kill()
		return func() { x.replace(n) }
	}},
	{"old disk", false, func(x *chaos, i int) func() {
		n := x.c.Nodes[i]
		putBack := keepOldDisk(x.t, x.c, n)
		return func() {
			x.quietInStep()
			putBack()
			n.Start()
			says(x.t, n, "gone back in time")
			n.Kill()
			x.replace(n)
		}
	}},
	// two, so that one of the outdated disks is needed for a majority.
	{"two old disks", false, func(x *chaos, i int) func() {
		old := slices.Delete(slices.Clone(x.c.Nodes), i, i+1)
		x.checkQuiet() // for a while the third disk has the only copy
		first := keepOldDisk(x.t, x.c, old[0])
		x.c.WaitReady()
		second := keepOldDisk(x.t, x.c, old[1])
		return func() {
			x.c.WaitReady()
			first() // from here on, every write needs the third disk
			x.quietInStep()
			x.c.WaitSame(x.store)
			second()
			_, out := oneTakesPart(x.t, old[0], old[1])
			out.Kill()
			x.replace(out)
		}
	}},
	{"flipped bits", false, func(x *chaos, i int) func() {
		n, busy := x.c.Nodes[i], filesOfStore(x.t, x.cl, x.store)
		x.quietInStep()
		x.c.WaitSame(x.store)
		n.Kill()
		x.flipQuiet(i)
		x.counts["bits flipped"] += busy.flip(n, `client":1}`)
		return func() {
			n.Start()
			x.c.WaitReady()
			// Repair the damage here, because the next step may move the store to only two nodes.
			x.readUntilSound(busy, n, func([]api.Event) error { return nil })
		}
	}},
	{"erasure without a node", false, func(x *chaos, i int) func() {
		n := x.c.Nodes[i]
		n.Kill()
		for _, q := range x.quiet {
			if err := q.erase(context.Background(),
				fmt.Sprint("away", x.counts["erasure without a node"])); err != nil {
				x.t.Logf("erase: %v", err)
			}
		}
		return n.Start
	}},
	// The node is made the leader; events have a maximum age of an hour.
	{"wrong clock", false, func(x *chaos, i int) func() {
		n := x.c.Nodes[i]
		n.Kill()
		n.SetClock([]time.Duration{-2 * time.Hour, 2 * time.Hour}[x.random.IntN(2)])
		n.Start()
		x.c.WaitReady()
		testcluster.Eventually(x.t, n.Name+" leads", func() error {
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			defer cancel()
			_, err := x.cl.Transfer(ctx, x.store, n.Name)
			return err
		})
		return func() {
			n.Kill()
			n.SetClock(0)
			n.Start()
		}
	}},
	{"damaged state", false, func(x *chaos, i int) func() {
		n := x.c.Nodes[i]
		x.quietInStep()
		n.Kill()
		files := []replicaFiles{
			filesOfStore(x.t, x.cl, x.store), x.quiet[x.random.IntN(len(x.quiet))].files,
		}[x.random.IntN(2)]
		// The file may be missing, because the replica may be moving.
		if err := os.Truncate(files.path(n), 3*int64(os.Getpagesize())); err != nil && !errors.Is(err, os.ErrNotExist) {
			x.t.Fatal(err)
		}
		return n.Start
	}},
	{"move", false, func(x *chaos, i int) func() {
		others := slices.DeleteFunc([]string{"n1", "n2", "n3"}, func(name string) bool {
			return name == x.c.Nodes[i].Name
		})
		x.place(strings.Join(others, ","))
		return func() {
			x.place("")
			x.c.WaitReplicas(x.cl, x.store, "n1", "n2", "n3")
		}
	}},
	{"isolate", true, func(x *chaos, i int) func() { x.nw.Hosts[i].Isolate(); return x.heal }},
	{"deafen", true, func(x *chaos, i int) func() { h := x.nw.Hosts[i]; h.Deafen(h.Others()...); return x.heal }},
	{"mute", true, func(x *chaos, i int) func() { x.nw.Hosts[i].Mute(); return x.heal }},
	{"loss", true, func(x *chaos, _ int) func() { x.nw.Lose(0.3); return x.heal }},
	{"power cut", true, func(x *chaos, i int) func() { return x.cut(i) }},
	{"power cut of all", true, func(x *chaos, _ int) func() { return x.cut(0, 1, 2) }},
	{"full disk", true, func(x *chaos, i int) func() {
		n := x.c.Nodes[i]
		if err := x.disks[i].Fill(); err != nil {
			x.t.Fatal(err)
		}
		return func() {
			if err := x.disks[i].Free(); err != nil {
				x.t.Fatal(err)
			}
			// The node may be about to exit, because of a write that failed before there was room.
			testcluster.Eventually(x.t, n.Name+" is ready", func() error {
				if !n.Running() {
					if code := n.WaitExit(); code != 3 {
						x.t.Errorf("%s ended with exit code %d on a full disk", n.Name, code)
					}
					x.counts["nodes ended by a full disk"]++
					n.Start()
				}
				h, err := n.Health()
				if err == nil && !h.Ready {
					err = errors.New(h.Reason)
				}
				return err
			})
		}
	}},
}

// replace gives a node that is down a new disk, and waits until the node has all its replicas.
func (x *chaos) replace(n *testcluster.Node) {
	replaceDisk(x.t, x.c, x.cl, n)
	x.c.WaitReady()
	x.c.WaitMembers(x.cl, "n1", "n2", "n3")
}

// place sets the nodes that are to have the store's replicas. An empty string means all nodes.
func (x *chaos) place(nodes string) {
	testcluster.Eventually(x.t, "the store gets another place", func() error {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		_, err := x.cl.CreateStore(ctx, x.store,
			api.ConfigPutRequest{Options: &api.StoreOptions{Nodes: api.NodeNames(nodes)}})
		return err
	})
}

// limitAge gives the streams of the clients a maximal age that no event of the test reaches.
func (x *chaos) limitAge() {
	for i := range 4 {
		testcluster.Eventually(x.t, "a stream has a maximal age", func() error {
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			defer cancel()
			_, err := x.cl.Store(x.store).SetStreamMetadata(ctx, fmt.Sprint("s-", i),
				api.StreamMetadataRequest{MaxAge: 3600})
			return err
		})
	}
}

func (x *chaos) heal() { x.nw.Heal() }

func (x *chaos) cut(which ...int) func() {
	for _, i := range which {
		if err := x.disks[i].Cut(); err != nil {
			x.t.Fatal(err)
		}
	}
	for _, i := range which {
		x.c.Nodes[i].Kill()
	}
	return func() {
		for _, i := range which {
			x.disks[i].Restore()
			x.c.Nodes[i].Start()
		}
	}
}

// step applies one fault for a while, and waits until the store accepts writes through every node again.
// Every kind of fault is used before any is repeated.
func (x *chaos) step(number int, clients *testcluster.Clients) {
	if len(x.deck) == 0 {
		for _, f := range faults {
			if only := os.Getenv("QUORATE_CHAOS_FAULTS"); (!f.root || x.nw != nil) &&
				(only == "" || slices.Contains(strings.Split(only, ","), f.name)) {
				x.deck = append(x.deck, f)
			}
		}
		x.random.Shuffle(len(x.deck), func(i, j int) { x.deck[i], x.deck[j] = x.deck[j], x.deck[i] })
	}
	f := x.deck[0]
	x.deck = x.deck[1:]
	hold := 500*time.Millisecond + time.Duration(x.random.Int64N(int64(x.longest)))
	toLeader, other := x.random.IntN(2) == 0, x.random.IntN(3)
	i := other
	if toLeader {
		leader := x.c.Leader(x.cl, x.store).Leader
		i = slices.IndexFunc(x.c.Nodes, func(n *testcluster.Node) bool { return n.Name == leader })
	}
	acks := clients.Acks()
	// Sometimes the store's members change at the same time.
	moved := !slices.Contains([]string{"move", "two old disks", "flipped bits"}, f.name) && x.random.IntN(3) == 0
	if moved {
		x.counts["moves beside another fault"]++
		without := 2 - other
		if f.name == "new disk" || f.name == "old disk" {
			without = i // two replicas would not survive the loss of one
		}
		if f.name == "wrong clock" && without == i {
			without = (i + 1) % 3 // the node must be able to lead
		}
		x.place([]string{"n2,n3", "n1,n3", "n1,n2"}[without])
	}
	end := f.begin(x, i)
	over := time.NewTimer(hold) // the fault lasts this long
	<-over.C
	end()
	if moved {
		x.place("")
		x.c.WaitReplicas(x.cl, x.store, "n1", "n2", "n3")
	}
	x.counts[f.name]++
	x.c.WaitReady()
	healed := clients.WritableSoon()
	x.t.Logf("%3d %-16s of %s (leader: %v) for %v: %d appends meanwhile, writable after %v", number, f.name,
		x.c.Nodes[i].Name, toLeader, hold.Round(time.Millisecond), clients.Acks()-acks, healed.Round(time.Millisecond))
}

// epoch is how many steps use one store before the next store is taken, because a history must stay short
// enough to be checked.
const epoch = 12

func runChaos(t *testing.T, seed uint64, length, longest time.Duration) {
	t.Logf("seed %d; again: make chaos-long SEED=%d CHAOS_TIME=%v", seed, seed, length)
	x := &chaos{t: t, random: rand.New(rand.NewPCG(seed, 1)), longest: longest, counts: make(map[string]int)}
	places := make([]testcluster.Place, 3)
	if os.Getuid() == 0 {
		x.nw = testcluster.NewNetwork(t, 3)
		places = x.nw.Places()
		size := int64(1<<30 + length.Minutes()*(128<<20)) // for the stores of all epochs, and for an old copy of them
		for i := range places {
			x.disks = append(x.disks, testcluster.NewDiskOf(t, size))
			places[i].Data = filepath.Join(x.disks[i].Dir, "data")
		}
	} else {
		t.Log("NOT RUN: partitions, power cuts and full disks need root; there are kills, pauses and transfers only")
	}
	// At the debug level, raft logs which snapshots it installs.
	x.c = testcluster.NewAt(t, places, "--log-level", "debug", "--sleep-after", quietSleepAfter.String())
	x.c.Use(testcluster.Small(t)) // in this build, log segments roll over and snapshots are taken and sent all the time
	x.c.StartAll()
	x.cl = x.c.Client()
	stopQuiet := x.startQuiet(seed)
	var all []*testcluster.Clients
	began, steps, acks := time.Now(), 0, 0
	// On a busy machine the test runs longer, rather than applying fewer faults.
	over := func() bool { return t.Failed() || time.Since(began) >= length && steps >= epoch }
	for !over() {
		x.store = fmt.Sprintf("epoch-%d", len(all))
		x.c.CreateStore(x.cl, x.store)
		clients := testcluster.NewClients(x.c, x.store, 9, seed+uint64(len(all)))
		all = append(all, clients)
		clients.Start()
		clients.WaitAcks(20)
		x.limitAge()
		for range epoch {
			x.step(steps, clients)
			steps++
			if over() {
				break
			}
		}
		clients.WaitAcks(100) // the last epoch may have been short
		clients.Stop()
		clients.Check()
		clients.LogCounts(t, 100)
		acks += clients.Acks()
	}
	stopQuiet()
	for i, clients := range all { // earlier data is still there, and in every file
		clients.Check()
		store := fmt.Sprint("epoch-", i)
		info, err := x.cl.Store(store).Info(e2e.Patiently(t))
		if err != nil {
			t.Fatal(err)
		}
		filesOfStore(t, x.cl, store).awaitEvents(int(info.LastPosition), x.c.Nodes...)
	}
	x.checkQuiet()
	x.checkErased()
	for _, q := range x.quiet {
		x.counts["appends to quiet stores"] += len(q.acked)
		x.counts["appends to sleeping stores"] += q.naps
		x.counts["erasures"] += len(q.erased)
	}
	for _, n := range x.c.Nodes {
		x.counts["snapshots installed"] += strings.Count(n.Log(), "Installed remote snapshot")
	}
	var did []string
	for name, n := range x.counts {
		did = append(did, fmt.Sprintf("%d %s", n, name))
	}
	slices.Sort(did)
	t.Logf("%v, %d steps, %d appends acknowledged: %s",
		time.Since(began).Round(time.Second), steps, acks, strings.Join(did, ", "))
	if x.counts["snapshots installed"] == 0 {
		t.Error("no replica was sent a snapshot")
	}
	if x.counts["appends to sleeping stores"] == 0 || x.counts["flipped bits"] > 0 && x.counts["bits flipped"] == 0 {
		t.Error("no store slept, or no bit was flipped")
	}
	if least := int(length / (15 * time.Second)); steps < least || acks < 50*least {
		t.Errorf("%d faults and %d acknowledged appends in %v are too few to show anything", steps, acks, length)
	}
}

// TestChaos applies random faults, for 40 seconds, or for QUORATE_CHAOS_TIME with the seed QUORATE_CHAOS_SEED
// (make chaos-long). QUORATE_CHAOS_FAULTS, separated by commas, selects the kinds of faults.
func TestChaos(t *testing.T) {
	e2e.Soak(t)
	testcluster.Small(t)
	t.Parallel()
	length, longest, seed := 40*time.Second, 2*time.Second, uint64(1)
	if s := os.Getenv("QUORATE_CHAOS_TIME"); s != "" {
		var err error
		if length, err = time.ParseDuration(s); err != nil {
			t.Fatalf("QUORATE_CHAOS_TIME: %v", err)
		}
		longest, seed = 12*time.Second, uint64(time.Now().UnixNano())
	}
	if s := os.Getenv("QUORATE_CHAOS_SEED"); s != "" {
		var err error
		if seed, err = strconv.ParseUint(s, 10, 64); err != nil {
			t.Fatalf("QUORATE_CHAOS_SEED: %v", err)
		}
	}
	runChaos(t, seed, length, longest)
}
