package overview

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
)

// Intervals between checks of the balance when nothing has to move.
const (
	idleLook   = 2 * time.Second
	lookShare  = 1000        // checks take at most a thousandth of the time
	seldomLook = time.Minute // the longest interval
)

// balancer moves leaderships, one after the other, as long as its node is the watcher.
type balancer struct {
	s     *Service
	w     *watcher
	wish  chan struct{} // capacity 1; signalled when an operator asks for balancing
	asked atomic.Bool   // leaderships move without waiting, until none is left to move
}

func (b *balancer) run(ctx context.Context) {
	var looked homeLook
	for ctx.Err() == nil {
		watch.Pause(ctx, lookEvery)
		if !b.w.hasReports() || b.s.cfg.Settings().Balance == api.BalanceOff && !b.asked.Load() {
			continue
		}
		for {
			began := time.Now()
			moves, reason := b.plan(b.asked.Load())
			if nodes, hindrance := b.nodeStates(false); hindrance == "" &&
				b.s.cfg.Settings().Balance != api.BalanceOff {
				b.moveHomes(b.s.Homes.look(nodes, &looked))
			}
			took := time.Since(began)
			if len(moves) == 0 {
				b.asked.Store(false)
			}
			at := b.asked.Load()
			if len(moves) == 0 || reason != "" {
				await(ctx, b.wish, min(max(idleLook, lookShare*took), seldomLook))
				break
			}
			if !b.move(ctx, moves, atOneLook(len(moves))) || !at {
				break
			}
			watch.Pause(ctx, 50*time.Millisecond) // let the move reach the leadership table
		}
	}
}

// atOneLook returns how many of the planned moves are made before the next check: one a second, or more if
// there are thousands, so that they take minutes and not hours.
func atOneLook(moves int) int { return 1 + (moves-1)/100 }

// mostRefused is how many leadership moves may be refused before the balancer waits for its next check.
const mostRefused = 8

// move carries out count of the moves, one after the other, and reports whether none was refused. A refused
// move is skipped, so that it does not block the others.
func (b *balancer) move(ctx context.Context, moves []api.Move, count int) bool {
	refused := 0
	for i, m := range moves {
		if i-refused == count || refused == mostRefused || ctx.Err() != nil {
			break
		}
		// The store may have fallen asleep, and a move would wake it.
		if l, _ := b.s.table.leaderOf(m.Store); l.Leader == "" {
			continue
		}
		move, cancel := context.WithTimeout(ctx, askWithin)
		err := b.s.cfg.Move(move, m)
		cancel()
		if err != nil {
			b.s.cfg.Logger.Info("a leadership stays where it is", "store", m.Store, "to", m.To, "error", err)
			refused++
			continue
		}
		b.s.cfg.Logger.Info("a leadership was moved to spread them",
			"store", m.Store, "from", m.From, "to", m.To, "why", m.Why)
	}
	return refused == 0
}

// moveHomes changes the nodes at which sleeping stores will wake, all at once.
func (b *balancer) moveHomes(moves []api.Move) {
	if len(moves) > 0 {
		b.s.Homes.move(moves, true)
		b.s.cfg.Logger.Info("sleeping stores got other homes to spread them", "stores", len(moves), "why", moves[0].Why)
	}
}

// passing returns how long a store must be awake to count for a node's share, which is 0 while no store
// sleeps.
func (s *Service) passing() time.Duration {
	if s.notAmong(s.table.awake()) <= 0 {
		return 0
	}
	return restTimes * s.cfg.Settings().BalanceAfter()
}

