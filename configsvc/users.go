package configsvc

import (
	"crypto/sha256"
	"encoding/hex"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/tidwall/btree/v2"

	"github.com/quorate/quorate/api"
)

// Streams of the config store that record who may use the cluster. No store's name has a dot.
const (
	userStream = "user."         // followed by the user's name
	authStream = "auth.required" // whether clients need a user
)

// Types of the events in those streams. Each event holds the whole record, except for its signer.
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
	// Signer is set only when it changes, and has no keys when it is removed.
	Signer *api.Signer `json:"signer,omitempty"`
}

// authChange is the data of an event about authentication.
type authChange struct {
	Required bool   `json:"required"`
	Unnamed  bool   `json:"unnamed,omitempty"` // events do not name the user who appended them
	By       string `json:"by,omitempty"`
}

// User is the record of a user.
type User struct {
	Name         string
	Version      uint64
	Keys         []string    // public keys
	Tokens       []string    // SHA-256, in hexadecimal
	Certificates []string    // names in client certificates
	Signer       *api.Signer // nil if the user has none; otherwise its audience is set
	Grants       []api.Grant
	By           string
	Updated      time.Time
}

// IsAdmin reports whether the user may do everything.
func (u *User) IsAdmin() bool { return u.Has(api.ClusterAdmin) }

// Has reports whether the user has the role, for whichever stores.
func (u *User) Has(role api.Role) bool {
	return slices.ContainsFunc(u.Grants, func(g api.Grant) bool { return g.Role == role })
}

// canAdminister reports whether the user is a cluster admin who can prove it with a key or a token.
func (u *User) canAdminister() bool { return u.IsAdmin() && len(u.Keys)+len(u.Tokens) > 0 }

// record returns the part of the user's record that clients may see.
func (u *User) record() api.UserRecord {
	return api.UserRecord{
		User: u.Name, Version: u.Version, Keys: u.Keys, Tokens: len(u.Tokens), Certificates: u.Certificates,
		Signer: u.Signer, Grants: append([]api.Grant{}, u.Grants...), By: u.By, Updated: u.Updated,
	}
}

// userTables are copy-on-write trees. A copy shares all that a later change does not touch, so one
// change costs about the same however many users there are.
type userTables struct {
	names, keys, tokens, certificates, signers btree.Map[string, *User]
	// version of each user's stream, including deleted users.
	versions btree.Map[string, uint64]
	// Number of users for which canAdminister is true.
	admins int
}

func (t *userTables) copy() userTables {
	return userTables{
		*t.names.Clone(), *t.keys.Clone(), *t.tokens.Clone(), *t.certificates.Clone(),
		*t.signers.Clone(), *t.versions.Clone(), t.admins,
	}
}

// Users is an immutable table of the cluster's users at one position of the config store.
type Users struct {
	Decided   bool // Required has been set explicitly
	Required  bool
	NameUsers bool   // events name the user who appended them, if authentication is required
	Position  uint64 // of the last change in the config store

	userTables
	stores  btree.Map[string, []string] // see covered
	serial  uint64                      // increases with each Users value that the service publishes
	touched touched                     // the users affected since the previous Users value
}

// Empty reports whether there is no user.
func (u *Users) Empty() bool { return u.names.Len() == 0 }

// Named returns the user of the name, or nil.
func (u *Users) Named(name string) *User { return u.names.Get(name) }

// WithKey returns the user who has the public key, or nil.
func (u *Users) WithKey(key string) *User { return u.keys.Get(key) }

// WithToken returns the user who has the token, or nil. The name may be left out.
func (u *Users) WithToken(name, token string) *User {
	hash := sha256.Sum256([]byte(token))
	if user := u.tokens.Get(hex.EncodeToString(hash[:])); user != nil && (name == "" || name == user.Name) {
		return user
	}
	return nil
}

// WithCertificate returns the user who has a certificate with one of the names, or nil.
func (u *Users) WithCertificate(names []string) *User {
	for _, name := range names {
		if user := u.certificates.Get(name); user != nil {
			return user
		}
	}
	return nil
}

// WithSigner returns the user whose signer has the issuer and the audience, or nil.
func (u *Users) WithSigner(issuer, audience string) *User {
	return u.signers.Get(signerKey(issuer, audience))
}

// signerKey is unambiguous, since a signer's names have no control characters.
func signerKey(issuer, audience string) string { return issuer + "\n" + audience }

func (u *User) signerKeys() []string {
	if u.Signer == nil {
		return nil
	}
	return []string{signerKey(u.Signer.Issuer, u.Signer.Audience)}
}

// Keys yields all public keys.
func (u *Users) Keys() iter.Seq[string] { return u.keys.Keys() }

// Stores returns the stores that must be listed by name in NATS permissions for the patterns of a user's
// grants, in name order.
func (u *Users) Stores(grants []api.Grant) (names []string) {
	for pattern := range writtenOut(grants) {
		names = append(names, u.stores.Get(pattern)...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Since returns the users whose records or Stores may differ from those of an earlier value. If ok is
// false, any user may differ.
func (u *Users) Since(old *Users) (names []string, ok bool) {
	switch {
	case old.serial == 0:
		return nil, false
	case old.serial == u.serial:
		return nil, true
	}
	return u.touched.names, old.serial+1 == u.serial && !u.touched.many
}

// Page returns the users that a request asks for, in name order, and the name to continue after if more
// follow. It stops soon after the records exceed the given number of bytes.
func (u *Users) Page(q api.UsersRequest, bytes int) (page []api.UserRecord, next string) {
	page = []api.UserRecord{}
	if q.User != "" {
		if user := u.Named(q.User); user != nil && user.Name > q.After {
			page = append(page, user.record())
		}
		return page, ""
	}
	for name, user := range u.names.Ascend(q.After) {
		if name == q.After {
			continue
		}
		if n := len(page); n > 0 && (n == q.Limit || bytes < 0) {
			return page, page[n-1].User
		}
		page, bytes = append(page, user.record()), bytes-user.leastBytes()
	}
	return page, ""
}

// leastBytes returns a lower bound on the size of the user's record in a reply.
func (u *User) leastBytes() int {
	n := len(`{"user":"","version":0,"grants":[],"updated":"2006-01-02T15:04:05Z"}`) + len(u.Name)
	add := func(texts []string) {
		for _, text := range texts {
			n += len(text) + len(`""`)
		}
	}
	add(u.Keys)
	add(u.Certificates)
	if u.Signer != nil {
		for _, key := range u.Signer.Keys {
			n += len(key)
		}
	}
	for _, g := range u.Grants {
		n += len(`{"role":""}`) + len(g.Role)
		add(g.Stores)
	}
	return n
}

// aboutUsers reports whether a stream of the config store is about users.
func aboutUsers(stream string) bool {
	return stream == authStream || strings.HasPrefix(stream, userStream)
}
