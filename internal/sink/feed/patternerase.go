package feed

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// eraseStreams purges the subjects of a store's erased streams. In a pattern's stream, positions do not map
// to sequences, so it lists the store's subjects, or scans its messages if the list might be too large.
func (p *patternFeed) eraseStreams(
	ctx context.Context, store string, erased []api.Erasure, _ client.ErasureMark,
) error {
	defer p.holdUps.ifSlow("stream " + p.Stream + " is searched for the messages of erased streams")()
	search, err := p.beginPurge(ctx, store, func(m unanswered) bool {
		return slices.ContainsFunc(erased, func(e api.Erasure) bool { return e.Hash == m.stream })
	})
	switch {
	case err != nil:
	case search.found.State.Msgs == 0:
	case search.found.Config.NoPurge:
		p.Monitor.Log.Warn("the messages of an erased stream stay, since the stream of JetStream denies purges",
			"of", store, "erasure", erased[len(erased)-1].Number)
		search.kept.Store(true)
	case !search.remote || search.canList():
		err = search.byList(ctx, erased)
	default:
		err = search.byScan(ctx, erased, search.prefix+">")
	}
	if err == nil && search.kept.Load() {
		return client.ErrKept
	}
	if err != nil {
		return err
	}
	return p.countPurge(ctx)
}

// countPurge raises the stream's mark, so that a backup from before the purge has a lower one. JetStream has no
// conditional update, so a write can undo those of another process, which would look like a restore. It is therefore
// left out if another process is seen to raise the count after the purge.
func (p *patternFeed) countPurge(ctx context.Context) error {
	first, err := p.look(ctx)
	if err != nil {
		return err
	}
	info, err := p.look(ctx)
	if err != nil {
		return err
	}
	count := number(info.Config.Metadata[keyPurges])
	if count > number(first.Config.Metadata[keyPurges]) {
		return nil
	}
	_, err = p.api.update(ctx, info.Config.with(info.Config.Subjects, map[string]string{keyPurges: decimal(count + 1)}))
	return p.explain("write the metadata of", err)
}

// beginPurge first uses up the ids of the unanswered messages that are erased, with empty ones. If such a message
// arrives after the purge, as over a connection that has stalled, JetStream drops it as a duplicate.
func (p *patternFeed) beginPurge(ctx context.Context, store string, erased func(unanswered) bool) (*purger, error) {
	if err := p.checkConnections(ctx); err != nil {
		return nil, err
	}
	if slices.ContainsFunc(p.unsettled[store], erased) {
		var err error
		for _, m := range p.unsettled[store] {
			if erased(m) {
				empty := &nats.Msg{Subject: p.Stream, Header: nats.Header{jetstream.MsgIDHeader: {m.id}}}
				err = cmp.Or(err, p.sender.send(empty))
			}
		}
		// A stream that refuses them, as a full one does, must still be purged.
		for _, answer := range p.sender.await(ctx) {
			if answer == errUnanswered || errors.Is(answer, nats.ErrNoResponders) {
				err = answer
			}
		}
		if err != nil {
			return nil, p.explain("settle unanswered messages in", err)
		}
		p.settle(store, erased)
		_, _ = p.api.purge(ctx, p.Stream, 0) // the empty messages do no harm if they stay
	}
	return p.purgerOf(ctx, store)
}

func (p *patternFeed) purgerOf(ctx context.Context, store string) (*purger, error) {
	info, err := p.look(ctx)
	if err != nil {
		return nil, err
	}
	if p.cluster.Load() == nil {
		who, err := p.Client.Whoami(ctx)
		if err != nil {
			return nil, err
		}
		p.cluster.Store(&who.Cluster)
	}
	search := &purger{
		stream: &stream{JetStream: p.JetStream, remote: p.api.isRemote(info)}, prefix: p.prefixOf(store), found: info,
	}
	if own, first := *p.cluster.Load(), info.Config.Metadata[keyCluster]; first != "" && first != own {
		search.guest = own
	}
	return search, nil
}

