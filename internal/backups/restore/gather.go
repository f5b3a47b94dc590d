package restore

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/backups/archive"
	"github.com/quorate/quorate/internal/backups/bucket"
)

// gatherer reads each pack once, and copies the sections that may be needed to the source's spool.
type gatherer struct {
	*Source
	log *archive.Log

	mu     sync.Mutex // guards the source, and what is in the trails
	trails map[archive.Key]*trail
	done   int
}

// gather adds the stores to the source.
func (s *Source) gather(ctx context.Context, log *archive.Log, lives []*archive.Life, start, end *archive.State) error {
	g := &gatherer{Source: s, log: log, trails: make(map[archive.Key]*trail)}
	from := start.Last.Time
	for _, l := range lives {
		t := &trail{source: s, key: l.Key, created: l.Created, covered: end.CoverOf(l.Store)}
		if then := start.Lives[l.Key]; t.isBegunBy(then) {
			t.begins, from = then.Base.Mark.Time, t.beginWith(then.Base, from)
		}
		if then := end.Lives[l.Key]; t.isBegunBy(then) { // of another process, it may be the older base
			t.begins, from = earliest(t.begins, then.Base.Mark.Time), t.beginWith(then.Base, from)
			if t.tip = then.Tip.Time; !then.Deleted.IsZero() { // its last writes may have gone with it
				t.covered = latest(t.tip, then.Until)
			}
		} else if l.Created.After(s.Catalogue.Point) {
			s.LeftOut = append(s.LeftOut, LeftOut{l.Store, CreatedLater, l.Created})
			continue
		}
		g.trails[l.Key], s.Stores = t, append(s.Stores, &Store{l.Store, l.Tip.Time, t.open})
	}
	entries := slices.DeleteFunc(slices.Clone(log.UpTo(end.Last.Time)), func(e archive.Entry) bool {
		return e.Time.Before(from) || len(g.trails) == 0
	})
	err := bucket.Each(ctx, entries, archive.Workers, func(e archive.Entry) error {
		err := log.ReadPack(ctx, e.Name, func(p *archive.Pack) error { return g.read(p, &e.Name, from) })
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.done++; s.request.Progress != nil {
			s.request.Progress(g.done, len(entries))
		}
		if bad, ok := errors.AsType[*archive.Damage](err); ok {
			damaged(&s.Damage, bad)
			return nil
		}
		return err
	})
	if err != nil {
		return err
	}
	return g.learnWhatWasLost(ctx)
}

// learnWhatWasLost fills hadSections, from each damaged pack's own index or that of the next one.
func (g *gatherer) learnWhatWasLost(ctx context.Context) error {
	g.hadSections = make(map[string]map[archive.Key]int64)
	for _, d := range g.Damage {
		lost, _ := archive.ParseEntry(d.Object)
		later := g.log.Entries[len(g.log.UpTo(lost.Time.Add(-time.Millisecond))):]
		for _, e := range later[:min(len(later), 4)] { // another process may have written in between
			err := g.log.ReadPack(ctx, e.Name, func(p *archive.Pack) error {
				changes := &p.Changes
				if p.Previous == d.Object && p.Earlier != nil {
					changes = p.Earlier
				} else if e.Name != d.Object {
					return nil
				}
				g.hadSections[d.Object] = make(map[archive.Key]int64)
				for _, s := range changes.Sections {
					g.hadSections[d.Object][s.Key] = idOf(s.From)
				}
				return nil
			})
			if err != nil && !errors.As(err, new(*archive.Damage)) {
				return err
			}
		}
	}
	return nil
}

func (g *gatherer) wants(s *archive.Section) bool {
	t, at := g.trails[s.Key], g.request.at()
	return t != nil && s.To.Time.After(t.begins) && (at.IsZero() || !s.From.After(at))
}

// read takes what a pack has. It is safe to repeat.
func (g *gatherer) read(p *archive.Pack, name *string, from time.Time) error {
	if p.Cluster != g.Catalogue.Cluster { // two processes have begun on an empty prefix at once
		return nil
	}
	var data archive.Spool
	defer data.Close()
	var sound []*archive.Section
	var ends []int64
	var bad error
	failed := p.Read(g.request.Keys, g.wants, &data, func(s *archive.Section, err error) {
		if err == nil {
			sound, ends = append(sound, s), append(ends, data.Size())
		} else {
			bad = err
		}
	})
	g.mu.Lock()
	defer g.mu.Unlock()
	for i, s := range sound {
		mark, _ := json.Marshal(s.To) // it was decoded from JSON
		st := step{from: idOf(s.From), to: idOf(s.To.Time), pack: name, at: g.spool.Size(), size: s.Size,
			mark: int32(len(mark))}
		if _, err := io.Copy(&g.spool, io.NewSectionReader(data.Reader(), ends[i]-s.Size, s.Size)); err != nil {
			return err
		}
		if _, err := g.spool.Write(mark); err != nil {
			return err
		}
		g.trails[s.Key].steps = append(g.trails[s.Key].steps, st)
	}
	g.noteBases(&p.Changes)
	if previous, _ := archive.ParseEntry(p.Previous); p.Earlier != nil && !previous.Time.Before(from) {
		if !g.log.Has(p.Previous) {
			damaged(&g.Damage, &archive.Damage{Object: p.Previous, Err: archive.ErrMissing})
		}
		g.noteBases(p.Earlier)
	}
	if failed != nil {
		return failed
	}
	return bad
}

func (g *gatherer) noteBases(c *archive.Changes) {
	for _, l := range c.Lives {
		if t := g.trails[l.Key]; t != nil && t.isBegunBy(&l) && !l.Base.Mark.Time.Before(t.begins) {
			t.addBase(l.Base)
		}
	}
}
