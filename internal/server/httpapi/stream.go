package httpapi

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/form"
)

const (
	eventStream  = "text/event-stream"
	streamBegins = "retry: 1000\n\n"

	// beatEvery keeps proxies from closing a stream that has nothing to send.
	beatEvery = 15 * time.Second
	// A stream waits for events between so many milliseconds and twice as many at a time. Each new
	// request proves that the node still reaches a majority.
	leastWaitMS = 20_000
	// againAfter lies, on average, between two requests that the node has answered without a page.
	againAfter = 500 * time.Millisecond
	// lastWords is how long a client has to receive why its stream ends.
	lastWords = time.Second
)

// stream sends a client the events of a store as they come.
type stream struct {
	*exchange
	cursor *cursor
	conn   net.Conn
}

// follow reads the first page, so that an error gets its status. It then takes over the connection
// and the exchange, and continues in the background.
func (x *exchange) follow(w http.ResponseWriter, r *http.Request, payload []byte, lastID string) *api.Error {
	s := x.server
	cursor, err := newCursor(x.asked, payload, lastID)
	if err != nil {
		return err
	}
	st := &stream{exchange: x, cursor: cursor}
	page, err := st.read(r.Context(), 0)
	if page != nil {
		err = cursor.checkStart(page)
	}
	if err != nil && !errors.Is(err, api.ErrStreamNotFound) {
		return err
	}
	if s.following.Load() >= s.mostStreams || !x.stream.grow(s.streams, x.asked.Store, 1) { // only for a store that the caller may read
		return api.ErrOverloaded.With("node %s has no room for another stream of store %s; close some, or use another node", s.cfg.Name, x.asked.Store)
	}
	h := w.Header()
	h.Set("Content-Type", eventStream)
	h.Set("Connection", "close")
	h.Set("X-Accel-Buffering", "no") // nginx would hold events back
	text := bytes.NewBufferString("HTTP/1.1 200 OK\r\n")
	h.Write(text)
	text.WriteString("\r\n" + streamBegins)
	first := text.Bytes()
	if page != nil {
		if first, err = cursor.advance(first, page); err != nil {
			return err
		}
	}
	task := s.followers.Add() // while the HTTP server still waits for this request
	var failed error
	if st.conn, _, failed = http.NewResponseController(w).Hijack(); failed != nil {
		s.followers.Done(task)
		return api.AsError(failed)
	}
	s.following.Add(1)
	ctx, cancel := x.whileValid(context.Background())
	context.AfterFunc(ctx, func() { st.conn.SetWriteDeadline(time.Now().Add(lastWords)) })
	if st.send(ctx, first) != nil {
		cancel()
	}
	go st.attend(ctx, cancel) // ends when the connection is closed
	go func() {               // ends with ctx
		defer s.followers.Done(task)
		defer s.following.Add(-1)
		defer x.end()
		defer st.conn.Close()
		defer cancel()
		if err := st.run(ctx); err != nil {
			body, _ := form.Failure(x.asked, err)
			st.send(ctx, appendError(nil, body))
		}
	}()
	return nil
}

// run sends pages until ctx is done, and returns what the client is to be told. An error that may pass
// ends the stream too: the client then resumes, perhaps at a node that is better off.
func (st *stream) run(ctx context.Context) *api.Error {
	for ctx.Err() == nil {
		asked := time.Now()
		page, err := st.read(ctx, leastWaitMS+rand.N(leastWaitMS))
		switch {
		case ctx.Err() != nil:
		case errors.Is(err, api.ErrStreamNotFound), errors.Is(err, api.ErrOverloaded):
			watch.Pause(ctx, againAfter/2+rand.N(againAfter)-time.Since(asked))
		case err != nil:
			return err
		default:
			text, err := st.cursor.advance(nil, page)
			if err != nil || st.send(ctx, text) != nil {
				return err
			}
		}
	}
	ended, _ := errors.AsType[*api.Error](context.Cause(ctx))
	return ended
}

func (st *stream) read(ctx context.Context, waitMS int) (*api.ReadResponse, *api.Error) {
	payload, err := st.cursor.next(waitMS)
	if err != nil {
		return nil, err
	}
	reply, err := st.ask(ctx, payload, waitMS)
	if err != nil {
		return nil, err
	}
	var page api.ReadResponse
	if err := api.UnmarshalReply(reply.Data, &page); err != nil {
		return nil, api.AsError(err)
	} else if page.Error != nil {
		return nil, page.Error
	}
	return &page, nil
}

// attend sends heartbeats, and cancels the stream when the client has gone.
func (st *stream) attend(ctx context.Context, cancel func()) {
	defer cancel()
	for {
		st.conn.SetReadDeadline(time.Now().Add(beatEvery))
		_, err := io.CopyN(io.Discard, st.conn, 64) // some clients send a line break after the body
		if !errors.Is(err, os.ErrDeadlineExceeded) || st.send(ctx, []byte(":\n\n")) != nil {
			return
		}
	}
}

// send writes whole messages. Both goroutines of the stream call it: a connection takes one write at
// a time. After a write that fails, no other one may follow.
func (st *stream) send(ctx context.Context, text []byte) error {
	if len(text) == 0 {
		return nil
	}
	st.conn.SetWriteDeadline(time.Now().Add(replyTime))
	if ctx.Err() != nil {
		st.conn.SetWriteDeadline(time.Now().Add(lastWords))
	}
	_, err := st.conn.Write(text)
	if err != nil {
		st.conn.Close()
	}
	return err
}

// appendError appends the message with which a stream ends.
func appendError(text, failure []byte) []byte {
	return append(append(append(text, "event: error\ndata: "...), failure...), "\n\n"...)
}
