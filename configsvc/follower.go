package configsvc

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
)

// The follower of a pattern has a stream of the config store, whose events hold its whole record. Its last
// report is the only snapshot of that stream, so each report replaces the last, whereas events would pile up.
const (
	followerStream       = "follower." // followed by its id
	eventFollowerChanged = "FollowerChanged"
	eventFollowerDeleted = "FollowerDeleted"
)

// followerRecord is the data of an event about a follower.
type followerRecord struct {
	Name string `json:"name"`
	User string `json:"user,omitempty"`
	api.FollowerSpec
	Created      time.Time `json:"created"`
	DroppedSince time.Time `json:"dropped_since,omitzero"` // since when each report has had Dropped
	Restarted    time.Time `json:"restarted,omitzero"`     // see api.FollowerDeleteRequest
	// From is the position in the config store after which it owes the erasures of stores.
	From uint64 `json:"from,omitempty"`
	// Reach has the patterns of all stores in which its user has had the right to follow since it registered.
	Reach []string             `json:"reach"`
	Lost  map[string]time.Time `json:"lost,omitempty"` // when its user has lost those that it no longer has
	// Gained has the time at which its user has last got each pattern, unless that was before it registered.
	Gained map[string]time.Time `json:"gained,omitempty"`
	// Provisional is set if only rebuilds have reported the view. The user who first runs it takes it over.
	Provisional bool `json:"provisional,omitempty"`
}

// isLike reports whether the two differ at most in their users.
func (r *followerRecord) isLike(other *followerRecord) bool {
	return r.Name == other.Name && r.Stores == other.Stores && r.View == other.View &&
		r.Destination == other.Destination
}

// withoutAddress returns a copy of the record without the " at host:port" with which a SQL view's destination ends.
func (r followerRecord) withoutAddress() *followerRecord {
	r.Destination, _, _ = strings.CutLast(r.Destination, " at ")
	return &r
}

// serverID is the part of a SQL view's destination that names the server.
var serverID = regexp.MustCompile(` of server -?\d+`)

func (r followerRecord) withoutServer() *followerRecord {
	r.Destination = serverID.ReplaceAllString(r.Destination, "")
	return &r
}

// having returns a copy of the record for a destination that has just got data of these patterns. Those that its user
// lacks count as lost once the record is written.
func (r followerRecord) having(patterns []string) *followerRecord {
	for _, all := range []string{"*", r.Stores} {
		if _, lost := r.Lost[all]; !lost && slices.Contains(r.Reach, all) {
			return &r
		}
	}
	patterns = slices.DeleteFunc(slices.Clone(patterns),
		func(pattern string) bool { return !api.PatternsOverlap(pattern, r.Stores) })
	r.Reach, r.Lost = union(r.Reach, patterns), maps.Clone(r.Lost)
	maps.DeleteFunc(r.Lost, func(pattern string, _ time.Time) bool { return slices.Contains(patterns, pattern) })
	return &r
}

// holding returns a copy of the record, for a user who has these patterns from the given time on.
func (r followerRecord) holding(patterns []string, at time.Time) *followerRecord {
	was, gained := r.Lost, map[string]time.Time{}
	for _, pattern := range patterns {
		if _, lost := was[pattern]; lost || !slices.Contains(r.Reach, pattern) {
			maps.Copy(gained, r.Gained)
			gained[pattern], r.Gained = at, gained
		}
	}
	r.Reach, r.Lost = union(r.Reach, patterns), nil
	for _, pattern := range r.Reach {
		if slices.Contains(patterns, pattern) {
			continue
		}
		if r.Lost == nil {
			r.Lost = map[string]time.Time{}
		}
		r.Lost[pattern] = cmp.Or(was[pattern], at)
	}
	return &r
}

// gainedSince reports whether its user has got a role after the time, unless that is zero.
func (r *followerRecord) gainedSince(at time.Time) bool {
	return !at.IsZero() && slices.ContainsFunc(r.Reach,
		func(pattern string) bool { return r.Gained[pattern].After(at) })
}

