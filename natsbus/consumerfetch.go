package natsbus

import (
	"cmp"
	"context"
	"errors"
	"hash/crc32"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/worklist"
	"github.com/quorate/quorate/stores/delivery"
	"github.com/quorate/quorate/stores/replica"
)

const (
	visitBytes    = 256 << 10 // of the events that one store of a pattern adds to a reply, beyond its first
	fetchedBytes  = 400       // upper bound on what an event adds to a reply, beyond its own size
	replyOverhead = 128 << 10 // room in a reply for everything but its events

	confirmErasuresWait = 2 * time.Second // less than clients wait for a reply
)

// consumerFetch is a request to cluster.write.fetch.
type consumerFetch struct {
	*consumers
	consumerScope
	api.FetchRequest
	r          *request
	until      time.Time
	filter     uint32 // see api.FollowerReport; 0 unless the fetch updates subscriptions
	recoveries int    // see receipt
	most       int    // bytes of events that the reply may have
	bytes      int    // of the events taken so far

	mu       sync.Mutex     // guards what follows
	held     int            // bytes of the node's budget for the visits' events; -1 once the fetch has ended
	ackWaits map[string]int // see api.SubscriptionFetchResponse; of the stores that have delivered events
}

func (cs *consumers) fetch(r *request) {
	be := cs.backend.Load()
	f := &consumerFetch{consumers: cs, r: r, most: max(r.most()-replyOverhead, r.most()/2), ackWaits: map[string]int{}}
	if !r.decode(&f.FetchRequest) {
		return
	}
	f.consumerScope, f.recoveries = consumerScope{be.Config, r.asker, r.subject.Name, f.Stores},
		be.Directory.Recoveries()
	f.until, r.waits = time.Now().Add(time.Duration(f.WaitMS)*time.Millisecond), f.WaitMS > 0
	if r.isBehind() {
		f.most = largeReply
	}
	defer f.end()
	ctx, cancel := context.WithDeadline(r.waiter.polls, f.until.Add(readTimeout))
	defer cancel()
	res := &api.FetchResponse{Type: api.TypeFetch, Subscription: r.subject.Name}
	err := cmp.Or(r.checkName(), f.Complete(cs.cfg.Server.Prefix), cs.checkReleases("this fetch"))
	if err == nil && (!f.KeepExisting || f.SetQuery) && !f.OnlyExisting {
		f.filter = crc32.ChecksumIEEE([]byte(f.Config.Query.Key())) | 1
	}
	switch {
	case err != nil:
	case f.Ends:
		err = f.reportEnd()
	case f.usesList():
		err = f.fromPattern(ctx, res)
	default:
		err = f.fromStore(ctx, res)
	}
	if f.Erasures && len(res.Events) > 0 {
		if err = cmp.Or(err, f.confirmErasures(ctx)); err == nil {
			res.Events = f.withoutRaces(res.Events)
		}
	}
	if f.bytes > largeReply && r.isBehind() {
		err = r.at.errBacklog()
	}
	if len(res.Events) > 0 && (err != nil || f.clientGone()) {
		f.release(res.Events)
		res.Events = nil
	}
	f.ackUnawaited(res)
	if len(res.Events) == 0 {
		res.Events = []api.FetchedEvent{}
		if cs.polls.Err() != nil {
			err = api.ErrShuttingDown.With("node %s is stopping; retry to reach another node", cs.node.name)
		}
	}
	r.reply(res, err)
}

// confirmErasures fails unless this node knows of all erased stores. One that is cut off may still lead such a store.
func (f *consumerFetch) confirmErasures(ctx context.Context) *api.Error {
	ctx, cancel := context.WithTimeout(ctx, confirmErasuresWait)
	defer cancel()
	if err := f.records.Refresh(ctx); err != nil {
		return api.ErrNotReady.With("node %s cannot find out which stores are erased, so it has delivered nothing: %s",
			f.node.name, err.Description)
	}
	return nil
}

// withoutRaces removes the events that could race with the notice of an erased store. A leader that was paused delivers
// until it learns that its store is gone, and a notice may have gone out while a later store was asked.
func (f *consumerFetch) withoutRaces(events []api.FetchedEvent) []api.FetchedEvent {
	oldest := map[string]uint64{} // the oldest incarnation whose events may be delivered, by store
	var removed []api.FetchedEvent
	events = slices.DeleteFunc(events, func(e api.FetchedEvent) bool {
		if _, seen := oldest[e.Store]; !seen {
			known := f.records.Eraser.Standing(e.Store)
			oldest[e.Store] = known.Incarnation
			if !known.Exists || f.isForgetting(known.Erasure) {
				oldest[e.Store]++
			}
		}
		races := e.Position+e.Erasure > 0 && e.Incarnation < oldest[e.Store]
		if races {
			removed = append(removed, e)
		}
		return races
	})
	f.release(removed)
	return events
}

