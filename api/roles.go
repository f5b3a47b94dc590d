package api

import (
	"path"
	"slices"
	"strings"
)

// Role is a set of permissions. A role that applies to stores is granted together with the names of the stores.
type Role string

// The roles.
const (
	Reader       Role = "reader"        // reads events and subscribes to live events
	Writer       Role = "writer"        // what an application needs: appends, reads and uses subscriptions
	Consumer     Role = "consumer"      // consumes from subscriptions that others have created
	Backup       Role = "backup"        // reads backups, but changes nothing
	Admin        Role = "admin"         // may do everything with a store
	Provisioner  Role = "provisioner"   // creates, changes, deletes and erases stores, but reads no events
	Monitor      Role = "monitor"       // inspects the cluster, but reads no events
	ClusterAdmin Role = "cluster-admin" // may do everything
)

// roleLetters lists all roles, each with the letter that stands for it in Roles.
var roleLetters = []struct {
	role   Role
	letter string
}{
	{Reader, "R"}, {Writer, "W"}, {Consumer, "C"}, {Backup, "B"}, {Admin, "A"}, {Provisioner, "P"}, {Monitor, "M"},
	{ClusterAdmin, ""},
}

// AllRoles returns all roles, beginning with the least privileged.
func AllRoles() []Role {
	roles := make([]Role, len(roleLetters))
	for i, r := range roleLetters {
		roles[i] = r.role
	}
	return roles
}

// Roles names roles by their first letters: R reader, W writer, C consumer, B backup, A admin,
// P provisioner, M monitor. A cluster admin need not be named.
type Roles string

// Everybody stands for every user that the cluster knows, with or without roles.
const Everybody Roles = "*"

// Has reports whether r includes the role.
func (r Roles) Has(role Role) bool {
	if role == ClusterAdmin || r == Everybody {
		return true
	}
	i := slices.IndexFunc(roleLetters, func(l struct {
		role   Role
		letter string
	}) bool {
		return l.role == role
	})
	return i >= 0 && strings.Contains(string(r), roleLetters[i].letter)
}

// hears lists the roles that may subscribe to each subject that the cluster publishes on. Subjects that are
// missing here are only for cluster admins.
var hears = map[string]Roles{
	"<store>.event.<stream>":           "RWA",
	"<store>.cloudevent.<stream>":      "RWA",
	"<store>.push.<name>":              "WCA",
	"config.event.<store>":             "M",
	"cluster.event.leader.<store>":     "M",
	"cluster.event.leadership.<store>": "M",
	"cluster.event.alert.<kind>":       "M",
	"cluster.event.member.<node>":      "M",
}

// Grant gives a user a role.
type Grant struct {
	// Role is Reader, Writer, Consumer, Backup, Admin, Provisioner, Monitor or ClusterAdmin.
	Role Role `json:"role"`
	// Stores lists the stores that the role applies to, as names or as patterns in which * stands for any
	// characters. It is empty for monitor and cluster-admin, which apply to the cluster.
	Stores []string `json:"stores,omitempty"`
}

// OfStores reports whether the role applies to stores, which a grant must then name.
func (r Role) OfStores() bool { return r != Monitor && r != ClusterAdmin }

// Check reports the first thing that is wrong with the grant.
func (g Grant) Check() *Error {
	switch {
	case !slices.Contains(AllRoles(), g.Role):
		var names []string
		for _, r := range AllRoles() {
			names = append(names, string(r))
		}
		return ErrBadRequest.With("there is no role %q; the roles are %s", g.Role, strings.Join(names, ", "))
	case g.Role.OfStores() && len(g.Stores) == 0:
		return ErrBadRequest.With("role %s is about stores; name them, as in orders or tenant-*", g.Role)
	case !g.Role.OfStores() && len(g.Stores) > 0:
		return ErrBadRequest.With("role %s is about the whole cluster; leave the stores out", g.Role)
	}
	for _, s := range g.Stores {
		if name := strings.ReplaceAll(s, "*", "x"); CheckStoreName(s) != nil &&
			(name == s || checkStoreToken(name) != nil) {
			return ErrBadName.With("%q names no stores; "+
				"a name or pattern has 1 to %d of A-Z a-z 0-9 _ - and *, and is not reserved", s, MaxStoreName)
		}
	}
	return nil
}

// Covers reports whether the grant applies to the store.
func (g Grant) Covers(store string) bool {
	return slices.ContainsFunc(g.Stores, func(pattern string) bool {
		ok, err := path.Match(pattern, store)
		return ok && err == nil && store != "" && store != ConfigStore && store != ClusterStore
	})
}