// isForeign reports whether the message is from a cluster that has fed the stream before this one.
func (p *purger) isForeign(m *message) bool {
	return p.guest != "" && m.header.Get(headerCluster) != p.guest
}

// errDenied means that the messages of an erased store cannot be purged.
var errDenied = errors.New("the messages of the erased store stay, since the stream of JetStream denies purges")

var errOtherCluster = errors.New("a store of this name was erased, but its messages are from another cluster, " +
	"so they stay; if they are that store's, purge its subjects, and restart the feed. If a later store has the " +
	"name, that would remove its messages for good, so give the feed a new stream instead")

// keep warns once that the messages of an erased store stay.
func (p *patternFeed) keep(store string, why error) error {
	if !p.denied[store] {
		p.denied[store] = true
		p.Monitor.Log.Warn(why.Error(), "of", store)
	}
	return client.ErrKept
}

// eraseStore raises the mark even if no message is left, since a backup of the stream may have some. A repair need not
// do so for each store, because its end raises the mark.
func (p *patternFeed) eraseStore(ctx context.Context, e api.StoreErasure) error {
	if purged, err := p.purgeStore(ctx, e); err != nil || !purged && p.repairing.Load() {
		return err
	}
	return p.countPurge(ctx)
}

// purgeStore purges the messages of the erased incarnations, and reports whether there were any.
func (p *patternFeed) purgeStore(ctx context.Context, e api.StoreErasure) (bool, error) {
	search, err := p.beginPurge(ctx, e.Store, func(m unanswered) bool { return m.incarnation <= e.Incarnation })
	switch {
	case err != nil || search.found.State.Msgs == 0:
		return false, err
	case search.found.Config.NoPurge:
		return false, p.keep(e.Store, errDenied)
	}
	if last, err := search.lastOf(ctx, math.MaxUint64); err != nil {
		return false, err
	} else if last != nil && last.header.Get(headerCluster) != search.guest { // the store may live on there
		return false, p.keep(e.Store, errOtherCluster)
	}
	asking, cancel := context.WithTimeout(ctx, storeWait)
	defer cancel()
	// If the store is recreated after this request, its new messages come after the last sequence in
	// search.found.
	proof, err := p.Client.StoreErased(asking, e.Store, api.StoreErasedRequest{ListOnly: true})
	if err != nil {
		return false, err
	}
	upTo := search.found.State.LastSeq
	if proof.Later > 0 {
		last, err := search.lastOf(ctx, proof.Erasure.Incarnation)
		if last == nil || err != nil {
			return false, err
		}
		if search.isForeign(last) {
			return false, p.keep(e.Store, errOtherCluster)
		}
		upTo = last.sequence
	}
	purged, err := p.api.purge(ctx, search.prefix+">", upTo)
	if purged > 0 {
		p.Monitor.Log.Info("the messages of an erased store are purged", "of", e.Store, "messages", purged)
	}
	return purged > 0, p.explain("purge an erased store from", err)
}

// lastOf returns the store's last message from the given incarnation or an earlier one, or nil. Those of an
// earlier cluster count as earlier. Messages of later incarnations all come after it, so a binary search works.
func (p *purger) lastOf(ctx context.Context, incarnation uint64) (last *message, _ error) {
	for from, to := max(p.found.State.FirstSeq, 1), p.found.State.LastSeq; from <= to; {
		middle := from + (to-from)/2
		m, err := p.message(ctx, messageQuery{Sequence: middle, NextOf: p.prefix + ">"})
		switch {
		case err != nil:
			return nil, err
		case m == nil || m.sequence > p.found.State.LastSeq ||
			!p.isForeign(m) && number(m.header.Get(headerIncarnation)) > incarnation:
			to = middle - 1
		default:
			last, from = m, m.sequence+1
		}
	}
	return last, nil
}
