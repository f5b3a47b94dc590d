package continuous

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/backups/archive"
	"github.com/quorate/quorate/internal/base/english"
)

// upkeep verifies that the bucket still has the objects that the backup needs, and deletes those that it does not.
type upkeep struct {
	began   time.Time
	running bool
	err     error     // of the last one
	failing time.Time // since when each has failed
}

// inventory is the size of each object that a continuous backup may have written.
type inventory map[string]int64

func isOurs(name string) bool {
	_, isEntry := archive.ParseEntry(name)
	_, isFull := archive.ParseFull(name)
	return isEntry || isFull
}

// isOtherBackup reports whether the object is of a backup that is not continuous.
func isOtherBackup(name string) bool {
	return name == archive.CatalogueFile || strings.HasSuffix(name, "Z.backup") && strings.Count(name, "/") == 1
}

// needs is what the states of a backup refer to.
type needs struct {
	fulls map[string]bool
	since time.Time // the time of the oldest object of the log
}

func (n *needs) add(b *archive.Base) {
	if b == nil {
		return
	}
	if n.fulls[b.Object] = true; !b.Since.IsZero() && b.Since.Before(n.since) {
		n.since = b.Since
	}
}

// needs returns what the newest states of the stores refer to.
func (p *Process) needs() needs {
	n := needs{make(map[string]bool), p.log.nextTime(p.point)}
	for _, s := range p.stores {
		if s.Deleted.IsZero() {
			n.add(s.Base)
			n.add(s.next)
		}
	}
	return n
}

// beginUpkeep starts the task, unless it is running. Everything must be published.
func (p *Process) beginUpkeep(ctx context.Context) {
	u := &p.upkeep
	if u.running {
		return
	}
	// A clock that has jumped ahead must not expire the backup.
	horizon := slices.MinFunc([]time.Time{p.point, time.Now()}, time.Time.Compare).Add(-p.KeepFor)
	bases, keep := make(map[*store]*archive.Base), p.needs()
	keep.add(&archive.Base{Since: p.log.catalogued})
	for _, s := range p.stores {
		if s.Deleted.IsZero() && s.Base != nil {
			bases[s] = s.Base
		}
	}
	var deleted []*archive.Life
	for _, l := range p.catalogue.Lives {
		if !l.Deleted.IsZero() && l.Erased.IsZero() && (p.KeepFor == 0 || l.Deleted.After(horizon)) {
			deleted = append(deleted, l)
		}
	}
	written, owner, resumed := p.log.written, p.owner(), p.log.resumed
	u.began, u.running = time.Now(), true
	p.tasks.start(ctx, func(ctx context.Context) func() {
		has, other, err := p.list(ctx)
		listed, needed := err == nil, keep.since
		log := archive.Reader{Bucket: p.Bucket}.LogOf(has)
		if listed {
			err = owner.checkOthers(ctx, log, resumed)
		}
		if err == nil && p.KeepFor > 0 {
			err = p.prune(ctx, log, has, horizon, keep)
		}
		if err == nil && p.KeepFor > 0 && other != "" {
			err = fmt.Errorf("another job has written backups such as %s, which nothing prunes; remove them", other)
		}
		return func() {
			if listed {
				p.verify(has, bases, written, needed)
				p.verifyDeleted(has, deleted)
			}
			if err == nil && p.KeepFor > 0 {
				p.forget(horizon.Add(-p.FullEvery))
			}
			p.upkeepEnded(ctx, err)
		}
	}, func() { u.running = false })
}

func (p *Process) upkeepEnded(ctx context.Context, err error) {
	u := &p.upkeep
	if u.err = err; err == nil {
		u.failing = time.Time{}
	} else if ctx.Err() == nil && !errors.As(err, new(Refusal)) {
		p.Log.Error("old objects are not deleted, so erased data may stay", "reason", err)
		p.status.change(func(s *Status) { s.Failures++ })
		u.failing, u.began = cmp.Or(u.failing, p.point), u.began.Add(-p.FullEvery/48*9/10) // try again soon
	}
}

// list also returns an object of another kind of backup, if there is one.
func (p *Process) list(ctx context.Context) (has inventory, other string, _ error) {
	has = make(inventory)
	for o, err := range p.Bucket.List(ctx, "") {
		if err != nil {
			return nil, "", err
		}
		if isOurs(o.Name) {
			has[o.Name] = o.Size
		} else if isOtherBackup(o.Name) {
			other = o.Name
		}
	}
	return has, other, nil
}