// BackedUp returns the patterns of the stores that the grants allow to be backed up.
func BackedUp(grants []Grant) (patterns []string) {
	for _, g := range grants {
		switch g.Role {
		case ClusterAdmin:
			return []string{"*"}
		case Backup, Admin:
			patterns = append(patterns, g.Stores...)
		}
	}
	slices.Sort(patterns)
	return slices.Compact(patterns)
}

// IncludesPatterns reports whether the patterns are sure to match every store that the others match.
func IncludesPatterns(patterns, others []string) bool {
	return !slices.ContainsFunc(others, func(other string) bool {
		return !slices.ContainsFunc(patterns, func(pattern string) bool {
			prefix, isOpen := strings.CutSuffix(pattern, "*")
			return pattern == other || isOpen && strings.HasPrefix(other, prefix)
		})
	})
}

// MayBackUpUsers reports whether the grants allow a CatalogueRequest.
func MayBackUpUsers(grants []Grant) bool {
	return slices.ContainsFunc(grants, func(g Grant) bool {
		return g.Role == ClusterAdmin || g.Role == Backup && slices.Contains(g.Stores, "*")
	})
}

// May reports whether the grants allow a request. Only cluster admins may send verbs that do not exist. A
// request to config whose subject names no store, such as a transaction, needs the role for any store; the
// node then checks the stores in it one by one.
func May(grants []Grant, s Subject) bool {
	v, known := FindVerb(s)
	if known && v.Roles == Everybody {
		return true
	}
	of, anyStore := s.Store, false
	if v.Scope == ConfigStore { // a request to config concerns the store that it names
		of, anyStore = s.Name, v.Name != ScopeStore
	}
	return slices.ContainsFunc(grants, func(g Grant) bool {
		return g.Role == ClusterAdmin || known && v.Roles.Has(g.Role) && (g.Role == Monitor || anyStore || g.Covers(of))
	})
}

// Hears returns the subjects that the grants allow a user to subscribe to, given the names of all stores.
// NATS has no wildcard for part of a token, so each store is listed separately. Stores that a grant names in
// full need not exist yet.
func (s Subjects) Hears(grants []Grant, stores []string) []string {
	var heard subjectSet
	for _, g := range grants {
		for _, published := range Published {
			store, class := publishedOn(published)
			switch {
			case g.Role == ClusterAdmin && store == ScopeStore:
				heard.add(s.Of("*", class, ">"))
			case !hears[published].Has(g.Role):
			case store != ScopeStore:
				heard.add(s.Of(store, class, ">"))
			default:
				for _, name := range g.Stores {
					if !strings.Contains(name, "*") && g.Covers(name) {
						heard.add(s.Of(name, class, ">"))
					}
				}
				for _, name := range stores {
					if g.Covers(name) {
						heard.add(s.Of(name, class, ">"))
					}
				}
			}
		}
	}
	return heard.list
}

// Listens is like Hears, for a server that checks subscriptions against an allow list and an overriding deny
// list. A user with a role for all stores can then listen to all of them with one subscription, without
// receiving the events of the configuration and the cluster.
func (s Subjects) Listens(grants []Grant, stores []string) (allow, deny []string) {
	var some []Grant // grants that do not cover all stores
	var all subjectSet
	for _, g := range grants {
		if !slices.ContainsFunc(g.Stores, func(pattern string) bool { return strings.Trim(pattern, "*") == "" }) {
			some = append(some, g)
			continue
		}
		for _, published := range Published {
			if store, class := publishedOn(published); store == ScopeStore && hears[published].Has(g.Role) {
				all.add(class)
			}
		}
	}
	heard := s.Hears(some, stores)
	for _, class := range all.list {
		// A cluster admin already has this subject.
		if everything := s.Of("*", class, ">"); !slices.Contains(heard, everything) {
			allow = append(allow, everything)
			for _, own := range []string{ConfigStore, ClusterStore} {
				if subject := s.Of(own, class, ">"); !slices.Contains(heard, subject) {
					deny = append(deny, subject)
				}
			}
		}
	}
	return append(allow, heard...), deny
}

// publishedOn returns the store and the class of an entry of Published.
func publishedOn(published string) (store, class string) {
	tokens := strings.SplitN(published, ".", 3)
	return tokens[0], tokens[1]
}

// subjectSet is a set that keeps its members in insertion order.
type subjectSet struct {
	list []string
	in   map[string]bool
}

func (s *subjectSet) add(member string) {
	if s.in == nil {
		s.in = make(map[string]bool)
	}
	if !s.in[member] {
		s.in[member] = true
		s.list = append(s.list, member)
	}
}