// nodeStates returns the nodes, and the reason if nothing may move at present. With at set, the waiting times
// are ignored.
func (b *balancer) nodeStates(at bool) (nodes []nodeState, hindrance string) {
	now, after := b.s.cfg.Now(), b.s.cfg.Settings().BalanceAfter()
	var missed []string
	copying := 0
	b.w.mu.Lock()
	for _, n := range b.s.cfg.Nodes() {
		st := nodeState{name: n.Name, zone: n.Zone}
		r := b.w.nodes[n.Name]
		switch {
		case n.Reader:
			st.unfit = "it is a reader"
		case !n.Up || r == nil:
			st.unfit = "it is down"
			missed = append(missed, n.Name)
		case n.State != "":
			st.unfit = "it is " + n.State
		case !at && now.Sub(r.facts.Started) < after:
			st.unfit = "it was started a moment ago"
		case !at && len(within(b.w.starts[n.Name], now, time.Hour)) > startsAtOne:
			st.unfit = "it restarts again and again"
		case len(r.facts.Damaged) > 0:
			st.unfit = "it has damaged replicas"
		case r.facts.Full:
			st.unfit = "its disk is short"
		}
		if r != nil && !n.Reader {
			copying += r.facts.Copying
		}
		nodes = append(nodes, st)
	}
	b.w.mu.Unlock()
	switch {
	case len(missed) > 0:
		hindrance = fmt.Sprintf("%s: nothing moves while a node is down", strings.Join(missed, ", "))
	case copying > 0:
		hindrance = fmt.Sprintf("%d replicas are on their way; leaderships move when they have arrived", copying)
	}
	return nodes, hindrance
}

// plan returns the leaderships that should move, and the reason if none may at present. at is set when an
// operator asks, and ignores the waiting times.
func (b *balancer) plan(at bool) (moves []api.Move, reason string) {
	now, after := b.s.cfg.Now(), b.s.cfg.Settings().BalanceAfter()
	nodes, hindrance := b.nodeStates(at)
	var stores []storeState
	passing := b.s.passing()
	for _, l := range b.s.table.list() {
		if l.Store != api.ConfigStore && (at || !passes(l, passing, now)) {
			r, _ := b.s.cfg.Record(l.Store)
			stores = append(stores,
				storeState{StoreLeader: l, prefer: r.Options.Leaders.List(), rests: !at && rests(l, after, now)})
		}
	}
	moves = balance(nodes, stores, slack)
	if len(moves) > 0 {
		reason = hindrance
	}
	b.s.mu.Lock()
	if slices.ContainsFunc(b.s.alarms.Raised, func(a api.Alert) bool { return a.Kind == api.AlertMigration }) && !at &&
		len(moves) > 0 && reason == "" {
		reason = "leaderships have moved too often; see the alert migration"
	}
	b.s.mu.Unlock()
	return moves, reason
}

// mostHomesListed bounds the sleeping stores in api.BalanceResponse.Moves.
const mostHomesListed = 1000

// Balance spreads leaderships and replicas at once. If plan is set, it only lists what would move. It works
// only on the watcher, the node that leads the config store.
func (s *Service) Balance(plan bool) (*api.BalanceResponse, *api.Error) {
	w := s.watcher()
	if w == nil || !w.hasReports() {
		return nil, api.ErrNotReady.With("node %s has just begun to watch the cluster; retry in a moment", s.cfg.Self)
	}
	res := w.balancer.balance(plan)
	w.mover.balance(res)
	return res, nil
}

// balance returns the moves for leaderships and for sleeping stores. Unless plan is set, they begin at once.
func (b *balancer) balance(plan bool) *api.BalanceResponse {
	moves, reason := b.plan(true)
	nodes, hindrance := b.nodeStates(true)
	homes, _ := b.s.Homes.plan(nodes)
	if len(homes) > 0 {
		reason = hindrance
	}
	if !plan && reason == "" {
		b.moveHomes(homes)
		b.asked.Store(len(moves) > 0)
		select {
		case b.wish <- struct{}{}:
		default: // already signalled
		}
	}
	moves = append(append([]api.Move{}, moves...), homes[:min(len(homes), mostHomesListed)]...)
	return &api.BalanceResponse{
		Type: api.TypeBalance, Planned: plan, Moves: moves, Homes: len(homes), Reason: reason,
	}
}
