package feed

import (
	"context"
	"errors"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// eraseStreams purges the subjects of a store's erased streams. In a pattern's stream, positions do not map
// to sequences, so it lists the store's subjects, or scans its messages if the list might be too large.
func (p *patternFeed) eraseStreams(
	ctx context.Context, store string, erased []api.Erasure, _ client.ErasureMark,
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
	if err == nil && search.kept.Load() {
		return client.ErrKept
	}
	if err != nil {
		return err
	}
	return p.countPurge(ctx)
}

// countPurge raises the stream's mark, so that a backup from before the purge has a lower one.
func (p *patternFeed) countPurge(ctx context.Context) error {
	info, err := p.look(ctx)
	if err != nil {
		return err
	}
	s := &stream{JetStream: p.JetStream, config: info.Config}
	return s.note(ctx, map[string]string{keyPurges: decimal(number(info.Config.Metadata[keyPurges]) + 1)})
}

func (p *patternFeed) purgerOf(ctx context.Context, store string) (*purger, error) {
	info, err := p.look(ctx)
	if err != nil {
		return nil, err
	}
	return &purger{
		stream: &stream{JetStream: p.JetStream, remote: p.api.isRemote(info)}, prefix: p.prefixOf(store), found: info,
	}, nil
}

// errDenied means that the messages of an erased store cannot be purged.
var errDenied = errors.New("the messages of the erased store stay, since the stream of JetStream denies purges")

// eraseStore purges the messages of the erased incarnations.
func (p *patternFeed) eraseStore(ctx context.Context, e api.StoreErasure) error {
	search, err := p.purgerOf(ctx, e.Store)
	switch {
	case err != nil || search.found.State.Msgs == 0:
		return err
	case search.found.Config.NoPurge:
		if !p.denied[e.Store] {
			p.denied[e.Store] = true
			p.Monitor.Log.Warn(errDenied.Error(), "of", e.Store)
		}
		return client.ErrKept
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
		last, err := search.lastOf(ctx, proof.Erasure.Incarnation)
		if last == nil || err != nil {
			return err
		}
		upTo = last.sequence
	}
	purged, err := p.api.purge(ctx, search.prefix+">", upTo)
	if purged == 0 {
		return p.explain("purge an erased store from", err)
	}
	p.Monitor.Log.Info("the messages of an erased store are purged", "of", e.Store, "messages", purged)
	return p.countPurge(ctx)
}

// lastOf returns the store's last message from the given incarnation or an earlier one, or nil.
// Messages of later incarnations all come after it, so a binary search works.
func (p *purger) lastOf(ctx context.Context, incarnation uint64) (last *message, _ error) {
	for from, to := max(p.found.State.FirstSeq, 1), p.found.State.LastSeq; from <= to; {
		middle := from + (to-from)/2
		m, err := p.message(ctx, messageQuery{Sequence: middle, NextOf: p.prefix + ">"})
		switch {
		case err != nil:
			return nil, err
		case m == nil || m.sequence > p.found.State.LastSeq || number(m.header.Get(headerIncarnation)) > incarnation:
			to = middle - 1
		default:
			last, from = m, m.sequence+1
		}
	}
	return last, nil
}
