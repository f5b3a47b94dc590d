package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/backups/archive"
	"github.com/quorate/quorate/internal/backups/bucket"
	"github.com/quorate/quorate/internal/base/english"
)

// This file restores what a cluster has beside its stores.

// target is what the cluster had when the restore began.
type target struct {
	survey   *archive.Survey
	names    map[string][]*archive.Life
	settings api.CataloguedSettings
	// These have nil for what was removed.
	users     map[string]*api.UserPutRequest
	followers map[string]*api.FollowerRecord
	schemas   map[string]*api.SchemaPutRequest

	restarted []api.Follower // the backup's consumers that were retired or started over here
	again     bool           // an earlier run has finished
}

// mayHaveForgotten returns the consumers that may have been told here of the erasure of the store's predecessor. That
// is held back only until a run finishes, with or without the store.
func (t *target) mayHaveForgotten(h *client.BackupHeader) []string {
	if !t.again || !slices.ContainsFunc(t.names[h.Store], func(l *archive.Life) bool { return !l.Erased.IsZero() }) {
		return nil
	}
	names := slices.Clone(h.Followers)
	for _, f := range t.followers { // one may have begun to follow erasures since the backup
		if f != nil && f.Dropped && !f.View && api.MatchStore(f.Stores, h.Store) {
			names = append(names, f.Name)
		}
	}
	return names
}

// restartedIn returns the names of the consumers whose positions in a store's backup are void.
func (t *target) restartedIn(store string) (names []string) {
	for i := range t.restarted {
		if f := &t.restarted[i]; f.Reaches(store) {
			names = append(names, f.Name)
		}
	}
	return names
}

// admit keeps a restore from bringing back a store that was erased or deleted here, or a stream that was erased here.
// It returns a *LeftOut for such a store. If that is asked for by name, a deleted one is admitted, and an erased one
// fails.
func (t *target) admit(ctx context.Context, o *Opened, byName bool) error {
	h := &o.Backup.Header
	for _, l := range t.names[h.Store] {
		// A record that restoreEnded has written has one time, and was never a store here. A store that was created
		// here in order to erase it may have any incarnation.
		wasHere := l.Deleted.After(l.Created)
		isErased := (l.Incarnation >= h.Incarnation || wasHere) && !l.Erased.IsZero()
		isDeleted := l.Incarnation > h.Incarnation && wasHere
		switch {
		case isErased && byName && !t.has(h.Store):
			return errors.New("a store of that name was erased in this cluster; if it was not this tenant's, " +
				"restore the store by itself, with quorate restore STORE SOURCE")
		case isErased || isDeleted && !byName:
			return &LeftOut{Store: h.Store, Reason: DeletedHere}
		case !wasHere:
			continue
		}
		erasures, err := t.survey.ReadErasures(ctx, l.Key, 0, true)
		if n := len(erasures.List); n > 0 {
			o.Warnings = append(o.Warnings, fmt.Sprintf("a deleted store of this name has erased %s in this cluster; "+
				"streams of the same names are erased in this one too", english.Count(n, "stream")))
		}
		if o.Erased = append(o.Erased, erasures.List...); err != nil {
			o.Warnings = append(o.Warnings, "streams that were erased in this cluster may be back: "+err.Error())
		}
	}
	if !t.has(h.Store) {
		return nil
	}
	record, err := within(ctx, t.survey.Timeout, t.survey.Client.StoreRecord, h.Store)
	if err != nil {
		return unavailable{err}
	} else if len(record.SameAs) == 0 {
		return fmt.Errorf("this cluster has another store of that name; delete it and give --stores %s, "+
			"or restore the backup's under another name with --from", h.Store)
	}
	if record.Options != h.Options {
		o.Warnings = append(o.Warnings, "it keeps the options that it has here, which differ from the backup's")
	}
	return nil
}

// compareErasures warns of erasures that the backup has learnt of since an earlier run restored the store.
func (t *target) compareErasures(ctx context.Context, o *Opened) error {
	lives := t.names[o.Backup.Header.Store]
	if len(o.Erased) == 0 || len(lives) == 0 {
		return nil
	}
	has, err := t.survey.ReadErasures(ctx, lives[len(lives)-1].Key, 0, false)
	if n := len((&archive.Life{Erasures: has.List}).AddErasures(o.Erased)); err == nil && n > 0 {
		o.Warnings = append(o.Warnings, fmt.Sprintf("warning: %s erased in the old cluster after an earlier run, "+
			"and not in this one; erase them here too", english.Were(n, "stream")))
	}
	return err
}