// followUser updates the reach of the user's followers.
func (p *projection) followUser(name string, at time.Time) {
	for id, r := range p.followers {
		if r.User != name {
			continue
		}
		var patterns []string
		if u := p.members.names.Get(name); u != nil {
			patterns = ReachOf(u.Grants)
		}
		p.followers[id] = r.holding(patterns, at)
	}
}

// id is derived from what identifies the follower, so that two processes of it find the same record.
func (r *followerRecord) id() string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %t %q", r.Name, r.User, r.Stores, r.View, r.Destination))
	return fmt.Sprintf("%x", sum[:8])
}

// followerStatus is the data of a follower's snapshot.
type followerStatus struct {
	Of       time.Time `json:"of"` // the record's Created; a snapshot outlives the deletion of its follower
	Seen     time.Time `json:"seen"`
	CaughtUp time.Time `json:"caught_up,omitzero"` // the view has every event that was accepted before
	Stuck    int       `json:"stuck,omitempty"`
	Lag      uint64    `json:"lag,omitempty"`
	Mark     uint64    `json:"mark,omitempty"`
	Rewound  bool      `json:"rewound,omitempty"`
	// Repaired is when its last repair began. It stays while its user lacks a role, and so some stores are not
	// repaired.
	Repaired time.Time `json:"repaired,omitzero"`
	// Description is that of a consumer's subscriptions.
	Description string `json:"description,omitempty"`
	// Heir is when a twin was retired, whose acknowledgements stay. It is cleared when a view has caught up since.
	Heir    time.Time `json:"twin_retired,omitzero"`
	Process uint32    `json:"process,omitempty"` // that has reported last, unless it has ended
	Others  time.Time `json:"others,omitzero"`   // when a report last followed that of another process
	Filters filters   `json:"filters,omitzero"`
}

func (p *projection) applyFollower(e api.Event) error {
	p.position = e.Position
	id := strings.TrimPrefix(e.Stream, followerStream)
	switch e.Type {
	case eventFollowerDeleted:
		delete(p.followers, id)
		return nil
	case eventFollowerChanged:
		r := new(followerRecord)
		p.followers[strings.Clone(id)] = r
		err := json.Unmarshal(e.Data, r)
		if r.User != "" && r.User != api.AdminUser { // the user may have changed since the report
			p.followUser(r.User, e.Time)
		}
		return err
	}
	return fmt.Errorf("config event %d of %s has the unknown type %q: this node needs a newer version",
		e.Position, e.Stream, e.Type)
}

// Follower is a consumer, a view or a feed of a pattern, as of its last report. It never changes.
type Follower struct {
	api.Follower
	From               uint64    // see followerRecord
	DroppedSince       time.Time // see followerRecord
	Begun              time.Time // when it was registered, or last restarted
	OwnLag             uint64    // see api.FollowerReport.Lag
	filters            filters
	heir               time.Time            // see followerStatus
	caughtUp, repaired time.Time            // see followerStatus
	lost, gained       map[string]time.Time // see followerRecord
}

func newFollower(r *followerRecord, status followerStatus) *Follower {
	return &Follower{
		Follower: api.Follower{
			ID: r.id(), Name: r.Name, User: r.User, FollowerSpec: r.FollowerSpec, Reach: r.Reach, Created: r.Created,
			Seen: status.Seen, Stuck: status.Stuck, Mark: status.Mark, Description: status.Description,
			Rewound: status.Rewound || r.gainedSince(status.Repaired),
		},
		From: r.From, DroppedSince: r.DroppedSince, heir: status.Heir, caughtUp: status.CaughtUp,
		repaired: status.Repaired, lost: r.Lost, gained: r.Gained, filters: status.Filters,
		Begun: cmp.Or(r.Restarted, r.Created), OwnLag: status.Lag,
	}
}

// union returns the patterns of a, and then the others of b.
func union(a, b []string) []string {
	all := slices.Clone(a)
	for _, pattern := range b {
		if !slices.Contains(all, pattern) {
			all = append(all, pattern)
		}
	}
	return all
}

// ReachOf returns the patterns of the stores in which the grants allow a follower.
func ReachOf(grants []api.Grant) []string {
	return allowing(grants, api.Subject{Store: api.ConfigStore, Class: api.ClassWrite, Verb: "follower"})
}

