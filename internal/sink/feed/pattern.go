package feed

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/internal/sink"
)

const (
	// patternBatch is small because a store's messages are published one at a time, while other stores wait.
	patternBatch = 100
	checkEvery   = 2 * time.Second // between checks of a pattern's stream
)

// patternFeed publishes the events of all stores of a pattern, at least once. It is the destination of a
// client.Views, whose callbacks never run at the same time.
type patternFeed struct {
	*JetStream
	pattern   string
	continues atomic.Bool // the stream is new, and begins where the feed of its name was
	repairing atomic.Bool // from beginRepair to endRepair
	named     bool        // the user has given the name, so the stream may have begun where another one ended
	trusts    sync.Once   // warns that it takes a checkpoint on trust
	sender    *sender
	sent      map[string]client.Checkpoint // progress within each store's unfinished batch
	unsettled map[string][]unanswered      // by store
	denied    map[string]bool              // erased stores that have been warned of
	id        string                       // see keyID

	// checkConnections sets these.
	reconnects [2]uint64 // of the connections to the cluster and to JetStream
	earlier    uint64    // the stream's last sequence when they were made
	// If the cluster has gone back, events that were accepted after this time may have the positions of lost ones.
	recovered time.Time
	guest     string // the cluster's id if another cluster has fed the stream first, and otherwise empty

	mu       sync.Mutex // guards what follows
	highest  uint64     // see mark
	rewound  bool
	sentLost bool   // see isRewound
	stored   uint64 // the highest sequence that this process has seen, since the stream last went back
	own      uint64 // the sequence of this process's last message, since the stream last went back
	unseen   uint64 // how many messages were sent, and may have been stored without an answer
	intact   uint64 // one more than the lowest sequence to which it has gone back; 0 if it has not
	repaired bool   // a repair has ended, and the stream still has keyIntact

	cluster atomic.Pointer[string] // the cluster's id; nil until it is first needed
}

// keyIntact keeps patternFeed.intact in the stream's metadata during a repair, for the next process.
const keyIntact = "quorate.intact"

// keyRepaired has the time of the last repair, in microseconds. It is part of the mark, so that the mark also falls if
// the stream is then restored from a backup that is longer than the repaired stream.
const keyRepaired = "quorate.repaired"

// RunPattern is like Run, for all stores of a pattern. It does not use Store. Without ReportAs, the feed is
// named after the stream. If several processes run, each publishes all events.
func (f *JetStream) RunPattern(ctx context.Context, pattern string) error {
	f.api, f.holdUps.monitor = newStreamAPI(f.To, f.Stream), f.Monitor
	p := &patternFeed{
		JetStream: f, pattern: pattern, named: f.ReportAs != "",
		sent: map[string]client.Checkpoint{}, unsettled: map[string][]unanswered{}, denied: map[string]bool{},
	}
	var first *streamInfo
	began := time.Now()
	err := f.Monitor.Retry(ctx, func() bool { return time.Since(began) >= f.Timeout }, func() (err error) {
		first, err = p.open(ctx)
		return err
	})
	if err != nil {
		return err
	}
	if p.named && first.State.LastSeq == 0 {
		p.continues.Store(true)
		f.Monitor.Log.Warn("the stream is new; where stores have a checkpoint of this feed, " +
			"it continues from there; to publish all events, leave out --name")
	}
	f.ReportAs = cmp.Or(f.ReportAs, feedName(f.Stream, first.Created))
	if p.sender, err = newSender(f.To.Conn()); err != nil {
		return f.explain("await the answers of", err)
	}
	defer p.sender.close()
	f.Monitor.Log.Info("events are published at least once, in order within each store; "+
		"JetStream drops a repeated Nats-Msg-Id only within the stream's duplicate window",
		"subjects", f.Stream+".STORE.STREAM", "name", f.ReportAs, "duplicate_window", first.Config.Duplicates.String())

	views := &client.Views{
		Stores: f.Client.Across(pattern), BatchSize: patternBatch, OnStuck: f.Monitor.OnStuck,
		Name: f.ReportAs, Destination: fmt.Sprintf("JetStream %.150s (%s)", f.Stream, p.id),
		Remote:   &client.Remote{Mark: p.mark, Locate: p.locate, OnRepair: p.beginRepair, OnRepaired: p.endRepair},
		Apply:    func(ctx context.Context, b client.StoreBatch) error { return p.apply(ctx, []client.StoreBatch{b}) },
		ApplyAll: p.apply, Erase: p.eraseStreams, Purge: p.eraseStore,
		Drop: func(_ context.Context, store string) error { delete(p.sent, store); return nil },
	}
	f.Monitor.WorksAcross(views)
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	watcher.Go(func() { cancel(p.watch(ctx, views)) }) // ends with ctx
	cancel(views.Run(ctx))
	return context.Cause(ctx)
}

// feedName returns a name that is unique to one stream, even among streams of the same name. Stores keep the
// checkpoints under this name, so a feed that shared it with another feed or a view would skip events.
func feedName(stream string, created time.Time) string {
	return fmt.Sprintf("%.*s-%s", api.MaxStoreName-9, stream, idOf(created))
}

func idOf(created time.Time) string {
	sum := sha256.Sum256(fmt.Append(nil, created.UnixNano()))
	return fmt.Sprintf("%x", sum[:4])
}

