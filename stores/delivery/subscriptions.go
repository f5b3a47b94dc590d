package delivery

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/timing"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/replica"
)

// CreateSubscription creates a durable subscription. config is complete. See replica.Done for
// when done is called. The result is an *api.SubscriptionCreateResponse.
func (s *Service) CreateSubscription(name string, config api.SubscriptionConfig, done replica.Done) *api.Error {
	return s.create(name, config, s.replica.AdmitBytes, done)
}

// create is CreateSubscription. admit refuses a new subscription if there is no room for it.
func (s *Service) create(
	name string, config api.SubscriptionConfig, admit func() *api.Error, done replica.Done,
) *api.Error {
	if err := s.beginAt(name, &config); err != nil {
		return err
	}
	raw, err := fsm.EncodeConfig(config)
	if err != nil {
		return err
	}
	leadership := s.replica.Leadership()
	if err := admit(); err != nil {
		if there, _, lerr := s.replica.Machine.Subscription(name); lerr != nil {
			return s.replica.APIError(lerr)
		} else if there == nil { // if the subscription exists, the command reports that and writes nothing
			return s.replica.Refuse(leadership, err, done)
		}
	}
	return s.replica.Change(&fsm.SubscriptionCreate{
		Name: name, Time: s.replica.Stamp(), Config: raw,
	}, func(value any) any {
		v := value.(fsm.SubscriptionCreated)
		if config.DeliverSubject != "" {
			s.dispatcher.start(name)
		}
		info, _ := s.subscriptionInfo(&v.Subscription) // the change is committed even if this read fails
		return &api.SubscriptionCreateResponse{
			Type: api.TypeSubscriptionCreate, Store: s.replica.Name(),
			Created: v.Created, SubscriptionInfo: info,
		}
	}, done)
}

// beginAt turns a start time into the position after which the subscription begins. A subscription that
// exists with the same time keeps its own position, and counts as identical.
func (s *Service) beginAt(name string, c *api.SubscriptionConfig) *api.Error {
	c.FromTimeOnly = c.FromTime != nil
	if c.FromTime == nil {
		return nil
	}
	since := replica.Micros(c.FromTime)
	begin := time.UnixMicro(*since).UTC()
	c.FromTime = &begin
	there, _, err := s.replica.Machine.Subscription(name)
	if err == nil && there != nil && there.Config.FromTime != nil && there.Config.FromTime.Equal(begin) {
		c.After, c.FromTimeOnly = there.Config.After, there.Config.FromTimeOnly
		return nil
	}
	for q := (fsm.AllQuery{Since: since, Limit: 1, MaxBytes: 1, Now: s.replica.AgedBy()}); err == nil; {
		var page fsm.AllPage
		page, err = s.replica.Machine.ReadAll(q)
		switch {
		case len(page.Events) > 0:
			c.After = page.Events[0].Position - 1
			return nil
		case page.End:
			c.After = page.LastPosition
			return nil
		}
		q.After = page.Next
	}
	return s.replica.APIError(err)
}

// UpdateSubscription changes a subscription's config. The result is an
// *api.SubscriptionUpdateResponse.
func (s *Service) UpdateSubscription(name string, r api.SubscriptionUpdateRequest, done replica.Done) *api.Error {
	raw, err := fsm.EncodeConfig(r)
	if err != nil {
		return err
	}
	return s.replica.Change(&fsm.SubscriptionUpdate{Name: name, Changes: raw}, func(value any) any {
		v := value.(fsm.SubscriptionUpdated)
		s.notifyWorker(name, func(d *delivery) *api.Error {
			if err := d.followConfig(); err != nil {
				return s.replica.APIError(err)
			}
			return nil
		})
		if v.Config.DeliverSubject != "" {
			s.dispatcher.start(name)
		}
		info, _ := s.subscriptionInfo(&v.Subscription) // the change is committed even if this read fails
		return &api.SubscriptionUpdateResponse{
			Type: api.TypeSubscriptionUpdate, Store: s.replica.Name(),
			Changed: v.Changed, SubscriptionInfo: info,
		}
	}, done)
}

