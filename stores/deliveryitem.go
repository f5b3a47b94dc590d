package stores

import (
	"cmp"
	"container/heap"
	"context"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
)

// item is a selected event that is not done.
type item struct {
	position uint64
	stream   string
	tries    int // deliveries in vain
	state    itemState
	since    time.Time // beginning of the last flight
	at       time.Time // end of the flight or of the delay
	event    *api.Event
	size     int
	index    [2]int // places in ready and timers, from 1; 0: not there
	reason   string // of one that is to be parked
	due      int64  // to which the state has it postponed; 0: it has not
	until    int64  // of one that is to be postponed
	counts   bool   // with AckNone: it counts as in flight until the change is committed
}

type itemState byte

const (
	itemWaits   itemState = iota // to be delivered
	itemFlies                    // a consumer has it
	itemDelayed                  // to be delivered later
	itemSettles                  // a change that says it is done is on its way
	itemDone
)

// lane is the items of one stream: the first is delivered while no other is in flight.
type lane struct {
	items  []*item
	flying int
}

// insert puts the item before those with higher positions. One that was postponed goes to the end,
// or events that come due again and again would hold up their stream for ever.
func (l *lane) insert(it *item) {
	at := len(l.items)
	for i := at - 1; i >= 0 && it.due == 0; i-- {
		if other := l.items[i]; other.position > it.position {
			at = i
		} else if other.due == 0 {
			break
		}
	}
	l.items = slices.Insert(l.items, at, it)
}

// drop takes the item out. Most of the time it is the first.
func (l *lane) drop(it *item) {
	if i := slices.Index(l.items, it); i == 0 {
		l.items[0] = nil
		l.items = l.items[1:]
	} else if i > 0 {
		l.items = slices.Delete(l.items, i, i+1)
	}
}

// itemHeap is a heap of items, each of which knows its place.
type itemHeap struct {
	items []*item
	slot  int // of item.index
	less  func(a, b *item) bool
}

func (h *itemHeap) Len() int           { return len(h.items) }
func (h *itemHeap) Less(i, j int) bool { return h.less(h.items[i], h.items[j]) }
func (h *itemHeap) Swap(i, j int) {
	h.items[i], h.items[j] = h.items[j], h.items[i]
	h.items[i].index[h.slot], h.items[j].index[h.slot] = i+1, j+1
}
func (h *itemHeap) Push(v any) {
	it := v.(*item)
	h.items = append(h.items, it)
	it.index[h.slot] = len(h.items)
}
func (h *itemHeap) Pop() any {
	it := h.items[len(h.items)-1]
	h.items[len(h.items)-1] = nil
	h.items = h.items[:len(h.items)-1]
	it.index[h.slot] = 0
	return it
}

func (h *itemHeap) add(it *item) {
	if it.index[h.slot] == 0 {
		heap.Push(h, it)
	}
}

func (h *itemHeap) remove(it *item) {
	if i := it.index[h.slot]; i > 0 {
		heap.Remove(h, i-1)
	}
}

// Outcomes says what has become of an event at each subscription, in name order.
func (s *Store) Outcomes(ctx context.Context, r api.OutcomesRequest) (*api.DeliveriesResponse, *api.Error) {
	if r.Position == 0 {
		return nil, api.ErrBadRequest.With("position is missing; positions begin at 1")
	}
	read, refused := s.Event(ctx, api.EventRequest{ReadOptions: r.ReadOptions, Position: r.Position})
	res := s.deliveriesResponse()
	if refused != nil || len(read.Events) == 0 {
		return res, refused
	}
	list, err := s.machine.Outcomes(&read.Events[0])
	if err != nil {
		return nil, s.apiError(err)
	}
	for _, o := range list {
		if o.State == api.DeliveryWaiting || o.State == api.DeliveryPostponed {
			now, refused := s.underWay(ctx, o.Subscription, func(d *delivery) []*item { return []*item{d.items[r.Position]} })
			if refused != nil {
				return nil, refused
			} else if len(now) > 0 {
				o = now[0]
			}
		}
		res.Deliveries = append(res.Deliveries, o)
	}
	return res, nil
}

// Deliveries lists the events of a subscription that are in flight or delayed, the longest first.
func (s *Store) Deliveries(ctx context.Context, name string, r api.DeliveriesRequest) (*api.DeliveriesResponse, *api.Error) {
	if r.Limit < 0 || r.Limit > api.MaxFetch {
		return nil, api.ErrBadRequest.With("limit %d is out of range; 1 to %d, or leave it out for %d", r.Limit, api.MaxFetch, defaultLimit)
	}
	if _, err := s.Subscription(ctx, name, r.ReadOptions); err != nil {
		return nil, err
	}
	list, err := s.underWay(ctx, name, func(d *delivery) []*item { return d.timers.items })
	slices.SortFunc(list, func(a, b api.Delivery) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Position, b.Position))
	})
	res, n := s.deliveriesResponse(), min(len(list), cmp.Or(r.Limit, defaultLimit))
	res.Deliveries, res.More = append(res.Deliveries, list[:n]...), len(list)-n
	return res, err
}

func (s *Store) deliveriesResponse() *api.DeliveriesResponse {
	_, serving := s.subscriptions.find("")
	return &api.DeliveriesResponse{Reply: api.Reply{Type: api.TypeDeliveries}, Store: s.Name(), Deliveries: []api.Delivery{}, FromLeader: serving}
}

// underWay asks the subscription's worker which of the chosen items are in flight or delayed. It
// starts no worker: without one, none is.
func (s *Store) underWay(ctx context.Context, name string, choose func(*delivery) []*item) ([]api.Delivery, *api.Error) {
	answer := make(chan []api.Delivery, 1)
	states := map[itemState]string{itemFlies: api.DeliveryInFlight, itemDelayed: api.DeliveryDelayed}
	question := message{fail: func(*api.Error) { answer <- nil }, do: func(d *delivery, _ time.Time) *api.Error {
		var list []api.Delivery
		for _, it := range choose(d) {
			if it != nil && states[it.state] != "" {
				list = append(list, api.Delivery{Subscription: name, Position: it.position, Stream: it.stream, State: states[it.state], Attempts: it.tries, Since: it.since, Until: it.at})
			}
		}
		answer <- list
		return nil
	}}
	if w, _ := s.subscriptions.find(name); w == nil || !w.enqueue(question) {
		return nil, nil
	}
	select {
	case list := <-answer:
		return list, nil
	case <-ctx.Done():
		return nil, api.ErrTimeout.With("subscription %s has not said in time what is in flight; ask again", name)
	}
}
