package httpapi

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/quorate/quorate/internal/base/watch"
)

// While the server works on a request, it reads nothing from the connection. The kernel may then hold megabytes of
// further requests, which count as a container's memory. A fixed receive buffer would bound that, but would make large
// appends from far away time out.

const (
	unreadEvery = time.Second
	// muchUnread is input that may fill a connection's receive buffer. The client's close cannot arrive then.
	muchUnread = 32 << 10
)

// backlog is the input of a connection that the server has left unread from one sweep to the next.
type backlog struct {
	*counted
	share string
	bytes int
}

// sweepUnread keeps the backlogs of all connections within most bytes, until ctx is done. Beyond that, it closes the
// connection with the largest backlog of the caller that has the most.
func (cs *connections) sweepUnread(ctx context.Context, most int) {
	for watch.Pause(ctx, unreadEvery) == nil {
		total, sums, of := 0, map[string]int{}, map[string][]backlog{}
		for _, b := range cs.backlogs() {
			total, sums[b.share], of[b.share] = total+b.bytes, sums[b.share]+b.bytes, append(of[b.share], b)
		}
		for total > most {
			share := slices.MaxFunc(slices.Collect(maps.Keys(sums)), func(a, b string) int { return sums[a] - sums[b] })
			b := of[share][0]
			total, sums[share], of[share] = total-b.bytes, sums[share]-b.bytes, of[share][1:]
			beneathTLS(b.Conn).Close()
		}
	}
}

// backlogs returns the backlogs since its last call, largest first.
func (cs *connections) backlogs() []backlog {
	var all []backlog
	cs.mu.Lock()
	for _, c := range cs.all {
		all = append(all, backlog{counted: c.counted, share: c.share})
	}
	cs.mu.Unlock()
	for i := range all {
		now := int64(unread(all[i].Conn))
		all[i].bytes = int(min(now, all[i].unread.Swap(now)))
	}
	all = slices.DeleteFunc(all, func(b backlog) bool { return b.bytes <= 0 })
	slices.SortFunc(all, func(a, b backlog) int { return cmp.Compare(b.bytes, a.bytes) })
	return all
}

// endInput is for a connection that will carry no further request.
func (x *exchange) endInput() {
	socket := beneathTLS(x.conn)
	if tcp, is := socket.(interface{ SetReadBuffer(int) error }); is {
		tcp.SetReadBuffer(4 << 10) // fails only if the connection is closed
	}
	if unread(socket) > muchUnread {
		socket.Close()
	}
}