// DeleteSubscription deletes a subscription with its parked and postponed events. The result is an
// *api.SubscriptionDeleteResponse.
func (s *Service) DeleteSubscription(name string, r api.SubscriptionDeleteRequest, done replica.Done) *api.Error {
	return s.replica.Change(fsm.Once(r.RequestID, &fsm.SubscriptionDelete{Name: name}), func(value any) any {
		s.notifyWorker(name, func(d *delivery) *api.Error {
			// Keep the worker if it belongs to a subscription that was created after the delete.
			if sub, _, err := s.replica.Machine.Subscription(name); err == nil && sub != nil && sub.ID == d.id {
				return nil
			}
			return api.ErrSubscriptionNotFound.With("subscription %s of store %s was deleted", name, s.replica.Name())
		})
		return &api.SubscriptionDeleteResponse{
			Type:         api.TypeSubscriptionDelete,
			Store:        s.replica.Name(),
			Subscription: name,
			Deleted:      value.(bool),
		}
	}, done)
}

// ReplaySubscription delivers parked events again. The result is an *api.SubscriptionAckResponse.
func (s *Service) ReplaySubscription(name string, r api.SubscriptionReplayRequest, done replica.Done) *api.Error {
	if err := r.Check(); err != nil {
		return err
	}
	return s.unpark(name, r.RequestID, r.Positions, false, done)
}

// DropParked forgets parked events. The result is an *api.SubscriptionAckResponse.
func (s *Service) DropParked(name string, r api.SubscriptionDropRequest, done replica.Done) *api.Error {
	if err := r.Check(); err != nil {
		return err
	}
	return s.unpark(name, r.RequestID, r.Positions, true, done)
}

func (s *Service) unpark(name, requestID string, positions []uint64, drop bool, done replica.Done) *api.Error {
	if sub, _, _ := s.replica.Machine.Subscription(name); sub.RefuseView() != nil {
		return sub.RefuseView()
	}
	slices.Sort(positions)
	c := &fsm.SubscriptionReplay{Name: name, Positions: slices.Compact(positions), Drop: drop}
	if len(c.Positions) > 0 && c.Positions[0] == 0 {
		return api.ErrBadRequest.With("positions begin at 1")
	}
	return s.replica.Change(fsm.Once(requestID, c), func(value any) any {
		s.notifyWorker(name, func(d *delivery) *api.Error {
			sub, _, err := s.replica.Machine.Subscription(name)
			if err == nil && sub != nil && sub.ID == d.id {
				err = d.again(sub)
			}
			if err != nil {
				return s.replica.APIError(err)
			}
			return nil
		})
		res := s.ackResponse(name, len(value.([]uint64)), 0)
		if sub, _, err := s.replica.Machine.Subscription(name); err == nil && sub != nil {
			res.Cursor = sub.Floor
		}
		return res
	}, done)
}

// notifyWorker notifies the subscription's worker, if there is one, of a committed change.
func (s *Service) notifyWorker(name string, do func(*delivery) *api.Error) {
	if w, _ := s.dispatcher.find(name); w != nil {
		w.enqueue(message{do: func(d *delivery, _ time.Time) *api.Error { return do(d) }, fail: func(*api.Error) {}})
	}
}

