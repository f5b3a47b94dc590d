package client

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/quorate/quorate/api"
)

// ErrBackupDiverged means that a backup cannot be continued, because it is of another store, or because the
// store has lost writes that the backup has.
var ErrBackupDiverged = errors.New("the backup cannot be continued")

// eventMark is what a file records of its last event, and the input to api.HistoryAt.
type eventMark struct {
	Version uint64 `json:"version"`
	Time    int64  `json:"time_us"`
}

func markOf(e *api.BackupEvent) eventMark { return eventMark{e.Version, e.Time} }

// history returns the History up to the marked event, which is at the given position.
func (m eventMark) history(position uint64) api.History {
	if m == (eventMark{}) && position > 0 { // Data of 0.2.0: the trailer does not record the last event
		return ""
	}
	return api.HistoryAt(position, m.Version, m.Time)
}

// endsWith identifies the events up to the file's last one.
func (f *BackupFile) endsWith() api.History { return f.last.history(f.Summary.Position) }

// HistoryAt identifies the events up to the position. The result is unknown (empty) if the files end before
// that position. HistoryAt reads the files up to the position, unless one of them ends exactly there.
func (c BackupChain) HistoryAt(position uint64) (api.History, error) {
	if position == 0 {
		return api.HistoryAt(0, 0, 0), nil
	}
	for _, f := range c {
		if f.Summary.Position == position && f.endsWith() != "" {
			return f.endsWith(), nil
		}
	}
	if len(c) == 0 || position > c.Last().Summary.Position {
		return "", nil
	}
	for e, err := range c.Events() {
		if err != nil {
			return "", err
		}
		if e.Position == position {
			return markOf(e).history(position), nil
		}
	}
	return "", nil
}

// LostBy reports whether a later state of the store cannot descend from the file's state, because it is at an
// earlier Raft index, or has other contents at the same index. A result of false proves nothing.
func (f *BackupFile) LostBy(applied uint64, h api.History) bool {
	return f.Mark().lostBy(applied, h)
}

func (m BackupMark) lostBy(applied uint64, h api.History) bool {
	return applied > 0 && applied < m.Applied || applied == m.Applied && h.Differs(m.History)
}

// UndoneBy reports whether a later backup of the store lacks a delete, a truncation or an erasure that the
// chain has. The store was then rolled back between the two, and the chain may have only stubs of events that
// the later backup has in full. UndoneBy reads the keys of both.
func (c BackupChain) UndoneBy(later BackupChain) (bool, error) {
	d := newKeyDiff(c, func(_, _ []byte) {})
	defer d.old.stop()
	for k, err := range later.Keys() {
		if err != nil {
			return false, err
		}
		d.add(k)
	}
	d.end()
	return d.undone != nil && d.old.err == nil, d.old.err
}

// Unchanged reports whether the store's contents equal the final state of the chain. It compares the last
// event and all keys, so the files need not have a History. It also returns the store's History, if the node
// knows it. A sleeping store is not woken.
func (s *Store) Unchanged(ctx context.Context, c BackupChain) (same bool, _ api.History, _ error) {
	if err := c.linked(); err != nil {
		return false, "", err
	}
	b, err := newBackupWriter(io.Discard, c)
	if err != nil {
		return false, "", err
	}
	f, job := c.Last(), &backupJob{store: s, out: b}
	keys, err := job.page(ctx, api.BackupKeysRequest{})
	if err != nil {
		return false, "", err
	}
	if keys.Incarnation != f.Header.Incarnation || keys.Position != f.Summary.Position || keys.Keys != f.Summary.Keys {
		return false, keys.History, nil
	}
	if err = job.keys(ctx, keys); err == nil {
		err = s.hasLast(ctx, &b.summary)
	}
	if errors.Is(err, ErrBackupDiverged) {
		return false, keys.History, nil
	}
	return err == nil && b.summary.KeysDigest == f.Summary.KeysDigest, keys.History, err
}

// hasLast returns ErrBackupDiverged unless the store has the last event that the backup holds so far.
func (s *Store) hasLast(ctx context.Context, t *backupTrailer) error {
	if t.Position == 0 {
		return nil
	}
	return s.backupPages(ctx, t.Position-1, t.Position, func(res *api.BackupResponse) error {
		if events, err := api.DecodeBackupEvents(res.Page); err != nil || markOf(&events[0]) != t.Last {
			return s.lostEvent(t.Position)
		}
		return nil
	})
}

// follows returns ErrBackupDiverged if the History of a reply differs from that of the file's events so far.
// This happens if a recovery of the cluster loses writes between two requests.
func (j *backupJob) follows(h api.History) error {
	if t := &j.out.summary; h.Events().Differs(t.Last.history(t.Position)) {
		return j.store.lostEvent(t.Position)
	}
	return nil
}

func (s *Store) lostEvent(position uint64) error {
	return fmt.Errorf("%w: store %s does not have its event %d any more, as after a recovery",
		ErrBackupDiverged, s.name, position)
}
