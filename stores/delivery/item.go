package delivery

import (
	"container/heap"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
)

// item is a selected event that is not done.
type item struct {
	position uint64
	stream   string
	tries    int // failed deliveries
	state    itemState
	lease    uint64    // of the page in which the event was last delivered
	since    time.Time // when the event was last delivered
	at       time.Time // when the acknowledgement timeout or the delay ends
	event    *api.Event
	size     int
	index    [2]int // indexes in ready and timers, from 1; 0 if the item is not in that heap
	reason   string // set if the item is to be parked
	due      int64  // due time in the replicated state; 0 if the event is not postponed there
	until    int64  // new due time, if the item is to be postponed
	counts   bool   // with AckNone: it counts as in flight until the change is committed
}

type itemState byte

const (
	itemWaits   itemState = iota // to be delivered
	itemFlies                    // a consumer has it
	itemDelayed                  // to be delivered later
	itemHeld                     // like itemDelayed, but it counts as in flight
	itemSettles                  // a change that marks it as done is pending or in flight
	itemDone
)

// lane is the queue of one stream's items. Its first item is delivered only when no other event of the stream
// is in flight.
type lane struct {
	items  []*item
	flying int
}

// insert puts the item before those with higher positions. A postponed item goes to the end, because
// otherwise events that keep coming due would hold up their stream forever.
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
	slot  int // which element of item.index this heap uses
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
