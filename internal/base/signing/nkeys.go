package signing

import "github.com/nats-io/nkeys"

// IsUserKey reports whether key is the public key of a NATS user that can log in. Package nkeys also knows
// post-quantum keys, but the embedded NATS server does not.
func IsUserKey(key string) bool { return nkeys.IsValidPublicUserKey(key) && isEd25519(key) }

// IsAccountKey is like IsUserKey, for an account that signs users.
func IsAccountKey(key string) bool { return nkeys.IsValidPublicAccountKey(key) && isEd25519(key) }

func isEd25519(key string) bool { return nkeys.Algorithm(key) == nkeys.AlgEd25519 }
