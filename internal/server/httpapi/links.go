package httpapi

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/internal/base/watch"
)

// sweepEvery is the interval at which connections are closed that no request has used since the previous
// sweep.
const sweepEvery = 10 * time.Second

// links keeps one NATS connection for each linkKey that has requests. The node closes it when its user loses a
// right or a credential, which ends the user's streams.
type links struct {
	connect func(user, store string) (*nats.Conn, error)

	mu     sync.Mutex // guards what follows, and the counts of each link
	of     map[linkKey]*link
	closed bool
}

// linkKey names a link. Only one for the fetches of a single store has that store.
type linkKey struct{ user, store string }

type link struct {
	connect func() error // only the first call connects
	*inbox
	confirmed atomic.Pointer[configsvc.Users] // those with which it was last seen to be open

	users int
	used  bool // since the last sweep
}

var errLinkClosed = api.ErrNotReady.With("the request was interrupted, " +
	"since the user has changed or the node is stopping; retry")

func (ls *links) newLink(key linkKey) *link {
	l := &link{}
	l.connect = sync.OnceValue(func() error {
		nc, err := ls.connect(key.user, key.store)
		if err != nil {
			return err
		}
		open, closed := context.WithCancelCause(context.Background())
		nc.SetClosedHandler(func(*nats.Conn) { closed(errLinkClosed) })
		if l.inbox, err = newInbox(open, nc); err != nil {
			nc.Close()
		}
		return err
	})
	return l
}

func newLinks(connect func(user, store string) (*nats.Conn, error)) *links {
	return &links{connect: connect, of: map[linkKey]*link{}}
}

// get returns a link, which is not swept until it is released.
func (ls *links) get(key linkKey) (*link, error) {
	for range 2 {
		ls.mu.Lock()
		l := ls.of[key]
		if l == nil && !ls.closed {
			l = ls.newLink(key)
			ls.of[key] = l
		}
		if l == nil {
			ls.mu.Unlock()
			break
		}
		l.users, l.used = l.users+1, true
		ls.mu.Unlock()
		err := l.connect()
		if err == nil && !l.nc.IsClosed() {
			return l, nil
		}
		ls.mu.Lock()
		if ls.of[key] == l {
			delete(ls.of, key)
		}
		ls.mu.Unlock()
		if err != nil {
			return nil, err
		}
	}
	return nil, errLinkClosed
}

func (ls *links) release(l *link) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l.users--
}

// sweep closes idle links until ctx is done.
func (ls *links) sweep(ctx context.Context) {
	for watch.Pause(ctx, sweepEvery) == nil {
		ls.closeIf(func(l *link) bool {
			idle := l.users == 0 && !l.used
			l.used = false
			return idle
		})
	}
}

func (ls *links) close() {
	ls.mu.Lock()
	ls.closed = true
	ls.mu.Unlock()
	ls.closeIf(func(*link) bool { return true })
}

func (ls *links) closeIf(ends func(*link) bool) {
	var ended []*link
	ls.mu.Lock()
	for key, l := range ls.of {
		if ends(l) {
			ended = append(ended, l)
			delete(ls.of, key)
		}
	}
	ls.mu.Unlock()
	for _, l := range ended {
		if l.connect() == nil {
			l.nc.Close()
		}
	}
}
