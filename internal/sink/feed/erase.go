package feed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/sink"
)

// erase purges the messages of erased streams, and records its progress in the JetStream stream's metadata.
// That record is backed up together with the messages, so the erasures are repeated when the stream is
// restored.
func (s *stream) erase(ctx context.Context, erased []api.Erasure, to client.ErasureMark) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.holdUps.ifSlow("stream " + s.Stream + " is searched for the messages of erased streams")()
	kept, err := s.purgeErased(ctx, erased)
	switch {
	case err != nil:
		return err
	case kept || s.keepsErased():
		s.passed = to
		return client.ErrKept
	case to.Number != erased[len(erased)-1].Number: // the feed is held up; these erasures will be delivered again
		return nil
	}
	// An update needs the leader of the whole JetStream cluster. If it fails, the only cost is repeated work.
	mark := fmt.Sprintf(markFormat, to.Incarnation, to.Number, s.created, erased[len(erased)-1].Time.UnixMicro())
	err = s.note(ctx, map[string]string{keyErased: mark})
	if sink.IsTemporary(err) {
		s.Monitor.Log.Warn("erasures are followed, but the next start will follow them again", "reason", err)
	} else if err != nil {
		return err
	}
	s.erased = to
	return nil
}

// purgeErased purges the messages of erased streams, and reports whether some could not be purged.
func (s *stream) purgeErased(ctx context.Context, erased []api.Erasure) (kept bool, _ error) {
	info, err := s.api.info(ctx, "")
	switch {
	case err != nil:
		return false, s.explain("look at", err)
	case info.State.Msgs == 0:
		return false, nil
	case info.Config.NoPurge:
		s.Monitor.Log.Warn("the messages of an erased stream stay, since the stream of JetStream denies purges",
			"erasure", erased[len(erased)-1].Number)
		return true, nil
	}
	p := &purger{stream: s, prefix: s.Stream + ".", found: info}
	err = p.purge(ctx, erased)
	return p.kept.Load(), err
}

// keepsErased reports whether erased messages may remain in the stream. The store must then not count this
// feed's erasures as done.
func (s *stream) keepsErased() bool { return s.passed != client.ErasureMark{} || s.config.NoPurge }

// erasedMark returns how far this process has processed the store's erasures.
func (s *stream) erasedMark() client.ErasureMark { return cmp.Or(s.passed, s.erased) }

// markFormat encodes a store's incarnation, an erasure's number, the stream's creation time, and the erasure's time,
// which 0.4.0 leaves out.
const markFormat = "%d/%d/%d@%d"

// notedMark returns the erasure mark in the stream's metadata, and the time of that erasure if it is known. It ignores
// a mark that was copied from another stream, which may have belonged to another store.
func (s *stream) notedMark() (mark client.ErasureMark, at time.Time) {
	var created, micros int64
	switch n, _ := fmt.Sscanf(s.config.Metadata[keyErased], markFormat, &mark.Incarnation, &mark.Number, &created,
		&micros); {
	case n < 3 || created != s.created:
		return client.ErasureMark{}, at
	case n == 4:
		at = time.UnixMicro(micros)
	}
	return mark, at
}

// erasedTime returns the time of the erasure at erasedMark, or the zero value.
func (s *stream) erasedTime() time.Time {
	if mark, at := s.notedMark(); mark == s.erasedMark() {
		return at
	}
	return time.Time{}
}

// missesErasures reports whether the store has erasures that no process is known to have applied to the
// stream. With byStore, only the store's record counts, since a recovery may have replaced those up to the mark.
func (s *stream) missesErasures(ctx context.Context, byStore bool) bool {
	ctx, cancel := context.WithTimeout(ctx, answerWait)
	defer cancel()
	if byStore {
		res, err := s.Store.Erased(ctx, api.ErasedRequest{Subscription: s.ReportAs, ListOnly: true, Limit: 1})
		if err == nil {
			return len(res.Erasures) > 0
		}
	}
	res, err := s.Store.Erased(ctx, api.ErasedRequest{ListOnly: true, Limit: 1})
	return err == nil && res.Last > 0 &&
		s.erasedMark() != client.ErasureMark{Incarnation: res.Incarnation, Number: res.Last}
}

