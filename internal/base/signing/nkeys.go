package signing

import (
	"encoding/base32"

	"github.com/nats-io/nkeys"
)

// IsUserKey reports whether key is the public key of a NATS user that can log in. Package nkeys also knows
// post-quantum keys, but the embedded NATS server does not.
func IsUserKey(key string) bool { return nkeys.IsValidPublicUserKey(ed25519Key(key)) }

// IsAccountKey is like IsUserKey, for an account that signs users.
func IsAccountKey(key string) bool { return nkeys.IsValidPublicAccountKey(ed25519Key(key)) }

// UserHasSigned reports whether sig is a signature of nonce by the NATS user with the public key.
func UserHasSigned(key string, nonce, sig []byte) bool {
	key = ed25519Key(key)
	public, err := nkeys.FromPublicKey(key)
	return err == nil && nkeys.IsValidPublicUserKey(key) && public.Verify(nonce, sig) == nil
}

// ed25519Key returns an Ed25519 key in the only spelling that package nkeys accepts, and "" for anything else. Users'
// records and their programs have others too, such as one that ends in a line break.
func ed25519Key(typed string) string {
	encoding := base32.StdEncoding.WithPadding(base32.NoPadding)
	raw, err := encoding.DecodeString(typed)
	if key := encoding.EncodeToString(raw); err == nil && nkeys.Algorithm(key) == nkeys.AlgEd25519 {
		return key
	}
	return ""
}