// fetch hands the fetch to the subscription's worker.
func (s *Service) fetch(name string, r Fetch, until time.Time, window Window, done replica.Done) *api.Error {
	if w, _ := s.dispatcher.find(name); w != nil && w.waiting.Load() >= maxWaiting {
		return api.ErrOverloaded.With("%d fetches wait at subscription %s; slow down and retry", maxWaiting, name)
	}
	fail := func(err *api.Error) {
		if !s.replica.Slept() {
			done(nil, err)
			return
		}
		go func() { // ends when the replica is closed
			<-s.replica.Closed()
			done(nil, replica.ErrFellAsleep)
		}()
	}
	var from *delivery // only its worker calls f.done with events
	id, forget := uint64(0), func() bool { return false }
	f := &fetch{
		limit: r.Limit, maxBytes: r.MaxBytes, erasures: r.Erasures, tentative: r.Tentative,
		until: until, window: window, came: timing.Now(),
	}
	if r.Config != nil && (r.Update || r.SetQuery) {
		f.filter.Query = r.Config.AsUpdate().Query
	}
	f.done = func(events []api.DeliveredEvent, lag uint64, err *api.Error) {
		forget()
		if !f.waited && len(events) > 0 {
			defer func() { s.fetchTimes.Observe(timing.Now().Since(f.came)) }()
		}
		if err != nil {
			fail(err)
			return
		}
		res := s.fetchResponse(name, id, events, lag)
		res.Revision = fsm.RevisionOf(from.encoded)
		if len(events) > 0 && (from.cfg.Ack != api.AckNone || events[0].Erasure > 0) {
			res.AckWaitMS = from.cfg.AckWaitMS
		}
		if r.Leased && len(events) > 0 {
			res.Lease = from.leases.last
		}
		res.Unconfirmed = r.Tentative && len(events) > 0 && res.AckWaitMS == 0
		done(res, nil)
	}
	return s.dispatcher.send(name, message{
		do: func(d *delivery, now time.Time) *api.Error {
			if s.replica.WaitsEnded() { // the fetch arrived after endWaits ran, so let it time out at once
				f.until = now.Add(-lookGrace)
			}
			id, from = s.dispatcher.publicID(d.id), d
			d.fetch(f)
			if r.Asking != nil {
				forget = context.AfterFunc(r.Asking, func() { s.dispatcher.endWait(name, f) })
			}
			return nil
		},
		fail: fail,
	})
}

func (s *Service) fetchResponse(
	name string, id uint64, events []api.DeliveredEvent, lag uint64,
) *api.SubscriptionFetchResponse {
	if events == nil {
		events = []api.DeliveredEvent{}
	}
	for i := range events {
		events[i].Recoveries = recoveriesIn(id)
	}
	return &api.SubscriptionFetchResponse{
		Type: api.TypeSubscriptionFetch, Store: s.replica.Name(), Subscription: name, ID: id,
		Incarnation: s.replica.Spec().Incarnation, Events: events, Lag: lag,
	}
}

// EndFetches answers the waiting fetches as if they had timed out.
func (s *Service) EndFetches() { s.dispatcher.endWaits() }

// AckSubscription acknowledges events. When that is committed, the result is an
// *api.SubscriptionAckResponse.
func (s *Service) AckSubscription(name string, r api.SubscriptionAckRequest, done replica.Done) *api.Error {
	if err := r.Check(); err != nil {
		return err
	}
	return s.sendAck(name, r.ID, r.Incarnation, HeldOf(r.Leases, r.Positions), done,
		func(d *delivery, now time.Time, done func(int, uint64, *api.Error)) error {
			d.reach.extend(s.dispatcher.extendReach(name, reach{}))
			if r.Erasure == 0 || r.ID != 0 && r.Erasure > d.reach.erasure { // the latter acknowledges nothing
				return d.ack(&r, done)
			}
			s.ackErasure(d, &r, done)
			return nil
		})
}

// ackErasure acknowledges the erasures up to r.Erasure, and has the worker look for the next one.
func (s *Service) ackErasure(
	d *delivery, r *api.SubscriptionAckRequest, done func(n int, cursor uint64, err *api.Error),
) {
	name, cursor, n := d.name, d.floor, d.ackErasure(r)
	if err := s.replica.AckErased(name, api.ErasedAckRequest{UpTo: r.Erasure}, func(_ any, err *api.Error) {
		s.notifyWorker(name, func(*delivery) *api.Error { return nil })
		done(n, cursor, err)
	}); err != nil {
		done(0, cursor, err)
	}
}

// NackSubscription reports that events were not processed. When that is committed, the result is an
// *api.SubscriptionAckResponse.
func (s *Service) NackSubscription(name string, r api.SubscriptionNackRequest, done replica.Done) *api.Error {
	if err := r.Check(); err != nil {
		return err
	}
	var settled []Held
	if !r.Running {
		settled = HeldOf(r.Leases, r.Positions)
	}
	return s.sendAck(name, r.ID, r.Incarnation, settled,
		done, func(d *delivery, now time.Time, done func(int, uint64, *api.Error)) error {
			d.nack(now, &r, done)
			return nil
		})
}