// followErasedStore purges the stream if it has the events of an erased store. The stream cannot be filled again,
// since its sequences are used up, so it is marked with keyDropped. A later store of the name may have been restored
// with all those events, so it keeps the stream from being purged until the caller has compared the two.
func (f *JetStream) followErasedStore(ctx context.Context, compared bool) error {
	ctx, cancel := context.WithTimeout(ctx, storeWait)
	defer cancel()
	err := f.Store.SettleErased(ctx, f.ReportAs, func(e api.StoreErasure) error {
		info, err := f.api.info(ctx, "")
		if err != nil || info.State.LastSeq == 0 {
			return err
		}
		if number(info.Config.Metadata[keyIncarnation]) > e.Incarnation { // which says nothing of another cluster's
			return f.checkOwner(ctx, info, e)
		}
		if _, err := f.Client.StoreRecord(ctx, e.Store); !compared && !errors.Is(err, api.ErrConfigNotFound) {
			return cmp.Or(err, errLaterStore)
		}
		if err := f.checkOwner(ctx, info, e); err != nil {
			return err
		}
		if info.Config.NoPurge && info.State.Msgs > 0 {
			return errDenied
		}
		s := &stream{JetStream: f, config: info.Config, dropped: true}
		if err := s.note(ctx, map[string]string{keyDropped: decimal(e.Incarnation)}); err != nil ||
			info.Config.NoPurge {
			return err
		}
		purged, err := f.api.purge(ctx, "", 0)
		if purged > 0 {
			f.Monitor.Log.Info("the messages of the erased store are purged", "messages", purged)
		}
		return err
	})
	if errors.Is(err, errNotOwner) {
		f.Monitor.Log.Warn(err.Error())
		return nil
	}
	if err == errLaterStore || errors.Is(err, jetstream.ErrStreamNotFound) || errors.Is(err, api.ErrForbidden) {
		return nil
	}
	return f.explain("purge the erased store from", err)
}

var errLaterStore = errors.New("the store exists again")

var errNotOwner = errors.New("a store of this name was erased, but the stream is not known to have its events, " +
	"so nothing is purged; if it has them, delete the stream")

// checkOwner fails unless the stream was fed from the erased store. Another cluster may have a store of that name.
func (f *JetStream) checkOwner(ctx context.Context, info *streamInfo, e api.StoreErasure) error {
	who, err := f.Client.Whoami(ctx)
	if err == nil && (info.Config.Metadata[keyStore] != e.Store || info.Config.Metadata[keyCluster] != who.Cluster) {
		return errNotOwner
	}
	return err
}

// errNoPositions means that the messages of an erased stream cannot be found through its positions.
var errNoPositions = errors.New("the positions of the erased stream cannot be used")

// positionsOf returns the positions of an erased stream's events from one position up to another,
// newest first.
func (f *JetStream) positionsOf(ctx context.Context, e api.Erasure, from, upTo uint64) (all []uint64, _ error) {
	for upTo >= max(from, 1) {
		asking, cancel := context.WithTimeout(ctx, storeWait)
		page, err := f.Store.Erased(asking,
			api.ErasedRequest{After: e.Number - 1, Limit: 1, ListOnly: true, PositionsUpTo: upTo})
		cancel()
		switch {
		case err != nil:
			return nil, f.unread(err)
		case len(page.Erasures) == 0 || page.Erasures[0].Hash != e.Hash: // the store was restored meanwhile
			return nil, f.unread(fmt.Errorf("erasure %d has changed", e.Number))
		}
		for _, position := range page.Positions {
			upTo = position - 1
			if position >= from {
				all = append(all, position)
			}
		}
		if len(page.Positions) < api.MaxErasedPositions {
			break
		}
	}
	return all, nil
}
