package overview

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
)

// Placer plans and records where replicas are to be; see configsvc.Placer.
type Placer interface {
	Wanted() (wanted bool, epoch uint64)
	WithRoom() []string
	Redirect(ctx context.Context, store, from string, holders, refused []string) bool
	Plan(takes []string, stays func(id uint64) bool) []api.ReplicaMove
	Move(ctx context.Context, move api.ReplicaMove)
	Risks() []api.ZoneRisk
}

const (
	// movesAtOnce bounds the stores whose replicas are being copied. The records never get further ahead of
	// the replicas than that, so moves stop as soon as something is in the way.
	movesAtOnce = 16
	movesLook   = 100 * time.Millisecond // interval between checks of running moves
	movesRest   = 3                      // the pause after writing a move, as a multiple of the write's duration
	// askedCovers is a grace period: a request to balance also covers nodes that start up to this long after
	// it. A node that was just added may still be starting, and clocks differ.
	askedCovers = 10 * time.Second
)

// mover spreads replicas, a few stores at a time, as long as its node is the watcher. It keeps no state that
// the next watcher needs: the plan follows from the records, and the nodes report which replicas are being
// copied.
type mover struct {
	s    *Service
	w    *watcher
	wish chan struct{} // capacity 1; signalled when an operator asks for balancing
	// asked is when an operator last asked for balancing. No replica waits for a node that had started by
	// then, even if the node had yet to report. w.mu guards it.
	asked   time.Time
	refused map[uint64]refusal // by the ID of the record; w.mu guards it

	lacking map[string]time.Time // by node: since when it has had no room for a replica; used only by run

	// Only run uses these.
	plan    []api.ReplicaMove // the moves that remain
	of      string            // the roster and the nodes for which plan was computed
	version uint64            // the version of the records at that time; 0 if plan left stores out
	next    time.Time         // until this time, changed records do not cause a new plan
	written uint64            // the version of the records that includes the last move begun
	began   time.Time         // when moves began or resumed; zero if none is running
	begun   int               // replicas whose moves have begun since then
}

func (m *mover) run(ctx context.Context) {
	m.written = m.s.cfg.Version()
	for ctx.Err() == nil {
		if m.s.counted.Load() {
			m.redirect(ctx)
		}
		var progress *api.Spreading
		if wanted, epoch := m.s.cfg.Placer.Wanted(); wanted && m.w.hasReports() && m.s.counted.Load() {
			progress = m.step(ctx, epoch)
		} else if wanted {
			progress = m.s.spreading.Load() // as the previous watcher left it
		}
		m.s.spreading.Store(progress)
		if progress != nil && progress.Reason == "" {
			watch.Pause(ctx, movesLook)
			continue
		}
		m.began, m.begun = time.Time{}, 0
		await(ctx, m.wish, idleLook)
	}
}

// step begins as many moves as may run at once. It returns nil when nothing is left to move.
func (m *mover) step(ctx context.Context, epoch uint64) *api.Spreading {
	takes, hindrance := m.targets(false)
	moving := !m.began.IsZero()
	if moving {
		m.s.gather(ctx, true)
	}
	t := m.s.transit(m.written)
	m.w.mu.Lock()
	redirected := len(m.refused)
	m.w.mu.Unlock()
	m.replan(fmt.Sprint(epoch, takes, redirected), takes, t)
	if len(m.plan) == 0 && (!moving || t.known && t.stores == 0) {
		return nil
	}
	if hindrance == "" && !moving {
		m.began = m.s.cfg.Now()
		m.s.cfg.Logger.Info("replicas begin to move, to spread them over nodes and zones", "stores", len(m.plan))
	} else if hindrance == "" && t.known {
		t.replicas += m.begin(ctx, t, epoch)
	}
	p := &api.Spreading{
		Left: t.replicas, Moved: max(m.begun-t.replicas, 0), ToCome: make(map[string]int), Reason: hindrance,
	}
	for _, move := range m.plan {
		for _, node := range move.To {
			p.Left++
			p.ToCome[node]++
		}
	}
	if p.Moved > 0 && hindrance == "" {
		p.LeftMS = m.s.cfg.Now().Sub(m.began).Milliseconds() * int64(p.Left) / int64(p.Moved)
	}
	return p
}

