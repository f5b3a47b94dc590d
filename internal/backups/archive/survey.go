package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"reflect"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// Survey follows a cluster's configuration: which stores it has had, its users, followers, schemas and settings.
type Survey struct {
	Client  *client.Client
	Timeout time.Duration // of each request

	Who api.WhoamiResponse // as of the last call of Begin
	// Connected is the first result of Begin since the connection was made, or the cluster was recovered.
	Connected time.Time
	Config    Config
	// Unread says why Config could not be read, or is nil.
	Unread error

	reconnects            uint64
	stores                map[string][]*Known // by name, oldest first; nil if all is to be read again
	storesRead, usersRead uint64              // positions in the config store
	touched               map[string]bool     // names that have changed since the last call of Update
	whole                 bool                // Update has yet to see the result of reading from the beginning
}

// Known is what the configuration says of a store.
type Known struct {
	Key
	Created, Deleted, Erased time.Time
	Options                  uint64 // a hash
}

// Begin asks which cluster this is, and returns the time by its clock.
func (s *Survey) Begin(ctx context.Context) (now time.Time, _ error) {
	now = time.Now().UTC()
	reconnects := s.Client.Conn().Stats().Reconnects
	who, err := within(ctx, s.Timeout, s.Client.Whoami)
	if err != nil {
		return now, err
	}
	now = cmp.Or(who.Time, now) // Compat 0.4.0: its nodes send neither time
	recovered := who.Recoveries != s.Who.Recoveries && !s.Connected.IsZero()
	if who.Started = cmp.Or(who.Started, s.Who.Started); recovered {
		who.Started = now
	}
	// Positions mean nothing once the cluster has gone back in time, for which its nodes must have restarted.
	if reconnects != s.reconnects || recovered || s.Connected.IsZero() {
		s.Connected = now
		s.Reset()
	} else if !reflect.DeepEqual(who.Grants, s.Who.Grants) {
		s.Reset()
	}
	s.Who, s.reconnects = *who, reconnects
	return now, nil
}

// Reset makes the next call of Update read everything.
func (s *Survey) Reset() { s.stores = nil }

func within[T any](ctx context.Context, limit time.Duration, ask func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return ask(ctx)
}

// PatternsOf returns the patterns of the stores that the user may back up.
func PatternsOf(who *api.WhoamiResponse) []string {
	if who.User == "" {
		return []string{"*"}
	}
	return api.BackedUp(who.Grants)
}

// Options returns the hash of the store's options.
func (s *Survey) Options(key Key) uint64 {
	for _, k := range s.stores[key.Store] {
		if k.Key == key {
			return k.Options
		}
	}
	return 0
}

// Update brings the catalogue's lives up to date, and returns those that it has changed. It also returns the change of
// the Config, or nil. now is the result of Begin.
func (s *Survey) Update(ctx context.Context, c *Catalogue, now time.Time) ([]*Life, *ConfigChange, error) {
	if s.stores == nil {
		s.stores, s.touched, s.storesRead, s.usersRead, s.whole = map[string][]*Known{}, map[string]bool{}, 0, 0, true
	}
	err := s.readStores(ctx)
	var change *ConfigChange
	if err == nil {
		change, err = s.readConfig(ctx, now)
	}
	if errors.Is(err, api.ErrPositionUnknown) {
		s.Reset()
	}
	if err != nil {
		return nil, nil, err
	}
	return s.reconcile(c, now), change, nil
}

func (s *Survey) readStores(ctx context.Context) error {
	for {
		page, err := within(ctx, s.Timeout, func(ctx context.Context) (*api.ConfigChangesResponse, error) {
			return s.Client.StoreChanges(ctx, api.ConfigChangesRequest{After: s.storesRead, Limit: 1000})
		})
		if err != nil {
			return err
		}
		for _, change := range page.Changes {
			if err := api.CheckStoreName(change.Store); err != nil { // the name becomes part of a path
				return err
			}
			s.note(&change)
		}
		if s.storesRead = page.Next; page.End {
			return nil
		}
	}
}

func (s *Survey) note(change *api.ConfigEvent) {
	lives := s.stores[change.Store]
	if n := len(lives); n == 0 || lives[n-1].Incarnation != change.Incarnation {
		lives = append(lives, &Known{Key: Key{change.Store, change.Incarnation}, Created: change.Time})
	}
	s.stores[change.Store], s.touched[change.Store] = lives, true
	if k := lives[len(lives)-1]; change.Options == nil {
		k.Deleted = cmp.Or(k.Deleted, change.Time)
	} else {
		hash := fnv.New64a()
		raw, _ := api.Marshal(change.Options) // they were decoded from JSON
		hash.Write(raw)
		k.Options = hash.Sum64()
	}
	for _, k := range lives {
		if k.Incarnation <= change.Erased {
			k.Erased = cmp.Or(k.Erased, change.Time)
		}
	}
}

