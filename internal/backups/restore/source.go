// Package restore gets stores, or a whole cluster, out of a folder or a bucket that quorate backup --all has written.
package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/backups/archive"
	"github.com/quorate/quorate/internal/backups/rewind"
	"github.com/quorate/quorate/internal/base/english"
)

// Request says what is wanted of a backup.
type Request struct {
	archive.Reader
	Stores []string      // names and patterns
	Point  *rewind.Point // nil for the newest state
	Config bool          // also read users, followers, schemas and settings
	// Progress is called while the packs of a continuous backup are read. It may be nil.
	Progress func(done, of int)
}

func (r *Request) wants(store string) bool { return api.Grant{Stores: r.Stores}.Covers(store) }

// at returns the time of the point, or zero.
func (r *Request) at() time.Time {
	if r.Point == nil {
		return time.Time{}
	}
	return r.Point.Time
}

// Source is the part of a backup that a Request selects.
type Source struct {
	// Catalogue is the newest. It is nil for a folder that has none.
	Catalogue *archive.Catalogue
	Config    archive.Config
	// ConfigIsBehind is set if the backup could not read the Config as late as the stores.
	ConfigIsBehind bool
	// These were changed or removed after Config was read, which may be before the point. Schemas may be new too.
	OutdatedUsers, OutdatedSchemas []string

	Stores  []*Store // those that were written last come first
	LeftOut []LeftOut
	Damage  []Damage // as far as it is known before the stores are opened
	// Earliest is the earliest time for which a continuous backup has every store.
	Earliest time.Time
	// Expired is set if the point is older than the backup was to be kept for.
	Expired bool
	Others  []string // the catalogues of other clusters that have written to the folder

	request Request
	names   map[string][]*archive.Life
	spool   archive.Spool
	// hadSections has, for a damaged pack, the state that each of its sections continued, if that is known.
	hadSections map[string]map[archive.Key]int64
}

// LeftOut is a store that the backup has had, and that is not restored.
type LeftOut struct {
	Store  string    `json:"store"`
	Reason string    `json:"reason"`
	Time   time.Time `json:"time,omitzero"` // when it was erased, deleted or created
}

// Reasons why a store is left out.
const (
	Erased       = "erased"
	Deleted      = "deleted"
	CreatedLater = "created later"
	OtherCluster = "of another cluster"
	DeletedHere  = "deleted or erased here under that name (--stores NAME restores a deleted one)"
)

func (l *LeftOut) Error() string {
	switch stamp := rewind.Stamp(l.Time.Truncate(time.Second)); l.Reason {
	case Erased:
		return fmt.Sprintf("store %s was erased at %s, and no restore brings it back", l.Store, stamp)
	case Deleted:
		return fmt.Sprintf("store %s was deleted at %s; give --up-to with an earlier time", l.Store, stamp)
	case CreatedLater:
		return fmt.Sprintf("store %s has no backup from that early; it begins at %s", l.Store, stamp)
	}
	return fmt.Sprintf("store %s is left out: it is %s", l.Store, l.Reason)
}

// Damage is an object that is missing or damaged, and what that costs.
type Damage struct {
	Object string   `json:"object"`
	Reason string   `json:"reason"`
	Stores []string `json:"stores,omitempty"` // those that lack writes or are not restored; config stands for the users
	// Unknown is set if it may have had writes of any store. The recovery point is then from before it.
	Unknown bool `json:"unknown,omitempty"`
}

// Store is a store that a Source has, or should have.
type Store struct {
	Name    string
	written time.Time
	open    func(context.Context, *Opened) error
}

// Opened is a store's state at the point, in files that were checked.
type Opened struct {
	Backup  *client.Backup
	Rewound *rewind.Report // nil without a point
	Erased  []api.Erasure  // those that later objects know of
	// ErasedBy is a time by which every erasure is in Erased. It is zero without a catalogue.
	ErasedBy time.Time
	// Covered is a time by which the state has every acknowledged write.
	Covered time.Time
	// Short is set if the backup has had a later state, which is lost.
	Short *archive.Damage
	// Newer is set if the files are newer than the catalogue, as after an interrupted run or one of 0.4.0.
	Newer    bool
	Warnings []string

	closers []func()
}

// Open returns the store, which the caller must close. The error is a *LeftOut if the store turns out to be left out.
func (s *Store) Open(ctx context.Context) (*Opened, error) {
	o := new(Opened)
	if err := s.open(ctx, o); err != nil {
		o.Close()
		return nil, err
	}
	return o, nil
}

// Close frees the files.
func (o *Opened) Close() {
	for _, close := range slices.Backward(o.closers) {
		close()
	}
}

