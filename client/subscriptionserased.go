package client

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/quorate/quorate/api"
)

const (
	defaultAckWait = 30 * time.Second
	noticeAgain    = time.Second // minimum delay after a nack
)

// notice is a message that reports the erasure of a stream or of the store. Each store has at most one
// outstanding, so erasures are acknowledged in order. The tracker's mu guards it.
type notice struct {
	job      *consumeJob
	st       *tracked[consumed]
	id       string
	ack      func(context.Context) error
	attempts int
	again    time.Time // when it is yielded again
}

func (j *consumeJob) ackWait() time.Duration {
	return cmp.Or(time.Duration(j.config.AckWaitMS)*time.Millisecond, defaultAckWait)
}

// yieldErasure yields the oldest erasure of a stream that the subscription has not acknowledged.
func (j *consumeJob) yieldErasure(ctx context.Context, v *visit[consumed]) error {
	if b := v.head.Backlog; !j.Erasures || b == nil || b.Erasures != api.FollowerOwing {
		return nil
	}
	var next *api.ErasedResponse
	err := v.ask(ctx, func(ctx context.Context) error {
		page, err := v.store.Erased(ctx, api.ErasedRequest{Subscription: j.name, ListOnly: true, Limit: 1})
		if err != nil || len(page.Erasures) == 0 {
			return err
		}
		sub, err := v.store.Subscription(j.name).Info(ctx)
		// An event of the stream that was fetched earlier must not reach the caller after the erasure.
		if err == nil && (sub.InFlight != nil && *sub.InFlight == 0 ||
			time.Since(page.Erasures[0].Time).Milliseconds() >= int64(sub.Config.AckWaitMS)) {
			next = page
		}
		return err
	})
	if next == nil {
		return err
	}
	e := next.Erasures[0]
	return j.notify(ctx, v, e.Event(), func(ctx context.Context) error {
		_, err := v.store.AckErased(ctx, j.name, api.ErasedAckRequest{UpTo: e.Number, Incarnation: next.Incarnation})
		return err
	})
}

// yieldErasedStore yields the erasure of an earlier store of the name. waits reports that the events of the
// current store must wait until the erasure is acknowledged.
func (j *consumeJob) yieldErasedStore(ctx context.Context, v *visit[consumed]) (waits bool, err error) {
	e, h := v.erased, &v.head
	if e == nil && j.Erasures && !h.Dropped && h.Incarnation > 1 && h.Backlog == nil &&
		v.st.state.prepared != h.Incarnation {
		// The new store may be listed before the old store's erasure arrives.
		if e, err = j.owedErasure(ctx, v); err != nil {
			return false, err
		}
	}
	if e == nil {
		return false, nil
	}
	forget := func() {
		if v.st.erased != nil && v.st.erased.Incarnation <= e.Incarnation {
			v.st.erased = nil
		}
	}
	var overtaken, busy bool
	j.t.change(func() {
		// If the consumer already has events of a later store of this name, or of a restored one, it would
		// wrongly delete them on receiving the erasure.
		overtaken = h.Incarnation > e.Incarnation && h.Backlog != nil
		if overtaken {
			forget()
		} else if v.st.erased == nil && v.erased == nil {
			v.st.erased = e
		}
		out := v.st.state.out
		busy = !j.t.listed || out != nil && out.open > 0 && time.Since(out.yielded) < j.ackWait()
	})
	if overtaken || busy {
		return !overtaken, nil
	}
	return true, j.notify(ctx, v, e.Event(), func(ctx context.Context) error {
		_, err := j.across.client.AckStoreErased(ctx, e.Store,
			api.StoreErasedAckRequest{Follower: j.name, Incarnation: e.Incarnation})
		if err == nil {
			j.t.change(forget)
		}
		return err
	})
}

// owedErasure returns the last erasure of the store's name that the subscription has not acknowledged,
// or nil.
func (j *consumeJob) owedErasure(ctx context.Context, v *visit[consumed]) (owed *api.StoreErasure, err error) {
	err = v.ask(ctx, func(ctx context.Context) error {
		for r := (api.StoreErasuresRequest{Stores: v.head.Store, Follower: j.name}); ; {
			page, err := j.across.client.StoreErasures(ctx, r)
			if err != nil {
				return err
			}
			if n := len(page.Erasures); n > 0 {
				owed = &page.Erasures[n-1]
			}
			r.After = page.Next
			if page.End {
				return nil
			}
		}
	})
	return owed, err
}

// notify yields the erasure event e, unless the caller is still processing it or has asked for a delay.
func (j *consumeJob) notify(
	ctx context.Context, v *visit[consumed], e api.Event, ack func(context.Context) error,
) error {
	var m *Message
	j.t.change(func() {
		s := &v.st.state
		if s.notice == nil || s.notice.id != e.ID {
			s.notice = &notice{job: j, st: v.st, id: e.ID}
		}
		if n := s.notice; !n.again.After(time.Now()) {
			n.ack, n.attempts, n.again = ack, n.attempts+1, time.Now().Add(j.ackWait())
			m = &Message{DeliveredEvent: api.DeliveredEvent{Event: e, Attempt: n.attempts}, consumer: n, store: v.store}
		}
	})
	if m != nil && !j.hand(ctx, m) {
		return context.Cause(ctx)
	}
	return nil
}

func (n *notice) queue(v verdict) error {
	j := n.job
	j.t.mu.Lock()
	defer j.t.mu.Unlock()
	switch {
	case j.ended:
		return ErrConsumerEnded
	case v.how.Park:
		return errors.New("an erasure cannot be parked; acknowledge it, or have it redelivered with Nack")
	case v.nack:
		delay := max(time.Duration(v.how.DelayMS)*time.Millisecond, j.config.Backoff(n.attempts), noticeAgain)
		for _, ms := range v.how.LaterMS {
			delay = max(delay, time.Duration(ms)*time.Millisecond)
		}
		n.again = time.Now().Add(delay)
	default:
		ack := n.ack
		j.sending.Go(func() { n.acknowledge(ack) }) // ends when the request returns
	}
	return nil
}

func (n *notice) acknowledge(ack func(context.Context) error) {
	j := n.job
	ctx, cancel := context.WithTimeout(j.through, askAtMost)
	defer cancel()
	err := ack(ctx) // if it fails, the message comes again
	j.t.change(func() {
		if s := &n.st.state; err == nil && s.notice == n {
			s.notice, s.fetched = nil, headMark{}
		}
		j.revisitLocked(n.st)
	})
}
