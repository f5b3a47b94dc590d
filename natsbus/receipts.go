package natsbus

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/server"
)

// receipt identifies a delivery, so that any node can pass its acknowledgement on. It has a position for an
// event, an erasure's number for an erased stream, and neither for an erased store.
type receipt struct {
	store                                     string
	incarnation, id, position, erasure, lease uint64
	// recoveries counts those of the cluster. After another one, the position may be that of another event.
	recoveries int
}

func (r receipt) String() string {
	b := append(make([]byte, 0, 64), r.store...)
	for _, n := range []uint64{r.incarnation, r.id, r.position, r.erasure, r.lease, uint64(r.recoveries)} {
		b = strconv.AppendUint(append(b, '.'), n, 10)
	}
	return string(b)
}

func parseReceipt(text string) (receipt, bool) {
	var n [6]uint64
	parts := strings.SplitN(text, ".", len(n)+1)
	for i, part := range parts[1:] {
		n[i], _ = strconv.ParseUint(part, 10, 63)
	}
	r := receipt{parts[0], n[0], n[1], n[2], n[3], n[4], int(n[5])}
	return r, r.String() == text && api.CheckStoreName(r.store) == nil && r.incarnation > 0 &&
		(r.position == 0 || r.erasure == 0)
}

// verdict is the part of an ack or a nack that goes to one store.
type verdict struct {
	receipt // what the receipts share; for events, its position and lease mean nothing
	api.SubscriptionNackRequest
}

// mostSettling bounds the stores that one ack or nack asks at once.
const mostSettling = 128

func (cs *consumers) ack(r *request) {
	var q api.AckRequest
	if r.decode(&q) {
		r.reply(cs.settle(r.asker, r.subject.Name, q.Receipts, nil))
	}
}

func (cs *consumers) nack(r *request) {
	var q api.NackRequest
	if r.decode(&q) {
		r.reply(cs.settle(r.asker, r.subject.Name, q.Receipts, &q))
	}
}

// settle acknowledges the deliveries or, with nack, rejects them.
func (cs *consumers) settle(
	asker *server.Asker, name string, receipts []string, nack *api.NackRequest,
) (*api.AckResponse, *api.Error) {
	verdicts, err := verdictsOf(receipts, cmp.Or(nack, new(api.NackRequest)))
	if err = cmp.Or(api.CheckSubscriptionName(name), err); err != nil {
		return nil, err
	}
	res := &api.AckResponse{Type: api.TypeAck}
	var mu sync.Mutex // guards res
	var asking sync.WaitGroup
	slots := make(chan struct{}, mostSettling)
	for _, v := range verdicts {
		slots <- struct{}{}
		asking.Go(func() { // ends with the write's time limit
			defer func() { <-slots }()
			done, err := cs.settleOne(asker, name, v, nack != nil)
			if nack != nil || len(v.Positions) == 0 { // an ack of events changes the store's head
				cs.nudge(name, v.store)
			}
			mu.Lock()
			defer mu.Unlock()
			res.Done += done
			if err != nil {
				res.Failed = append(res.Failed, api.StoreFailure{Store: v.store, Error: err})
			}
		})
	}
	asking.Wait()
	slices.SortFunc(res.Failed, func(a, b api.StoreFailure) int { return cmp.Compare(a.Store, b.Store) })
	res.Failed = slices.CompactFunc(res.Failed, func(a, b api.StoreFailure) bool { return a.Store == b.Store })
	return res, nil
}

// verdictsOf groups the receipts by the request that settles them. It checks them all before any is sent.
func verdictsOf(receipts []string, q *api.NackRequest) (list []*verdict, _ *api.Error) {
	switch n := len(receipts); {
	case n == 0:
		return nil, api.ErrBadRequest.With("receipts is empty; give the receipts of events that a fetch has returned")
	case n > api.MaxFetch:
		return nil, api.ErrTooLarge.With("%d receipts; at most %d go into one request; split it", n, api.MaxFetch)
	case len(q.LaterMS) > 1 && len(q.LaterMS) != n:
		return nil, api.ErrBadRequest.With("later_ms has %d delays for %d receipts; one for each, or one for all",
			len(q.LaterMS), n)
	}
	byGroup := map[receipt]*verdict{}
	for i, text := range receipts {
		r, ok := parseReceipt(text)
		if !ok {
			return nil, api.ErrBadRequest.With("receipts[%d]: %.100q is not a receipt; copy it from the fetch's reply",
				i, text)
		}
		key := r
		if r.position > 0 {
			key.position, key.lease = 1, 0
		}
		v := byGroup[key]
		if v == nil {
			v = &verdict{key, api.SubscriptionNackRequest{
				ID: r.id, Incarnation: r.incarnation, Erasure: r.erasure,
				DelayMS: q.DelayMS, Park: q.Park, Reason: q.Reason, Unseen: q.Unseen, Running: q.Running,
				Hold: q.Hold,
			}}
			byGroup[key], list = v, append(list, v)
		}
		if r.position > 0 {
			v.Positions = append(v.Positions, r.position)
		} else if len(v.Leases) > 0 { // the same receipt again
			continue
		}
		v.Leases = append(v.Leases, r.lease)
		if len(q.LaterMS) > 0 {
			v.LaterMS = append(v.LaterMS, q.LaterMS[i%len(q.LaterMS)])
		}
	}
	for _, v := range list {
		checked := v.SubscriptionNackRequest
		if len(v.Positions) == 0 { // the erasure of a store obeys the rules for that of a stream
			checked.Erasure = 1
		}
		if err := checked.Check(); err != nil {
			return nil, err
		}
	}
	return list, nil
}

func (cs *consumers) settleOne(asker *server.Asker, name string, v *verdict, nack bool) (done int, _ *api.Error) {
	if v.recoveries != cs.backend.Load().Directory.Recoveries() {
		return 0, nil
	}
	if len(v.Positions) == 0 && v.Running { // the notice stays in flight until it times out
		return 0, nil
	}
	if len(v.Positions) == 0 && v.erasure == 0 {
		return cs.drops.settle(asker, name, v, nack)
	}
	verb, q := "subscription.nack", api.WriteRequest(v.SubscriptionNackRequest)
	if !nack {
		verb = "subscription.ack"
		q = api.SubscriptionAckRequest{
			Positions: v.Positions, Leases: v.Leases, ID: v.id, Incarnation: v.incarnation, Erasure: v.erasure,
		}
	}
	res, err := askInner[api.SubscriptionAckResponse](cs.writes, asker, v.store, verb, name, q)
	gone := errors.Is(err, api.ErrStoreNotFound) || errors.Is(err, api.ErrSubscriptionNotFound)
	// The consumer is done, whatever the store has heard.
	unheard := gone || err == nil && res.Orphaned || err != nil && err.Retryable() && !errors.Is(err, api.ErrOverloaded)
	if unheard && !v.Running {
		surveyor{cs.node}.settle(cs.ctx, name, v)
	}
	if v.erasure > 0 && (gone || err == nil || err.Retryable()) {
		streamNotices{cs.node}.release(name, v.receipt)
	}
	switch {
	case gone:
		return 0, nil
	case err != nil:
		return 0, err
	}
	return res.Done, nil
}
