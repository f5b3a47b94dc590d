package transport

import (
	"bufio"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/base/nodetls"
)

const (
	firstBackoff = 20 * time.Millisecond
	lastBackoff  = time.Second
)

// link holds the connection of one kind to one peer. There is at most one at a time, dialled on demand.
//
// Unless the last attempt failed, callers wait for the dial. After a failed attempt all callers get its error
// at once, except that one caller retries when the backoff is over. The backoff starts at 20 ms and doubles
// with each failure up to 1 s, less a random part of up to half. Transport.Retry ends it.
type link struct {
	transport *Transport
	to        string
	kind      byte

	mu       sync.Mutex    // guards what follows
	conn     *conn         // nil if not connected
	attempt  chan struct{} // closed when the current attempt ends; nil if there is none
	failures int           // since the last success
	err      error         // of the last attempt
	notYet   time.Time     // earliest time of the next attempt
}

// get returns the connection. stop ends the wait for it.
func (l *link) get(stop <-chan struct{}) (*conn, error) {
	l.mu.Lock()
	switch {
	case l.conn != nil:
		defer l.mu.Unlock()
		return l.conn, nil
	case l.failures > 0 && (l.attempt != nil || time.Now().Before(l.notYet)):
		defer l.mu.Unlock()
		return nil, fmt.Errorf("not connected: %w", l.err)
	case l.attempt == nil:
		if !l.start() {
			l.mu.Unlock()
			return nil, ErrClosed
		}
	}
	attempt := l.attempt
	l.mu.Unlock()
	select {
	case <-attempt:
	case <-stop:
		return nil, errStopped
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.conn == nil {
		if l.err == nil { // the connection was established and has already broken
			return nil, fmt.Errorf("the connection to %s broke at once", l.to)
		}
		return nil, l.err
	}
	return l.conn, nil
}

// now returns the connection if there is one. Otherwise it starts dialling, unless it is backing off, and
// returns an error without waiting.
func (l *link) now() (*conn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.conn != nil {
		return l.conn, nil
	}
	if l.attempt == nil && !time.Now().Before(l.notYet) && !l.start() {
		return nil, ErrClosed
	}
	if l.err != nil {
		return nil, fmt.Errorf("not connected: %w", l.err)
	}
	return nil, fmt.Errorf("not connected to %s yet", l.to)
}

// Retry resets the backoff for the server, so that the next caller dials at once. Call it when there is
// reason to think that the server is listening.
func (t *Transport) Retry(to string) {
	for _, kind := range []byte{kindControl, kindLog} {
		l := t.link(to, kind)
		l.mu.Lock()
		l.failures, l.notYet = 0, time.Time{}
		l.mu.Unlock()
	}
}

// Disconnect closes the connections to and from a server. Both sides dial again when they have a message.
func (t *Transport) Disconnect(serverID string) {
	for _, kind := range []byte{kindControl, kindLog} {
		l := t.link(serverID, kind)
		l.mu.Lock()
		c := l.conn
		l.mu.Unlock()
		if c != nil {
			c.fail(net.ErrClosed)
		}
		t.mu.Lock()
		if a := t.accepted[acceptedKey{serverID, kind}]; a != nil {
			hangUp(a.conn)
		}
		t.mu.Unlock()
	}
}

// start begins an attempt; l.mu is held.
func (l *link) start() bool {
	attempt := make(chan struct{})
	l.attempt = attempt
	ok := l.transport.spawn(func() { // ends with the connection, or with the attempt when it fails
		nc, r, err := l.transport.dial(l.transport.ctx, l.to, l.kind)
		var c *conn
		l.mu.Lock()
		l.attempt, l.err = nil, err
		if err != nil {
			pause := min(firstBackoff<<min(l.failures, 10), lastBackoff)
			l.failures++
			l.notYet = time.Now().Add(pause - rand.N(pause/2))
		} else {
			c = newConn(l, nc, r)
			l.failures, l.notYet, l.conn = 0, time.Time{}, c
		}
		close(attempt)
		l.mu.Unlock()
		if c == nil {
			return
		}
		l.transport.counts.connections.Add(1)
		defer l.transport.counts.connections.Add(-1)
		defer context.AfterFunc(l.transport.ctx, func() { c.fail(ErrClosed) })()
		c.run()
	})
	if !ok {
		l.attempt = nil
	}
	return ok
}

// lost forgets a broken connection.
func (l *link) lost(c *conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.conn == c {
		l.conn = nil
	}
}

// dial connects to the server's current address and performs the handshake. It takes at most DialTimeout.
func (t *Transport) dial(ctx context.Context, to string, kind byte) (net.Conn, *bufio.Reader, error) {
	ctx, cancel := context.WithTimeout(ctx, t.cfg.DialTimeout)
	defer cancel()
	addr, err := t.cfg.Resolve(to)
	if err != nil {
		return nil, nil, err
	}
	nc, err := t.cfg.Link.Dial(ctx, &net.Dialer{KeepAliveConfig: keepAlive}, addr)
	if err != nil {
		return nil, nil, fmt.Errorf("%s at %s: %w", to, addr, err)
	}
	deadline, _ := ctx.Deadline()
	nc.SetDeadline(deadline)
	stop := context.AfterFunc(t.ctx, func() { hangUp(nc) }) // Close does not wait for a handshake
	r := bufio.NewReaderSize(nc, readBuffer)
	raw, err := (&handshake{kind: kind, cluster: t.cfg.ClusterID(), from: t.cfg.LocalID, to: to}).encode()
	if err == nil {
		_, err = nc.Write(raw)
	}
	if err == nil {
		err = readAnswer(r)
	}
	if err == nil {
		err = nodetls.SpeaksFor(nc, t.cfg.Named(to))
	}
	if !stop() && err == nil {
		err = ErrClosed
	}
	if err != nil {
		nc.Close()
		return nil, nil, fmt.Errorf("handshake with %s at %s: %w", to, addr, err)
	}
	nc.SetDeadline(time.Time{})
	return nc, r, nil
}

// keepAlive detects accepted connections whose dialler has lost power. Dialled connections detect that on
// their own, with pings.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: 5 * time.Second, Count: 3}

const readBuffer = 64 << 10