// ExtendSubscription gives the consumer of an event in flight more time. id is as in
// api.SubscriptionAckRequest. The result is an *api.SubscriptionAckResponse.
func (s *Service) ExtendSubscription(name string, id, position uint64, done replica.Done) *api.Error {
	return s.sendAck(name, id, 0, nil, done,
		func(d *delivery, now time.Time, done func(int, uint64, *api.Error)) error {
			n, cursor := d.extend(now, position), d.floor
			d.deferAnswer(func(err *api.Error) { done(n, cursor, err) })
			return nil
		})
}

// checkDeliverer refuses an acknowledgement of events that another subscription of d's name has
// delivered, in this store or in another incarnation. An id or incarnation of 0 matches any.
func (s *Service) checkDeliverer(d *delivery, id, incarnation uint64) *api.Error {
	switch present := s.replica.Spec().Incarnation; {
	case incarnation != 0 && incarnation != present:
		return api.ErrSubscriptionNotFound.With("store %s was restored or recreated: it is incarnation %d, "+
			"and the events came from incarnation %d; nothing was done; fetch from subscription %s again",
			s.replica.Name(), present, incarnation, d.name)
	case id != 0 && storedID(id) != d.id:
		return api.ErrSubscriptionNotFound.With("the subscription %s of store %s that has the id %d was deleted, "+
			"and the one that was created under its name has the id %d; nothing was done",
			d.name, s.replica.Name(), id, s.dispatcher.publicID(d.id))
	}
	return nil
}

// sendAck passes an acknowledgement to the subscription's worker, unless checkDeliverer refuses it.
func (s *Service) sendAck(
	name string, id, incarnation uint64, settled []Held, answer replica.Done,
	do func(d *delivery, now time.Time, done func(n int, cursor uint64, err *api.Error)) error,
) *api.Error {
	done, refused := answer, func() {}
	if w, _ := s.dispatcher.find(name); w != nil {
		if w.acks.Add(1) > maxAcks {
			w.acks.Add(-1)
			return api.ErrOverloaded.With("%d acknowledgements are not written yet at subscription %s; "+
				"slow down and retry", maxAcks, name)
		}
		done = func(reply any, err *api.Error) {
			w.acks.Add(-1)
			answer(reply, err)
		}
		refused = func() { w.acks.Add(-1) }
	}
	answerAck := func(n int, cursor uint64, orphaned bool, err *api.Error) {
		if err != nil {
			done(nil, err)
			return
		}
		res := s.ackResponse(name, n, cursor)
		res.Orphaned = orphaned
		done(res, nil)
	}
	err := s.dispatcher.send(name, message{
		do: func(d *delivery, now time.Time) *api.Error {
			if refusal := s.checkDeliverer(d, id, incarnation); refusal != nil {
				d.deferAnswer(func(err *api.Error) { done(nil, cmp.Or(err, refusal)) })
				return nil
			}
			if id != 0 && id != s.dispatcher.publicID(d.id) { // no refusal, which would end a consumer of 0.4.0
				d.deferAnswer(func(err *api.Error) { answerAck(0, d.floor, false, err) })
				return nil
			}
			orphaned := slices.ContainsFunc(settled, d.leases.isForeign)
			defer d.leases.settle(settled) // last, since one of them can make do lose sight of another
			err := do(d, now, func(n int, cursor uint64, err *api.Error) { answerAck(n, cursor, orphaned, err) })
			if err != nil {
				return s.replica.APIError(err)
			}
			return nil
		},
		fail: func(err *api.Error) { done(nil, err) },
	})
	if err != nil {
		refused()
	}
	return err
}

func (s *Service) ackResponse(name string, n int, cursor uint64) *api.SubscriptionAckResponse {
	return &api.SubscriptionAckResponse{
		Type: api.TypeSubscriptionAck, Store: s.replica.Name(),
		Subscription: name, Done: n, Cursor: cursor,
	}
}

