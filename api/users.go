package api

import (
	"bytes"
	"strings"
	"time"
)

// MetadataUser is the key of an event's metadata that names the user who appended the event. The cluster
// writes it where authentication is required.
const MetadataUser = "quorate-user"

// userEntry is the start of metadata to which the cluster has added the name of the appending user.
var userEntry = []byte(`{"` + MetadataUser + `":"`)

// Size returns the size of the event as limits count it: the bytes of data and metadata, without the user
// name that the cluster has added.
func (e *NewEvent) Size() int {
	n := len(e.Data) + len(e.DataBase64) + len(e.Metadata)
	rest, named := bytes.CutPrefix(e.Metadata, userEntry)
	if !named {
		return n
	}
	name, rest, _ := bytes.Cut(rest, []byte(`"`))
	if len(name) > MaxStoreName {
		return n
	}
	if string(rest) == "}" { // the event had no metadata, or {}
		return n - len(e.Metadata)
	}
	return n - len(e.Metadata) + len(rest) // without the user entry, a brace would replace the comma
}

// UserPutRequest creates a user or changes it. Omitted fields keep their values.
type UserPutRequest struct {
	// Keys are the public keys of NATS users (U…), and of accounts (A…) that sign users.
	Keys   []string `json:"keys,omitzero"`
	Tokens []string `json:"tokens,omitzero"` // SHA-256 of tokens, in hexadecimal
	// Certificates are names in TLS client certificates. They apply on nodes that have --tls-client-ca.
	Certificates []string `json:"certificates,omitzero"`
	Grants       []Grant  `json:"grants,omitzero"` // replaces all grants; [] removes every role
	// Signer replaces the user's signer. An empty one removes it.
	Signer *Signer `json:"signer,omitempty"`
	// ExpectedVersion is the version that the user's record must have; -1 means that the user must not exist.
	ExpectedVersion *int64 `json:"expected_version,omitempty"`
}

// UserDeleteRequest removes a user, and ends its connections.
type UserDeleteRequest struct {
	ExpectedVersion *int64 `json:"expected_version,omitempty"` // the version that the user's record must have
}

// UserResponse is the reply to a UserPutRequest or a UserDeleteRequest.
type UserResponse struct {
	Reply
	User    string `json:"user,omitempty"`    // the user's name
	Version uint64 `json:"version"`           // the version of the user's record
	Created bool   `json:"created,omitempty"` // true if the request created the user
	Deleted bool   `json:"deleted,omitempty"` // true if the request removed the user
}

// AuthRequest sets whether clients must authenticate as a user. Omitted fields keep their values.
type AuthRequest struct {
	Required *bool `json:"required,omitempty"` // whether clients must authenticate as a user
	// NameUsers records the appending user in each event, while authentication is required. It is on by default.
	NameUsers *bool `json:"name_users,omitempty"`
}

// AuthResponse has the settings that apply after an AuthRequest.
type AuthResponse struct {
	Reply
	Required  bool `json:"required"`   // true if clients must authenticate as a user
	NameUsers bool `json:"name_users"` // true if events record the appending user
}

// UserRecord is a user's record in the configuration. It has the number of tokens, but not the tokens.
type UserRecord struct {
	User         string    `json:"user"`                   // the user's name
	Version      uint64    `json:"version"`                // the record's version, which grows with each change
	Keys         []string  `json:"keys,omitempty"`         // the public keys of NATS users and accounts
	Tokens       int       `json:"tokens,omitempty"`       // the number of the user's tokens
	Certificates []string  `json:"certificates,omitempty"` // the names in TLS client certificates
	Signer       *Signer   `json:"signer,omitempty"`       // the signer of the user's tokens for the HTTP API
	Grants       []Grant   `json:"grants"`                 // the user's roles
	By           string    `json:"by,omitempty"`           // the user who changed it last; empty if anonymous
	Updated      time.Time `json:"updated"`                // when the record last changed
}

// UsersRequest asks for the users, or for a page of them.
type UsersRequest struct {
	ReadOptions
	After string `json:"after,omitempty"` // continue after this name
	Limit int    `json:"limit,omitempty"` // the most users to return; 0 means as many as fit into a message
	User  string `json:"user,omitempty"`  // only the user of this name, if there is one
}