// Readable returns the patterns of the stores whose events the grants let a view read.
func Readable(grants []api.Grant) []string {
	return allowing(grants, api.Subject{Store: "any", Class: api.ClassRead, Verb: "all"})
}

func allowing(grants []api.Grant, s api.Subject) (patterns []string) {
	verb, _ := api.FindVerb(s)
	for _, g := range grants {
		switch {
		case g.Role == api.ClusterAdmin:
			return []string{"*"}
		case verb.Roles.Has(g.Role):
			patterns = append(patterns, g.Stores...)
		}
	}
	return patterns
}

// Counts reports whether the follower may have data of a store with the given Standing.Origin. A user that loses its
// role keeps what it has read, so the follower still counts in the stores that existed then.
func (f *Follower) Counts(store string, created time.Time) bool {
	return api.MatchStore(f.Stores, store) && slices.ContainsFunc(f.Reach, func(pattern string) bool {
		at, lost := f.lost[pattern]
		return api.MatchStore(pattern, store) && (!lost || created.Before(at))
	})
}

// Lag returns the follower's lag in a store that has no entry for it. That is the store's position, unless the
// follower could read the store when it last caught up, and the store has not been created or written since. changed
// is the later of those two times.
func (f *Follower) Lag(store string, position uint64, changed time.Time) uint64 {
	if changed.Before(f.caughtUp) && slices.ContainsFunc(f.Reach, func(pattern string) bool {
		lostAt, lost := f.lost[pattern]
		return api.MatchStore(pattern, store) && f.gained[pattern].Before(f.caughtUp) &&
			(!lost || changed.Before(lostAt))
	}) {
		return 0
	}
	return position
}

// IsTwin reports whether the two may write to different destinations under one name.
func (f *Follower) IsTwin(other *Follower) bool {
	return f.Name == other.Name && (f.Destination != other.Destination || f.View && f.Stores != other.Stores)
}

// overlaps reports whether a store may match both patterns.
func (f *Follower) overlaps(other *Follower) bool { return api.PatternsOverlap(f.Stores, other.Stores) }

// FollowerList is all followers, in name order. It never changes.
type FollowerList []*Follower

func compareFollowers(a, b *Follower) int {
	return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Stores, b.Stores), cmp.Compare(a.ID, b.ID))
}

// In yields the followers that count in a store that was created at the given time.
func (l FollowerList) In(store string, created time.Time) iter.Seq[*Follower] {
	return func(yield func(*Follower) bool) {
		for _, f := range l {
			if f.Counts(store, created) && !yield(f) {
				return
			}
		}
	}
}

// Find returns the user's follower with this name and what identifies it in spec, or nil.
func (l FollowerList) Find(name, user string, spec api.FollowerSpec) *Follower {
	i := slices.IndexFunc(l, func(f *Follower) bool {
		return f.Name == name && f.User == user && f.Stores == spec.Stores && f.View == spec.View &&
			f.Destination == spec.Destination
	})
	if i < 0 {
		return nil
	}
	return l[i]
}

// Doubt returns why the follower's acknowledgements prove nothing for a store, or "".
func (l FollowerList) Doubt(f *Follower, store string, created time.Time) string {
	if !f.heir.IsZero() && f.View {
		return "a retired follower of this name may have acknowledged in its place; that is settled when it has run"
	}
	if f.Rewound {
		return "its destination was restored from a backup, and it is repeating the erasures"
	}
	if !f.repaired.IsZero() && !slices.ContainsFunc(f.Reach, func(pattern string) bool {
		lostAt, lost := f.lost[pattern]
		return api.MatchStore(pattern, store) && (!lost || lostAt.After(f.repaired))
	}) {
		return "its destination was restored from a backup, and it needs its role back to repeat the erasures"
	}
	for _, other := range l {
		if f.IsTwin(other) && other.Counts(store, created) {
			return "two destinations share this name, and either may have acknowledged; give one another name, " +
				"and retire its old entry with quorate follower delete"
		}
	}
	return ""
}
