package feed

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/internal/sink"
	"github.com/quorate/quorate/natsbus/form"
)

// These headers name a message's store and its incarnation. Unlike ce-source, no event can set them.
const headerStore, headerIncarnation = "Quorate-Store", "Quorate-Incarnation"

// headerCluster names a message's cluster, unless that has fed the stream first.
const headerCluster = "Quorate-Cluster"

// apply publishes the batches. It waits while JetStream is unreachable, and fails if JetStream refuses an event.
func (p *patternFeed) apply(ctx context.Context, batches []client.StoreBatch) error {
	release := func() {}
	defer func() { release() }()
	for pause := sink.FirstPause; ; pause = min(2*pause, sink.LongestPause) {
		err := p.publish(ctx, batches)
		if !sink.IsTemporary(err) {
			return err
		}
		if _, away := p.api.info(context.WithoutCancel(ctx), ""); away == nil {
			return err // JetStream is up, so the error may concern one store
		}
		previous := release
		release = p.holdUps.hold(err.Error())
		previous()
		if err := watch.Pause(ctx, pause); err != nil {
			return err
		}
	}
}

// publish keeps at most one message of each store in flight. With more, JetStream could lose or refuse one
// and store the next, which no condition on a sequence can prevent. When ctx is canceled, publish continues
// until its deadline, so that the next start need not repeat a part of the batches.
func (p *patternFeed) publish(ctx context.Context, batches []client.StoreBatch) (failed error) {
	if err := p.checkConnections(ctx); err != nil {
		return err
	}
	rest := slices.Clone(batches)
	fail := func(b *client.StoreBatch, err error) {
		if failed == nil {
			failed = p.explain(fmt.Sprintf("publish the event at position %d of store %s to",
				b.Events[0].Position, b.Store), err)
		}
	}
	for failed == nil {
		if p.isRewound() {
			return client.ErrCheckpointMoved
		}
		rest = p.unsent(rest)
		if len(rest) == 0 {
			break
		}
		if deadline, _ := ctx.Deadline(); time.Now().After(deadline) {
			return context.DeadlineExceeded
		}
		seen := p.lastSeen()
		p.noteUnseen(len(rest))
		for i := range rest {
			if err := p.sender.send(p.message(&rest[i], &rest[i].Events[0])); err != nil {
				fail(&rest[i], err)
				break
			}
		}
		for i, err := range p.sender.await(context.WithoutCancel(ctx)) {
			b := &rest[i]
			p.noteAnswer(b, err, p.sender.originals[i])
			reused := false
			if err == nil {
				reused, err = p.checkDuplicate(ctx, b, p.sender.originals[i])
			}
			if err != nil {
				fail(b, err)
			} else if !reused {
				p.sent[b.Store] = client.Checkpoint{Incarnation: b.To.Incarnation, Position: b.Events[0].Position}
				p.Monitor.Count(1, 0)
			}
		}
		p.noteStored(seen, p.sender.lowest, p.sender.highest)
		p.noteUnseen(0)
	}
	if failed == nil {
		for _, b := range batches {
			delete(p.sent, b.Store)
		}
	}
	return failed
}

// checkDuplicate reports whether JetStream has dropped the batch's first event for another one with the same id, as
// after the cluster's machines were restored from snapshots. The event then gets a longer id, and must be sent
// again. original is the sequence of the message that has the id, or 0. A restore breaks connections, so only a
// message from before them can be another event.
func (p *patternFeed) checkDuplicate(ctx context.Context, b *client.StoreBatch, original uint64) (bool, error) {
	e := &b.Events[0]
	if original == 0 || original > p.earlier || p.hasLongID(e) {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), storeWait)
	defer cancel()
	info, err := p.look(ctx)
	if err != nil {
		return false, err
	}
	s, accepted := &stream{JetStream: p.JetStream, config: info.Config}, e.Accepted()
	// Across a leaf node the original may be too large to be read. Like a purged one, it proves nothing.
	if !p.api.isRemote(info) || s.isReadable(e) {
		m, err := s.message(ctx, messageQuery{Sequence: original})
		if err != nil || m != nil && m.isCopyOf(p.message(b, e)) {
			return false, err
		}
	}
	since := min(accepted.UnixMicro()-1, cmp.Or(int64(number(s.config.Metadata[keyRecovered])), math.MaxInt64))
	if err := s.note(ctx, map[string]string{keyRecovered: decimal(uint64(since))}); err != nil {
		return false, err
	}
	p.recovered = time.UnixMicro(since)
	return true, nil
}

// unanswered is a message that may still be on its way.
type unanswered struct {
	id          string
	incarnation uint64
	stream      api.Digest
	// after is the sequence of an earlier message of this process, and unseen is patternFeed.unseen at the time.
	after, unseen uint64
}