// has reports whether a store of the name exists.
func (t *target) has(store string) bool {
	return slices.ContainsFunc(t.names[store], func(l *archive.Life) bool { return l.Deleted.IsZero() })
}

// within runs a request about the configuration.
func within[Q, A any](
	ctx context.Context, limit time.Duration, send func(context.Context, Q) (A, error), q Q,
) (A, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return send(ctx, q)
}

// Reachable returns an error unless the user may restore a whole cluster through the client.
func Reachable(ctx context.Context, cl *client.Client) error {
	_, err := cl.RestoreConfig(ctx, api.ConfigRestoreRequest{})
	if errors.Is(err, api.ErrForbidden) {
		return api.ErrForbidden.With("restoring a whole cluster needs the role cluster-admin, or the key of --admin")
	}
	return err
}

// inspect refuses a cluster that is in use for something else.
func (c *Cluster) inspect(ctx context.Context) error {
	s, t, survey := c.Source, &c.target, &archive.Survey{Client: c.Client, Timeout: c.Timeout}
	now, err := survey.Begin(ctx)
	if err != nil {
		return err
	}
	has := archive.NewCatalogue(survey.Who.Cluster)
	if _, _, err := survey.Update(ctx, has, now); err != nil {
		return err
	}
	const byItself = "restore a single store with quorate restore STORE SOURCE"
	if t.survey, t.names = survey, has.ByName(); s.Catalogue != nil && s.Catalogue.Cluster == has.Cluster {
		return errors.New("this is the cluster that was backed up, and --all needs a new one; " + byItself)
	}
	origin := api.ConfigRestoreRequest{Origin: cmp.Or(c.result.Cluster, "unknown"), Reserved: s.reserved()}
	begun, err := within(ctx, c.Timeout, c.Client.RestoreConfig, origin)
	if errors.Is(err, api.ErrStoreNotEmpty) {
		refusal, _ := errors.AsType[*api.Error](err)
		return fmt.Errorf("%s, and --all needs an empty one; check --server, or %s", refusal.Description, byItself)
	} else if err != nil {
		return err
	}
	t.again = begun.Again
	for _, l := range s.LeftOut {
		if t.has(l.Store) {
			c.Warn("warning: store %s is left out as %s, but this cluster has one of that name; "+
				"if an earlier run has restored it, remove it", l.Store, l.Reason)
		} else if lives := t.names[l.Store]; l.Reason == Erased && lives != nil && lives[len(lives)-1].Erased.IsZero() {
			c.Warn("warning: store %s is erased in the backup, but only deleted here; "+
				"run quorate store erase --deleted %[1]s", l.Store)
		} else if lives == nil && slices.ContainsFunc(s.names[l.Store], s.hasErasedLater) {
			c.Warn("warning: store %s is left out, so its followers are not told of its erased streams; "+
				"to have them forget all of it, run quorate store erase --deleted %[1]s", l.Store)
		}
	}
	t.users, t.followers = make(map[string]*api.UserPutRequest), make(map[string]*api.FollowerRecord)
	t.schemas = make(map[string]*api.SchemaPutRequest)
	for page := new(api.CatalogueResponse); !page.End; {
		if page, err = within(ctx, c.Timeout, c.Client.Catalogue, api.CatalogueRequest{After: page.Next}); err != nil {
			return err
		}
		for _, u := range page.Users {
			t.users[u.Name] = u.Record
		}
		for _, f := range page.Followers {
			t.followers[f.ID] = f.Record
			if was := s.Config.Followers[f.ID]; f.Restarted && was != nil && !was.View {
				t.restarted = append(t.restarted,
					api.Follower{Name: was.Name, FollowerSpec: was.FollowerSpec, Reach: was.Reach})
			}
		}
		for _, s := range page.Schemas {
			t.schemas[s.Name] = s.Record
		}
		t.settings = page.Settings
	}
	if s.Config.Settings.Required && !t.settings.Required {
		c.Warn("this cluster admits clients without a user until the restore ends; " +
			"one that is formed with --admin does not")
	}
	return nil
}

