package server

import (
	"errors"
	"net"
	"os"
	"sync"
	"time"

	natsd "github.com/nats-io/nats-server/v2/server"
)

// inProcess gives connections to the embedded server that take what the server sends even while the
// client library is busy with it.
//
// The server closes a client that is behind by more than its limit for pending bytes, and with it
// everything the node serves. A flood of large requests gets there: the library reads 32 KiB at a
// time and makes messages of them before it reads on.
type inProcess struct{ *natsd.Server }

// InProcessConn is what nats.go asks for a connection.
func (s inProcess) InProcessConn() (net.Conn, error) {
	c, err := s.Server.InProcessConn()
	if err != nil {
		return nil, err
	}
	a := &aheadConn{Conn: c}
	a.turn = sync.NewCond(&a.mu)
	return a, nil
}

const (
	aheadFrom  = 16 << 10  // a read of so many bytes is of a flood
	aheadChunk = 256 << 10 // what is read ahead at once
	aheadMost  = 512 << 20 // beyond it the server's own limit holds
	aheadSpare = 512       // pieces that are kept to be used again while a flood lasts: making them costs more than filling them
)

// aheadConn reads directly until there is much to read, then ahead until there is nothing left.
// Only one goroutine reads from it.
type aheadConn struct {
	net.Conn

	mu     sync.Mutex // guards what follows
	turn   *sync.Cond // on mu: there is more, or less, or ahead has ended
	chunks []chunk    // read and not taken yet
	spare  [][]byte   // whole chunks to be used again
	size   int        // of them
	ahead  bool       // a goroutine reads ahead
	err    error      // which ended it
	closed bool
}

func (c *aheadConn) Read(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for {
		if n := c.copyLocked(b); n > 0 {
			return n, nil
		}
		if !c.ahead {
			break
		}
		// Nothing is left: the goroutine ends, unless more has come.
		c.Conn.SetReadDeadline(time.Unix(1, 0))
		c.turn.Wait()
	}
	if c.err != nil {
		return 0, c.err
	}
	c.mu.Unlock()
	n, err := c.Conn.Read(b)
	c.mu.Lock()
	if n >= aheadFrom && err == nil {
		c.ahead = true
		go c.read() // ends when all is taken, with the connection at the latest
	}
	return n, err
}

// chunk is the part of a piece of memory that has bytes. The piece is free when its last chunk is
// taken.
type chunk struct {
	bytes []byte
	whole []byte // the piece, with its last chunk
}

// copyLocked moves what was read ahead to b.
func (c *aheadConn) copyLocked(b []byte) (n int) {
	for n < len(b) && len(c.chunks) > 0 {
		first := &c.chunks[0]
		k := copy(b[n:], first.bytes)
		n += k
		if first.bytes = first.bytes[k:]; len(first.bytes) == 0 {
			if first.whole != nil && len(c.spare) < aheadSpare {
				c.spare = append(c.spare, first.whole)
			}
			*first = chunk{}
			c.chunks = c.chunks[1:]
		}
	}
	if c.size -= n; n > 0 && c.size+n > aheadMost {
		c.turn.Broadcast()
	}
	return n
}

func (c *aheadConn) read() {
	var whole, room []byte
	for {
		if len(room) == 0 {
			whole = c.piece()
			room = whole
		}
		n, err := c.Conn.Read(room)
		c.mu.Lock()
		if n > 0 {
			next := chunk{bytes: room[:n:n]}
			if room = room[n:]; len(room) < aheadFrom {
				next.whole, room = whole, nil
			}
			c.chunks = append(c.chunks, next)
			c.size += n
		}
		over := errors.Is(err, os.ErrDeadlineExceeded)
		if over && (n > 0 || c.size > 0) { // it was to end, and more has come
			over, err = false, nil
			c.Conn.SetReadDeadline(time.Time{})
		}
		if over || err != nil {
			c.ahead, c.spare = false, nil
			if over {
				c.Conn.SetReadDeadline(time.Time{})
			} else {
				c.err = err
			}
			c.turn.Broadcast()
			c.mu.Unlock()
			return
		}
		c.turn.Broadcast()
		for c.size > aheadMost && !c.closed {
			c.turn.Wait()
		}
		c.mu.Unlock()
	}
}

func (c *aheadConn) piece() []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	if n := len(c.spare); n > 0 {
		piece := c.spare[n-1]
		c.spare = c.spare[:n-1]
		return piece
	}
	return make([]byte, aheadChunk)
}

func (c *aheadConn) Close() error {
	c.mu.Lock()
	c.closed = true
	c.turn.Broadcast()
	c.mu.Unlock()
	return c.Conn.Close()
}
