package configsvc

import (
	"context"
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/replica"
)

// Catalogue gives a backup the users, followers, schemas and settings, and takes records back from a restore.
type Catalogue struct{ s *Service }

// Read returns a page of the records that have changed. It ends before it exceeds the given bytes.
func (x Catalogue) Read(ctx context.Context, r api.CatalogueRequest, bytes int) (*api.CatalogueResponse, *api.Error) {
	s := x.s
	page, err := s.store.Load().ReadAll(ctx,
		api.ReadAllRequest{ReadOptions: r.ReadOptions, After: &r.After, Limit: scanPage})
	if err == nil && len(page.Events) == 0 {
		err = s.store.Load().Beyond(ctx, r.After)
	} else if err == nil {
		err = s.awaitPosition(ctx, page.Next)
	}
	if err != nil {
		return nil, err
	}
	users, roster := s.Users(), s.Roster()
	res := &api.CatalogueResponse{
		Type: api.TypeCatalogue, Next: max(r.After, page.Next), End: page.End,
		Users: []api.CataloguedUser{}, Followers: []api.CataloguedFollower{}, Schemas: []api.CataloguedSchema{},
		Settings: api.CataloguedSettings{
			ClusterSettings: roster.Settings, Replicas: roster.Replicas,
			Required: users.Required, NameUsers: users.NameUsers,
		},
	}
	seen, retired := make(map[string]bool), make(map[string]bool)
	for _, e := range page.Events {
		if e.Type == eventFollowerDeleted {
			retired[e.Stream] = true
		}
	}
	for i, e := range page.Events {
		if seen[e.Stream] || AboutAStore(e.Stream) && s.Eraser.Standing(e.Stream).Erasure.Position != e.Position {
			continue
		}
		seen[e.Stream] = true
		var more api.CatalogueResponse
		if AboutAStore(e.Stream) {
			a, err := s.Eraser.acks(e.Stream)
			if err != nil {
				return nil, err
			} else if len(a.Expected) == 0 {
				continue
			}
			more.Awaited = []api.AwaitedFollowers{{Store: e.Stream, Followers: a.Expected}}
		} else if name, ok := strings.CutPrefix(e.Stream, userStream); ok {
			more.Users = []api.CataloguedUser{{Name: name, Record: users.Named(name).catalogued()}}
		} else if id, ok := strings.CutPrefix(e.Stream, followerStream); ok {
			more.Followers = []api.CataloguedFollower{x.follower(id, retired[e.Stream])}
		} else if name, ok := strings.CutPrefix(e.Stream, schemaStream); ok {
			more.Schemas = []api.CataloguedSchema{{Name: name}}
			if v := s.Schemas.Table().Named(name); v != nil {
				more.Schemas[0].Record = &api.SchemaPutRequest{Stores: v.Stores, Schema: v.Schema, Warn: v.Warn}
			}
		}
		size, _ := api.Marshal(&more) // its parts were decoded from JSON
		if bytes -= len(size); bytes < settingsBytes && i > 0 {
			res.Next, res.End = e.Position-1, false
			break
		}
		res.Users, res.Followers = append(res.Users, more.Users...), append(res.Followers, more.Followers...)
		res.Schemas, res.Awaited = append(res.Schemas, more.Schemas...), append(res.Awaited, more.Awaited...)
	}
	return res, nil
}

// settingsBytes bounds the size of an api.CatalogueResponse without its lists.
const settingsBytes = 4 << 10

func (u *User) catalogued() *api.UserPutRequest {
	if u == nil {
		return nil
	}
	return &api.UserPutRequest{
		Keys: u.Keys, Tokens: u.Tokens, Certificates: u.Certificates, Grants: u.Grants, Signer: u.Signer,
	}
}

func (x Catalogue) follower(id string, wasRetired bool) api.CataloguedFollower {
	x.s.mu.Lock()
	defer x.s.mu.Unlock()
	f := api.CataloguedFollower{ID: id, Restarted: wasRetired}
	if r := x.s.state.followers[id]; r != nil {
		f.Record = &api.FollowerRecord{Name: r.Name, User: r.User, FollowerSpec: r.FollowerSpec, Reach: r.Reach}
		f.Restarted = wasRetired || !r.Restarted.IsZero()
	}
	return f
}

// Restore writes the records. This node must lead the config store.
func (x Catalogue) Restore(ctx context.Context, r api.ConfigRestoreRequest) (*api.ConfigRestoreResponse, *api.Error) {
	res := &api.ConfigRestoreResponse{Type: api.TypeConfigRestore}
	if err := x.s.Catchup(ctx, api.ReadOptions{}); err != nil {
		return nil, err
	}
	version, err := x.s.store.Load().LastVersion(originStream)
	if res.Again = version > 0; err != nil {
		return nil, api.AsError(err)
	}
	if r.Origin != "" {
		if err := x.begin(ctx, r.Origin, r.Reserved); err != nil {
			return nil, err
		}
	}
	for _, e := range r.Ended {
		if err := x.restoreEnded(e); errors.Is(err, api.ErrWrongVersion) {
			res.Skipped = append(res.Skipped, e.Store)
		} else if err != nil {
			return nil, err
		}
	}
	for _, w := range r.Awaited {
		if err := x.s.Eraser.expect(ctx, w.Store, w.Followers); err != nil {
			return nil, err
		}
	}
	for _, f := range r.Followers {
		if err := x.restoreFollower(ctx, f); err != nil {
			return nil, err
		}
	}
	if r.Finished {
		if err := x.setRestoring(false, api.NewEvent{Type: "RestoreFinished"}); err != nil {
			return nil, err
		}
	}
	return res, x.s.Catchup(ctx, api.ReadOptions{})
}