// replan recomputes the plan: at once if the nodes have changed, and occasionally if the records have.
func (m *mover) replan(of string, takes []string, t transit) {
	version, began := m.s.cfg.Version(), time.Now()
	if of == m.of && (version == m.version || began.Before(m.next)) {
		return
	}
	m.plan, m.of, m.version = m.s.cfg.Placer.Plan(takes, m.staying(t)), of, version
	m.next = began.Add(censusShare * time.Since(began))
	if len(t.unsettled) > 0 {
		m.version = 0
	}
}

// begin writes the next moves of the plan, and returns how many replicas they have.
func (m *mover) begin(ctx context.Context, t transit, epoch uint64) (replicas int) {
	for len(m.plan) > 0 && t.stores < movesAtOnce && ctx.Err() == nil {
		if _, now := m.s.cfg.Placer.Wanted(); now != epoch {
			break
		}
		move := m.plan[0]
		m.plan, m.version = m.plan[1:], 0 // even if the move is skipped, or cannot be written
		if r, ok := m.s.cfg.Record(move.Store); ok && !t.stays(r.ID) {
			began := time.Now()
			m.s.cfg.Placer.Move(ctx, move)
			t.unsettled[r.ID], t.stores = true, t.stores+1
			m.written, m.begun, replicas = m.s.cfg.Version(), m.begun+len(move.To), replicas+len(move.To)
			rest(ctx, began)
		}
	}
	return replicas
}

// rest pauses after the write of a move, which started at began.
//
// A record is written like any append, on the disks and processors that clients wait for. So the time
// that this takes sets the pace: the busier the nodes are, the longer the rest between two moves.
func rest(ctx context.Context, began time.Time) {
	watch.Pause(ctx, min(movesRest*time.Since(began), time.Second))
}

// targets returns the nodes that may get replicas, and why none may move at present. With asked set, it
// ignores the waiting time.
//
// All nodes must have been up for that time, since nodes are added, or restarted with their zones,
// one after the other. A plan for a part of them would move replicas twice.
func (m *mover) targets(asked bool) (takes []string, hindrance string) {
	s := m.s
	settings, nodes, withRoom := s.cfg.Settings(), Voters(s.cfg.Nodes()), s.cfg.Placer.WithRoom()
	var down, leaving []string
	var wait time.Duration
	unheard := false
	m.w.mu.Lock()
	for _, n := range nodes {
		reported := m.w.nodes[n.Name]
		if n.State == api.NodeLeaving {
			leaving = append(leaving, n.Name)
		}
		if !n.Up || reported == nil { // plan as if the node were back
			takes, unheard = append(takes, n.Name), true
			if !n.Up {
				down = append(down, n.Name)
			}
			continue
		}
		f := &reported.facts
		if slices.Contains(withRoom, n.Name) && len(f.Damaged) == 0 && f.Trouble == "" && n.Note == "" {
			takes = append(takes, n.Name)
		}
		if f.Started.After(m.asked.Add(askedCovers)) {
			wait = max(wait, f.Started.Add(settings.BalanceAfter()).Sub(s.cfg.Now()))
		}
	}
	m.w.mu.Unlock()
	switch {
	case settings.Balance == api.BalanceOff:
		hindrance = "none moves until quorate cluster set --balance on"
	case len(down) > 0:
		hindrance = "none moves while a node is down: " + strings.Join(down, ", ")
	case unheard:
		hindrance = "none moves until all nodes have reported their state"
	case len(leaving) > 0:
		hindrance = "none moves while a node is being removed: " + strings.Join(leaving, ", ")
	case slices.ContainsFunc(nodes, func(n api.NodeInfo) bool { return n.Version != nodes[0].Version }):
		hindrance = "none moves until all nodes run the same version"
	case wait > 0 && !asked:
		hindrance = fmt.Sprintf("they begin in %v, when every node has been up for %v, "+
			"or at once with quorate cluster balance", wait.Round(time.Second), settings.BalanceAfter())
	}
	return takes, hindrance
}

