package feed

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/cmd/quorate/internal/worker"
)

const (
	firstPause, longestPause = 50 * time.Millisecond, 2 * time.Second // between attempts
	lookEvery                = 500 * time.Millisecond                 // at how far other processes are
	answerWait               = 5 * time.Second
	reportAtRest             = 4 // looks
)

// errOvertaken says that the stream does not end where this process has left it.
var errOvertaken = errors.New("another process has published to the stream")

// temporary is an error that waiting may mend.
type temporary struct{ error }

// JetStream feeds a stream. Set the fields, and call Run once.
type JetStream struct {
	Store    *client.Store
	Subjects api.Subjects // of the store's cluster
	To       jetstream.JetStream
	Stream   string
	ReportAs string        // the name under which the store is told how far the feed is; empty: it is not
	Replicas int           // of a stream that has to be created
	Timeout  time.Duration // how long JetStream is tried at first
	Monitor  *worker.Monitor

	erased  client.ErasureMark // how far this process has followed
	reached bool               // the stream was there, and is not created again
}

// Run publishes the store's events until ctx is done. While another process does that, it stands
// by.
func (f *JetStream) Run(ctx context.Context) error {
	began := time.Now()
	for pause := firstPause; ; pause = min(2*pause, longestPause) {
		tried := time.Now()
		err := f.work(ctx)
		if errors.Is(err, errOvertaken) {
			err = f.standBy(ctx)
		}
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err == nil:
			continue
		case errors.Is(err, client.ErrStoreRecreated):
			return fmt.Errorf("store %s does not have the events that are in stream %s: it was made anew, or restored from an older backup; %s", f.Store.Name(), f.Stream, beginAnew)
		case f.To.Conn().IsClosed():
			return fmt.Errorf("the server of stream %s has closed the connection: %v", f.Stream, f.To.Conn().LastError())
		case !errors.As(err, new(temporary)), !f.reached && time.Since(began) >= f.Timeout:
			return err
		case time.Since(tried) > longestPause:
			pause = firstPause
		}
		f.Monitor.Failed(err)
		if err := sleep(ctx, pause); err != nil {
			return err
		}
	}
}

const beginAnew = "give another --stream, or delete the stream to have it filled anew"

// work publishes from the stream's end on, until something comes between.
func (f *JetStream) work(ctx context.Context) error {
	s, err := f.open(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer f.To.CleanupPublisher()
	from := s.checkpoint()
	v := &client.View{
		Store: f.Store, Name: f.ReportAs, BatchSize: window, Apply: s.apply, Erase: s.erase, Erased: f.erased,
		Load: func(context.Context) (client.Checkpoint, error) { return from, nil },
	}
	f.Monitor.Works(v.Status)
	go func() { cancel(s.watch(ctx)) }() // ends with ctx
	cancel(v.Run(ctx))
	return context.Cause(ctx)
}

// standBy returns nil when the store has events that no process publishes.
func (f *JetStream) standBy(ctx context.Context) error {
	f.Monitor.StandsBy()
	for stalled, last, atRest := false, uint64(0), 0; ; atRest++ {
		s, err := f.open(ctx)
		if err != nil || stalled && s.position == last {
			return err
		}
		if s.strangers > 0 { // and so it was no other feed
			return nil
		}
		if s.position != last {
			atRest = 0
		}
		if atRest == reportAtRest && f.ReportAs != "" { // the other one may have died before its report
			asking, cancel := context.WithTimeout(ctx, answerWait)
			f.Store.ReportView(asking, f.ReportAs, api.ViewRequest{Position: s.position, Incarnation: s.incarnation})
			cancel()
		}
		stalled, last = s.position < s.store.LastPosition || s.incarnation != s.store.Incarnation || f.missesErasures(ctx), s.position
		if err := sleep(ctx, lookEvery); err != nil {
			return err
		}
	}
}

// Codes of JetStream's errors that nats.go has no names for.
const (
	codeMessageTooLarge jetstream.ErrorCode = 10054
	codeSubjectsOverlap jetstream.ErrorCode = 10065
	codeNotClustered    jetstream.ErrorCode = 10074
	codeHeaderTooLarge  jetstream.ErrorCode = 10097
)

func codeOf(err error) jetstream.ErrorCode {
	if refusal, ok := errors.AsType[*jetstream.APIError](err); ok {
		return refusal.ErrorCode
	}
	return 0
}

// explain puts an error of JetStream into words, and says whether it is temporary.
func (f *JetStream) explain(doing string, err error) error {
	if err == nil {
		return nil
	}
	say := func(words string) error { return fmt.Errorf("%s stream %s: %s", doing, f.Stream, words) }
	words := err.Error()
	if refusal, ok := errors.AsType[*jetstream.APIError](err); ok {
		words = refusal.Description
	}
	switch code := codeOf(err); {
	case errors.Is(err, nats.ErrMaxPayload):
		return say(fmt.Sprintf("the server takes %d bytes a message; raise its max_payload", f.To.Conn().MaxPayload()))
	case code == codeMessageTooLarge:
		return say(words + "; raise the stream's max_msg_size")
	case code == codeSubjectsOverlap:
		return say(words + "; give another --stream")
	case code == codeNotClustered:
		return say(words + "; leave --replicas out")
	case code == codeHeaderTooLarge:
		return say(words + "; the feed can go on when the event is deleted from the store")
	case errors.Is(err, jetstream.ErrStreamNotFound):
		words = "it is gone; create it, or start the feed again to have it created"
	case !f.To.Conn().IsConnected():
		words = "the connection to its server is lost"
	case errors.Is(err, nats.ErrNoResponders), errors.Is(err, context.DeadlineExceeded):
		words = "JetStream does not answer; is it enabled there, and may this user ask it?"
	}
	return temporary{say(words)}
}

// unread says whether an error of the store is temporary.
func (f *JetStream) unread(err error) error {
	if err == nil || errors.Is(err, api.ErrForbidden) || errors.Is(err, nats.ErrConnectionClosed) {
		return err
	}
	return temporary{fmt.Errorf("read store %s: %w", f.Store.Name(), err)}
}

// sleep waits for so long, or until ctx is done.
func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
