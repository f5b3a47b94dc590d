package api

import (
	"bytes"
	"strings"
	"time"
)

// MetadataUser is the key of an event's metadata that says which user has appended it. The cluster
// writes it where authentication is required.
const MetadataUser = "quorate-user"

// userEntry begins metadata in which the cluster has written who has appended the event.
var userEntry = []byte(`{"` + MetadataUser + `":"`)

// Size returns how many bytes of the event limits are about: data and metadata, without the name of a
// user that the cluster has put in front.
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
	if string(rest) == "}" { // there were none, or {}
		return n - len(e.Metadata)
	}
	return n - len(e.Metadata) + len(rest) // with a brace in place of the comma
}

// UserPutRequest creates a user or changes it. What is left out stays as it is.
type UserPutRequest struct {
	Keys            []string `json:"keys,omitzero"`              // public keys of NATS users (U…), and of accounts (A…) that sign users
	Tokens          []string `json:"tokens,omitzero"`            // SHA-256 of tokens, in hexadecimal
	Certificates    []string `json:"certificates,omitzero"`      // names in certificates of clients, where nodes have --tls-client-ca
	Grants          []Grant  `json:"grants,omitzero"`            // all that the user has from then on; [] takes every role away
	Signer          *Signer  `json:"signer,omitempty"`           // replaces the user's signer; one without keys removes it
	ExpectedVersion *int64   `json:"expected_version,omitempty"` // of the user's record; -1: there must be no such user
}

// UserDeleteRequest removes a user, and ends its connections.
type UserDeleteRequest struct {
	ExpectedVersion *int64 `json:"expected_version,omitempty"`
}

// UserResponse is the result of both.
type UserResponse struct {
	Reply
	User    string `json:"user,omitempty"`
	Version uint64 `json:"version"`
	Created bool   `json:"created,omitempty"`
	Deleted bool   `json:"deleted,omitempty"`
}

// AuthRequest says whether clients need a user. What is left out stays as it is.
type AuthRequest struct {
	Required *bool `json:"required,omitempty"`
	// NameUsers has events say who has appended them, while authentication is required. It is on
	// unless somebody turns it off.
	NameUsers *bool `json:"name_users,omitempty"`
}

// AuthResponse is what holds then.
type AuthResponse struct {
	Reply
	Required  bool `json:"required"`
	NameUsers bool `json:"name_users"`
}

// UserRecord is what the configuration says of a user. Tokens are counted, and not told.
type UserRecord struct {
	User         string    `json:"user"`
	Version      uint64    `json:"version"`
	Keys         []string  `json:"keys,omitempty"`
	Tokens       int       `json:"tokens,omitempty"`
	Certificates []string  `json:"certificates,omitempty"`
	Signer       *Signer   `json:"signer,omitempty"`
	Grants       []Grant   `json:"grants"`
	By           string    `json:"by,omitempty"` // the user who changed it last; empty: somebody without a user
	Updated      time.Time `json:"updated"`
}

// UsersRequest asks for the users, or for a page of them.
type UsersRequest struct {
	ReadOptions
	After string `json:"after,omitempty"` // exclusive name to continue from
	Limit int    `json:"limit,omitempty"` // 0: as many as a message holds
	User  string `json:"user,omitempty"`  // only the user of this name, if there is one
}

// UsersResponse lists the users in name order, or a page of them.
type UsersResponse struct {
	Reply
	Required  bool         `json:"required"`
	NameUsers bool         `json:"name_users"`
	Users     []UserRecord `json:"users"`
	Next      string       `json:"next,omitempty"` // after of the page that follows; empty: there is none
}

// WhoamiResponse says who has asked.
type WhoamiResponse struct {
	Reply
	User     string  `json:"user"` // empty: a client without credentials
	Grants   []Grant `json:"grants"`
	Required bool    `json:"required"` // who is nobody may do nothing
	Cluster  string  `json:"cluster,omitempty"`
}

// AdminUser is who has one of the keys that nodes were started with. No record has this name.
const AdminUser = "admin"

// CheckUserName returns nil when name may name a user: the grammar of store names.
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

// Check reports the first thing that is wrong with the request. Keys are looked at more closely by
// who knows them.
func (r *UserPutRequest) Check() *Error {
	if len(r.Keys) > MaxUserKeys || len(r.Tokens) > MaxUserKeys {
		return ErrBadRequest.With("a user has at most %d keys and as many tokens", MaxUserKeys)
	}
	if len(r.Certificates) > MaxUserKeys {
		return ErrBadRequest.With("a user has at most %d certificates", MaxUserKeys)
	}
	for _, name := range r.Certificates {
		if name == "" || len(name) > maxCertificateName || strings.TrimSpace(name) != name {
			return ErrBadRequest.With("certificates holds %.100q; needs a name from a certificate, of at most %d characters", name, maxCertificateName)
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
			return ErrBadRequest.With("grants[%d] names %d stores; at most %d are possible; a pattern such as tenant-* names many", i, len(g.Stores), MaxGrantNames)
		}
		if err := g.Check(); err != nil {
			return err.With("grants[%d]: %s", i, err.Description)
		}
	}
	return nil
}

// TypeTicket is the type of a TicketResponse.
const TypeTicket = "io.quorate.v1.ticket_response"

// TicketResponse says where the console of the answering node is, and lets the asker in.
type TicketResponse struct {
	Reply
	Node string `json:"node"`
	URL  string `json:"url,omitempty"` // of the node's --http; empty: it has none
	User string `json:"user,omitempty"`
	// Ticket signs the user in once, at any node. It is a secret. A client without a user gets
	// none.
	Ticket  string `json:"ticket,omitempty"`
	ValidMS int64  `json:"valid_ms,omitempty"`
}
