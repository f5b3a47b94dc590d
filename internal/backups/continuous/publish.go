package continuous

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/backups/archive"
	"github.com/quorate/quorate/internal/backups/bucket"
	"github.com/quorate/quorate/internal/base/watch"
)

const (
	packBytes    = 64 << 20         // a pack is published as soon as its sections have that many bytes
	longestPause = 10 * time.Second // between two tries of a failed round or upload
)

// logWriter collects what the next pack has, and knows what it follows.
type logWriter struct {
	writer   string
	exists   atomic.Bool // the destination has had an object of the log
	patience int         // how often an upload is tried; 0 means until it succeeds

	sections []*section
	bytes    int64
	touched  map[archive.Key]*archive.Life
	erasures map[archive.Key][]api.Erasure // those that are new
	config   *archive.ConfigChange

	last       archive.Entry   // the previous object
	changes    archive.Changes // of that object
	newest     time.Time       // the latest time in a name of the log
	resumed    time.Time       // the same when the process began
	catalogued time.Time       // of this process's last catalogue; zero if one is due at once
	packed     bool            // a pack has followed that catalogue
	written    []archive.Entry // the objects that the log should have, oldest first
	unsent     []*object       // in order
}

// object is an object of the log that awaits its upload.
type object struct {
	archive.Entry
	data archive.Spool
}

func (w *logWriter) resume(log *archive.Log, state *archive.State) {
	w.last, w.changes = state.Last, state.Changes
	w.written = append(log.LogOf(state.Sizes).Entries, state.Last)
	w.newest = log.Entries[len(log.Entries)-1].Time
	w.resumed = w.newest
}

// touch puts the life into the next pack, with the erasures that are new.
func (w *logWriter) touch(l *archive.Life, erasures []api.Erasure) {
	if w.touched[l.Key] = l; len(erasures) > 0 {
		if w.erasures == nil {
			w.erasures = make(map[archive.Key][]api.Erasure)
		}
		w.erasures[l.Key] = append(w.erasures[l.Key], erasures...)
	}
}

func (w *logWriter) add(sec *section) {
	w.sections, w.bytes = append(w.sections, sec), w.bytes+sec.data.Size()
}

func (w *logWriter) isFull() bool { return w.bytes >= packBytes }

// addConfig puts a change, which may be nil, into the next pack.
func (w *logWriter) addConfig(c *archive.ConfigChange) {
	if c != nil && !c.Whole && w.config != nil {
		c.Whole = w.config.Whole
		c.Users, c.Followers = append(w.config.Users, c.Users...), append(w.config.Followers, c.Followers...)
		c.Schemas = append(w.config.Schemas, c.Schemas...)
		c.Awaited = append(w.config.Awaited, c.Awaited...)
	}
	if c != nil {
		w.config = c
	}
}

// drop frees the sections and the objects that were not uploaded.
func (w *logWriter) drop() {
	for _, sec := range w.sections {
		sec.data.Close()
	}
	for _, o := range w.unsent {
		o.data.Close()
	}
}

// publish uploads a pack if anything has changed, and a catalogue if one is due.
func (p *Process) publish(ctx context.Context) error {
	w := &p.log
	if w.catalogued.IsZero() { // a process's own objects must add up to the whole
		if err := p.writeCatalogue(); err != nil {
			return err
		}
	}
	if err := p.writePack(); err != nil {
		return err
	}
	if w.packed && p.point.Sub(w.catalogued) >= p.FullEvery/24 {
		if err := p.writeCatalogue(); err != nil {
			return err
		}
	}
	for ; len(w.unsent) > 0; w.unsent = w.unsent[1:] {
		o := w.unsent[0]
		if err := p.upload(ctx, o); err != nil {
			return err
		}
		o.data.Close()
		p.log.exists.Store(true)
	}
	p.published()
	return nil
}

// nextTime returns the time for a name, which must sort after all others even if a clock has gone back.
func (w *logWriter) nextTime(point time.Time) time.Time {
	return slices.MaxFunc([]time.Time{point.Truncate(time.Millisecond), w.newest.Add(time.Millisecond)},
		time.Time.Compare)
}

