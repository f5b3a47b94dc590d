package natsbus

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/route"
	"github.com/quorate/quorate/stores"
	"github.com/quorate/quorate/stores/delivery"
	"github.com/quorate/quorate/stores/replica"
)

// fetch is a request for a subscription's events. It goes to the leader as writes do, but may wait there for
// a long time, so it is not ordered with the writes and does not count toward their in-flight limit. While
// the store sleeps and has no events for it, the fetch waits at this node.
type fetch struct {
	*request
	write    *write
	erasures bool
	until    time.Time
	giveUp   time.Time       // after this, a timeout at the leader is returned to the client
	ended    <-chan struct{} // closed when the fetch must stop waiting
}

// fetches tracks the fetches that wait at this node.
type fetches struct {
	end     watch.Signal
	waiting watch.Tasks
}

func decodeFetch(ws *writes, r *request, _ *route.Route) (*write, *api.Error) {
	if err := r.checkName(); err != nil {
		return nil, err
	}
	var q delivery.Fetch
	var err *api.Error
	if r.forwarded || r.inner != nil {
		err = api.Unmarshal(r.msg.Data, &q)
	} else {
		err = api.Unmarshal(r.msg.Data, &q.SubscriptionFetchRequest)
	}
	if err == nil {
		err = q.Check()
	}
	if q.Erasures && !r.forwarded {
		q.Since = ws.oldestConsumer(r.subject.Store, r.subject.Name, q.Since)
	}
	w := &write{Slow: route.ForwardWait}
	w.of(q)
	until := time.Now().Add(time.Duration(q.WaitMS) * time.Millisecond)
	f := &fetch{r, w, q.Erasures, until, until.Add(route.ForwardWait), r.at.fetches.end.Next()}
	w.Payload = func() ([]byte, error) {
		shorter := q // the leader must answer before the forwarding node times out
		shorter.WaitMS = int(max(min(time.Until(f.until), route.ForwardWait/2), 0) / time.Millisecond)
		return api.Marshal(shorter)
	}
	if !r.forwarded {
		w.enter = f.enter
	}
	if r.waiter.id != "" {
		q.Asking = r.waiter.ctx
	}
	return w.begins(func(s *stores.Store, done replica.Done) *api.Error {
		q := q
		q.Tentative = q.Tentative || r.waiter.id != "" // the HTTP API confirms; a leader of 0.4.0 knows no such field
		be := ws.backend.Load()
		if q.Erasures && (be.Directory.PredatesRecovery(s.Spec().ID) || be.Config.Catalogue.IsRestored()) {
			q.Since = time.Unix(0, 0) // the consumer may have had any event, through a subscription that was lost
		}
		return s.FetchSubscription(r.subject.Name, q, f.until, r.window(), done)
	}), err
}

// window returns a function that reports how much the client of a fetch can receive, or nil if this node
// cannot know. It is called before events are handed out, because admitReply would refuse them too late.
func (r *request) window() delivery.Window {
	gone := r.askerGone()
	if gone == nil {
		return nil
	}
	return func() int {
		switch {
		case gone():
			return 0
		case r.isBehind():
			return largeReply
		}
		return delivery.Unbounded
	}
}

// enter sends the fetch to the leader or holds it. Only a fetch that may get events wakes the store.
func (f *fetch) enter(to *route.Route) {
	if to.Replica() != nil || f.at.routes.Reaches(f.subject.Store) {
		f.toLeader(to)
	} else {
		f.hold(0)
	}
}

func (f *fetch) toLeader(to *route.Route) {
	w, began := f.write.Write, time.Now()
	w.Reply = func(o route.Outcome) {
		switch {
		case o.Err == replica.ErrFellAsleep:
			f.hold(0)
		case o.Remote != nil && errors.Is(o.Err, api.ErrTimeout) && time.Now().Before(f.giveUp):
			f.hold(0) // ErrFellAsleep from another node looks like any other timeout
		case o.Err == nil && o.Remote != nil && f.mayWait() && isEmpty(o.Remote.Data):
			// The leader waited for only part of the time that the client asked for.
			f.hold(askAgain - time.Since(began))
		default:
			f.write.Reply(o)
		}
	}
	to.Enter(&w)
}