// watch reports to the monitor while the stream is unreachable, and returns on a permanent error.
func (p *patternFeed) watch(ctx context.Context, work sink.Across) error {
	for away := false; ; {
		if err := watch.Pause(ctx, checkEvery); err != nil {
			return err
		}
		switch _, err := p.open(ctx); {
		case p.To.Conn().IsClosed():
			return p.closed()
		case ctx.Err() == nil && sink.IsTemporary(err):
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
	keys[keyID] = cmp.Or(s.config.Metadata[keyID], p.id, idOf(info.Created))
	if s.config.with(s.subjects(), keys) != nil {
		if err := s.note(ctx, keys); errors.Is(err, errChanged) {
			return nil, sink.Temporary(err)
		} else if err != nil {
			return nil, err
		}
	}
	if !p.reached {
		p.reached, p.id = true, keys[keyID]
	}
	return info, nil
}

// mark is client.Remote.Mark: the stream's last sequence, plus the number of its purges and keyRepaired. It is 0 once
// if look has seen the stream go back, since the stream may have grown again.
func (p *patternFeed) mark(ctx context.Context) (uint64, error) {
	info, err := p.look(ctx)
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		p.saveIntactLocked(ctx, info)
	}
	if err == nil && p.rewound {
		p.rewound = false
		p.continues.Store(false)
		return 0, nil
	}
	return p.highest, err
}

// saveIntactLocked updates keyIntact and keyRepaired. If that fails, the next mark tries again.
func (p *patternFeed) saveIntactLocked(ctx context.Context, info *streamInfo) {
	saved := number(info.Config.Metadata[keyIntact])
	if lower := p.intact > 0 && (saved == 0 || p.intact < saved); lower || p.repaired {
		s := &stream{JetStream: p.JetStream, config: info.Config}
		keys := map[string]string{keyIntact: decimal(p.intact)}
		if p.repaired && p.intact == 0 { // any earlier, the mark would hide from a successor that it has to repair
			keys[keyRepaired] = decimal(max(uint64(time.Now().UnixMicro()), number(info.Config.Metadata[keyRepaired])))
		}
		if s.note(ctx, keys) != nil {
			return
		}
	}
	p.repaired = false
}

func (p *patternFeed) endRepair() {
	p.repairing.Store(false)
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.rewound {
		p.intact, p.repaired = 0, true
	}
}

// isRewound reports whether the stream has gone back, and mark has yet to say so. In either case, what was sent
// before that counts no more.
func (p *patternFeed) isRewound() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.sentLost {
		p.sentLost = false
		clear(p.sent)
	}
	return p.rewound
}

// look describes the stream, and notices if it has gone back. It holds the lock meanwhile, so that answers
// cannot overtake one another.
func (p *patternFeed) look(ctx context.Context) (*streamInfo, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	info, err := p.api.info(ctx, "")
	if err != nil {
		return nil, p.explain("look at", err)
	}
	mark := info.State.LastSeq + number(info.Config.Metadata[keyPurges]) + number(info.Config.Metadata[keyRepaired])
	if mark < p.highest || info.State.LastSeq < p.stored {
		// The last messages may have been stored after the restore, and would hide the gap before them.
		p.wentBackLocked(info.State.LastSeq - min(p.unseen, info.State.LastSeq))
	}
	p.highest, p.stored = mark, info.State.LastSeq
	return info, nil
}

// noteUnseen counts the messages without an answer: the unsettled ones, and those that are about to be sent.
func (p *patternFeed) noteUnseen(sending int) {
	for _, messages := range p.unsettled {
		sending += len(messages)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.unseen = uint64(sending)
}

// lastSeen returns the highest sequence that the stream is known to have had.
func (p *patternFeed) lastSeen() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stored
}

// noteStored notices that the stream has gone back from the sequences of new messages. seen is what lastSeen has
// returned before they were sent.
func (p *patternFeed) noteStored(seen, lowest, highest uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if lowest > 0 && lowest <= seen {
		p.wentBackLocked(lowest - 1)
	}
	p.stored, p.own = max(highest, p.stored), cmp.Or(highest, p.own)
}

func (p *patternFeed) wentBackLocked(to uint64) {
	if !p.rewound {
		p.rewound, p.sentLost, p.stored, p.own = true, true, 0, 0
		p.Monitor.Log.Warn("the stream has gone back; each store is published again from its last message there, "+
			"or from its first event if it has none", "sequence", to)
	}
	p.intact = min(cmp.Or(p.intact, to+1), to+1)
}

func (p *patternFeed) beginRepair() {
	p.repairing.Store(true)
	p.Monitor.Log.Warn("the stream is being repaired; streams that were erased from stores that have been deleted or " +
		"recreated since may be back in it, until you erase those stores with quorate store erase --deleted")
}

// locate is client.Remote.Locate.
func (p *patternFeed) locate(ctx context.Context, store string, kept client.Checkpoint, rewound bool) (uint64, error) {
	search, err := p.purgerOf(ctx, store)
	if err != nil || p.continues.Load() || !rewound && !search.found.Config.removesOldestFirst() {
		return kept.Position, err
	}
	p.mu.Lock()
	for _, intact := range []uint64{p.intact, number(search.found.Config.Metadata[keyIntact])} {
		if intact > 0 { // later messages may come after a gap
			search.found.State.LastSeq = min(search.found.State.LastSeq, intact-1)
		}
	}
	p.mu.Unlock()
	last, err := search.lastOf(ctx, kept.Incarnation)
	switch {
	case last == nil && !rewound && (search.found.State.FirstSeq > 1 || p.named): // it may have had them, or never
		p.trusts.Do(func() {
			p.Monitor.Log.Warn("the stream has no message of some stores; the feed cannot tell yet whether it was "+
				"restored from a backup, and takes them as published; if it was, start over with another --stream",
				"example", store)
		})
		return kept.Position, err
	case last == nil || number(last.header.Get(headerIncarnation)) != kept.Incarnation ||
		rewound && search.isForeign(last):
		return 0, err
	}
	return min(last.position(), kept.Position), err
}

// prefixOf returns what the subjects of a store's messages begin with.
func (p *patternFeed) prefixOf(store string) string { return p.Stream + "." + store + "." }
