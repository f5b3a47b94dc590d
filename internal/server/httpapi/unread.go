package httpapi

import (
	"context"
	"time"

	"github.com/quorate/quorate/internal/base/watch"
)

// While a request waits, or its client does not take the reply, the server reads nothing from the connection. The
// kernel may then hold megabytes of further requests, which count as a container's memory. A fixed receive buffer would
// bound that, but would make large appends from far away time out.

const (
	// mostUnread is what a stalled connection may keep in the kernel.
	mostUnread  = 256 << 10
	unreadEvery = time.Second
)

// Values of counted.stall.
const (
	flowing = iota
	stalled
	stillStalled // closeStuffed has seen the stall
)

func (c *counted) Write(p []byte) (int, error) {
	c.stall.Store(stalled)
	defer c.stall.Store(flowing)
	return c.Conn.Write(p)
}

// noteWait counts the request's connection as stalled until its reply is written.
func noteWait(ctx context.Context) {
	if c, is := ctx.Value(countedKey{}).(*counted); is {
		c.stall.Store(stalled)
	}
}

// closeStuffed closes the connections that stay stalled with more than mostUnread, until ctx is done.
func (cs *connections) closeStuffed(ctx context.Context) {
	for watch.Pause(ctx, unreadEvery) == nil {
		var long []*counted
		cs.mu.Lock()
		for _, c := range cs.all {
			if !c.stall.CompareAndSwap(stalled, stillStalled) && c.stall.Load() == stillStalled {
				long = append(long, c.counted)
			}
		}
		cs.mu.Unlock()
		for _, c := range long {
			if unread(c.Conn) > mostUnread && c.stall.Load() == stillStalled {
				beneathTLS(c.Conn).Close()
			}
		}
	}
}
