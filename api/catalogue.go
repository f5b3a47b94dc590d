package api

import (
	"cmp"
	"time"
)

// Types of replies about the backup of a whole cluster.
const (
	TypeCatalogue     = "io.quorate.v1.catalogue_response"
	TypeConfigRestore = "io.quorate.v1.config_restore_response"
)

// CatalogueRequest asks for what a backup needs of the configuration, apart from the records of stores.
type CatalogueRequest struct {
	ReadOptions
	After uint64 `json:"after,omitempty"` // list what has changed after this position of the config store
}

// CatalogueResponse is a page of changes, with the present settings.
type CatalogueResponse struct {
	Reply
	Users     []CataloguedUser     `json:"users"`     // the users that have changed, as they are at present
	Followers []CataloguedFollower `json:"followers"` // the followers of patterns that have changed, likewise
	Schemas   []CataloguedSchema   `json:"schemas"`   // the schemas that have changed, likewise
	Settings  CataloguedSettings   `json:"settings"`  // the settings of the cluster
	Next      uint64               `json:"next"`      // the After of the next request
	End       bool                 `json:"end"`       // true if there are no further changes at present
	// Awaited lists the stores that were erased, if they had followers of their own.
	Awaited []AwaitedFollowers `json:"awaited,omitempty"`
	// FollowersUnknown says why the cluster may not know every follower of a pattern. It is empty if it does.
	FollowersUnknown string `json:"followers_unknown,omitempty"`
}

// CataloguedUser is a user with all that is needed to create it again.
type CataloguedUser struct {
	Name string `json:"name"` // the user's name
	// Record has the hashes of its tokens too. It is nil if the user was removed.
	Record *UserPutRequest `json:"record,omitempty"`
}

// CataloguedFollower is the follower of a pattern.
type CataloguedFollower struct {
	ID     string          `json:"id"`               // the follower's id
	Record *FollowerRecord `json:"record,omitempty"` // nil if the follower was retired
	// Restarted is true if the follower was started over, or retired at a position of this page.
	Restarted bool `json:"restarted,omitempty"`
}

// CataloguedSchema is the present version of a schema.
type CataloguedSchema struct {
	Name   string            `json:"name"`             // the schema's name
	Record *SchemaPutRequest `json:"record,omitempty"` // nil if the schema was deleted
}

// AwaitedFollowers are the subscriptions and views of an erased store, which the proof of its erasure waits for.
type AwaitedFollowers struct {
	Store     string            `json:"store"`     // the store's name
	Followers map[string]uint64 `json:"followers"` // the last incarnation that each has followed, by its name
}

// FollowerRecord is what a backup has of the follower of a pattern.
type FollowerRecord struct {
	Name string `json:"name"`           // the name of its subscription or view
	User string `json:"user,omitempty"` // the user that it runs as, if any
	FollowerSpec
	Reach []string `json:"reach"` // the patterns of the stores in which its user has or had the right to follow
}

// CataloguedSettings are all settings of a cluster that do not name its nodes.
type CataloguedSettings struct {
	ClusterSettings
	Replicas  int  `json:"replicas,omitempty"` // the default number of replicas; 0 unless it was set
	Required  bool `json:"required"`           // true if clients must authenticate as a user
	NameUsers bool `json:"name_users"`         // true if events record the appending user
}

// ConfigRestoreRequest gives a cluster records from the backup of another. It changes none that the cluster has.
type ConfigRestoreRequest struct {
	// Origin is the id of the cluster that was backed up. The first one is recorded, provided that there is no store,
	// and any other is refused from then on.
	Origin string `json:"origin,omitempty"`
	// Reserved is recorded with the first Origin. The incarnations up to it are left to the backup's cluster, which may
	// have created stores after the backup. Every store that is created from then on gets a higher one.
	Reserved uint64 `json:"reserved,omitempty"`
	// Ended lists up to MaxStoreChanges names. Each is skipped if the cluster has had a store of that name.
	Ended []EndedStore `json:"ended,omitempty"`
	// Followers lists up to MaxStoreChanges followers of patterns. Each then owes all erasures of stores.
	Followers []FollowerRecord `json:"followers,omitempty"`
	// Awaited lists up to MaxStoreChanges stores. The proofs of their erasures then wait for these followers.
	Awaited []AwaitedFollowers `json:"awaited,omitempty"`
	// Finished ends the restore that a request with Origin has begun. Until then, no consumer is told of an erased
	// store, and proofs of erasures say that their followers are unknown.
	Finished bool `json:"finished,omitempty"`
}

// EndedStore records that the stores of a name were deleted.
type EndedStore struct {
	Store       string    `json:"store"`            // the name
	Incarnation uint64    `json:"incarnation"`      // the last incarnation that was deleted
	Time        time.Time `json:"time"`             // when it was deleted
	Erased      uint64    `json:"erased,omitempty"` // the last incarnation that was erased, if any
	// ErasedAt is when that incarnation was erased.
	ErasedAt time.Time `json:"erased_at,omitzero"`
}

// Check reports the first thing that is wrong with the request.
func (r *ConfigRestoreRequest) Check() *Error {
	if max(len(r.Ended), len(r.Followers), len(r.Awaited)) > MaxStoreChanges {
		return ErrTooLarge.With("ended, followers and awaited have at most %d entries each; split the request",
			MaxStoreChanges)
	}
	if len(r.Origin) > MaxStoreName {
		return ErrTooLarge.With("origin has %d bytes; at most %d are allowed", len(r.Origin), MaxStoreName)
	}
	if r.Reserved >= maxIncarnation/2 || r.Reserved > 0 && r.Origin == "" {
		return ErrBadRequest.With("reserved needs origin, and is at most %d", maxIncarnation/2-1)
	}
	for i, e := range r.Ended {
		if err := CheckStoreName(e.Store); err != nil {
			return err
		}
		if e.Incarnation == 0 || e.Incarnation >= maxIncarnation || e.Erased > e.Incarnation || e.Time.Unix() <= 0 ||
			e.Erased > 0 && e.ErasedAt.Unix() <= 0 {
			return ErrBadRequest.With("ended[%d] needs incarnation and time; erased is at most that incarnation, "+
				"and needs erased_at", i)
		}
	}
	for i, w := range r.Awaited {
		err := CheckStoreName(w.Store)
		for name := range w.Followers {
			err = cmp.Or(err, checkFollower(name))
		}
		if err != nil {
			return err.With("awaited[%d]: %s", i, err.Description)
		}
	}
	for i, f := range r.Followers {
		err := cmp.Or(CheckSubscriptionName(f.Name), (&FollowerReport{FollowerSpec: f.FollowerSpec}).Check())
		for _, pattern := range f.Reach {
			err = cmp.Or(err, CheckPattern(pattern))
		}
		if f.User != "" && f.User != AdminUser {
			err = cmp.Or(err, CheckUserName(f.User))
		}
		if err != nil {
			return err.With("followers[%d]: %s", i, err.Description)
		}
	}
	return nil
}

// ConfigRestoreResponse confirms a ConfigRestoreRequest.
type ConfigRestoreResponse struct {
	Reply
	Skipped []string `json:"skipped,omitempty"` // the names among Ended that the cluster had used already
	// Again is true if a restore has finished earlier, so that consumers may have been told of erased stores.
	Again bool `json:"again,omitempty"`
}