// transit summarizes the voting nodes' reports of replicas that are not where the store records place them.
type transit struct {
	known     bool            // all these nodes have reported since the last move began
	unsettled map[uint64]bool // by the ID of the record: a replica is moving, lost or damaged
	stores    int             // the unsettled stores that can be expected to settle
	replicas  int             // the replicas that those stores are waiting for
}

func (t transit) stays(id uint64) bool { return t.unsettled[id] }

// transit computes the transit from the last inventories. written is the Version that they should have
// reached.
func (s *Service) transit(written uint64) transit {
	nodes := Voters(s.cfg.Nodes())
	t, stuck := transit{known: true, unsettled: make(map[uint64]bool)}, make(map[uint64]bool)
	s.census.mu.Lock()
	inventories, stranded := s.census.inventories, s.census.found.NoMajority
	s.census.mu.Unlock()
	for _, name := range stranded {
		r, _ := s.cfg.Record(name)
		stuck[r.ID] = true
	}
	var joining []uint64
	for _, n := range nodes {
		has := inventories[n.ServerID]
		if has == nil || has.Starting {
			t.known = false
			continue
		}
		t.known, joining = t.known && has.Position >= written, append(joining, has.Joining...)
		for _, id := range has.Joining {
			t.unsettled[id] = true
			if n.Note != "" { // for example, that it has no room
				stuck[id] = true
			}
		}
		for _, ids := range has.Voters {
			for _, id := range ids {
				t.unsettled[id] = true
			}
		}
		for _, id := range has.Failed {
			stuck[id] = true
		}
	}
	maps.Copy(t.unsettled, stuck)
	t.stores, t.replicas = len(t.unsettled)-len(stuck),
		len(slices.DeleteFunc(joining, func(id uint64) bool { return stuck[id] }))
	return t
}

// mostMovesListed bounds api.BalanceResponse.ReplicaMoves.
const mostMovesListed = 1000

// balance adds the planned replica moves to the reply. Unless only a plan was requested, they begin at once.
// The operator may have freed space, so stores that were redirected for lack of room are included.
func (m *mover) balance(res *api.BalanceResponse) {
	if !res.Planned {
		m.w.mu.Lock()
		clear(m.refused)
		m.w.mu.Unlock()
	}
	takes, hindrance := m.targets(true)
	moves := m.s.cfg.Placer.Plan(takes, m.s.transit(0).stays)
	if len(moves) == 0 {
		return
	}
	for _, move := range moves {
		res.Replicas += len(move.To)
	}
	res.ReplicaMoves, res.ReplicaReason = moves[:min(len(moves), mostMovesListed)], hindrance
	if !res.Planned && m.s.cfg.Settings().Balance != api.BalanceOff {
		m.w.mu.Lock()
		m.asked = m.s.cfg.Now()
		m.w.mu.Unlock()
		select {
		case m.wish <- struct{}{}:
		default: // already signalled
		}
	}
}

// Spreading returns the progress of spreading the replicas, or nil if none is to move.
func (s *Service) Spreading() *api.Spreading { return s.spreading.Load() }

// Whole reports whether each replica that the store is to have is up, and none is known to be damaged.
func (s *Service) Whole(store string) bool {
	if !s.started.Load() || !s.counted.Load() {
		return false
	}
	r, ok := s.cfg.Record(store)
	return ok && len(r.Members) == s.census.latest.Load().tally(&r, r.Members, func(d *disk, has replica) bool {
		return d.up && has == sound && !d.suspects(&r)
	})
}