// noteAnswer remembers the batch's first message until a repetition of it is stored. From then on JetStream would
// drop it. original is as in checkDuplicate.
func (p *patternFeed) noteAnswer(b *client.StoreBatch, err error, original uint64) {
	if p.unsettled[b.Store] == nil && err != errUnanswered {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	m := unanswered{p.idOf(b, &b.Events[0]), b.To.Incarnation, api.StreamHash(b.Events[0].Stream), p.own, p.unseen}
	same := func(other unanswered) bool { return other.id == m.id }
	switch i := slices.IndexFunc(p.unsettled[b.Store], same); {
	case err == errUnanswered && i < 0:
		p.unsettled[b.Store] = append(p.unsettled[b.Store], m)
	case err == nil && i >= 0:
		// The message has taken the place of an earlier one, so the stream was restored, and has grown again unseen.
		if m = p.unsettled[b.Store][i]; original > 0 && original == m.after {
			p.wentBackLocked(m.after - min(m.unseen, m.after))
		}
		p.settle(b.Store, same)
	}
}

func (p *patternFeed) settle(store string, is func(unanswered) bool) {
	p.unsettled[store] = slices.DeleteFunc(p.unsettled[store], is)
	if len(p.unsettled[store]) == 0 {
		delete(p.unsettled, store)
	}
}

// checkConnections looks at what may have happened while a connection was down: a recovery or a replacement of the
// cluster, or a restore of the stream.
func (p *patternFeed) checkConnections(ctx context.Context) error {
	now := [2]uint64{p.Client.Conn().Stats().Reconnects + 1, p.To.Conn().Stats().Reconnects}
	if now == p.reconnects {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, storeWait)
	defer cancel()
	who, err := p.Client.Whoami(ctx)
	if err != nil {
		return err
	}
	p.cluster.Store(&who.Cluster)
	info, err := p.look(ctx)
	if err != nil {
		return err
	}
	keys := map[string]string{keyCluster: cmp.Or(info.Config.Metadata[keyCluster], who.Cluster)}
	if who.Recoveries > 0 { // the events of the stream's messages keep their ids
		keys[keyRecovered] = cmp.Or(info.Config.Metadata[keyRecovered],
			decimal(uint64(max(info.State.LastTime.UnixMicro(), 1))))
	}
	if s := (&stream{JetStream: p.JetStream, config: info.Config}); s.config.with(s.subjects(), keys) != nil {
		if err := s.note(ctx, keys); err != nil {
			return err
		}
	}
	if keys[keyCluster] == who.Cluster {
		p.guest = ""
	} else if p.guest != who.Cluster {
		p.guest = who.Cluster
		p.Monitor.Log.Warn("the stream was first fed from another cluster; unless this one replaces that, " +
			"stores of the same name share subjects, so check --server")
	}
	p.reconnects, p.earlier, p.recovered = now, info.State.LastSeq, time.Time{}
	if since := cmp.Or(keys[keyRecovered], info.Config.Metadata[keyRecovered]); since != "" {
		p.recovered = time.UnixMicro(int64(number(since)))
	}
	return nil
}

// unsent removes from the batches the events that are already published.
func (p *patternFeed) unsent(batches []client.StoreBatch) []client.StoreBatch {
	rest := batches[:0]
	for _, b := range batches {
		for sent := p.sent[b.Store]; len(b.Events) > 0 && sent.Incarnation == b.To.Incarnation &&
			b.Events[0].Position <= sent.Position; {
			b.Events = b.Events[1:]
		}
		if len(b.Events) > 0 {
			rest = append(rest, b)
		}
	}
	return rest
}

func (p *patternFeed) message(b *client.StoreBatch, e *api.Event) *nats.Msg {
	h := form.EventHeaders(p.Client.Subjects(), b.Store, e)
	h.Set(headerStore, b.Store)
	h.Set(headerIncarnation, decimal(b.To.Incarnation))
	if p.guest != "" {
		h.Set(headerCluster, p.guest)
	}
	h.Set(jetstream.MsgIDHeader, p.idOf(b, e))
	return &nats.Msg{Subject: p.prefixOf(b.Store) + e.Stream, Data: e.Body(), Header: h}
}

func (p *patternFeed) idOf(b *client.StoreBatch, e *api.Event) string {
	id := fmt.Sprintf("%s/%d/%d", b.Store, b.To.Incarnation, e.Position)
	if p.hasLongID(e) {
		id += "/" + string(e.History())
	}
	return id
}

// hasLongID reports whether another event may have had the same store, incarnation and position.
func (p *patternFeed) hasLongID(e *api.Event) bool {
	return p.guest != "" || !p.recovered.IsZero() && e.Accepted().After(p.recovered)
}
