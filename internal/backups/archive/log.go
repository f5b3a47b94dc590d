package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sort"
	"time"

	"github.com/quorate/quorate/internal/backups/bucket"
)

// Log is the packs and catalogues of a bucket.
type Log struct {
	Reader
	Entries []Entry // oldest first
}

// Workers is how many objects of a log are read at once.
const Workers = 16

// ListLog lists the log, which is empty unless the bucket has a continuous backup.
func (r Reader) ListLog(ctx context.Context) (*Log, error) {
	sizes := make(map[string]int64)
	for o, err := range r.Bucket.List(ctx, LogFolder) {
		if err != nil {
			return nil, err
		}
		sizes[o.Name] = o.Size
	}
	return r.LogOf(sizes), nil
}

// LogOf returns the log among the objects, whose sizes are given by name.
func (r Reader) LogOf(sizes map[string]int64) *Log {
	l := &Log{Reader: r}
	for name, size := range sizes {
		if e, ok := ParseEntry(name); ok {
			e.Size = size
			l.Entries = append(l.Entries, e)
		}
	}
	slices.SortFunc(l.Entries, func(a, b Entry) int { return cmp.Compare(a.Name, b.Name) })
	return l
}

// UpTo returns the entries that are not later than the time.
func (l *Log) UpTo(at time.Time) []Entry {
	return l.Entries[:sort.Search(len(l.Entries), func(i int) bool { return l.Entries[i].Time.After(at) })]
}

// Has reports whether the log has the object.
func (l *Log) Has(name string) bool {
	_, found := slices.BinarySearchFunc(l.Entries, name, func(e Entry, name string) int {
		return cmp.Compare(e.Name, name)
	})
	return found
}

// State is the catalogue as of one object of the log.
type State struct {
	*Catalogue
	From       Entry     // the catalogue that it begins with
	Last       Entry     // the last object that could be read
	Changes    Changes   // those of Last, unless that is a catalogue
	Configs    []string  // the objects that make up its Config, in order
	Configured time.Time // see Index
	KeepFor    time.Duration
	Sizes      map[string]int64 // of the objects that it needs, apart from Last
	Damage     []*Damage        // the objects between that could not be read
	// Lost are those among Damage whose changes are unknown. Point is then from before the first of them.
	Lost []string
}

// ErrNoCatalogue means that the log has no sound catalogue from that early.
var ErrNoCatalogue = errors.New("there is no sound catalogue")

// StateAfter returns the state after the last of the entries, which begin with the log's first one. It follows that
// entry's writer, whose own objects add up to a whole catalogue.
func (l *Log) StateAfter(ctx context.Context, entries []Entry) (*State, error) {
	var damage []*Damage
	var chain []Entry // newest first
	for len(entries) > 0 {
		e := entries[len(entries)-1]
		entries = entries[:len(entries)-1]
		if n := len(chain); n > 0 && e.Writer != chain[n-1].Writer &&
			slices.ContainsFunc(entries, func(other Entry) bool { return other.Writer == chain[n-1].Writer }) {
			continue // another process ran at the same time
		}
		if chain = append(chain, e); !e.Whole {
			continue
		}
		x, err := l.Index(ctx, e)
		if bad, ok := errors.AsType[*Damage](err); ok {
			damage = append(damage, bad)
			continue
		} else if err != nil {
			return nil, err
		}
		s := &State{Catalogue: NewCatalogue(x.Cluster), From: e, Changes: Changes{Previous: x.Previous}}
		s.Sizes = make(map[string]int64)
		s.add(e, x)
		slices.Reverse(chain)
		return s, l.replay(ctx, s, chain[1:])
	}
	if len(damage) > 0 {
		return nil, fmt.Errorf("%w: %w", ErrNoCatalogue, damage[0])
	}
	return nil, ErrNoCatalogue
}

// Index reads the index of an object.
func (l *Log) Index(ctx context.Context, e Entry) (x *Index, err error) {
	err = l.ReadPack(ctx, e.Name, func(p *Pack) error {
		x = &p.Index
		return nil
	})
	return x, err
}

// replay adds the objects to the state.
func (l *Log) replay(ctx context.Context, s *State, entries []Entry) error {
	type read struct {
		Entry
		index  *Index
		damage *Damage
	}
	var unread []string // since s.Last
	for some := range slices.Chunk(entries, 2*Workers) {
		reads := make([]*read, len(some))
		for i, e := range some {
			reads[i] = &read{Entry: e}
		}
		if err := bucket.Each(ctx, reads, Workers, func(r *read) (err error) {
			if r.index, err = l.Index(ctx, r.Entry); errors.As(err, &r.damage) {
				return nil
			}
			return err
		}); err != nil {
			return err
		}
		for _, r := range reads {
			if r.damage != nil {
				s.Damage, unread = append(s.Damage, r.damage), append(unread, r.Name)
				continue
			}
			if r.index.Previous != s.Last.Name {
				s.bridge(r.index, unread)
			}
			s.Changes, unread = r.index.Changes, nil
			s.add(r.Entry, r.index)
		}
	}
	s.Lost = append(s.Lost, unread...)
	return nil
}

// bridge makes up for the objects between s.Last and the one with the index, as far as that repeats their changes.
func (s *State) bridge(x *Index, unread []string) {
	earlier := cmp.Or(x.Earlier, new(Changes))
	for _, name := range []string{earlier.Previous, x.Previous} {
		if name > s.Last.Name && !slices.Contains(unread, name) {
			s.Damage, unread = append(s.Damage, &Damage{name, ErrMissing}), append(unread, name)
		}
	}
	if earlier.Previous != s.Last.Name {
		s.Lost = append(s.Lost, slices.DeleteFunc(unread, func(name string) bool { return name == x.Previous })...)
	}
	previous, _ := ParseEntry(x.Previous)
	s.Apply(earlier, previous.Time)
	if !previous.Whole && earlier.hasConfig() {
		s.Configs = append(s.Configs, x.Previous)
	}
}

func (c *Changes) hasConfig() bool { return len(c.Sections) > 0 && c.Sections[0].Key == ConfigKey }

func (s *State) add(e Entry, x *Index) {
	point, behind := s.Point, s.Behind
	if s.follow(x, e.Time); len(s.Lost) > 0 {
		s.Point, s.Behind = point, behind
	} else {
		s.Configured = x.Configured
	}
	maps.Copy(s.Sizes, x.Log)
	if s.Last, s.KeepFor = e, time.Duration(x.KeepForMS)*time.Millisecond; x.hasConfig() {
		s.Configs = append(s.Configs, e.Name)
	}
}

func (c *Catalogue) follow(x *Index, at time.Time) {
	c.Stores, c.Point, c.Behind, c.Recipients = x.Stores, x.Point, x.Behind, x.Recipients
	c.Apply(&x.Changes, at)
}
