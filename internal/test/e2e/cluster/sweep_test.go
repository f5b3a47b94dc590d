package cluster

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/sim"
	"github.com/quorate/quorate/internal/test/testcluster"
	"github.com/quorate/quorate/natsbus/route"
)

// A sweep repeats one step in the life of a store, with a fault at each half millisecond of it. A network hop
// also takes half a millisecond, so the fault hits every message of the step. Each trial has a new store on
// n1, n2 and n3, which n1 leads; n4 has no replica. Every kind of write is under way when the fault comes.
const sweepStep = 500 * time.Microsecond

// lifeStep is the step in a store's life that a sweep repeats.
type lifeStep struct {
	asleep bool // the step begins when the store has just fallen asleep
	begin  func(*trial)
	over   func(*trial) bool // checked every half millisecond in a trial without a fault
	// The sweep starts this long before the step ends (zero means at the step's start), and continues this
	// long after it ends.
	before, after time.Duration
	finish        func(*trial) // waits for the step's result after a fault; may be nil
}

var lifeSteps = map[string]lifeStep{
	"wake": {asleep: true, begin: (*trial).wake, over: (*trial).answered, after: 5 * time.Millisecond},
	// The leader creates the store's write subscription 100 ms after it has answered.
	"subscription": {asleep: true, begin: (*trial).use, over: (*trial).answered, after: 115 * time.Millisecond},
	// The store is woken, and falls asleep again at a fixed time after that.
	"sleep": {
		asleep: true, begin: (*trial).use, over: (*trial).slept,
		before: 115 * time.Millisecond, after: 5 * time.Millisecond,
	},
	// Like "sleep", but the store's leader has not created a write subscription.
	"nap": {
		asleep: true, begin: (*trial).wake, over: (*trial).slept,
		before: 10 * time.Millisecond, after: 5 * time.Millisecond,
	},
	"transfer": {
		begin: func(tr *trial) { tr.request("cluster.write.transfer."+tr.store, `{"to":"n2"}`) },
		over:  (*trial).answered, after: 5 * time.Millisecond,
	},
	"move": {
		begin: func(tr *trial) { tr.request("config.write.put."+tr.store, moveToN4) },
		over:  func(tr *trial) bool { return slices.Equal(tr.openAt(), []string{"n2", "n3", "n4"}) },
		after: 5 * time.Millisecond,
		finish: func(tr *trial) {
			(&probe{store: "config"}).do(tr.T, tr.At(tr.Nodes[2]), message{"write.put." + tr.store, moveToN4})
			tr.WaitReplicas(tr.Cl, tr.store, "n2", "n3", "n4")
		},
	},
	"erasure": {
		begin: func(tr *trial) { tr.request(tr.store+".write.erase."+tr.secret(), `{}`) },
		over:  func(tr *trial) bool { return tr.erased() == nil }, after: 5 * time.Millisecond,
		finish: (*trial).finishErasure,
	},
}

const moveToN4 = `{"options":{"nodes":["n2","n3","n4"]}}`

// nodeFault begins a fault of one node, and returns a function that ends it.
type nodeFault func(host *testcluster.Host, n *testcluster.Node) (end func())

var nodeFaults = map[string]nodeFault{
	"isolate": func(h *testcluster.Host, _ *testcluster.Node) func() {
		h.Isolate()
		return sim.Net().Heal
	},
	"deafen": func(h *testcluster.Host, _ *testcluster.Node) func() {
		h.Deafen(h.Others()...)
		return sim.Net().Heal
	},
	"mute": func(h *testcluster.Host, _ *testcluster.Node) func() {
		h.Mute()
		return sim.Net().Heal
	},
	"reset": func(h *testcluster.Host, _ *testcluster.Node) func() {
		h.Reset(h.Others()...)
		return func() {}
	},
	"pause": func(_ *testcluster.Host, n *testcluster.Node) func() {
		n.Signal(syscall.SIGSTOP)
		return func() { n.Signal(syscall.SIGCONT) }
	},
	"kill": func(_ *testcluster.Host, n *testcluster.Node) func() {
		n.Kill()
		return n.Start
	},
	"stop": func(_ *testcluster.Host, n *testcluster.Node) func() {
		n.Signal(syscall.SIGTERM)
		return func() { n.WaitExit(); n.Start() }
	},
}

// victims are the nodes that faults hit: the leader, the follower that takes over, and the node
// without a replica. Requests that begin a step go to n3.
var victims = []int{0, 1, 3}

// seed returns the seed of the tests in virtual time. QUORATE_SEED changes it.
func seed() uint64 {
	if seed, err := strconv.ParseUint(os.Getenv("QUORATE_SEED"), 10, 64); err == nil {
		return seed
	}
	return 1
}

