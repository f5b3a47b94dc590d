package client

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
)

// A section holds what has changed in a store between two states. It is a lean part, for continuous backups: only
// frames, as in a file, without header, trailer or digests. Events come first. Then come keys, and a frame of
// kind H with a sectionAbout as JSON if the header may have changed. A section may be empty.

// BackupMark identifies a state of a store that a backup holds. The zero value is a store that was just created.
type BackupMark struct {
	Time     time.Time   `json:"time"` // when the store was in this state, by the clock that stamps its events
	Position uint64      `json:"position,omitempty"`
	Applied  uint64      `json:"applied,omitempty"`
	History  api.History `json:"history,omitempty"` // unknown if a node of 0.4.0 has answered
	// Version and Accepted, in Unix µs, are those of the last event.
	Version  uint64 `json:"version,omitempty"`
	Accepted int64  `json:"accepted,omitempty"`
}

// Mark returns the state with which the file ends.
func (f *BackupFile) Mark() BackupMark {
	return BackupMark{f.Moment, f.Summary.Position, f.Applied, f.History, f.last.Version, f.last.Time}
}

// sectionAbout ends a section that has all keys, or in which subscriptions or options may have changed.
type sectionAbout struct {
	Header  BackupHeader `json:"header"`
	AllKeys bool         `json:"all_keys,omitempty"` // the section has all keys, and not their changes
}

// SectionOptions says what a section continues.
type SectionOptions struct {
	Cluster     string // the cluster's id
	Incarnation uint64
	From        BackupMark
	Options     bool // the store's options may have changed
}

// BackupSection writes to w what has changed in the store since o.From, and returns the state that this leads to. If
// nothing has changed, it writes nothing and returns o.From. The error matches ErrBackupDiverged if the store does not
// descend from o.From. [BackupChain.Extend] turns sections into a file that can be restored.
func (s *Store) BackupSection(ctx context.Context, w io.Writer, o SectionOptions) (to BackupMark, err error) {
	b, _ := newBackupWriter(w, nil) // it reads no file
	t := &b.summary
	t.Position, t.Last = o.From.Position, eventMark{o.From.Version, o.From.Accepted}
	from, job := *t, &backupJob{store: s, out: b, incarnation: o.Incarnation, from: &o.From}
	if err := job.run(ctx); err != nil {
		return to, err
	}
	if t.History == "" { // Compat 0.4.0: its replies do not show which events they follow
		if err := s.hasLast(ctx, &from); err != nil {
			return to, err
		}
	}
	to = BackupMark{t.Moment, t.Position, t.Applied, t.History, t.Last.Version, t.Last.Time}
	if !to.Time.After(o.From.Time) { // another node's clock
		to.Time = o.From.Time.Add(time.Microsecond)
	}
	about := sectionAbout{AllKeys: b.keyFrames == frameKeys}
	if !about.AllKeys && !o.Options && !job.subscriptions {
		if to.History.Same(o.From.History) {
			return o.From, nil
		}
		return to, nil
	}
	if err := s.describe(ctx, &about.Header, o.Cluster); err != nil {
		return to, err
	} else if about.Header.Incarnation != o.Incarnation {
		return to, recreated(about.Header.Incarnation, o.Incarnation)
	}
	raw, err := api.Marshal(about)
	if err != nil {
		return to, err
	}
	return to, b.frame(frameAbout, raw)
}

// BackupSection is what [Store.BackupSection] has written and returned.
type BackupSection struct {
	Name string // for errors
	Data *io.SectionReader
	To   BackupMark
}

func (s *BackupSection) file() *BackupFile {
	return &BackupFile{Name: s.Name, file: s.Data, stop: s.Data.Size()}
}

// Extend writes to w the part that takes the chain through the sections, each of which must continue the one before.
// If the chain is empty, the first section must begin at the zero BackupMark, and Extend writes a full backup. The same
// arguments always give the same bytes.
func (c BackupChain) Extend(w io.Writer, sections []BackupSection) error {
	if len(sections) == 0 {
		return errors.New("there is no section")
	}
	h, keys, err := c.merge(sections)
	if err != nil {
		return err
	}
	b, err := newBackupWriter(w, c)
	if err != nil {
		return err
	}
	if h.Format, h.Continues = partFormat, ""; len(c) > 0 {
		h.Continues = c.Last().SHA256
		b.changes = newKeyChanges(b, c)
		defer b.changes.old.stop()
	}
	if err := b.header(&h); err != nil {
		return err
	}
	if err := b.eventsOf(sections); err != nil {
		return err
	}
	to := sections[len(sections)-1].To
	t := &b.summary
	t.Moment, t.Applied, t.History, t.KeysAt = to.Time, to.Applied, to.History, b.written
	if err := emitKeys(keys, func(page backupPage) error { return b.keys(page.data) }); err != nil {
		return err
	}
	return b.finish(to.Time)
}

// merge returns the header and the keys with which the sections end. It holds each changed key in memory once.
func (c BackupChain) merge(sections []BackupSection) (h BackupHeader, _ iter.Seq2[api.BackupKey, error], _ error) {
	var earlier iter.Seq2[api.BackupKey, error]
	if len(c) > 0 {
		h, earlier = c.Last().Header, c.Keys()
	}
	changed := make(map[string][]byte) // nil for a key that was deleted
	for i := range sections {
		f := sections[i].file()
		for page, err := range f.pages(0) {
			var about sectionAbout
			if err == nil && page.kind == frameAbout {
				err = json.Unmarshal(page.data, &about)
				h = about.Header
			}
			if err != nil {
				return h, nil, f.notBackup(err)
			}
			if about.AllKeys {
				earlier = f.keys
				clear(changed)
			}
			for _, k := range page.keys {
				if page.kind == frameChanges {
					changed[string(k.Key)] = bytes.Clone(changedTo(k.Value))
				}
			}
		}
		if earlier == nil {
			return h, nil, f.notBackup(errors.New("it needs the backup that it continues"))
		}
	}
	later := func(yield func(api.BackupKey, error) bool) {
		for _, key := range slices.Sorted(maps.Keys(changed)) {
			if !yield(api.BackupKey{Key: []byte(key), Value: changed[key]}, nil) {
				return
			}
		}
	}
	return h, func(yield func(api.BackupKey, error) bool) {
		for k, err := range overlaid(earlier, later) {
			if (err != nil || k.Value != nil) && !yield(k, err) {
				return
			}
		}
	}, nil
}

// eventsOf adds the events of the sections, on pages of the usual size.
func (b *backupWriter) eventsOf(sections []BackupSection) error {
	var page api.BackupEvents
	flush := func() (err error) {
		if page.Count() > 0 {
			_, err = b.events(page.Encode())
		}
		page = api.BackupEvents{}
		return err
	}
	position, last := b.summary.Position, b.summary.Last
	for i := range sections {
		f, to := sections[i].file(), sections[i].To
		for e, err := range f.events {
			if err == nil && e.Position != position+1 {
				err = f.notBackup(fmt.Errorf("its event %d comes after event %d", e.Position, position))
			} else if err == nil && page.Len()+len(e.Body) > pageSize {
				err = flush()
			}
			if err != nil {
				return err
			}
			page.Add(e)
			position, last = e.Position, markOf(e)
		}
		if position != to.Position || last != (eventMark{to.Version, to.Accepted}) {
			return f.notBackup(fmt.Errorf("it does not end with the event %d that was recorded", to.Position))
		}
	}
	return flush()
}
