package feed

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/watch"
)

const (
	// patternBatch is small because a store's messages are published one at a time, while other stores wait.
	patternBatch = 100
	checkEvery   = 2 * time.Second // between checks of a pattern's stream
)

// patternFeed publishes the events of all stores of a pattern, at least once.
type patternFeed struct {
	*JetStream
	pattern     string
	checkpoints *checkpoints

	mu      sync.Mutex // guards what follows, and is held while publishing or purging
	sender  *sender
	sent    map[string]client.Checkpoint // progress within each store's unfinished batch
	dropped map[string]uint64            // by store, the last incarnation whose erasure this feed has processed
}

// RunPattern is like Run, for all stores of a pattern. It does not use Store. Without ReportAs, the feed is
// named after the stream. If several processes run, each publishes all events.
func (f *JetStream) RunPattern(ctx context.Context, pattern string) (err error) {
	f.api, f.holdUps.monitor = newStreamAPI(f.To, f.Stream), f.Monitor
	p := &patternFeed{
		JetStream: f, pattern: pattern, sent: map[string]client.Checkpoint{}, dropped: map[string]uint64{},
	}
	found, err := p.awaitStream(ctx)
	if err != nil {
		return err
	}
	f.ReportAs = cmp.Or(f.ReportAs, feedName(f.Stream, found.Created))
	if p.sender, err = newSender(f.To.Conn()); err != nil {
		return f.explain("await the answers of", err)
	}
	defer p.sender.close()
	f.Monitor.Log.Info("events are published at least once, in order within each store; "+
		"JetStream drops a repeated Nats-Msg-Id only within the stream's duplicate window",
		"subjects", f.Stream+".STORE.STREAM", "name", f.ReportAs, "duplicate_window", found.Config.Duplicates.String())

	// The views have no name, because named views would acknowledge the erasure of a store for which they
	// have no checkpoint. If that store was deleted earlier, the stream still has its messages.
	views := &client.Views{
		Stores: f.Client.Across(pattern), BatchSize: patternBatch, OnStuck: f.Monitor.OnStuck,
		Apply:    func(ctx context.Context, b client.StoreBatch) error { return p.apply(ctx, []client.StoreBatch{b}) },
		ApplyAll: p.apply, Erase: p.eraseStreams, Drop: p.forget,
		Load: func(context.Context) (map[string]client.Progress, error) { return p.checkpoints.all(), nil },
	}
	stuck := newTroubles(views, f.Monitor)
	f.Monitor.WorksAcross(stuck)
	p.checkpoints = &checkpoints{client: f.Client, name: f.ReportAs, troubles: stuck}
	if known, err := p.checkpoints.load(ctx, pattern); err != nil {
		return err
	} else if known > 0 && found.State.LastSeq == 0 {
		f.Monitor.Log.Warn("the stream is new, but stores have a checkpoint of this feed, "+
			"and it continues from there; to publish all events, leave out --name", "stores", known)
	}

	ctx, cancel := context.WithCancelCause(ctx)
	var others sync.WaitGroup // all end with ctx
	others.Go(func() { cancel(p.watch(ctx, stuck)) })
	others.Go(func() { p.followErasedStores(ctx, stuck) })
	others.Go(func() { p.checkpoints.keep(ctx) })
	cancel(views.Run(ctx))
	others.Wait()
	p.closeBatches()
	last, done := context.WithTimeout(context.WithoutCancel(ctx), answerWait)
	defer done()
	p.checkpoints.save(last)
	return context.Cause(ctx)
}

// feedName returns a name that is unique to one stream, even among streams of the same name. Stores keep the
// checkpoints under this name, so a feed that shared it with another feed or a view would skip events.
func feedName(stream string, created time.Time) string {
	sum := sha256.Sum256(fmt.Append(nil, created.UnixNano()))
	return fmt.Sprintf("%.*s-%x", api.MaxStoreName-9, stream, sum[:4])
}

// awaitStream retries opening the stream for up to Timeout.
func (p *patternFeed) awaitStream(ctx context.Context) (*streamInfo, error) {
	for began, pause := time.Now(), firstPause; ; pause = min(2*pause, longestPause) {
		info, err := p.open(ctx)
		if !errors.As(err, new(temporary)) || time.Since(began) >= p.Timeout {
			return info, err
		}
		p.Monitor.Failed(err)
		if err := watch.Pause(ctx, pause); err != nil {
			return nil, err
		}
	}
}

// watch reports to the monitor while the stream is unreachable, and returns on a permanent error.
func (p *patternFeed) watch(ctx context.Context, work *troubles) error {
	for away := false; ; {
		if err := watch.Pause(ctx, checkEvery); err != nil {
			return err
		}
		switch _, err := p.open(ctx); {
		case p.To.Conn().IsClosed():
			return p.closed()
		case ctx.Err() == nil && errors.As(err, new(temporary)):
			away = true
			p.Monitor.Failed(err)
		case err != nil:
			return err
		case away:
			away = false
			p.Monitor.WorksAcross(work)
		}
	}
}

// open checks the stream, and marks it as belonging to the pattern. It creates the stream if that is missing
// and has never been found by this process.
func (p *patternFeed) open(ctx context.Context) (*streamInfo, error) {
	s, keys := &stream{JetStream: p.JetStream}, map[string]string{keyStore: p.pattern}
	info, err := p.api.info(ctx, "")
	if errors.Is(err, jetstream.ErrStreamNotFound) && !p.reached {
		info, err = s.createWith(ctx, jetstream.StreamConfig{
			Description: "The events of Quorate's stores " + p.pattern + ", at least once", Metadata: keys,
		})
	} else {
		err = p.explain("look at", err)
	}
	if err != nil {
		return nil, err
	}
	s.config = info.Config
	unknown, err := s.config.judge(p.Stream, p.pattern)
	if err != nil {
		return nil, err
	}
	fed := p.reached || s.config.Metadata[keyStore] != ""
	if !fed && info.State.Msgs > 0 { // an edit of the stream may have lost its metadata
		first, err := s.message(ctx, messageQuery{Sequence: 1, NextOf: ">"})
		if err != nil {
			return nil, err
		} else if first != nil && first.header.Get(headerStore) == "" {
			return nil, fmt.Errorf("stream %s has messages that are not known to be those of a pattern's feed; "+
				"give another --stream", p.Stream)
		}
	}
	if err := s.tolerate(strings.Join(unknown, ", "), fed); err != nil {
		return nil, err
	}
	if s.config.with(s.subjects(), keys) != nil {
		if err := s.note(ctx, keys); errors.Is(err, errChanged) {
			return nil, temporary{err}
		} else if err != nil {
			return nil, err
		}
	}
	p.reached = true
	return info, nil
}

// forget is called for a store that was deleted, recreated or restored. The store's messages stay in the
// stream.
func (p *patternFeed) forget(_ context.Context, store string) error {
	p.checkpoints.forget(store)
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.sent, store)
	return nil
}

// prefixOf returns what the subjects of a store's messages begin with.
func (p *patternFeed) prefixOf(store string) string { return p.Stream + "." + store + "." }