// TestSweep: at whatever moment of a step the fault comes, an acknowledged write is there, a refused one is
// not, and none takes effect twice. The step is completed, and the store falls asleep again.
//
// Under make soak every fault is tried at every moment. Otherwise the seed picks every fourth moment, and a
// fault for each. The seed always picks the victim.
func TestSweep(t *testing.T) {
	t.Parallel()
	faults := slices.Sorted(maps.Keys(nodeFaults))
	for name, step := range lifeSteps {
		run := func(name string, part int, faults ...string) {
			t.Run(name, func(t *testing.T) {
				e2e.Virtual(t, e2e.Never, func(t *testing.T) { sweep(t, step, part, faults) })
			})
		}
		if !e2e.Soaking {
			run(name, int(seed()%sweepParts), faults...)
			continue
		}
		for _, fault := range faults {
			for part := range sweepParts {
				run(fmt.Sprintf("%s-%s-%d", name, fault, part), part, fault)
			}
		}
	}
}

// sweepParts is the number of processes that a sweep is split into, which bounds the memory that killed nodes
// leave behind. Each part takes every fourth moment.
const sweepParts = 4

func sweep(t *testing.T, step lifeStep, part int, faults []string) {
	nw := testcluster.NewNetwork(t, 4)
	c := testcluster.NewAt(t, nw.Places(), "--sleep-after", e2e.SleepAfter.String())
	c.StartAll()
	s, random := newSleepers(t, c), rand.New(rand.NewPCG(seed(), uint64(part)))
	length := newTrial(s, step, "measured").measure()
	newTrial(s, step, "calm").run(length/2, 0, nil)
	first, trials := time.Duration(0), 0
	if step.before > 0 {
		first = length - step.before
	}
	for at := first + time.Duration(part)*sweepStep; at <= length+step.after &&
		!t.Failed(); at += sweepParts * sweepStep {
		fault, victim := faults[random.IntN(len(faults))], victims[random.IntN(len(victims))]
		// The writes are sent between eight network hops before the fault and one hop after it.
		lead := min(at, time.Duration(random.IntN(10)-1)*sweepStep)
		tr := newTrial(s, step, fmt.Sprint("t", trials))
		tr.what = fmt.Sprintf("%s %s after %v, the writes %v before", fault, c.Nodes[victim].Name, at, lead)
		tr.shift = random.IntN(len(c.Nodes))
		tr.run(at, lead, func() func() { return nodeFaults[fault](nw.Hosts[victim], c.Nodes[victim]) })
		trials++
	}
	t.Logf("QUORATE_SEED=%d: the step takes %v; %d trials", seed(), length, trials)
	if trials == 0 {
		t.Error("there was no trial")
	}
}

// trial is one store that goes through a step.
type trial struct {
	*sleepers
	step    lifeStep
	store   string
	what    string // describes the fault
	shift   int    // decides which node gets which write
	probes  []*probe
	replied *nats.Subscription // gets the reply to the request that began the step
}

// newTrial returns at the moment when the step can begin.
func newTrial(s *sleepers, step lifeStep, store string) *trial {
	tr := &trial{sleepers: s, step: step, store: store, what: "no fault"}
	options := api.StoreOptions{Nodes: "n1,n2,n3"}
	if step.asleep {
		options.Leaders = "n1"
	}
	s.Must(s.Create(store, options).Append(e2e.Patiently(s.T), tr.secret(), []api.NewEvent{{Type: "T"}}, client.Any))
	nc := s.At(s.Nodes[2])
	for _, name := range slices.Sorted(maps.Keys(writeKinds)) {
		if kind := writeKinds[name]; !step.asleep || !kind.inFlight() {
			tr.probes = append(tr.probes, &probe{writeKind: kind, store: store, name: name})
		}
	}
	tr.eachProbe(func(p *probe) {
		for _, m := range p.given {
			p.do(s.T, nc, m)
		}
	})
	e2e.Lead(s.T, s.Cluster, s.Cl, store, "n1")
	if step.asleep {
		tr.until("the store is closed", func() bool { return tr.openAt() == nil })
	}
	return tr
}

func (tr *trial) eachProbe(do func(*probe)) {
	var wg sync.WaitGroup
	for _, p := range tr.probes {
		wg.Go(func() { do(p) })
	}
	wg.Wait()
	if tr.T.Failed() {
		tr.T.FailNow()
	}
}

// until polls the condition every half millisecond, and returns as soon as it holds.
func (tr *trial) until(what string, holds func() bool) {
	tr.T.Helper()
	for began := time.Now(); !holds(); time.Sleep(sweepStep) {
		if time.Since(began) > testcluster.Patience {
			tr.T.Fatalf("%s: waited in vain until %s", tr.store, what)
		}
	}
}

// request sends the request that begins the step, and does not wait for the reply.
func (tr *trial) request(subject, body string) {
	nc := tr.At(tr.Nodes[2])
	sub, err := nc.SubscribeSync(nc.NewInbox())
	tr.Must(sub, err)
	tr.replied = sub
	tr.Must(nil, nc.PublishRequest("es."+subject, sub.Subject, []byte(body)))
}

func (tr *trial) wake() { tr.request(tr.store+".write.append.s", `{"events":[{"type":"T"}]}`) }

