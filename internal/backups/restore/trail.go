package restore

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/backups/archive"
	"github.com/quorate/quorate/internal/backups/rewind"
)

// trail is what a continuous backup has of one store around the point. A state is known by its time, and is reachable
// if it is a base, or if a sound section leads to it from a reachable state. That one rule covers lost objects,
// repeated uploads, and several processes.
type trail struct {
	source  *Source
	key     archive.Key
	created time.Time
	begins  time.Time // nothing earlier is needed
	tip     time.Time // the newest state that the catalogue knows of
	covered time.Time // with that state; see Opened.Covered
	bases   []*archive.Base
	steps   []step
}

// step is a section in the source's spool, where its client.BackupMark follows it. A restore may hold millions.
type step struct {
	from, to int64 // see idOf
	pack     *string
	at, size int64
	mark     int32
}

// idOf returns 0 for the state of a store that was just created.
func idOf(at time.Time) int64 {
	if at.IsZero() {
		return 0
	}
	return at.UnixMicro()
}

// isBegunBy reports whether the life, which may be nil, has a base of this store. A cluster that has gone back in time
// may have given its key to another.
func (t *trail) isBegunBy(l *archive.Life) bool {
	return l != nil && l.Base != nil && l.Created.Equal(t.created)
}

func (t *trail) addBase(b *archive.Base) {
	if !slices.ContainsFunc(t.bases, func(other *archive.Base) bool { return other.Object == b.Object }) {
		t.bases = append(t.bases, b)
	}
}

// beginWith adds the base. It returns the time from which packs are needed, which was from without it.
func (t *trail) beginWith(b *archive.Base, from time.Time) time.Time {
	t.addBase(b)
	return earliest(from, cmp.Or(b.Since, from))
}

// state is a reachable state: a base, or a step after its parent.
type state struct {
	id     int64
	base   *archive.Base
	parent *state
	step   *step
}

// around returns the last reachable state up to the point and the first after it. Either may be nil.
func (t *trail) around(at time.Time) (before, after *state) {
	reached := make(map[int64]*state)
	for _, b := range t.bases {
		reached[idOf(b.Mark.Time)] = &state{id: idOf(b.Mark.Time), base: b}
	}
	slices.SortFunc(t.steps, func(a, b step) int {
		return cmp.Or(cmp.Compare(a.to, b.to), cmp.Compare(a.from, b.from))
	})
	for i, st := range t.steps {
		if parent := reached[st.from]; parent != nil && reached[st.to] == nil {
			reached[st.to] = &state{id: st.to, parent: parent, step: &t.steps[i]}
		}
	}
	for id, s := range reached {
		switch isLater := !at.IsZero() && id > idOf(at); {
		case isLater && (after == nil || id < after.id):
			after = s
		case !isLater && (before == nil || id > before.id):
			before = s
		}
	}
	for _, s := range reached {
		if s.parent != nil && s.parent == before && after != nil && after.parent != before {
			after = s
		}
	}
	if after != nil && after.parent != nil {
		before = after.parent
	}
	if before != nil && before.id == 0 {
		before = nil
	}
	return before, after
}

// open falls back on the next full backup if a section turns out to undo a delete. That backup has the same events.
func (t *trail) open(ctx context.Context, o *Opened) error {
	err := t.follow(ctx, o)
	if at := t.source.request.at(); errors.Is(err, client.ErrBackupDiverged) && !at.IsZero() {
		t.steps, t.bases = nil, slices.DeleteFunc(t.bases, func(b *archive.Base) bool { return !b.Mark.Time.After(at) })
		if len(t.bases) > 0 {
			return t.follow(ctx, o)
		}
	}
	return err
}

func (t *trail) follow(ctx context.Context, o *Opened) (err error) {
	before, after := t.around(t.source.request.at())
	if before == nil && after == nil {
		if len(t.bases) == 0 {
			return errors.New("the backup has not been able to read it yet")
		}
		return t.blame(0)
	}
	var chain client.BackupChain
	if before != nil {
		if chain, err = t.extend(ctx, o, nil, nil, before); err != nil {
			return err
		}
	}
	if after != nil {
		later, err := t.extend(ctx, o, chain, before, after)
		if err != nil {
			return err
		}
		// A later full backup may be from after a recovery.
		if full := later[len(chain):]; before == nil || after.base == nil || continues(chain, full) {
			chain = later
		} else if hasEventBetween(full, chain.Last().Moment, t.source.request.at()) {
			chain = full
		}
	} else if before.id < idOf(t.tip) {
		o.Short = t.blame(before.id)
	}
	if o.Backup, err = chain.Open(); err != nil {
		return err
	}
	if o.Covered = chain.Last().Moment; o.Short == nil && !o.Covered.Before(t.tip) {
		o.Covered = latest(o.Covered, t.covered)
	}
	t.source.addErasures(o, t.key)
	return t.source.rewind(o, true)
}

