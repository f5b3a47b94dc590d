package overview

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
)

// Homes knows at which node each sleeping store will wake. It opens no replica and keeps nothing for
// a store that has no assignment, except one byte in its count. Its methods may be called before
// Service.Start.
type Homes struct {
	s        *Service
	assigned atomic.Pointer[assignments]
	woken    atomic.Pointer[wokenCount]
	change   sync.Mutex // held while assigned is replaced

	mu    sync.Mutex // guards count
	count *homeCount
}

// homeCount is the result of a pass over all records. It is never changed.
type homeCount struct {
	roll     *roll
	assigned *assignments
	next     time.Time // until this time, changed records do not cause another pass

	byNode map[string]int
	here   []Charge // this node's responsibility for each store, indexed by record ID
}

// Charge is a node's responsibility for a sleeping store.
type Charge uint8

const (
	NoCharge Charge = iota
	Reports         // the store cannot wake; this node still reports its subscriptions in metrics
	IsHome
)

// Of returns the name of the node that will lead the store when it wakes, or "" if the store has no majority.
// It does not wait for a recount, so it may be a second out of date.
func (h *Homes) Of(store string) string {
	if !h.s.started.Load() {
		return ""
	}
	replicas := h.s.census.latest.Load()
	if replicas == nil {
		replicas, _ = h.s.count(h.s.cfg.Nodes())
	}
	if r, ok := h.s.cfg.Record(store); ok {
		return h.of(&r, replicas, h.assigned.Load())
	}
	return ""
}

func (h *Homes) of(r *api.StoreRecord, replicas *roll, assigned *assignments) string {
	if !replicas.standing(r).majority() {
		return ""
	}
	return h.firstInLine(r, replicas, assigned.of(r.ID))
}

func (h *Homes) firstInLine(r *api.StoreRecord, replicas *roll, assigned string) string {
	return replicas.firstInLine(r, assigned, h.s.cfg.Turns(r.Members, r.ID))
}

// name sets the leader in a sleeping store's table entry to the node at which the store will wake.
func (h *Homes) name(l api.StoreLeader) api.StoreLeader {
	if l.Asleep {
		l.Leader = h.Of(l.Store)
		if l.Previous == l.Leader {
			l.Previous = ""
		}
	}
	return l
}

// counted returns the homeCount. It reflects changes of nodes at once. After changes of records or replicas
// it may be out of date for censusShare times as long as a pass takes.
func (h *Homes) counted(replicas *roll) *homeCount {
	h.mu.Lock()
	defer h.mu.Unlock()
	began, assigned := time.Now(), h.assigned.Load()
	if c := h.count; c != nil && c.assigned.Spreads == assigned.Spreads && c.roll.fitness() == replicas.fitness() {
		if c.roll == replicas && c.assigned == assigned || began.Before(c.next) {
			return c
		}
	}
	c := &homeCount{
		roll: replicas, assigned: assigned, byNode: make(map[string]int), here: make([]Charge, h.s.cfg.Version()+1),
	}
	for r := range h.s.cfg.Records("") {
		if r.ID >= uint64(len(c.here)) { // the store was created during the pass
			continue
		}
		node, charge := h.firstInLine(&r, replicas, assigned.of(r.ID)), Reports
		if node != "" && replicas.standing(&r).majority() {
			c.byNode[node]++
			charge = IsHome
		}
		if node == h.s.cfg.Self {
			c.here[r.ID] = charge
		}
	}
	c.next, h.count = began.Add(censusShare*time.Since(began)), c
	return c
}

// Charges returns this node's Charge for each store, by the ID of its record.
func (h *Homes) Charges() func(id uint64) Charge {
	var here []Charge
	if h.s.started.Load() {
		replicas, _ := h.s.count(h.s.cfg.Nodes())
		here = h.counted(replicas).here
	}
	return func(id uint64) Charge {
		if id < uint64(len(here)) {
			return here[id]
		}
		return NoCharge
	}
}

// wokenCount counts the awake stores, grouped by the node at which each would wake.
type wokenCount struct {
	of     *homeCount
	byNode map[string]int
	next   time.Time // until this time, the count is reused for clients that follow changes
}