// UsersResponse lists the users in name order, or a page of them.
type UsersResponse struct {
	Reply
	Required  bool         `json:"required"`       // true if clients must authenticate as a user
	NameUsers bool         `json:"name_users"`     // true if events record the appending user
	Users     []UserRecord `json:"users"`          // the users of this page
	Next      string       `json:"next,omitempty"` // the After of the next page; empty on the last page
}

// WhoamiResponse identifies the user who sent the request.
type WhoamiResponse struct {
	Reply
	User     string  `json:"user"`              // the user's name; empty for a client without credentials
	Grants   []Grant `json:"grants"`            // the user's roles
	Required bool    `json:"required"`          // if true, a client without a user may do nothing
	Cluster  string  `json:"cluster,omitempty"` // the cluster's id
	// Origin is the id of the cluster from whose backup this one was restored as a whole, if it was.
	Origin string `json:"origin,omitempty"`
	// Reserved is the highest incarnation that is left to that cluster. This one's stores have higher ones.
	Reserved uint64 `json:"reserved,omitempty"`
	// Recoveries counts how often the cluster was recovered. Each time, stores may have lost their last events,
	// and given those positions to others.
	Recoveries int `json:"recoveries,omitempty"`
	// Time is the time by the answering node's clock.
	Time time.Time `json:"time,omitzero"`
	// Started is when that node started. The cluster has not gone back in time since then.
	Started time.Time `json:"started,omitzero"`
}

// AdminUser is the user of a client that has one of the keys that the nodes were started with. No user record
// has this name.
const AdminUser = "admin"

// CheckUserName returns nil if name is valid for a user. The rules are those of store names, and AdminUser is
// reserved.
func CheckUserName(name string) *Error {
	switch {
	case checkStoreToken(name) != nil:
		return ErrBadName.With("user name %q: needs 1 to %d of A-Z a-z 0-9 _ -", name, MaxStoreName)
	case name == AdminUser:
		return ErrReservedName.With("%q is reserved for the keys of --admin; choose another name", name)
	}
	return nil
}

// Limits of a user.
const (
	MaxUserKeys   = 16
	MaxUserGrants = 64
	MaxGrantNames = 256

	maxCertificateName = 256
)

// Check reports the first thing that is wrong with the request. It does not parse the keys; the server does.
func (r *UserPutRequest) Check() *Error {
	if len(r.Keys) > MaxUserKeys || len(r.Tokens) > MaxUserKeys {
		return ErrBadRequest.With("a user has at most %d keys and as many tokens", MaxUserKeys)
	}
	if len(r.Certificates) > MaxUserKeys {
		return ErrBadRequest.With("a user has at most %d certificates", MaxUserKeys)
	}
	for _, name := range r.Certificates {
		if name == "" || len(name) > maxCertificateName || strings.TrimSpace(name) != name {
			return ErrBadRequest.With("certificates holds %.100q; "+
				"needs a name from a certificate, of at most %d characters", name, maxCertificateName)
		}
	}
	if len(r.Grants) > MaxUserGrants {
		return ErrBadRequest.With("grants has %d entries; at most %d are possible", len(r.Grants), MaxUserGrants)
	}
	for _, t := range r.Tokens {
		if len(t) != 64 || strings.Trim(t, "0123456789abcdef") != "" {
			return ErrBadRequest.With("tokens holds a value that is not a SHA-256 in lower-case hexadecimal")
		}
	}
	if r.Signer != nil {
		if err := r.Signer.Check(); err != nil {
			return err
		}
	}
	for i, g := range r.Grants {
		if len(g.Stores) > MaxGrantNames {
			return ErrBadRequest.With("grants[%d] names %d stores; at most %d are possible; "+
				"a pattern such as tenant-* names many", i, len(g.Stores), MaxGrantNames)
		}
		if err := g.Check(); err != nil {
			return err.With("grants[%d]: %s", i, err.Description)
		}
	}
	return nil
}

// TypeTicket is the type of a TicketResponse.
const TypeTicket = "io.quorate.v1.ticket_response"

// TicketResponse has the address of the answering node's console, and a ticket to sign in there.
type TicketResponse struct {
	Reply
	Node string `json:"node"`           // the node that answered
	URL  string `json:"url,omitempty"`  // the address of the node's --http listener; empty if it has none
	User string `json:"user,omitempty"` // the user that the ticket signs in
	// Ticket signs the user in once, at any node. It is a secret. A client without a user gets
	// none.
	Ticket  string `json:"ticket,omitempty"`
	ValidMS int64  `json:"valid_ms,omitempty"` // how long the ticket is valid, in milliseconds
}