// subscriptionInfo describes the subscription. If it returns an error, the result is still valid, and lacks
// only the fields that come from fsm.Owed.
func (s *Service) subscriptionInfo(sub *fsm.Subscription) (api.SubscriptionInfo, error) {
	owed, err := s.replica.Machine.Owed(sub.Name, s.replica.Stamp())
	info := api.SubscriptionInfo{
		Name: sub.Name, ID: s.dispatcher.publicID(sub.ID), Config: sub.Config, Created: sub.Created, Cursor: sub.Floor,
		Lag: sub.LastPosition - min(sub.Floor, sub.LastPosition), Parked: sub.Parked, Acked: sub.Acked,
		Postponed: sub.Postponed, NextDue: dueTime(sub.NextDue), Failing: owed.Failing,
		Erasures: owed.Follower.State, ErasuresOwed: owed.Erasures, ErasuresOwedSince: owed.Follower.Since,
	}
	if w, serving := s.dispatcher.find(sub.Name); serving {
		info.InFlight, info.Waiting = new(int), new(int)
		if w != nil {
			*info.InFlight, *info.Waiting = int(w.inFlight.Load()), int(w.waiting.Load())
		}
	}
	return info, err
}

// Subscription describes one subscription.
func (s *Service) Subscription(
	ctx context.Context, name string, o api.ReadOptions,
) (*api.SubscriptionResponse, *api.Error) {
	if err := s.replica.Catchup(ctx, o); err != nil {
		return nil, err
	}
	sub, applied, err := s.replica.Machine.Subscription(name)
	if err != nil {
		return nil, s.replica.APIError(err)
	}
	if sub == nil {
		return nil, api.ErrSubscriptionNotFound.With("store %s has no subscription %s; "+
			"create it with write.subscription.create.%s", s.replica.Name(), name, name)
	}
	info, err := s.subscriptionInfo(sub)
	if err != nil {
		return nil, s.replica.APIError(err)
	}
	return &api.SubscriptionResponse{
		Type: api.TypeSubscription, Store: s.replica.Name(), SubscriptionInfo: info, Applied: applied,
	}, nil
}

// Subscriptions lists the subscriptions in name order.
func (s *Service) Subscriptions(ctx context.Context, o api.ReadOptions) (*api.SubscriptionsResponse, *api.Error) {
	if err := s.replica.Catchup(ctx, o); err != nil {
		return nil, err
	}
	list, applied, err := s.replica.Machine.Subscriptions()
	if err != nil {
		return nil, s.replica.APIError(err)
	}
	res := &api.SubscriptionsResponse{
		Type:          api.TypeSubscriptions,
		Store:         s.replica.Name(),
		Subscriptions: []api.SubscriptionInfo{},
		Applied:       applied,
	}
	for i := range list {
		info, err := s.subscriptionInfo(&list[i])
		if err != nil {
			return nil, s.replica.APIError(err)
		}
		res.Subscriptions = append(res.Subscriptions, info)
	}
	return res, nil
}

// Parked lists a subscription's parked events by position. It leaves out those that were deleted from the
// store but not swept yet.
func (s *Service) Parked(ctx context.Context, name string, r api.ParkedRequest) (*api.ParkedResponse, *api.Error) {
	limit, aerr := replica.CheckPage(r.Limit, 0, false)
	if aerr == nil && limit > api.MaxFetch {
		aerr = api.ErrBadRequest.With("limit %d is out of range; 1 to %d, or leave it out for %d",
			limit, api.MaxFetch, replica.DefaultLimit)
	}
	if aerr == nil {
		aerr = s.replica.Catchup(ctx, r.ReadOptions)
	}
	if aerr != nil {
		return nil, aerr
	}
	list, end, applied, err := s.replica.Machine.Parked(name, r.After, limit)
	if err != nil {
		return nil, s.replica.APIError(err)
	}
	res := &api.ParkedResponse{
		Type: api.TypeParked, Store: s.replica.Name(), Subscription: name,
		Events: []api.ParkedEvent{}, Next: r.After, End: end, Applied: applied,
	}
	size := 0
	for _, p := range list {
		page, err := s.replica.Page(p.Position-1, p.Position, 1, nil)
		if err != nil {
			return nil, s.replica.APIError(err)
		}
		if len(page.Events) == 0 || page.Events[0].Position != p.Position {
			res.Next = p.Position
			continue
		}
		e := api.ParkedEvent{Event: page.Events[0], Attempts: p.N, Reason: p.Reason, ParkedAt: p.Time}
		size += replica.EventBytes(&e.Event) + len(p.Reason)
		if size > api.MaxPageBytes && len(res.Events) > 0 {
			res.End = false
			break
		}
		res.Events, res.Next = append(res.Events, e), p.Position
	}
	return res, nil
}