// addLeads adds each store that is not awake to the count of the node at which it will wake.
func (h *Homes) addLeads(res *api.LeadersResponse, replicas *roll) {
	c, woken, began := h.counted(replicas), h.woken.Load(), time.Now()
	if !res.Changes || woken == nil || woken.of != c || !began.Before(woken.next) {
		awake := res.Stores
		if res.Changes {
			awake = h.s.table.list()
		}
		woken = &wokenCount{of: c, byNode: make(map[string]int)}
		for _, l := range awake {
			if r, ok := h.s.cfg.Record(l.Store); ok && r.ID < uint64(len(c.here)) {
				woken.byNode[h.of(&r, c.roll, c.assigned)]++
			}
		}
		woken.next = began.Add(censusShare * time.Since(began))
		h.woken.Store(woken)
	}
	for i := range res.Nodes {
		n := &res.Nodes[i]
		n.Leads += max(c.byNode[n.Node]-woken.byNode[n.Node], 0)
	}
}

// homeQuestion asks a node for its assignments, or asks the watcher to add one.
type homeQuestion struct {
	Store string `json:"store,omitempty"`
	Node  string `json:"node,omitempty"`
}

// homeAnswer has the assignments that were asked for, or reports whether the node has added one.
type homeAnswer struct {
	Assignments *assignments `json:"assignments,omitempty"`
	Made        bool         `json:"made,omitempty"`
}

// Assign records, after a transfer, that the store is to wake at the node. It waits a moment for a new
// watcher to begin, and has no effect if there is none.
func (h *Homes) Assign(ctx context.Context, store, node string) {
	ctx, cancel := context.WithTimeout(ctx, gatherWithin)
	defer cancel()
	q := homeQuestion{store, node}
	watch.Poll(ctx, askAgain/4, func() bool {
		var a homeAnswer
		switch leader, _ := h.s.cfg.Config(); {
		case store == api.ConfigStore:
			return true
		case leader == h.s.cfg.Server:
			a = h.answer(q)
		case leader != "" && h.s.ask(ctx, leader, AskHomes, q, &a) != nil:
			return true // the leader does not answer; the transfer itself has succeeded
		}
		return a.Made
	})
}

func (h *Homes) answer(q homeQuestion) homeAnswer {
	if q.Store == "" {
		return homeAnswer{Assignments: h.assigned.Load()}
	}
	w := h.s.watcher()
	if leader, _ := h.s.cfg.Config(); w == nil || leader != h.s.cfg.Server {
		return homeAnswer{}
	}
	<-w.heir
	h.move([]api.Move{{Store: q.Store, To: q.Node}}, false)
	return homeAnswer{Made: true}
}

// move changes the nodes at which the stores will wake. Only the watcher may call it. asleep is set if the
// stores are sleeping.
func (h *Homes) move(moves []api.Move, asleep bool) {
	h.change.Lock()
	defer h.change.Unlock()
	assigned, changes := h.assigned.Load(), make(map[uint64]string, len(moves))
	for _, m := range moves {
		r, ok := h.s.cfg.Record(m.Store)
		if turns := h.s.cfg.Turns(r.Members, r.ID); len(turns) > 0 && nodeOf(turns[0]) == m.To {
			m.To = ""
		}
		if ok && assigned.of(r.ID) != m.To {
			changes[r.ID] = m.To
		}
	}
	if len(changes) == 0 {
		return
	}
	h.forgetDeleted(assigned, changes)
	next := assigned.with(changes)
	if asleep {
		next.Spreads++
		defer h.s.table.skip() // there are too many stores to publish a change for each
	}
	h.assigned.Store(next)
	h.s.other.Notify()
}

// forgetDeleted ends the assignments of deleted stores, once there are more assignments than stores.
func (h *Homes) forgetDeleted(assigned *assignments, changes map[uint64]string) {
	count := 0
	for _, ids := range assigned.Stores {
		count += len(ids)
	}
	if count <= h.s.cfg.Count() {
		return
	}
	exists := make(map[uint64]bool)
	for r := range h.s.cfg.Records("") {
		exists[r.ID] = true
	}
	for _, ids := range assigned.Stores {
		for _, id := range ids {
			if !exists[id] {
				changes[id] = ""
			}
		}
	}
}