// isForgetting reports whether a consumer of this name may have the notice of the erasure, whatever its pattern.
func (f *consumerFetch) isForgetting(e configsvc.Erasure) bool {
	if e.Incarnation == 0 {
		return false
	}
	notice, err := f.records.Notices.Of(e.Store, f.subscription)
	return notice.InFlight() || err != nil
}

func (f *consumerFetch) errReplaced() *api.Error {
	return api.ErrNotReady.With("another consumer has replaced this query of subscription %s; "+
		"this one continues %v after the other's last report", f.subscription, configsvc.FilterKept)
}

// reportEnd tells the cluster that a process of the consumer has stopped.
func (f *consumerFetch) reportEnd() *api.Error {
	if record := f.follower(); record == nil || f.filter == 0 {
		return nil
	}
	report := api.FollowerReport{Stores: f.Stores, Filter: f.filter, Ends: true}
	_, err := askInner[api.FollowerResponse](f.writes, f.asker, api.ConfigStore, "follower", f.subscription, report)
	return err
}

// ackWaitOf returns how long an event waits for its acknowledgement, or 0 if it needs none.
func (f *consumerFetch) ackWaitOf(e *api.FetchedEvent) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.ackWaits[e.Store]
}

func (f *consumerFetch) longestAckWait() (ms int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, wait := range f.ackWaits {
		ms = max(ms, wait)
	}
	return ms
}

// ackUnawaited acknowledges the events of subscriptions with api.AckNone. If that fails, they come again. Over
// HTTP, it leaves that to the API, which knows whether the client gets them.
func (f *consumerFetch) ackUnawaited(res *api.FetchResponse) {
	var receipts []string
	for i := range res.Events {
		if e := &res.Events[i]; e.Position > 0 && f.ackWaitOf(e) == 0 {
			receipts = append(receipts, e.Receipt)
		}
	}
	if f.r.waiter.id != "" {
		res.Unconfirmed = receipts
	} else if len(receipts) > 0 {
		_, _ = f.settle(f.asker, f.subscription, receipts, nil)
	}
}

// hold reserves memory for the events of a visit, until the fetch ends. If there is none, it keeps of each event
// only what its receipt needs.
func (f *consumerFetch) hold(events []api.DeliveredEvent) *api.Error {
	bytes := 0
	for i := range events {
		bytes += replica.EventBytes(&events[i].Event)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.held < 0 || bytes == 0 { // late events are released at once
		return nil
	}
	if used, ok := f.r.at.memory.Acquire(f.r.share, bytes); !ok {
		for i := range events {
			events[i].Event = api.Event{Position: events[i].Position}
		}
		return api.ErrOverloaded.With("this user's fetches hold %d bytes at node %s, which is its share; "+
			"send fewer at once, and retry", used, f.node.name)
	}
	f.held += bytes
	return nil
}

func (f *consumerFetch) end() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.held > 0 {
		f.r.at.memory.Release(f.r.share, f.held)
	}
	f.held = -1
}

// usesList reports whether a worklist serves the fetch. Otherwise it waits at the leader of its one store.
func (f *consumerFetch) usesList() bool {
	return api.IsPattern(f.Stores) || f.Peek || len(f.Only)+len(f.Except) > 0
}

func (f *consumerFetch) clientGone() bool {
	gone := f.r.askerGone()
	return gone == nil || gone()
}

func (f *consumerFetch) fromPattern(ctx context.Context, res *api.FetchResponse) *api.Error {
	c := f.find(f.subscription, f.asker, f.FetchRequest)
	list, unregistered, err := c.enter(ctx, f)
	if err != nil {
		return err
	}
	defer f.heads.gatherer.Follow()()
	q := worklist.Request{
		Limit: f.Limit, Except: f.Except, Peek: f.Peek,
		Fits: f.fits, Release: f.release, Go: f.work.Go,
		Visit: func(v worklist.Visit) worklist.Result { return f.visit(v, 0) },
	}
	for _, due := range f.Only {
		q.Only = append(q.Only, due.Store)
	}
	for { // a long wait is split, since the consumer has to report meanwhile
		q.Until = slices.MinFunc([]time.Time{f.until, time.Now().Add(api.FollowerReportEvery / 2)}, time.Time.Compare)
		res.Events, res.Due = list.Fetch(ctx, q)
		if len(res.Events) > 0 || res.Due || q.Until.Equal(f.until) || time.Now().Before(q.Until) || f.clientGone() {
			break
		}
		if list, unregistered, err = c.enter(ctx, f); err != nil {
			return err
		}
	}
	missing := f.heads.gatherer.Missing()
	// A reply without events says that there is nothing to do, so the other nodes must confirm that.
	if len(res.Events) == 0 && !res.Due && !time.Now().Before(f.until) && !f.clientGone() {
		got, err := f.heads.gather(ctx, false)
		if err = cmp.Or(err, f.heads.checkReach(got.Missing)); err != nil {
			return err
		}
		missing = got.Missing
		res.Events, res.Due = list.Fetch(ctx, q)
	}
	if f.Erasures && c.raiseAckWait(f.longestAckWait()) {
		_, _, _ = c.enter(ctx, f) // if this report fails, the next one makes up for it
	}
	if f.Peek || len(f.Only) > 0 {
		for _, store := range list.Next(api.MaxDueStores, f.Except) {
			res.DueStores = append(res.DueStores, f.dueStore(store))
		}
	}
	status, stuck := list.Report()
	res.Stores, res.Lag, res.Behind, res.Stuck = status.Stores, status.Lag, status.Behind, status.Stuck
	res.StuckStores, res.Missing, res.Unregistered = stuck, names(missing), unregistered
	return nil
}

