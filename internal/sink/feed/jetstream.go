package feed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/internal/sink"
)

const (
	// Interval between checks of other processes' progress.
	lookEvery      = 500 * time.Millisecond
	answerWait     = 5 * time.Second
	reportWhenIdle = 4 // checks without progress, after which a standby reports to the store
)

var (
	// errOvertaken means that the stream does not end where this process left it.
	errOvertaken = errors.New("another process has published to the stream")
	errChanged   = fmt.Errorf("the stream's settings have changed: %w", sink.ErrRestart)
)

// storeAway is a temporary error of the store. A feed waits these out even at startup.
type storeAway struct{ error }

func (a storeAway) Unwrap() error { return a.error }

// JetStream feeds a stream. Set the fields, and call Run or RunPattern once.
type JetStream struct {
	Client   *client.Client // connected to the store's cluster
	Store    *client.Store
	To       jetstream.JetStream
	Stream   string
	ReportAs string        // name under which progress is reported to the store; empty for no reports
	Replicas int           // number of replicas, if the stream has to be created
	Timeout  time.Duration // how long to retry JetStream at startup
	Monitor  *sink.Monitor

	api        streamAPI
	holdUps    holdUps
	unreadable unreadable
	reached    bool               // the stream has been found once, and will not be created again
	fed        uint64             // the incarnation whose events the stream was last found to have
	fedFrom    string             // the id of that store's cluster; empty if unknown
	compared   storeEpoch         // when the stream's last event was compared with the store
	tolerated  string             // the unknown settings last warned about
	passed     client.ErasureMark // how far this process has come with erasures, if some messages could not be purged
}

// ConnectOptions returns the options for the connection to JetStream. They make requests fail at once while
// the connection is down, and switch from an unresponsive server to another within 20 s.
func ConnectOptions() []nats.Option {
	return []nats.Option{
		nats.ReconnectBufSize(-1), nats.PingInterval(answerWait), nats.MaxPingsOutstanding(3),
		nats.FlusherTimeout(2 * answerWait), nats.ReconnectOnFlusherError(),
	}
}

// Run publishes the store's events until ctx is done. While another process does that, it stands
// by.
func (f *JetStream) Run(ctx context.Context) error {
	f.api, f.holdUps.monitor = newStreamAPI(f.To, f.Stream), f.Monitor
	// The store may have been erased while no feed ran.
	if err := f.Monitor.AwaitStore(ctx, f.Store); errors.Is(err, api.ErrStoreNotFound) {
		return cmp.Or(f.followErasedStore(ctx, false), err)
	} else if err != nil {
		return err
	}
	began := time.Now()
	return f.Monitor.Retry(ctx, func() bool { return !f.reached && time.Since(began) >= f.Timeout }, func() error {
		err := f.work(ctx)
		if errors.Is(err, errOvertaken) {
			err = cmp.Or(f.standBy(ctx), sink.ErrRestart)
		}
		recreated, away := errors.Is(err, client.ErrStoreRecreated), errors.As(err, new(storeAway))
		if recreated || away && errors.Is(err, api.ErrStoreNotFound) {
			err = cmp.Or(f.followErasedStore(ctx, recreated), err)
		}
		switch {
		case errors.Is(err, client.ErrStoreRecreated):
			if f.ReportAs != "" {
				f.Monitor.Reported(f.reportOutdated(ctx))
			}
			return fmt.Errorf("store %s does not have the events that were fed to stream %s: "+
				"it was erased, recreated, or restored from an older backup; %s", f.Store.Name(), f.Stream, startOver)
		case f.To.Conn().IsClosed():
			return f.closed()
		case away:
			began = time.Now()
			return sink.Temporary(err)
		}
		return err
	})
}

// reportOutdated lists the feed in its store. In another cluster, only a restored store or a stand-in can be that.
func (f *JetStream) reportOutdated(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, storeWait)
	defer cancel()
	fed := f.fed
	if who, err := f.Client.Whoami(ctx); err == nil && f.fedFrom != "" && f.fedFrom != who.Cluster {
		fed = 0
	}
	return f.Store.ReportOutdated(ctx, f.ReportAs, fed)
}

