package httpapi

import (
	"container/list"
	"context"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/base/watch"
)

const (
	// grace is how long a connection may be without a request before it can be closed to make room.
	grace = 500 * time.Millisecond
	// refusedGrace is grace for a connection whose request is being refused. It only has to get its answer.
	refusedGrace = 50 * time.Millisecond
	// roomEvery is how often a new connection looks for room.
	roomEvery = 5 * time.Millisecond
)

// connections counts the connections other than streams, and makes room for new ones.
//
// Admitted requests are within their callers' shares, so they never use all connections. The other connections are
// idle, are sending headers, or were refused. One of those is closed for each new connection beyond the limit: the
// oldest of the caller that has the most, unless it is the server that keeps it waiting.
type connections struct {
	most atomic.Int64

	mu     sync.Mutex // guards what follows
	all    map[net.Conn]*connection
	unused map[string]*list.List // of *connection, oldest first, by the share of their last request
}

type connection struct {
	*counted
	share string        // empty before its first request
	place *list.Element // in unused; nil during an admitted request
	since time.Time
}

func newConnections() *connections {
	return &connections{all: map[net.Conn]*connection{}, unused: map[string]*list.List{}}
}

// track is http.Server.ConnState.
func (cs *connections) track(conn net.Conn, state http.ConnState) {
	outer := conn.(*counted)
	if conn = outer.Conn; state == http.StateIdle {
		outer.expectRequest()
		outer.refused.Store(false)
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	switch c := cs.all[conn]; {
	case state == http.StateNew:
		cs.all[conn] = &connection{counted: outer}
		cs.listLocked(cs.all[conn])
	case c != nil && (state == http.StateClosed || state == http.StateHijacked):
		cs.unlistLocked(c)
		delete(cs.all, conn)
	}
}

// use keeps the connection from being closed for another one, until done is called.
func (cs *connections) use(conn net.Conn, share string) (done func()) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	c := cs.all[conn]
	if c == nil { // it has just been closed
		return func() {}
	}
	cs.unlistLocked(c)
	c.endHeaders()
	c.judged.Store(true)
	c.share = share
	return func() {
		cs.mu.Lock()
		defer cs.mu.Unlock()
		if cs.all[conn] == c {
			cs.listLocked(c)
		}
	}
}

func (cs *connections) listLocked(c *connection) {
	if cs.unused[c.share] == nil {
		cs.unused[c.share] = list.New()
	}
	c.place, c.since = cs.unused[c.share].PushBack(c), time.Now()
}

func (cs *connections) unlistLocked(c *connection) {
	if c.place == nil {
		return
	}
	cs.unused[c.share].Remove(c.place)
	c.place = nil
	if cs.unused[c.share].Len() == 0 {
		delete(cs.unused, c.share)
	}
}

func (cs *connections) count() int {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return len(cs.all)
}

func (cs *connections) isFull() bool { return cs.count() >= int(cs.most.Load()) }

// makeRoom reports whether there is room for another connection, after closing one if necessary.
func (cs *connections) makeRoom() bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if len(cs.all) < int(cs.most.Load()) {
		return true
	}
	largest := new(list.List)
	for _, l := range cs.unused {
		if l.Len() > largest.Len() {
			largest = l
		}
	}
	for next, n := largest.Front(), largest.Len(); n > 0; n-- {
		c := next.Value.(*connection)
		next = next.Next()
		if idle := time.Since(c.since); idle < refusedGrace {
			break
		} else if idle < grace && !c.refused.Load() {
			continue
		}
		if c.awaitsServer() {
			largest.MoveToBack(c.place)
			c.since = time.Now()
			continue
		}
		cs.unlistLocked(c)
		delete(cs.all, c.Conn)
		beneathTLS(c.Conn).Close() // TLS would wait for the client to read
		return true
	}
	return false
}

// awaitsServer reports whether the connection's first request has arrived, and the server has yet to judge it. In a
// flood, that can take longer than grace.
func (c *counted) awaitsServer() bool {
	return !c.judged.Load() && (c.lines.Load() < 0 || hasInput(c.Conn))
}

// noteJudged must be called before the handler may wait for a client that it has not admitted.
func noteJudged(r *http.Request, refused bool) {
	if c, is := r.Context().Value(countedKey{}).(*counted); is {
		c.judge(refused)
	}
}

func beneathTLS(conn net.Conn) net.Conn {
	if secured, is := conn.(interface{ NetConn() net.Conn }); is {
		return secured.NetConn()
	}
	return conn
}

// limit returns a listener that hands out a connection only once there is room for it, or ctx is done. It
// calls fit first, which may change the limit.
func (cs *connections) limit(ctx context.Context, l net.Listener, fit func()) net.Listener {
	return limited{l, func() {
		fit()
		watch.Poll(ctx, roomEvery, cs.makeRoom)
	}}
}

type limited struct {
	net.Listener
	awaitRoom func()
}

func (l limited) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	l.awaitRoom()
	return &counted{Conn: conn}, nil
}
