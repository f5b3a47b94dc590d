package httpapi

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/internal/base/watch"
)

// sweepEvery is how often links are closed that no request has used since the last time.
const sweepEvery = 10 * time.Second

// links keeps one NATS connection for each user that has requests. The node closes it when the user
// loses a right or a proof, which ends the user's streams.
type links struct {
	connect func(user string) (*nats.Conn, error)

	mu     sync.Mutex // guards what follows, and the counts of each link
	of     map[string]*link
	closed bool
}

type link struct {
	conn  func() (*nats.Conn, error) // connects once
	users int
	used  bool // since the last sweep
}

func newLinks(connect func(user string) (*nats.Conn, error)) *links {
	return &links{connect: connect, of: map[string]*link{}}
}

// get returns the user's connection, which stays open until release is called.
func (ls *links) get(user string) (_ *nats.Conn, release func(), _ error) {
	for range 2 {
		ls.mu.Lock()
		l := ls.of[user]
		if l == nil && !ls.closed {
			l = &link{conn: sync.OnceValues(func() (*nats.Conn, error) { return ls.connect(user) })}
			ls.of[user] = l
		}
		if l == nil {
			ls.mu.Unlock()
			break
		}
		l.users, l.used = l.users+1, true
		ls.mu.Unlock()
		nc, err := l.conn()
		if err == nil && !nc.IsClosed() {
			return nc, func() { ls.release(l) }, nil
		}
		ls.mu.Lock()
		if ls.of[user] == l {
			delete(ls.of, user)
		}
		ls.mu.Unlock()
		if err != nil {
			return nil, nil, err
		}
	}
	return nil, nil, errors.New("its connection was closed")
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
	for user, l := range ls.of {
		if ends(l) {
			ended = append(ended, l)
			delete(ls.of, user)
		}
	}
	ls.mu.Unlock()
	for _, l := range ended {
		if nc, err := l.conn(); err == nil {
			nc.Close()
		}
	}
}