// inherit adopts the newest assignments that any node has. A node calls it when it begins to watch.
func (h *Homes) inherit(ctx context.Context) {
	askEach(ctx, h.s.cfg.Nodes(), func(ctx context.Context, n api.NodeInfo) {
		var a homeAnswer
		if n.ServerID == h.s.cfg.Server || h.s.ask(ctx, n.ServerID, AskHomes, homeQuestion{}, &a) != nil ||
			a.Assignments == nil {
			return
		}
		h.change.Lock()
		defer h.change.Unlock()
		if a.Assignments.Version > h.assigned.Load().Version {
			h.assigned.Store(a.Assignments)
		}
	})
}

// homeSlack is the fraction by which a node may exceed its share of sleeping stores. It is less than slack,
// since reassigning a sleeping store costs nothing.
const homeSlack = 0.02

// homeLook records when the balancer last checked the spread of sleeping stores, and with which nodes.
type homeLook struct {
	at    time.Time
	nodes []nodeState
	even  *homeCount // the last count that needed no move
}

// look is a rate-limited version of plan for the balancer, which calls it often. Unless the nodes have
// changed, it scans the records only once in a while, and only after they have changed.
func (h *Homes) look(nodes []nodeState, last *homeLook) []api.Move {
	same := slices.Equal(last.nodes, nodes)
	if same && time.Since(last.at) < min(seldomLook, h.s.cfg.Settings().BalanceAfter()) ||
		h.s.notAmong(h.s.table.awake()) <= 0 {
		return nil
	}
	replicas, _ := h.s.count(h.s.cfg.Nodes())
	c := h.counted(replicas)
	last.at, last.nodes = time.Now(), nodes
	if same && last.even == c {
		return nil
	}
	moves, final := h.plan(nodes)
	last.even = nil
	if final && len(moves) == 0 {
		last.even = c
	}
	return moves
}

// plan returns the sleeping stores that should wake at other nodes. Awake stores are counted but not
// reassigned; final is set if no awake store has limited the plan.
func (h *Homes) plan(nodes []nodeState) (moves []api.Move, final bool) {
	if h.s.notAmong(h.s.table.awake()) <= 0 {
		return nil, true
	}
	replicas, _ := h.s.count(h.s.cfg.Nodes())
	if h.counted(replicas).isEven(nodes) {
		return nil, true
	}
	var stores []storeState
	assigned, now := h.assigned.Load(), h.s.cfg.Now()
	for r := range h.s.cfg.Records("") {
		l := api.StoreLeader{Store: r.Store, Leader: h.of(&r, replicas, assigned), Members: names(r.Members)}
		if assigned.of(r.ID) != "" { // a store with an assignment moves last
			l.Since = now
		}
		seen, known := h.s.table.leaderOf(r.Store)
		prefer := r.Options.Leaders.List()
		stores = append(stores,
			storeState{StoreLeader: l, rests: known && !seen.Asleep || slices.Contains(prefer, l.Leader)})
	}
	return balance(nodes, stores, homeSlack), h.s.table.awake() <= 1
}

// isEven reports whether balance would find no move.
func (c *homeCount) isEven(nodes []nodeState) bool {
	all, fit := 0, 0
	for _, n := range nodes {
		all += c.byNode[n.name]
		if n.unfit == "" {
			fit++
		}
	}
	if fit == 0 {
		return true
	}
	share := float64(all) / float64(fit) * (1 + homeSlack)
	for _, reason := range []reason{byNodes(c.byNode, share), byZones(nodes, c.byNode, share)} {
		for _, from := range nodes {
			if slices.ContainsFunc(nodes, func(to nodeState) bool {
				return to.unfit == "" && reason(from.name, to.name) != ""
			}) {
				return false
			}
		}
	}
	return true
}