// continues reports whether the later backup has all events and deletes of the earlier one.
func continues(earlier, later client.BackupChain) bool {
	position := earlier.Last().Summary.Position
	was, _ := earlier.HistoryAt(position) // an error surfaces when the chain is opened
	is, _ := later.HistoryAt(position)
	undone, _ := earlier.UndoneBy(later)
	return was.Same(is) && !undone
}

// hasEventBetween reports whether the store has accepted an event after one time, and no later than the other.
func hasEventBetween(c client.BackupChain, from, to time.Time) bool {
	for e, err := range c.Events() {
		if err != nil || e.Time > from.UnixMicro() {
			return err == nil && e.Time <= to.UnixMicro()
		}
	}
	return false
}

// extend adds the files that take the chain from one state to another. from is nil if the chain is empty.
func (t *trail) extend(
	ctx context.Context, o *Opened, chain client.BackupChain, from, to *state,
) (client.BackupChain, error) {
	var sections []client.BackupSection
	spool, s := t.source.spool.Reader(), to
	for ; s != from && s.step != nil; s = s.parent {
		section := client.BackupSection{Name: *s.step.pack, Data: io.NewSectionReader(spool, s.step.at, s.step.size)}
		mark := io.NewSectionReader(spool, s.step.at+s.step.size, int64(s.step.mark))
		if err := json.NewDecoder(mark).Decode(&section.To); err != nil {
			return nil, unavailable{err}
		}
		sections = append(sections, section)
	}
	if s != from && s.base.Object != "" {
		full, err := t.download(ctx, o, s.base)
		if err != nil {
			return nil, err
		}
		chain = slices.Concat(chain, full)
	}
	if len(sections) == 0 {
		return chain, nil
	}
	slices.Reverse(sections)
	part := new(archive.Spool)
	o.closers = append(o.closers, part.Close)
	if err := chain.Extend(part, sections); err != nil {
		return nil, err
	}
	files, err := client.ReadBackupFiles(*to.step.pack, part.Reader(), part.Size())
	return slices.Concat(chain, files), err
}

func (t *trail) download(ctx context.Context, o *Opened, b *archive.Base) (chain client.BackupChain, _ error) {
	file := new(archive.Spool)
	o.closers = append(o.closers, file.Close)
	err := t.source.request.Download(ctx, b.Object, func(in io.Reader) (err error) {
		file.Close()
		if _, err = io.Copy(file, in); err == nil {
			chain, err = client.ReadBackupFiles("", file.Reader(), file.Size())
		}
		if err == nil && (len(chain) != 1 || chain[0].SHA256 != b.SHA256) {
			return errors.New("it is not the file that was uploaded")
		} else if err == nil {
			err = chain.Check(0)
			chain[0].Name = b.Object
		}
		return err
	})
	if bad, ok := errors.AsType[*archive.Damage](err); ok {
		bad.Err = fmt.Errorf("%w; an --up-to before %s uses an earlier full backup, if one is kept",
			bad.Err, rewind.Stamp(b.Mark.Time.Truncate(time.Second)))
	}
	return chain, downloaded(err)
}

// blame returns the object that had the section which continues a state. Its own index or the next one shows that.
func (t *trail) blame(from int64) *archive.Damage {
	for _, d := range t.source.Damage {
		if had, ok := t.source.hadSections[d.Object][t.key]; ok && had == from {
			return &archive.Damage{Object: d.Object, Err: errors.New(d.Reason)}
		}
	}
	for _, d := range t.source.Damage {
		if e, _ := archive.ParseEntry(d.Object); t.source.hadSections[d.Object] == nil && !e.Whole &&
			idOf(e.Time) >= from {
			return &archive.Damage{Object: d.Object, Err: errors.New(d.Reason)}
		}
	}
	return &archive.Damage{Object: archive.LogFolder + "/", Err: errors.New("several packs are missing")}
}
