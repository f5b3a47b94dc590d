package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/backups/archive"
	"github.com/quorate/quorate/internal/backups/bucket"
	"github.com/quorate/quorate/internal/base/english"
)

// storeWorkers is how many stores are restored at once.
const storeWorkers = 16

// Cluster restores all of a Source. Every step may be repeated, and none changes what the cluster has already.
type Cluster struct {
	Source *Source
	// Client is nil if the stores are only checked.
	Client   *client.Client
	Timeout  time.Duration // of a request about the configuration
	NoVerify bool
	// Progress is called after each store, and Warn with what the user should know. No two calls overlap.
	Progress func(*Result)
	Warn     func(format string, args ...any)
	// IsShutOut reports whether the cluster has closed the client's connection for lack of a user. It may be nil.
	IsShutOut func() bool

	target        target
	mu            sync.Mutex // guards what follows
	result        Result
	warnedOfNewer bool
}

// Result is what a restore has done, or would do.
type Result struct {
	Cluster string `json:"cluster,omitempty"` // the id of the cluster that was backed up
	Stores  int    `json:"stores"`            // that the backup should have
	// Restored counts the stores that are complete, of which Before were so already.
	Restored int    `json:"restored"`
	Before   int    `json:"restored_before"`
	Events   uint64 `json:"events"`

	Users     int       `json:"users"`
	Followers int       `json:"followers"`
	Schemas   int       `json:"schemas"`
	UsersOf   time.Time `json:"users_of,omitzero"` // zero if the backup has no users or settings

	// RecoveryPoint is a time by which every acknowledged write is restored, except in the stores of Behind and Failed.
	RecoveryPoint time.Time            `json:"recovery_point,omitzero"`
	Behind        map[string]time.Time `json:"behind,omitempty"`
	Inexact       []string             `json:"inexact,omitempty"` // stores with changes that may precede the point
	LeftOut       []LeftOut            `json:"left_out,omitempty"`
	Failed        []Failure            `json:"failed,omitempty"`
	Damage        []Damage             `json:"damage,omitempty"`
}

// Failure is a store, a user or a schema that is not restored.
type Failure struct {
	Store  string `json:"store,omitempty"`
	User   string `json:"user,omitempty"`
	Schema string `json:"schema,omitempty"`
	Reason string `json:"reason"`
}

// Run restores the settings, the stores, and last the users, so that no program writes to half a cluster. It returns an
// error if it has stopped for a reason that may pass. Stores that cannot be restored are in the result.
func (c *Cluster) Run(ctx context.Context) (*Result, error) {
	s, r := c.Source, &c.result
	*r = Result{
		Stores: len(s.Stores), LeftOut: slices.Clone(s.LeftOut), Damage: slices.Clone(s.Damage), UsersOf: s.Config.Time,
		Users: len(s.Config.Users), Followers: len(s.Config.Followers), Schemas: len(s.Config.Schemas),
		Behind: make(map[string]time.Time),
	}
	if s.Catalogue != nil {
		r.Cluster, r.RecoveryPoint = s.Catalogue.Cluster, s.Catalogue.Point
		if at := s.request.at(); !at.IsZero() {
			r.RecoveryPoint = earliest(r.RecoveryPoint, at)
		}
	}
	steps := []func(context.Context) error{c.restoreStores}
	if c.Client != nil {
		steps = []func(context.Context) error{
			c.inspect, c.restoreSettings, c.restoreSchemas, c.restoreAwaited, c.restoreEnded, c.restoreStores,
			c.restoreFollowers, c.finish, c.restoreUsers,
		}
	}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return r, err
		}
	}
	r.sort()
	return r, nil
}

func (r *Result) sort() {
	slices.Sort(r.Inexact)
	slices.SortFunc(r.LeftOut, func(a, b LeftOut) int { return cmp.Compare(a.Store, b.Store) })
	slices.SortFunc(r.Failed, func(a, b Failure) int {
		return cmp.Or(cmp.Compare(a.Schema, b.Schema), cmp.Compare(a.User, b.User), cmp.Compare(a.Store, b.Store))
	})
	slices.SortFunc(r.Damage, func(a, b Damage) int { return cmp.Compare(a.Object, b.Object) })
	for _, d := range r.Damage {
		slices.Sort(d.Stores)
	}
}

// Err returns an error unless everything is restored from sound objects.
func (r *Result) Err() error {
	switch {
	case len(r.Failed) > 0:
		return fmt.Errorf("%d of the stores, users and schemas cannot be restored", len(r.Failed))
	case len(r.Damage) > 0:
		return fmt.Errorf("the backup has %s", english.Count(len(r.Damage), "damaged or missing object"))
	}
	return nil
}