func (f *consumerFetch) dueStore(store string) api.DueStore {
	known := f.records.Eraser.Standing(store)
	owes, _ := f.owes(known.Erasure) // the visit reports an error
	row := f.heads.table.Find(store)
	if !known.Exists || f.Erasures && owes || row == nil || row.Position == 0 && row.Backlog(f.subscription) == nil {
		return api.DueStore{Store: store}
	}
	return api.DueStore{Store: store, Incarnation: known.Incarnation}
}

// fromStore serves a fetch for one store, which waits at that store's leader, and needs no heads.
func (f *consumerFetch) fromStore(ctx context.Context, res *api.FetchResponse) *api.Error {
	for {
		known := f.records.Eraser.Standing(f.Stores)
		got := f.visit(worklist.Visit{Store: f.Stores, Limit: f.Limit}, time.Until(f.until))
		if got.Err != nil && f.records.Eraser.Standing(f.Stores) == known {
			return got.Err
		}
		n := 0
		for n < len(got.Events) && f.fits(&got.Events[n]) {
			n++
		}
		f.release(got.Events[n:])
		res.Events, res.Stores, res.Lag = got.Events[:n], 1, got.Lag
		if got.More || got.Erased || n < len(got.Events) {
			res.Behind = 1
		}
		if got.Err == nil && (n > 0 || time.Until(f.until) < askAgain) || watch.Pause(ctx, askAgain) != nil {
			return got.Err
		}
	}
}

// visit fetches from one store. The erasure of an earlier store of its name comes before its events.
func (f *consumerFetch) visit(v worklist.Visit, wait time.Duration) (res worklist.Result) {
	name := f.subscription
	subject := api.Subject{Store: v.Store, Class: api.ClassWrite, Verb: "subscription.fetch", Name: name}
	if err := f.asker.Authorize(subject); err != nil {
		return worklist.Result{Err: err}
	}
	known := f.records.Eraser.Standing(v.Store)
	if f.Erasures {
		res = f.visitErased(known)
		held, err := f.records.StreamNotices.HeldBefore(
			configsvc.Addressed{Store: v.Store, Incarnation: known.Incarnation, Consumer: name})
		res.Erased, res.Err = res.Erased || held || f.isForgetting(known.Erasure), cmp.Or(res.Err, err)
	}
	if res.Erased || res.Err != nil || !known.Exists && f.usesList() {
		return res
	}
	if len(f.Only) > 0 && !slices.Contains(f.Only, api.DueStore{Store: v.Store, Incarnation: known.Incarnation}) {
		if f.dueStore(v.Store).Incarnation != 0 {
			return worklist.Result{More: true} // the consumer has not prepared this incarnation
		}
		_, err := f.hasSubscription(v.Store, name) // once the store answers, its head shows if it has events
		return worklist.Result{Err: err}
	}
	q := delivery.Fetch{Incarnation: known.Incarnation, Update: !f.KeepExisting, Tentative: true, Leased: true}
	q.Limit, q.WaitMS, q.Erasures = v.Limit, int(max(wait, 0).Milliseconds()), f.Erasures
	subject.Verb = "subscription.create"
	mayNotCreate := f.asker.Authorize(subject)
	if !f.OnlyExisting {
		q.Config, q.SetQuery, q.MayNotWrite = f.Config, f.SetQuery, mayNotCreate != nil
	}
	all, _ := f.records.Followers.All() // an unreadable state is reported as a damaged replica
	record := f.followerIn(all)
	switch {
	case all.IsSuperseded(name, record, f.filter, v.Store, f.records.Users()): // the fetch may have waited
		return worklist.Result{Err: f.errReplaced()}
	case record != nil:
		q.Since = record.Created
	case api.IsPattern(f.Stores): // it may have had any event
		q.Since = time.Unix(0, 0)
	}
	if f.usesList() {
		q.MaxBytes = visitBytes
	}
	var noRoom *api.Error
	got, err := askInnerThen(f.writes, f.r.waiter, f.asker, v.Store, "subscription.fetch", name, q,
		func(got *api.SubscriptionFetchResponse) { noRoom = f.hold(got.Events) })
	switch {
	case errors.Is(err, api.ErrForbidden) && mayNotCreate != nil:
		return worklist.Result{Err: mayNotCreate}
	case errors.Is(err, api.ErrStoreNotFound) && f.usesList(): // its row is about to say so
		return res
	case err != nil:
		return worklist.Result{Err: err}
	}
	res = f.resultOf(got, q)
	if err = noRoom; err == nil {
		err = streamNotices{f.node}.hold(got)
	}
	if err != nil {
		f.release(res.Events)
		return worklist.Result{Err: err}
	}
	return res
}

