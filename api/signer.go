package api

import (
	"encoding/json"
	"strings"
	"time"
)

// Signer is a program that signs tokens (JWTs) for the HTTP API. Such a token has the rights of the
// signer's user, narrowed to one store and one role.
type Signer struct {
	Issuer   string            `json:"issuer,omitempty"`   // the "iss" claim of its tokens
	Audience string            `json:"audience,omitempty"` // the "aud" claim of its tokens; default DefaultAudience
	Keys     []json.RawMessage `json:"keys"`               // public keys as JWKs; empty if the user has no signer
}

const (
	// DefaultAudience is the audience of a signer that names none.
	DefaultAudience = "quorate"
	// MaxTokenLife is how far in the future a signed token may expire.
	MaxTokenLife = 24 * time.Hour

	maxSignerName = 256
	maxSignerKey  = 16 << 10
)

// TokenRoles are the roles of users that a signed token may have too.
const TokenRoles Roles = "RWCA"

// The roles that only a signed token can have. They reach the events of the streams that the token names.
const (
	StreamReader Role = "stream-reader"
	StreamWriter Role = "stream-writer" // appends and reads
)

// Check reports the first thing that is wrong with the signer. It does not parse the keys.
func (s *Signer) Check() *Error {
	if len(s.Keys) == 0 {
		if s.Issuer+s.Audience != "" {
			return ErrBadRequest.With(
				`signer.keys is empty; add a public key, or send "signer":{} to remove the signer`,
			)
		}
		return nil
	}
	if len(s.Keys) > MaxUserKeys {
		return ErrBadRequest.With("a signer has at most %d keys", MaxUserKeys)
	}
	for i, key := range s.Keys {
		if len(key) > maxSignerKey {
			return ErrBadRequest.With("signer.keys[%d] has %d bytes; at most %d are allowed", i, len(key), maxSignerKey)
		}
	}
	err := checkField("signer.issuer", s.Issuer, maxSignerName)
	if err == nil && s.Audience != "" {
		err = checkField("signer.audience", s.Audience, maxSignerName)
	}
	if err == nil && (strings.TrimSpace(s.Issuer) != s.Issuer || strings.TrimSpace(s.Audience) != s.Audience) {
		return ErrBadName.With("the signer's issuer or audience begins or ends with a space; " +
			"write them exactly as its tokens do")
	}
	return err
}