// Open reads the catalogue, and what is needed of a continuous backup's packs.
func Open(ctx context.Context, r Request) (*Source, error) {
	log, err := r.ListLog(ctx)
	if err != nil {
		return nil, err
	}
	s := &Source{request: r}
	if len(log.Entries) > 0 {
		err = s.openLog(ctx, log)
	} else {
		err = s.openFolders(ctx)
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	slices.SortFunc(s.Stores, func(a, b *Store) int {
		return cmp.Or(b.written.Compare(a.written), cmp.Compare(a.Name, b.Name))
	})
	slices.SortFunc(s.LeftOut, func(a, b LeftOut) int { return cmp.Compare(a.Store, b.Store) })
	return s, nil
}

// Close frees the sections that Open has downloaded.
func (s *Source) Close() { s.spool.Close() }

// lifeOf returns the store of the name that existed at the point, or else why there is none. Both are nil if the
// catalogue does not know the name.
func (s *Source) lifeOf(name string) (*archive.Life, *LeftOut) {
	var why *LeftOut
	for _, l := range s.names[name] {
		switch at := s.request.at(); {
		case l.Erased.IsZero() && l.ExistsAt(at):
			return l, nil
		case why != nil && !at.IsZero() && l.Created.After(at):
		case !l.Erased.IsZero():
			why = &LeftOut{name, Erased, l.Erased}
		case !at.IsZero() && l.Created.After(at):
			why = &LeftOut{name, CreatedLater, l.Created}
		default:
			why = &LeftOut{name, Deleted, l.Deleted}
		}
	}
	return nil, why
}

// addErasures adds the erasures of the store, and of later stores of its name, which may be restored from it.
func (s *Source) addErasures(o *Opened, key archive.Key) {
	o.ErasedBy = s.Catalogue.CoverOf(key.Store)
	for _, l := range s.names[key.Store] {
		if l.Incarnation < key.Incarnation {
			continue
		}
		if o.Erased = append(o.Erased, l.Erasures...); l.Key != key && len(l.Erasures) > 0 {
			o.Warnings = append(o.Warnings, fmt.Sprintf("a later store of this name has erased %s; "+
				"streams of the same names are erased in this one too", english.Count(len(l.Erasures), "stream")))
		}
		if !l.Deleted.IsZero() && (l.Partial || !l.Settled) {
			o.Warnings = append(o.Warnings, fmt.Sprintf("streams that were erased just before the store was deleted, "+
				"at %s, may be back; erase them again", rewind.Stamp(l.Deleted.Truncate(time.Second))))
		}
	}
	o.warnOfUndone(s.Catalogue.Lives[key])
}

// warnOfUndone says what a restore of the store's newest state may lack, if the cluster has gone back in time.
func (o *Opened) warnOfUndone(l *archive.Life) {
	moment := o.Backup.Files.Last().Moment
	if moment.Before(l.Tip.Time) {
		return
	}
	if l.Renew && !l.Broken {
		o.Warnings = append(o.Warnings, "its full backup was still due; if the cluster had just gone back in time, "+
			"streams may be missing whose delete that undid")
	}
	if len(l.Erasures) == 0 {
		return
	}
	own, _ := o.Backup.Files.Erasures() // the files have been checked
	undone := slices.DeleteFunc((&archive.Life{Erasures: own}).AddErasures(l.Erasures),
		func(e api.Erasure) bool { return e.Time.After(moment) })
	if len(undone) > 0 {
		o.Warnings = append(o.Warnings, fmt.Sprintf("warning: the cluster went back in time and forgot %s; "+
			"those streams are erased again, with their later events", english.Count(len(undone), "erasure")))
	}
}

// rewind takes o.Backup back to the point. existed says that the store is known to have existed then.
func (s *Source) rewind(o *Opened, existed bool) error {
	point := s.request.Point
	if point == nil {
		return nil
	}
	cut, report, err := rewind.To(o.Backup, *point)
	if errors.Is(err, rewind.ErrNoEvent) && existed {
		report = &rewind.Report{Time: point.Time, After: o.Backup.Files[0].Moment}
		cut, err = o.Backup.Cut(0, func(func(api.BackupKey, error) bool) {})
	}
	if err != nil {
		return err
	}
	if report.After.IsZero() && !point.Time.IsZero() && o.Covered.After(report.Before) { // it has not changed since
		report.Before = earliest(o.Covered, point.Time)
	}
	o.Backup, o.Rewound = cut, report
	if !point.Time.IsZero() && (!report.After.IsZero() || o.Covered.After(point.Time)) {
		o.Covered = point.Time
	}
	return nil
}

func earliest(times ...time.Time) time.Time { return slices.MinFunc(times, time.Time.Compare) }
func latest(times ...time.Time) time.Time   { return slices.MaxFunc(times, time.Time.Compare) }

// damaged returns the entry for the object, which it adds if necessary.
func damaged(list *[]Damage, bad *archive.Damage) *Damage {
	i := slices.IndexFunc(*list, func(d Damage) bool { return d.Object == bad.Object })
	if i < 0 {
		i, *list = len(*list), append(*list, Damage{Object: bad.Object, Reason: bad.Err.Error()})
	}
	return &(*list)[i]
}

// unavailable is an error of the bucket or of this machine. Unlike damage, it may pass.
type unavailable struct{ error }

func (u unavailable) Unwrap() error { return u.error }

// downloaded marks the error of a download as unavailable, unless it is damage.
func downloaded(err error) error {
	if err == nil || errors.As(err, new(*archive.Damage)) {
		return err
	}
	return unavailable{err}
}
