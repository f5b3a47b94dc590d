package configsvc

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
)

// Streams of the config store that say who may use the cluster. No store's name has a dot.
const (
	userStream = "user."         // and the user's name
	authStream = "auth.required" // whether clients need a user
)

// Types of their events. Each holds the whole record. Release 0.1.0 does not know them, and ends when
// it meets one, so they are written at a roster's level of 1 or more only.
const (
	eventUserChanged = "UserChanged"
	eventUserDeleted = "UserDeleted"
	eventAuthChanged = "AuthChanged"
)

// userChange is the data of an event about a user.
type userChange struct {
	Keys         []string    `json:"keys,omitempty"`
	Tokens       []string    `json:"tokens,omitempty"` // SHA-256, in hexadecimal
	Certificates []string    `json:"certificates,omitempty"`
	Grants       []api.Grant `json:"grants,omitempty"`
	By           string      `json:"by,omitempty"`
}

// authChange is the data of an event about authentication.
type authChange struct {
	Required bool   `json:"required"`
	Unnamed  bool   `json:"unnamed,omitempty"` // events do not say who has appended them
	By       string `json:"by,omitempty"`
}

// User is the record of a user.
type User struct {
	Name         string
	Version      uint64
	Keys         []string // public keys
	Tokens       []string // SHA-256, in hexadecimal
	Certificates []string // names in them
	Grants       []api.Grant
	By           string
	Updated      time.Time
}

// IsAdmin reports whether the user may do everything.
func (u *User) IsAdmin() bool { return u.Has(api.ClusterAdmin) }

// Has reports whether the user has a role that is about the cluster.
func (u *User) Has(role api.Role) bool {
	return slices.ContainsFunc(u.Grants, func(g api.Grant) bool { return g.Role == role })
}

// Users is who may use the cluster, at one position of the config store. It never changes.
type Users struct {
	Decided   bool // somebody has said whether clients need a user
	Required  bool
	NameUsers bool // events say who has appended them, where authentication is required

	names, keys, tokens, certificates map[string]*User
	stores                            []string
	versions                          map[string]uint64
}

// Empty reports whether there is no user.
func (u *Users) Empty() bool { return len(u.names) == 0 }

// Named returns the user of the name, or nil.
func (u *Users) Named(name string) *User { return u.names[name] }

// WithKey returns the user who has the public key, or nil.
func (u *Users) WithKey(key string) *User { return u.keys[key] }

// WithToken returns the user who has the token, or nil. The name may be left out.
func (u *Users) WithToken(name, token string) *User {
	hash := sha256.Sum256([]byte(token))
	if user := u.tokens[hex.EncodeToString(hash[:])]; user != nil && (name == "" || name == user.Name) {
		return user
	}
	return nil
}

// WithCertificate returns the user who has a certificate with one of the names, or nil.
func (u *Users) WithCertificate(names []string) *User {
	for _, name := range names {
		if user := u.certificates[name]; user != nil {
			return user
		}
	}
	return nil
}

// Keys returns all public keys.
func (u *Users) Keys() []string { return slices.Sorted(maps.Keys(u.keys)) }

// Stores returns the stores that have to be written out for the users' patterns, in name order.
func (u *Users) Stores() []string { return u.stores }

// All returns the users in name order.
func (u *Users) All() []*User {
	return slices.SortedFunc(maps.Values(u.names), func(x, y *User) int { return cmp.Compare(x.Name, y.Name) })
}

// List returns what may be told of the users.
func (u *Users) List() []api.UserRecord {
	list := make([]api.UserRecord, 0, len(u.names))
	for _, user := range u.All() {
		list = append(list, api.UserRecord{
			User: user.Name, Version: user.Version, Keys: user.Keys, Tokens: len(user.Tokens), Certificates: user.Certificates, Grants: append([]api.Grant{}, user.Grants...), By: user.By, Updated: user.Updated,
		})
	}
	return list
}

// members is the projection's part about users.
type members struct {
	users    map[string]*User
	auth     authChange
	decided  bool
	versions map[string]uint64 // of the streams, also of users that are gone
	changed  bool              // since table was called last

	covered      covered
	coversOthers bool // covered has changed since it was announced
}

// AboutUsers reports whether a stream of the config store is about users, and not about a store.
func AboutUsers(stream string) bool {
	return stream == authStream || strings.HasPrefix(stream, userStream)
}

// apply is the projection's step for an event of such a stream.
func (m *members) apply(e api.Event) error {
	var err error
	name := strings.TrimPrefix(e.Stream, userStream)
	switch e.Type {
	case eventUserChanged:
		var c userChange
		err = json.Unmarshal(e.Data, &c)
		m.users[name] = &User{Name: name, Version: e.Version, Keys: c.Keys, Tokens: c.Tokens, Certificates: c.Certificates, Grants: c.Grants, By: c.By, Updated: e.Time}
	case eventUserDeleted:
		delete(m.users, name)
	case eventAuthChanged:
		m.decided = true
		err = json.Unmarshal(e.Data, &m.auth)
	default:
		err = fmt.Errorf("the type %q is unknown: this node needs a newer version", e.Type)
	}
	if err != nil {
		return fmt.Errorf("config event %d of %s: %w", e.Position, e.Stream, err)
	}
	m.versions[e.Stream] = e.Version
	m.changed = true
	return nil
}

// table returns the users as they are now.
func (m *members) table() *Users {
	u := &Users{
		Decided: m.decided, Required: m.auth.Required, NameUsers: !m.auth.Unnamed, versions: maps.Clone(m.versions),
		names: maps.Clone(m.users), keys: make(map[string]*User), tokens: make(map[string]*User), certificates: make(map[string]*User),
	}
	for _, user := range m.users {
		for _, key := range user.Keys {
			u.keys[key] = user
		}
		for _, hash := range user.Tokens {
			u.tokens[hash] = user
		}
		for _, name := range user.Certificates {
			u.certificates[name] = user
		}
	}
	m.changed = false
	return u
}