func (f *JetStream) closed() error {
	return fmt.Errorf("the server of stream %s has closed the connection: %v", f.Stream, f.To.Conn().LastError())
}

const startOver = "give another --stream, or delete the stream to have it filled again"

// work publishes events, starting at the stream's end, until something interrupts it.
func (f *JetStream) work(ctx context.Context) error {
	s, err := f.open(ctx, true)
	if err != nil {
		return err
	}
	p := &publisher{
		stream: s, composer: composer{subjects: f.Client.Subjects(), store: f.Store.Name(), stream: f.Stream},
	}
	if p.sender, err = newSender(f.To.Conn()); err != nil {
		return f.explain("await the answers of", err)
	}
	defer p.sender.close()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	from := s.checkpoint()
	if from.Incarnation > 1 && from.Incarnation == s.store.Incarnation {
		// The stream has nothing of an earlier store, so this only acknowledges. If it fails, the next start does.
		go f.followErasedStore(ctx, true) // ends with ctx
	}
	v := &client.View{
		Store: f.Store, Name: f.ReportAs, BatchSize: window, Apply: p.apply,
		Erase: s.erase, Erased: s.erasedMark(), ErasedTime: s.erasedTime(), KeepsErased: s.keepsErased(),
		Load:  func(context.Context) (client.Checkpoint, error) { return from, nil },
		Reset: func(context.Context) error { return client.ErrStoreRecreated }, // Run decides what to report
	}
	f.Monitor.Works(v.Status)
	go func() { cancel(s.watch(ctx, v)) }() // ends with ctx
	cancel(v.Run(ctx))
	return context.Cause(ctx)
}

// standBy watches the stream, and returns nil once the store has events that no process is publishing.
func (f *JetStream) standBy(ctx context.Context) error {
	f.Monitor.StandsBy()
	var last client.Checkpoint
	var erased client.ErasureMark
	for stalled, idleChecks := false, 0; ; idleChecks++ {
		s, err := f.open(ctx, false)
		if err != nil {
			return err
		}
		if s.checkpoint() != last || s.erased != erased {
			last, erased, idleChecks = s.checkpoint(), s.erased, 0
		} else if stalled {
			return nil
		}
		if s.strangers > 0 { // the other publisher was not a feed, so do not wait for it
			return nil
		}
		if idleChecks == reportWhenIdle && f.ReportAs != "" && !s.report(ctx) {
			idleChecks = 0
		}
		byStore := idleChecks > 2*reportWhenIdle && f.ReportAs != "" && !s.keepsErased()
		stalled = s.position < s.store.LastPosition || s.incarnation != s.store.Incarnation ||
			s.missesErasures(ctx, byStore)
		if err := watch.Pause(ctx, lookEvery); err != nil {
			return err
		}
	}
}

// report reports the stream's position to the store, since the process that did the work may have died before
// doing so. It returns false if the report should be retried soon.
func (s *stream) report(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, answerWait)
	defer cancel()
	r := client.Report{Checkpoint: s.checkpoint()}
	if !s.keepsErased() {
		r.Erased.Incarnation = s.incarnation // only a process that works acknowledges erasures
	}
	return !isPassing(s.Store.Report(ctx, s.ReportAs, r))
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

// explain rewords a JetStream error for the user, and wraps it in temporary if waiting may fix it.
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
		return say(words + "; the feed can continue when the event is deleted from the store")
	case errors.Is(err, jetstream.ErrStreamNotFound):
		words = "it is gone; create it, or start the feed again to have it created"
	case !f.To.Conn().IsConnected():
		words = "the connection to its server is lost"
	case errors.Is(err, nats.ErrNoResponders), errors.Is(err, context.DeadlineExceeded):
		words = "JetStream does not answer; is it enabled there, and may this user ask it?"
	}
	return sink.Temporary(say(words))
}

// unread wraps an error from the store in storeAway, unless the error is permanent.
func (f *JetStream) unread(err error) error {
	if err == nil || errors.Is(err, api.ErrForbidden) || errors.Is(err, nats.ErrConnectionClosed) {
		return err
	}
	return storeAway{fmt.Errorf("read store %s: %w", f.Store.Name(), err)}
}