func (p *Process) writeCatalogue() error {
	w := &p.log
	e := archive.NewEntry(w.nextTime(p.point), w.writer, true)
	x, needed := p.catalogue.Index(), p.needs().since
	x.Log = make(map[string]int64)
	for _, e := range w.written {
		if !e.Time.Before(needed) {
			x.Log[e.Name] = e.Size
		}
	}
	if err := p.write(e, x, p.survey.Config.Whole()); err != nil {
		return err
	}
	w.changes, w.catalogued, w.packed = archive.Changes{Previous: w.changes.Previous}, e.Time, false
	return nil
}

func (p *Process) writePack() error {
	w, c := &p.log, p.catalogue
	e := archive.NewEntry(w.nextTime(p.point), w.writer, false)
	x, sections := &archive.Index{Cluster: c.Cluster, Stores: c.Stores, Point: p.point}, w.sections
	w.sections, w.bytes = nil, 0
	for _, sec := range sections {
		defer sec.data.Close()
		if s := sec.store; sec.advances() {
			x.Sections = append(x.Sections,
				archive.Section{Key: s.Key, From: sec.from.Time, To: sec.to, Data: sec.data.Reader()})
		}
		p.commit(sec, e.Time)
	}
	for key, l := range w.touched {
		x.Lives = append(x.Lives, *l)
		x.Lives[len(x.Lives)-1].Erasures = w.erasures[key]
	}
	x.Behind = p.behind()
	caughtUp := false
	for store := range c.Behind {
		caughtUp = caughtUp || x.Behind[store].IsZero()
	}
	if len(x.Sections)+len(x.Lives) == 0 && w.config == nil && !caughtUp && !c.Point.IsZero() {
		return nil
	}
	if err := p.write(e, x, w.config); err != nil {
		for _, sec := range sections { // the catalogue counts on them
			p.lose(sec.store, sec.from.Time)
		}
		return err
	}
	c.Point, c.Behind, w.packed, w.config, w.erasures = x.Point, x.Behind, true, nil, nil
	clear(w.touched)
	return nil
}

// behind returns the value for Catalogue.Behind.
func (p *Process) behind() map[string]time.Time {
	behind := make(map[string]time.Time)
	for _, s := range p.stores {
		if s.Deleted.IsZero() && !s.behind.IsZero() {
			behind[s.Store] = s.behind
		}
	}
	return behind
}

// write makes the object, and queues it for its upload.
func (p *Process) write(e archive.Entry, x *archive.Index, config *archive.ConfigChange) error {
	w, o := &p.log, &object{Entry: e}
	x.Configured, x.KeepForMS = p.survey.Config.Time, p.KeepFor.Milliseconds()
	if !e.Whole {
		x.Log = map[string]int64{w.last.Name: w.last.Size}
	}
	if x.Previous = w.last.Name; x.Previous != "" {
		x.Earlier = new(w.changes)
	}
	if err := x.Write(&o.data, config, p.Keys); err != nil {
		o.data.Close()
		return err
	}
	e.Size = o.data.Size()
	w.last, w.newest, w.changes = e, e.Time, x.Changes
	w.written, w.unsent = append(w.written, e), append(w.unsent, o)
	return nil
}

// upload tries until it succeeds. No round begins meanwhile, so nothing piles up, and later sections are larger.
func (p *Process) upload(ctx context.Context, o *object) error {
	for try, pause := 1, 100*time.Millisecond; ; try, pause = try+1, min(2*pause, p.Every, longestPause) {
		err := p.put(ctx, o.Name, o.data.Reader())
		if err == nil || try == p.log.patience {
			return err
		}
		if p.failed(ctx, err); watch.Pause(ctx, pause) != nil {
			return ctx.Err()
		}
	}
}

func (p *Process) put(ctx context.Context, name string, data *io.SectionReader) error {
	// An unmounted disk leaves an empty folder, which would take the objects.
	if dir, isFolder := p.Bucket.(bucket.Folder); isFolder && p.log.exists.Load() {
		if _, err := os.Stat(filepath.Join(string(dir), archive.LogFolder)); err != nil {
			return fmt.Errorf("the folder has lost its backup; mount its disk, or restart to begin a new one: %w", err)
		}
	}
	err := p.Bucket.Put(ctx, name, data)
	if err == nil {
		p.status.change(func(s *Status) { s.Uploads, s.UploadedBytes = s.Uploads+1, s.UploadedBytes+data.Size() })
	}
	return err
}