// resultOf gives the events their receipts.
func (f *consumerFetch) resultOf(got *api.SubscriptionFetchResponse, q delivery.Fetch) worklist.Result {
	res, size := worklist.Result{Lag: got.Lag, Events: make([]api.FetchedEvent, len(got.Events))}, 0
	for i, e := range got.Events {
		res.Events[i] = api.FetchedEvent{
			DeliveredEvent: e, Store: got.Store, Incarnation: got.Incarnation, AckWaitMS: got.AckWaitMS,
		}
		res.Events[i].Receipt = receipt{
			got.Store, got.Incarnation, got.ID, e.Position, e.Erasure, got.Lease, f.recoveries,
		}.String()
		size += replica.EventBytes(&e.Event)
	}
	if len(got.Events) > 0 {
		f.mu.Lock()
		f.ackWaits[got.Store] = got.AckWaitMS
		f.mu.Unlock()
	}
	// A page also ends before an event that would exceed its bytes, whose size is not known here.
	res.More = len(got.Events) == q.Limit || size > visitBytes/2 || size > 0 && got.Events[0].Erasure > 0
	if len(res.Events) > 0 && sizeInReply(&res.Events[0]) > f.r.most() {
		f.release(res.Events)
		return worklist.Result{Err: api.ErrTooLarge.With("the event at position %d does not fit into a message of "+
			"%d bytes; ask a node of the cluster instead of the NATS system that you are connected to",
			res.Events[0].Position, f.r.most())}
	}
	return res
}

// visitErased delivers the erasure of a store, if the consumer owes it.
func (f *consumerFetch) visitErased(known configsvc.Standing) worklist.Result {
	e, record := known.Erasure, f.follower()
	// An unregistered consumer may have events of a later store that is only deleted. That shows once it is back.
	if record == nil && !known.Exists && !known.Deleted.IsZero() {
		return worklist.Result{}
	}
	if owes, err := f.owes(e); !owes || err != nil {
		return worklist.Result{Err: err}
	}
	q := dropQuestion{Erasure: e, Subscription: f.subscription, Config: api.SubscriptionConfig{
		AckWaitMS: f.Config.AckWaitMS, BackoffMS: f.Config.BackoffMS, MaxBackoffMS: f.Config.MaxBackoffMS,
	}}
	if record != nil {
		q.Config.AckWaitMS = max(q.Config.AckWaitMS, record.AckWaitMS)
		q.Late = record.DroppedSince.IsZero() || record.DroppedSince.After(e.Time)
	}
	c, err := askConfigLeader[dropAnswer](f.node, askDrop, q)
	if err != nil {
		return worklist.Result{Err: err}
	}
	res := worklist.Result{Erased: !c.Settled}
	if c.Attempt > 0 {
		r := receipt{store: e.Store, incarnation: e.Incarnation, lease: c.Lease, recoveries: f.recoveries}
		res.Events = []api.FetchedEvent{{
			Event: e.Event(), Attempt: c.Attempt, Store: e.Store,
			Incarnation: e.Incarnation, Receipt: r.String(), AckWaitMS: q.Config.AckWaitMS,
		}}
	}
	return res
}

// fits is worklist.Request.Fits. The first event always fits.
func (f *consumerFetch) fits(e *api.FetchedEvent) bool {
	size := sizeInReply(e)
	if f.bytes > 0 && f.bytes+size > f.most {
		return false
	}
	f.bytes += size
	return true
}

func sizeInReply(e *api.FetchedEvent) int {
	return replica.EventBytes(&e.Event) + len(e.DataBase64)/3 + 6*len(e.Stream) + fetchedBytes
}

// release gives back events that no consumer has seen. If that fails, they are delivered again later.
func (f *consumerFetch) release(events []api.FetchedEvent) {
	q := api.NackRequest{Unseen: true}
	for i := range events {
		q.Receipts = append(q.Receipts, events[i].Receipt)
	}
	if len(events) > 0 {
		_, _ = f.settle(f.asker, f.subscription, q.Receipts, &q)
	}
}