func (f *fetch) mayWait() bool {
	select {
	case <-f.ended:
		return false
	default:
		return f.waiter.polls.Err() == nil && time.Until(f.until) > askAgain
	}
}

func isEmpty(reply []byte) bool {
	var res api.SubscriptionFetchResponse
	return len(reply) < 1024 && json.Unmarshal(reply, &res) == nil && len(res.Events) == 0
}

// hold keeps the fetch at this node for the pause, and then for as long as the store sleeps.
func (f *fetch) hold(pause time.Duration) {
	n := f.at.node
	task := n.fetches.waiting.Add()
	n.work.Go(func() { // ends at the fetch's deadline
		defer n.fetches.waiting.Done(task)
		wait, cancel := context.WithDeadline(f.waiter.polls, f.until)
		defer cancel()
		go func() { // exits when the context wait is done
			select {
			case <-f.ended:
				cancel()
			case <-wait.Done():
			}
		}()
		watch.Pause(wait, pause)
		res := f.awaitWork(wait)
		if wait.Err() != nil {
			f.until = time.Now()
		}
		if gone := f.askerGone(); res == nil && gone != nil && gone() {
			res = f.empty()
		}
		if res != nil {
			f.reply(res, nil)
		} else if to := n.routes.Find(f.subject.Store); to != nil && !to.Dropped() &&
			n.backend.Load().Config.Has(f.subject.Store) {
			f.toLeader(to)
		} else if n.polls.Err() != nil {
			f.fail(api.ErrShuttingDown.With("node %s is stopping; retry to reach another node", n.name))
		} else {
			f.fail(n.storeNotFound(f.subject.Store))
		}
	})
}

// drainedQuestion asks a node that has a replica to call stores.Manager.FetchAtEnd.
type drainedQuestion struct {
	Store        string        `json:"store"`
	Subscription string        `json:"subscription"`
	Wait         time.Duration `json:"wait"`
	Erasures     bool          `json:"erasures,omitempty"`
	Waiter       string        `json:"waiter,omitempty"`
}

// awaitWork returns the empty reply if the store sleeps until wait is done, and otherwise nil.
func (f *fetch) awaitWork(wait context.Context) (res *api.SubscriptionFetchResponse) {
	n, store := f.at.node, f.subject.Store
	nodes := n.storeNodes(store)
	res = n.backend.Load().Stores.FetchAtEnd(n.ctx, wait, store, f.subject.Name, f.erasures)
	if res != nil || slices.Contains(nodes, n.cfg.ServerID) || n.routes.Reaches(store) {
		return res
	}
	ctx, cancel := context.WithDeadline(n.ctx, f.until.Add(route.ForwardWait))
	defer cancel()
	defer context.AfterFunc(wait, func() {
		if wait.Err() == context.Canceled {
			cancel()
		}
	})()
	for _, node := range nodes {
		raw, err := n.peers.Ask(ctx, node, askDrained,
			drainedQuestion{store, f.subject.Name, time.Until(f.until), f.erasures, f.waiter.id})
		if err == nil && json.Unmarshal(raw, &res) == nil {
			return res
		}
	}
	if ctx.Err() == context.Canceled {
		return f.empty()
	}
	return nil
}

// empty is the reply to a fetch that ends early. It does not imply that there are no events.
func (f *fetch) empty() *api.SubscriptionFetchResponse {
	return &api.SubscriptionFetchResponse{
		Type: api.TypeSubscriptionFetch, Store: f.subject.Store,
		Subscription: f.subject.Name, Events: []api.DeliveredEvent{},
	}
}

func (n *node) onDrained(ctx context.Context, raw []byte) (any, error) {
	var q drainedQuestion
	if err := json.Unmarshal(raw, &q); err != nil {
		return nil, err
	}
	w := n.waiterOf(q.Waiter)
	defer n.waiters.leave(w)
	wait, cancel := context.WithTimeout(w.polls, q.Wait)
	defer cancel()
	return n.backend.Load().Stores.FetchAtEnd(ctx, wait, q.Store, q.Subscription, q.Erasures), nil
}

// EndHeldFetches implements route.Handler.
func (ws *writes) EndHeldFetches(ctx context.Context) error {
	drain := ws.fetches.waiting.Mark()
	ws.fetches.end.Notify()
	return drain(ctx)
}