// readConfig sets Unread if the cluster refuses.
func (s *Survey) readConfig(ctx context.Context, now time.Time) (*ConfigChange, error) {
	if s.Who.User != "" && !api.MayBackUpUsers(s.Who.Grants) {
		s.Unread = fmt.Errorf("user %s may not read them; that needs the role backup for the stores *", s.Who.User)
		return nil, nil
	}
	change, read := &ConfigChange{Time: now, Whole: s.usersRead == 0}, s.usersRead
	for end := false; !end; {
		page, err := within(ctx, s.Timeout, func(ctx context.Context) (*api.CatalogueResponse, error) {
			return s.Client.Catalogue(ctx, api.CatalogueRequest{After: read})
		})
		if errors.Is(err, api.ErrFeature) { // Compat 0.4.0
			s.Unread = errors.New("a node still runs 0.4.0, which cannot give them")
			return nil, nil
		} else if err != nil {
			return nil, err
		}
		change.Users = append(change.Users, page.Users...)
		change.Followers = append(change.Followers, page.Followers...)
		change.Schemas = append(change.Schemas, page.Schemas...)
		change.Awaited = append(change.Awaited, page.Awaited...)
		change.FollowersUnknown = change.FollowersUnknown || page.FollowersUnknown != ""
		change.Settings, read, end = page.Settings, page.Next, page.End
	}
	if s.Unread, s.usersRead = nil, read; !s.Config.Apply(change) {
		return nil, nil
	}
	return change, nil
}

func (s *Survey) reconcile(c *Catalogue, now time.Time) (changed []*Life) {
	for name := range s.touched {
		for _, k := range s.stores[name] {
			l := c.Lives[k.Key]
			if l == nil {
				l = &Life{Key: k.Key}
				c.Lives[k.Key] = l
			} else if !l.Created.Equal(k.Created) { // the cluster has gone back in time, and reused the incarnation
				*l = Life{Key: k.Key}
			}
			if !k.Deleted.IsZero() { // an erasure stands, even if the cluster has forgotten it
				k.Erased = cmp.Or(k.Erased, l.Erased)
			}
			if !l.Created.Equal(k.Created) || !l.Deleted.Equal(k.Deleted) || !l.Erased.Equal(k.Erased) {
				l.Created, l.Deleted, l.Erased, l.Settled, l.Partial = k.Created, k.Deleted, k.Erased, false, false
				if changed = append(changed, l); l.Deleted.IsZero() {
					l.Until = time.Time{}
				}
			}
		}
	}
	if s.whole {
		mayRead := api.Grant{Stores: PatternsOf(&s.Who)}
		for key, l := range c.Lives {
			known := slices.ContainsFunc(s.stores[key.Store], func(k *Known) bool { return k.Key == key })
			if l.Deleted.IsZero() && !known && mayRead.Covers(key.Store) { // a recovery has lost its record
				l.Deleted = now
				changed = append(changed, l)
			}
		}
	}
	s.touched, s.whole = map[string]bool{}, false
	return changed
}

// Erasures is a reply of ReadErasures.
type Erasures struct {
	List []api.Erasure
	Last uint64 // the number of the store's last erasure
}

// ReadErasures returns the store's erasures after a number. For a deleted store, it returns an error after those that
// it has found, unless they are known to be all.
func (s *Survey) ReadErasures(ctx context.Context, key Key, after uint64, deleted bool) (got Erasures, _ error) {
	r := api.ErasedRequest{After: after, Limit: api.MaxErasures, ListOnly: true}
	if deleted {
		r.Deleted, r.Consistency = key.Incarnation, api.Local
	}
	for {
		page, err := within(ctx, s.Timeout, func(ctx context.Context) (*api.ErasedResponse, error) {
			return s.Client.Store(key.Store).Erased(ctx, r)
		})
		if err != nil {
			return got, err
		} else if page.Incarnation != key.Incarnation {
			return got, fmt.Errorf("store %s was recreated", key.Store)
		}
		if got.List, got.Last = append(got.List, page.Erasures...), page.Last; len(page.Erasures) > 0 {
			r.After = page.Erasures[len(page.Erasures)-1].Number
		}
		if len(page.Erasures) > 0 && r.After < page.Last {
			continue
		} else if deleted && !page.Complete {
			return got, errors.New("too few of its replicas are left")
		}
		return got, nil
	}
}
