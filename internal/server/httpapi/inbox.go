package httpapi

import (
	"context"
	"strconv"
	"sync"

	"github.com/nats-io/nats.go"
)

// inbox receives the replies of a connection. That of nats.go drops replies while 64 MiB of them are pending, and all
// tokens of a signer share it, so one tenant's large reads would cost another its replies.
type inbox struct {
	nc     *nats.Conn
	open   context.Context // done when nc is closed
	prefix string

	mu      sync.Mutex // guards what follows
	last    uint64
	waiting map[string]chan *nats.Msg // by reply subject
}

func newInbox(open context.Context, nc *nats.Conn) (*inbox, error) {
	in := &inbox{nc: nc, open: open, prefix: nc.NewInbox() + ".", waiting: map[string]chan *nats.Msg{}}
	sub, err := nc.Subscribe(in.prefix+"*", func(m *nats.Msg) {
		if replied := in.take(m.Subject); replied != nil {
			replied <- m
		}
	})
	if err != nil {
		return nil, err
	}
	return in, sub.SetPendingLimits(-1, -1)
}

// take ends the wait for a reply. It returns nil if there is none.
func (in *inbox) take(subject string) chan *nats.Msg {
	in.mu.Lock()
	defer in.mu.Unlock()
	defer delete(in.waiting, subject)
	return in.waiting[subject]
}

// request is nats.Conn.RequestMsgWithContext. It sets m.Reply.
func (in *inbox) request(ctx context.Context, m *nats.Msg) (*nats.Msg, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	replied := make(chan *nats.Msg, 1)
	in.mu.Lock()
	in.last++
	m.Reply = in.prefix + strconv.FormatUint(in.last, 36)
	in.waiting[m.Reply] = replied
	in.mu.Unlock()
	defer in.take(m.Reply)
	if err := in.nc.PublishMsg(m); err != nil {
		return nil, err
	}
	select {
	case reply := <-replied:
		if len(reply.Data) == 0 && reply.Header.Get("Status") == "503" {
			return nil, nats.ErrNoResponders
		}
		return reply, nil
	case <-in.open.Done():
		return nil, nats.ErrConnectionClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