// originStream exists if the cluster was restored from a backup. Its events begin and end a restore in turn, and the
// data of the first is the id of that backup's cluster.
const originStream = backupStreams + "origin"

// originMetadata is that of the first event of originStream.
type originMetadata struct {
	Reserved uint64 `json:"reserved"` // see api.ConfigRestoreRequest
}

func (p *projection) applyOrigin(e api.Event) error {
	if p.position = e.Position; e.Version > 0 || len(e.Metadata) == 0 {
		return nil
	}
	return json.Unmarshal(e.Metadata, &p.origin)
}

// Reserved returns the highest incarnation that is left to the cluster from whose backup this one was restored, or 0.
func (x Catalogue) Reserved() uint64 {
	x.s.mu.Lock()
	defer x.s.mu.Unlock()
	return x.s.state.origin.Reserved
}

// Origin returns the id of the cluster from whose backup this one was restored, or "".
func (x Catalogue) Origin(ctx context.Context) (string, *api.Error) {
	if !x.IsRestored() {
		return "", nil
	}
	page, err := x.s.store.Load().ReadStream(ctx, originStream,
		api.ReadStreamRequest{Consistency: api.Local, Limit: 1})
	if err != nil || len(page.Events) == 0 {
		return "", err
	}
	return string(page.Events[0].DataBase64), nil
}

// IsRestored reports whether the cluster was restored from a backup, or that cannot be ruled out.
func (x Catalogue) IsRestored() bool {
	version, err := x.s.store.Load().LastVersion(originStream)
	return version >= 0 || err != nil
}

// IsRestoring reports whether a restore of the cluster is under way or was interrupted. The cluster may then lack
// followers, and the later store of an erased name.
func (x Catalogue) IsRestoring() bool {
	version, err := x.s.store.Load().LastVersion(originStream)
	return beginsRestore(version) || err != nil
}

// beginsRestore reports whether the version of originStream is that of a restore's beginning.
func beginsRestore(version int64) bool { return version >= 0 && version%2 == 0 }

// begin keeps a restore out of a cluster that is in use for something else.
func (x Catalogue) begin(ctx context.Context, origin string, reserved uint64) *api.Error {
	switch was, err := x.Origin(ctx); {
	case err != nil:
		return err
	case was != "" && was != origin:
		return api.ErrStoreNotEmpty.With("the cluster was restored from the backup of another cluster, %.64q", was)
	case was == "" && x.s.Count() > 0:
		return api.ErrStoreNotEmpty.With("the cluster has stores that are not from this backup")
	}
	metadata, _ := json.Marshal(originMetadata{reserved}) // it has only a number
	return x.setRestoring(true, api.NewEvent{Type: "RestoreBegun", DataBase64: []byte(origin), Metadata: metadata})
}

func (x Catalogue) setRestoring(restoring bool, e api.NewEvent) *api.Error {
	config := x.s.store.Load()
	version, err := config.LastVersion(originStream)
	if err != nil || restoring == beginsRestore(version) {
		return api.AsError(err)
	}
	_, refused := config.Append(&replica.Append{Stream: originStream, Expected: version, Events: []api.NewEvent{e}})
	return refused
}

// restoreEnded creates and deletes the store in one transaction, so that no node ever opens it.
func (x Catalogue) restoreEnded(e api.EndedStore) *api.Error {
	var lives []change
	if e.Erased > 0 {
		lives = append(lives, change{Incarnation: e.Erased, Erased: e.Erased})
	}
	if e.Incarnation > e.Erased {
		lives = append(lives, change{Incarnation: e.Incarnation})
	}
	a := &replica.Append{Stream: e.Store, Expected: api.ExpectNoStream}
	for _, deleted := range lives {
		at := &e.Time
		if deleted.Erased > 0 {
			at = &e.ErasedAt
		}
		add := func(typ string, c change) {
			c.More = 2*len(lives) - 1 - len(a.Events)
			data, _ := json.Marshal(c) // it has only numbers
			a.Events = append(a.Events, api.NewEvent{Type: typ, Data: data, Time: at})
		}
		add(eventCreated, change{Incarnation: deleted.Incarnation})
		add(eventDeleted, deleted)
	}
	_, err := x.s.store.Load().Append(a)
	return err
}

// restoreFollower registers a follower that owes every erasure of a store. Its acknowledgements are in no backup, since
// its destination may have gone back too.
func (x Catalogue) restoreFollower(ctx context.Context, f api.FollowerRecord) *api.Error {
	followers := x.s.Followers
	followers.turn.Lock()
	defer followers.turn.Unlock()
	next := &followerRecord{
		Name: f.Name, User: f.User, FollowerSpec: f.FollowerSpec, Reach: f.Reach, Created: time.Now().UTC(),
	}
	x.s.mu.Lock()
	old, count := x.s.state.followers[next.id()], len(x.s.state.followers)
	x.s.mu.Unlock()
	switch {
	case old != nil: // it has run during the restore, or is from an earlier run
		next = new(*old)
		next.From, next.Lost = 0, nil // dated again, so that it counts in the stores that this run has added
	case count >= api.MaxFollowers:
		return api.ErrTooLarge.With("the cluster has %d followers of patterns, and no more are possible; "+
			"retire some with quorate follower delete", count)
	case f.Dropped:
		next.DroppedSince = next.Created
	}
	if reflect.DeepEqual(old, next) {
		return nil
	}
	return followers.write(ctx, eventFollowerChanged, next)
}
