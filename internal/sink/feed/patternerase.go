package feed

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// eraseStreams purges the subjects of a store's erased streams. In a pattern's stream, positions do not map
// to sequences, so it lists the store's subjects, or scans its messages if the list might be too large.
func (p *patternFeed) eraseStreams(
	ctx context.Context, store string, erased []api.Erasure, to client.ErasureMark,
) error {
	defer p.holdUps.ifSlow("stream " + p.Stream + " is searched for the messages of erased streams")()
	search, err := p.purgerOf(ctx, store)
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
	if err == nil {
		p.checkpoints.followed(store, to, search.kept.Load())
	}
	return err
}

func (p *patternFeed) purgerOf(ctx context.Context, store string) (*purger, error) {
	info, err := p.api.info(ctx, "")
	if err != nil {
		return nil, p.explain("look at", err)
	}
	return &purger{
		stream: &stream{JetStream: p.JetStream, remote: p.api.isRemote(info)}, prefix: p.prefixOf(store), found: info,
	}, nil
}

// errDenied means that the messages of an erased store cannot be purged.
var errDenied = errors.New("the messages of the erased store stay, since the stream of JetStream denies purges")

// followErasedStores purges the messages of erased stores until ctx is done. A store that fails is reported
// as stuck and retried later, and does not hold up the others.
func (p *patternFeed) followErasedStores(ctx context.Context, stuck *troubles) {
	denied := map[string]bool{}
	for e := range p.Client.FollowStoreErasures(ctx, p.pattern, p.ReportAs) {
		switch err := p.eraseStore(ctx, e); {
		case ctx.Err() != nil:
			return
		case err == nil:
			stuck.succeeded(e.Store, 0)
		case !errors.Is(err, errDenied):
			stuck.note(e.Store, fmt.Errorf("follow the store's erasure: %w", err), 0, time.Time{})
		case !denied[e.Store]:
			denied[e.Store] = true
			p.Monitor.Log.Warn(err.Error(), "of", e.Store)
		}
	}
}

// eraseStore purges the messages of the erased incarnations, and acknowledges that.
func (p *patternFeed) eraseStore(ctx context.Context, e api.StoreErasure) error {
	p.mu.Lock() // while we hold the lock, no message is in flight
	p.dropped[e.Store] = max(p.dropped[e.Store], e.Incarnation)
	p.mu.Unlock()
	search, err := p.purgerOf(ctx, e.Store)
	if err != nil {
		return err
	}
	if search.found.State.Msgs > 0 {
		if err := p.purgeStore(ctx, search, e); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, storeWait)
	defer cancel()
	_, err = p.Client.AckStoreErased(ctx, e.Store,
		api.StoreErasedAckRequest{Follower: p.ReportAs, Incarnation: e.Incarnation})
	return err
}

func (p *patternFeed) purgeStore(ctx context.Context, search *purger, e api.StoreErasure) error {
	if search.found.Config.NoPurge {
		return errDenied
	}
	asking, cancel := context.WithTimeout(ctx, storeWait)
	defer cancel()
	// If the store is recreated after this request, its new messages come after the last sequence in
	// search.found.
	proof, err := p.Client.StoreErased(asking, e.Store, api.StoreErasedRequest{ListOnly: true})
	if err != nil {
		return err
	}
	upTo := search.found.State.LastSeq
	if proof.Later > 0 {
		if upTo, err = search.lastOf(ctx, proof.Erasure.Incarnation); upTo == 0 || err != nil {
			return err
		}
	}
	purged, err := p.api.purge(ctx, search.prefix+">", upTo)
	if purged > 0 {
		p.Monitor.Log.Info("the messages of an erased store are purged", "of", e.Store, "messages", purged)
	}
	return p.explain("purge an erased store from", err)
}

// lastOf returns the sequence of the store's last message from the given incarnation or an earlier one, or 0.
// Messages of later incarnations all come after it, so a binary search works.
func (p *purger) lastOf(ctx context.Context, incarnation uint64) (last uint64, _ error) {
	for from, to := max(p.found.State.FirstSeq, 1), p.found.State.LastSeq; from <= to; {
		middle := from + (to-from)/2
		m, err := p.message(ctx, messageQuery{Sequence: middle, NextOf: p.prefix + ">"})
		switch {
		case err != nil:
			return 0, err
		case m == nil || number(m.header.Get(headerIncarnation)) > incarnation:
			to = middle - 1
		default:
			last, from = m.sequence, m.sequence+1
		}
	}
	return last, nil
}