// verify makes up for lost objects. bases and written are from before the list, and the log is needed since a time.
func (p *Process) verify(has inventory, bases map[*store]*archive.Base, written []archive.Entry, since time.Time) {
	var lost archive.Entry // the newest
	kept := slices.DeleteFunc(slices.Clone(written), func(e archive.Entry) bool {
		isLost := has[e.Name] != e.Size
		if isLost && !e.Time.Before(since) {
			lost = e
		}
		return isLost
	})
	p.log.written = append(kept, p.log.written[len(written):]...)
	affected := map[string][]string{}
	for s, base := range bases {
		switch {
		case s.Base == nil || s.Base.Object != base.Object || !s.Deleted.IsZero():
		case base.Object != "" && has[base.Object] != base.Size:
			affected[base.Object] = append(affected[base.Object], s.Store)
			p.lose(s, time.Time{})
		case lost.Name != "" && !base.Since.IsZero() && !base.Since.After(lost.Time):
			affected[lost.Name] = append(affected[lost.Name], s.Store)
			p.lose(s, base.Mark.Time)
		}
	}
	if lost.Name != "" {
		if p.log.catalogued = (time.Time{}); affected[lost.Name] == nil {
			affected[lost.Name] = []string{}
		}
	}
	for _, object := range slices.Sorted(maps.Keys(affected))[:min(len(affected), mostNamed)] {
		stores := slices.Sorted(slices.Values(affected[object]))
		p.Log.Error("an object is missing or truncated, so the stores that may need it get full backups; "+
			"check that no lifecycle rule expires objects", "object", object,
			"affects", english.Count(len(stores), "store"), "stores", stores[:min(len(stores), mostNamed)])
	}
	p.status.change(func(s *Status) { s.LostObjects += len(affected) })
}

// verifyDeleted names each lost full backup of a deleted store once. Nothing can replace it.
func (p *Process) verifyDeleted(has inventory, lives []*archive.Life) {
	for _, l := range lives {
		if b := l.Base; b != nil && b.Object != "" && has[b.Object] != b.Size && !l.Broken {
			l.Broken = true
			p.log.touch(l, nil)
			p.Log.Error("an object is missing or truncated, so a deleted store cannot be restored; "+
				"check that no lifecycle rule expires objects", "object", b.Object, "store", l.Store)
			p.status.change(func(s *Status) { s.LostObjects++ })
		}
	}
}

// prune deletes what no restore to the horizon or a later time needs, and what keep does not have. It spares
// anything that is less than FullEvery older, which a process that it does not know of may need.
func (p *Process) prune(ctx context.Context, log *archive.Log, has inventory, horizon time.Time, keep needs) error {
	cut, before := horizon.Add(-p.FullEvery), log.UpTo(horizon)
	if len(before) == 0 {
		return nil
	}
	writers := map[string]bool{before[len(before)-1].Writer: true}
	for _, e := range log.Entries[len(before):] {
		writers[e.Writer] = true
	}
	for i, e := range slices.Backward(before) {
		if !writers[e.Writer] {
			continue
		}
		delete(writers, e.Writer)
		state, err := log.StateAfter(ctx, before[:i+1])
		if errors.Is(err, archive.ErrNoCatalogue) {
			return fmt.Errorf("%w up to %s; this passes once a later one is older than --keep-for", err, e.Name)
		} else if err != nil {
			return err
		}
		keep.add(&archive.Base{Since: state.From.Time})
		for _, l := range state.Lives {
			if l.Deleted.IsZero() || l.Deleted.After(horizon) {
				keep.add(l.Base)
			}
		}
	}
	var fulls, entries []string
	for name := range has {
		if at, isFull := archive.ParseFull(name); isFull && at.Before(cut) && !keep.fulls[name] {
			fulls = append(fulls, name)
		}
	}
	for _, e := range log.Entries {
		if e.Time.Before(cut) && e.Time.Before(keep.since) {
			entries = append(entries, e.Name)
		}
	}
	old := append(entries, fulls...)
	if err := p.Bucket.Delete(ctx, old); err != nil {
		return err
	}
	if len(old) > 0 {
		p.Log.Info("pruned", "packs", len(entries), "full_backups", len(fulls))
	}
	return p.Bucket.Sweep(ctx, cut, func(name string) bool { // some services do not say when an upload began
		e, isEntry := archive.ParseEntry(name)
		at, isFull := archive.ParseFull(name)
		return isEntry && e.Time.Before(cut) || isFull && at.Before(cut)
	})
}

// forget drops the details of stores that were deleted before the time. Their erasures stay, since a stuck store
// may keep their packs.
func (p *Process) forget(before time.Time) {
	for _, l := range p.catalogue.Lives {
		if !l.Deleted.IsZero() && l.Deleted.Before(before) {
			l.Base, l.Tip, l.Options = nil, client.BackupMark{}, 0
		}
	}
}