// reserved returns an incarnation above those that the backup's cluster has given out, also since the backup. Followers
// of erasures rely on that order. There is room for a few restores of single stores, each of which leaps. The number is
// random, so that two clusters from one backup differ.
func (s *Source) reserved() uint64 {
	const leap = 1 << 21 // the largest of client.Restore
	var highest uint64
	for _, lives := range s.names {
		if last := lives[len(lives)-1].Incarnation; last < 1<<50 { // same_as allows more than can be reserved
			highest = max(highest, last)
		}
	}
	return highest + 4*leap + rand.Uint64N(leap)
}

// hasErasedLater reports whether the store was created after the point, and has erased streams.
func (s *Source) hasErasedLater(l *archive.Life) bool {
	at := s.request.at()
	return !at.IsZero() && l.Created.After(at) && l.Erased.IsZero() && len(l.Erasures) > 0
}

// restoreSettings sets those that are still at their defaults.
func (c *Cluster) restoreSettings(ctx context.Context) error {
	want, has := c.Source.Config.Settings, c.target.settings
	var changes []api.ClusterSetRequest
	if want.Replicas > 0 && has.Replicas == 0 {
		changes = append(changes, api.ClusterSetRequest{Replicas: want.Replicas})
	}
	if want.Balance != "" && has.Balance == "" {
		changes = append(changes, api.ClusterSetRequest{Balance: want.Balance})
	}
	if want.BalanceAfterMS > 0 && has.BalanceAfterMS == 0 {
		changes = append(changes, api.ClusterSetRequest{BalanceAfterMS: want.BalanceAfterMS})
	}
	if len(want.Thresholds) > 0 && len(has.Thresholds) == 0 {
		changes = append(changes, api.ClusterSetRequest{Thresholds: want.Thresholds})
	}
	for _, change := range changes {
		if _, err := within(ctx, c.Timeout, c.Client.SetCluster, change); errors.Is(err, api.ErrBadRequest) {
			refusal, _ := errors.AsType[*api.Error](err)
			c.Warn("a setting does not fit this cluster, and keeps its default: %s", refusal.Description)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// restoreSchemas comes before the stores, so that none accepts an append unchecked.
func (c *Cluster) restoreSchemas(ctx context.Context) error {
	for _, name := range differing(c.target.schemas, c.Source.Config.Schemas) {
		if _, known := c.target.schemas[name]; known && !c.Source.Config.Time.IsZero() {
			c.Warn("schema %s stays as this cluster has it, which differs from the backup", name)
			if c.Source.Config.Schemas[name] != nil {
				c.result.Schemas--
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(c.Source.Config.Schemas)) {
		r := *c.Source.Config.Schemas[name]
		if _, known := c.target.schemas[name]; known {
			continue
		}
		r.Force = true // the schema of one store need not be compatible with that of its pattern
		_, err := within(ctx, c.Timeout, func(ctx context.Context, r api.SchemaPutRequest) (*api.SchemaResponse,
			error) {
			return c.Client.PutSchema(ctx, name, r)
		}, r)
		if refusal, _ := errors.AsType[*api.Error](err); refusal != nil && !refusal.Retryable() {
			c.result.Failed = append(c.result.Failed, Failure{Schema: name, Reason: refusal.Description})
			c.result.Schemas--
		} else if err != nil {
			return fmt.Errorf("schema %s: %w", name, err)
		}
	}
	return nil
}

// restoreEnded records the stores that were deleted or erased, so that followers learn of them, and proofs remain.
// Those that were created after the point count as deleted, so that they can be erased.
func (c *Cluster) restoreEnded(ctx context.Context) error {
	s := c.Source
	var all []api.EndedStore
	for _, name := range slices.Sorted(maps.Keys(s.names)) {
		if !s.request.wants(name) || c.target.names[name] != nil {
			continue
		}
		e := api.EndedStore{Store: name}
		live, _ := s.lifeOf(name)
		for _, l := range s.names[name] {
			if !l.Erased.IsZero() {
				e.Erased, e.ErasedAt = l.Incarnation, l.Erased
			}
			// A store that exists may continue a deleted one, whose incarnation its clients still know.
			if !l.Erased.IsZero() || live == nil {
				e.Incarnation, e.Time = l.Incarnation, cmp.Or(l.Deleted, l.Created)
			}
		}
		if e.Incarnation > 0 {
			all = append(all, e)
		}
	}
	for some := range slices.Chunk(all, api.MaxStoreChanges/4) {
		if _, err := within(ctx, c.Timeout, c.Client.RestoreConfig, api.ConfigRestoreRequest{Ended: some}); err != nil {
			return fmt.Errorf("record the deleted and erased stores: %w", err)
		}
	}
	return nil
}

// restoreAwaited makes the proofs of erased stores wait for those stores' own followers again. It precedes
// restoreEnded, at whose events a backup of this cluster reads them.
func (c *Cluster) restoreAwaited(ctx context.Context) error {
	for _, store := range slices.Sorted(maps.Keys(c.Source.Config.Awaited)) {
		if !c.Source.request.wants(store) {
			continue
		}
		r := api.ConfigRestoreRequest{Awaited: []api.AwaitedFollowers{*c.Source.Config.Awaited[store]}}
		if _, err := within(ctx, c.Timeout, c.Client.RestoreConfig, r); err != nil {
			return fmt.Errorf("record the followers of the erased store %s: %w", store, err)
		}
	}
	return nil
}

func (c *Cluster) restoreFollowers(ctx context.Context) error {
	var all []api.FollowerRecord
	for _, id := range slices.Sorted(maps.Keys(c.Source.Config.Followers)) {
		if has, known := c.target.followers[id]; has != nil || !known {
			all = append(all, *c.Source.Config.Followers[id])
		}
	}
	for some := range slices.Chunk(all, api.MaxStoreChanges/4) {
		if _, err := within(ctx, c.Timeout, c.Client.RestoreConfig,
			api.ConfigRestoreRequest{Followers: some}); err != nil {
			return fmt.Errorf("register the followers of patterns: %w", err)
		}
	}
	return nil
}

// finish precedes restoreUsers, which may shut this client out.
func (c *Cluster) finish(ctx context.Context) error {
	_, err := within(ctx, c.Timeout, c.Client.RestoreConfig, api.ConfigRestoreRequest{Finished: true})
	return err
}

func (c *Cluster) restoreUsers(ctx context.Context) error {
	config := &c.Source.Config
	err := bucket.Each(ctx, slices.Sorted(maps.Keys(config.Users)), storeWorkers, func(name string) error {
		has, known := c.target.users[name]
		var err error
		if !known {
			_, err = within(ctx, c.Timeout, func(ctx context.Context, r api.UserPutRequest) (*api.UserResponse, error) {
				return c.Client.PutUser(ctx, name, r)
			}, *config.Users[name])
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		if known && !reflect.DeepEqual(has, config.Users[name]) {
			c.Warn("user %s stays as this cluster has it, which differs from the backup", name)
		}
		if refusal, _ := errors.AsType[*api.Error](err); errors.Is(err, api.ErrBadRequest) {
			c.result.Failed, err = append(c.result.Failed, Failure{User: name, Reason: refusal.Description}), nil
			c.result.Users--
		}
		return err
	})
	if err != nil || config.Time.IsZero() {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(c.target.users)) {
		if c.target.users[name] != nil && config.Users[name] == nil {
			c.Warn("user %s stays in this cluster, although the backup does not have it", name)
		}
	}
	want, has := config.Settings, c.target.settings
	if (has.Required || !want.Required) && (want.NameUsers || !has.NameUsers) {
		return nil
	}
	// A restore never lets in more clients than the cluster did.
	_, err = within(ctx, c.Timeout, c.Client.SetAuth,
		api.AuthRequest{Required: new(want.Required || has.Required), NameUsers: &want.NameUsers})
	if errors.Is(err, api.ErrBadRequest) {
		return errors.New("everything is restored, but THE CLUSTER ADMITS CLIENTS WITHOUT A USER, " +
			"since the backup has no cluster admin; restart the nodes with --admin, and run quorate auth require")
	} else if c.target.survey.Who.User == "" && c.IsShutOut != nil && c.IsShutOut() { // so it has taken effect
		return nil
	}
	return err
}
