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

// Between looks at the balance when nothing is to move.
const (
	idleLook   = 2 * time.Second
	lookShare  = 1000        // looks take no more than a thousandth of the time, …
	seldomLook = time.Minute // … and are not seldomer than this
)

// balancer moves leaderships, one after the other, as long as its node watches.
type balancer struct {
	s     *Service
	w     *watcher
	wish  chan struct{} // has room for one; filled when an operator asks for the balance
	asked atomic.Bool   // leaderships move without waiting, until none is left to move
}

func (b *balancer) run(ctx context.Context) {
	var looked homeLook
	for ctx.Err() == nil {
		watch.Pause(ctx, lookEvery)
		if !b.w.whole() || b.s.cfg.Settings().Balance == api.BalanceOff && !b.asked.Load() {
			continue
		}
		for {
			began := time.Now()
			moves, reason := b.plan(b.asked.Load())
			if nodes, hindrance := b.nodeStates(false); hindrance == "" && b.s.cfg.Settings().Balance != api.BalanceOff {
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
			watch.Pause(ctx, 50*time.Millisecond) // the view hears of it
		}
	}
}

// atOneLook is how many of the leaderships that are to move do so before the next look: one a second,
// and of thousands as many that it takes minutes, not hours.
func atOneLook(moves int) int { return 1 + (moves-1)/100 }

// mostRefused is how many leaderships may refuse to move before the balancer waits for its next look.
const mostRefused = 8

// move moves so many of the leaderships, one after the other, and reports whether none has refused.
// One that does is passed over, or it would hold up all others.
func (b *balancer) move(ctx context.Context, moves []api.Move, count int) bool {
	refused := 0
	for i, m := range moves {
		if i-refused == count || refused == mostRefused || ctx.Err() != nil {
			break
		}
		if l, _ := b.s.view.leaderOf(m.Store); l.Leader == "" { // it may have fallen asleep, and would wake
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
		b.s.cfg.Logger.Info("a leadership was moved to spread them", "store", m.Store, "from", m.From, "to", m.To, "why", m.Why)
	}
	return refused == 0
}

// moveHomes gives sleeping stores other homes, all at once.
func (b *balancer) moveHomes(moves []api.Move) {
	if len(moves) > 0 {
		b.s.Homes.move(moves, true)
		b.s.cfg.Logger.Info("sleeping stores got other homes to spread them", "stores", len(moves), "why", moves[0].Why)
	}
}

// passing is how long a store must be awake to count; no time while none sleeps.
func (s *Service) passing() time.Duration {
	if s.notAmong(s.view.awake()) <= 0 {
		return 0
	}
	return restTimes * s.cfg.Settings().BalanceAfter()
}

// nodeStates returns the nodes, and why nothing may move now. at leaves out the waiting times.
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

// plan says which leaderships are to move. reason says why none may now. at leaves out the waiting
// times, as somebody asks for it.
func (b *balancer) plan(at bool) (moves []api.Move, reason string) {
	now, after := b.s.cfg.Now(), b.s.cfg.Settings().BalanceAfter()
	nodes, hindrance := b.nodeStates(at)
	var stores []storeState
	passing := b.s.passing()
	for _, l := range b.s.view.list() {
		if l.Store != api.ConfigStore && (at || !passes(l, passing, now)) {
			r, _ := b.s.cfg.Record(l.Store)
			stores = append(stores, storeState{StoreLeader: l, prefer: r.Options.Leaders.List(), rests: !at && rests(l, after, now)})
		}
	}
	if moves = balance(nodes, stores, slack); len(moves) > 0 {
		reason = hindrance
	}
	b.s.mu.Lock()
	if slices.ContainsFunc(b.s.alarms.Raised, func(a api.Alert) bool { return a.Kind == api.AlertMigration }) && !at && len(moves) > 0 && reason == "" {
		reason = "leaderships have moved too often; see the alert migration"
	}
	b.s.mu.Unlock()
	return moves, reason
}

// mostHomesListed bounds the sleeping stores in api.BalanceResponse.Moves.
const mostHomesListed = 1000

// Balance spreads leaderships and replicas at once, or says which would move. Only the node that watches can.
func (s *Service) Balance(plan bool) (*api.BalanceResponse, *api.Error) {
	w := s.watcher()
	if w == nil || !w.whole() {
		return nil, api.ErrNotReady.With("node %s has just begun to watch the cluster; retry in a moment", s.cfg.Self)
	}
	res := w.balancer.balance(plan)
	w.mover.balance(res)
	return res, nil
}

// balance replies which leaderships and homes are to move. Unless that is a plan, they do not wait.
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
		default: // there is one already
		}
	}
	moves = append(append([]api.Move{}, moves...), homes[:min(len(homes), mostHomesListed)]...)
	return &api.BalanceResponse{Reply: api.Reply{Type: api.TypeBalance}, Planned: plan, Moves: moves, Homes: len(homes), Reason: reason}
}