// use wakes the store with enough writes that its leader creates a write subscription.
func (tr *trial) use() {
	for range route.SubscribeAfter {
		tr.wake()
	}
}

func (tr *trial) slept() bool { return tr.answered() && tr.openAt() == nil }

func (tr *trial) answered() bool {
	replies, _, _ := tr.replied.Pending()
	return replies > 0
}

// openAt returns the nodes that have the store's file open.
func (tr *trial) openAt() (nodes []string) {
	for _, n := range tr.Nodes {
		if slices.Contains(n.OpenStores(), tr.Folders[tr.store]) {
			nodes = append(nodes, n.Name)
		}
	}
	return nodes
}

// secret names the stream that an erasure removes.
func (tr *trial) secret() string { return "SECRET" + tr.store + "_name_" }

func (tr *trial) erased() error {
	var res api.ErasedResponse
	err := e2e.Call(tr.At(tr.Nodes[2]), "es."+tr.store+".read.erased", `{}`, &res)
	if err == nil && (res.Last == 0 || !res.Gone) {
		err = fmt.Errorf("the nodes say %+v", res)
	}
	return err
}

func (tr *trial) finishErasure() {
	(&probe{store: tr.store}).do(tr.T, tr.At(tr.Nodes[2]), message{"write.erase." + tr.secret(), `{}`})
	testcluster.Eventually(tr.T, "the stream is gone", tr.erased)
	if found := newEraser(tr.T, tr.Cluster).search("SECRET"+tr.store, tr.Nodes...); len(found) > 0 {
		tr.T.Errorf("the erased stream is in %v", found)
	}
}

// measure returns how long the step takes.
func (tr *trial) measure() time.Duration {
	began := time.Now()
	tr.step.begin(tr)
	tr.until("the step is over", func() bool { return tr.step.over(tr) })
	return time.Since(began)
}

// run begins the step, and starts the fault after the delay at. It sends the writes the duration lead before
// the fault. The fault may be nil.
func (tr *trial) run(at, lead time.Duration, fault func() (end func())) {
	t, calm := tr.T, fault == nil
	defer func() {
		if t.Failed() {
			t.Logf("QUORATE_SEED=%d, store %s: %s", seed(), tr.store, tr.what)
		}
	}()
	var conns []*nats.Conn
	for _, n := range tr.Nodes {
		conns = append(conns, tr.At(n))
	}
	numbered, survivor := tr.bursters(tr.store, conns), conns[2]
	sent := make(chan []*nats.Subscription)
	time.AfterFunc(at-lead, func() { sent <- tr.send(conns, numbered) })
	tr.step.begin(tr)
	time.Sleep(at)
	end := func() {}
	if !calm {
		end = fault()
	}
	subs := <-sent
	// Meanwhile the other nodes elect a leader and act on what they see, while the node with the fault may
	// still hold writes.
	time.Sleep(1300 * time.Millisecond)
	tr.eachProbe(func(p *probe) { p.undoIfDone(t, survivor) })
	end()
	tr.WaitReady()
	time.Sleep(4 * time.Second) // longer than a write may wait
	if tr.step.finish != nil {
		tr.step.finish(tr)
	}
	tr.judge(conns, numbered, calm)
	for _, sub := range subs {
		sub.Unsubscribe()
	}
	tr.Closed(tr.store)
	tr.Must(tr.Cl.DeleteStore(e2e.Patiently(t), tr.store, api.ConfigDeleteRequest{}))
}

// send sends every probe through one of the nodes, and numbered appends through all.
func (tr *trial) send(conns []*nats.Conn, numbered bursters) (subs []*nats.Subscription) {
	for i, p := range tr.probes {
		sub, err := p.send(conns[(i+tr.shift)%len(conns)])
		if err != nil {
			tr.T.Error(err)
		}
		subs = append(subs, sub)
	}
	numbered.send(8, sweepStep)
	return subs
}

func (tr *trial) judge(conns []*nats.Conn, numbered bursters, calm bool) {
	t := tr.T
	tr.eachProbe(func(p *probe) {
		state := p.state(t, conns[slices.Index(tr.probes, p)%len(conns)])
		if err := p.judge(state, calm); err != nil {
			t.Errorf("%s: %v: %s", p.name, err, state)
		}
		if p.inFlight() {
			p.do(t, conns[2], message{"write.subscription.ack.@", `{"positions":[1]}`})
		}
		if p.again {
			p.do(t, conns[2], p.write)
			if state := p.state(t, conns[2]); !strings.Contains(state, p.shows) {
				t.Errorf("%s: the client has repeated it, and the stream is %s", p.name, state)
			}
		}
	})
	events := tr.events(tr.Nodes[0], tr.store)
	numbered.judge(t, events, !calm)
	for _, n := range tr.Nodes[1:] {
		if other := tr.events(n, tr.store); !slices.EqualFunc(events, other, func(a, b api.Event) bool {
			return a.ID == b.ID && a.Position == b.Position
		}) {
			t.Errorf("%s has other events than n1", n.Name)
		}
	}
}