// restoreStores lets a few stores fail for reasons that may pass, before it gives up on the others.
func (c *Cluster) restoreStores(ctx context.Context) error {
	var passing []error
	err := bucket.Each(ctx, c.Source.Stores, storeWorkers, func(s *Store) error {
		o, before, err := c.restoreStore(ctx, s)
		c.mu.Lock()
		defer c.mu.Unlock()
		switch {
		case err == nil:
			c.noteRestored(s.Name, o, before)
		case !mayPass(err):
			c.noteFailed(s.Name, err)
		default:
			if passing = append(passing, fmt.Errorf("store %s: %w", s.Name, err)); len(passing) >= storeWorkers {
				return passing[0]
			}
			c.Warn("%v", passing[len(passing)-1])
		}
		c.Progress(&c.result)
		return nil
	})
	if err == nil && len(passing) > 0 {
		err = fmt.Errorf("%s failed, so the users are not restored yet; to do without those, give --stores",
			english.Count(len(passing), "store"))
	}
	return err
}

// mayPass reports whether the error is one of the cluster, the bucket or this machine, and not of a store's backup.
func mayPass(err error) bool {
	if refusal, ok := errors.AsType[*api.Error](err); ok {
		return !errors.Is(refusal, api.ErrStoreNotEmpty) && !errors.Is(refusal, api.ErrRestoreRefused)
	}
	return errors.As(err, new(unavailable)) || errors.As(err, new(archive.SpoolError)) ||
		errors.Is(err, context.Canceled)
}

func (c *Cluster) restoreStore(ctx context.Context, s *Store) (_ *Opened, before bool, _ error) {
	o, err := s.Open(ctx)
	if err != nil {
		return nil, false, err
	}
	defer o.Close()
	if c.Client == nil {
		return o, false, nil
	}
	if err := c.target.admit(ctx, o, slices.Contains(c.Source.request.Stores, s.Name)); err != nil {
		return nil, false, err
	}
	forgetful := c.target.mayHaveForgotten(&o.Backup.Header)
	err = c.Client.Restore(ctx, s.Name, o.Backup, client.RestoreOptions{
		NoVerify: c.NoVerify, Erased: o.Erased, WholeCluster: true, RestoredBefore: func() { before = true },
		Restart: slices.Concat(forgetful, c.target.restartedIn(s.Name)),
		Subscriptions: func(restarted, kept []string) {
			for _, name := range restarted {
				o.Warnings = append(o.Warnings, "consumer "+name+" begins again at the first event")
			}
			for _, name := range kept {
				if !before && slices.Contains(forgetful, name) {
					o.Warnings = append(o.Warnings, "warning: consumer "+name+" may have been told to forget the "+
						"store, and keeps its position; recreate its subscription to have it read all events")
				}
			}
		},
		OptionDropped: func(option string, _ *api.Error) {
			o.Warnings = append(o.Warnings, "it is created without --"+option+", which does not fit this cluster")
		},
	})
	if err == nil && before {
		err = c.target.compareErasures(ctx, o)
	}
	if errors.Is(err, api.ErrRestoring) {
		err = api.ErrRestoring.With("an earlier run has left it half restored from another state of the backup; "+
			"delete it, and restore it with --stores %s", s.Name)
	} else if err != nil && !errors.As(err, new(*api.Error)) {
		err = unavailable{err}
	}
	return o, before, err
}

func (c *Cluster) noteRestored(store string, o *Opened, before bool) {
	r := &c.result
	r.Restored, r.Events = r.Restored+1, r.Events+o.Backup.Summary.Events
	if before {
		r.Before++
	}
	for _, warning := range o.Warnings {
		c.Warn("store %s: %s", store, warning)
	}
	if o.Newer && !c.warnedOfNewer {
		c.warnedOfNewer = true
		c.Warn("warning: store %s has newer files than the catalogue, as after a run of 0.4.0; "+
			"stores that were deleted or erased since the recovery point come back", store)
	}
	if o.Short != nil {
		d := damaged(&r.Damage, o.Short)
		d.Stores = append(d.Stores, store)
	}
	if o.Rewound != nil && !o.Rewound.IsExact() {
		r.Inexact = append(r.Inexact, store)
	}
	if c.Source.Catalogue == nil {
		r.RecoveryPoint = earliest(cmp.Or(r.RecoveryPoint, o.Covered), o.Covered)
	} else if o.Covered.Before(r.RecoveryPoint) {
		r.Behind[store] = o.Covered
	}
}

func (c *Cluster) noteFailed(store string, err error) {
	r := &c.result
	if why, ok := errors.AsType[*LeftOut](err); ok {
		r.Stores, r.LeftOut = r.Stores-1, append(r.LeftOut, *why)
		return
	}
	r.Failed = append(r.Failed, Failure{Store: store, Reason: err.Error()})
	if bad, ok := errors.AsType[*archive.Damage](err); ok {
		d := damaged(&r.Damage, bad)
		d.Stores = append(d.Stores, store)
	}
}
