// Package signing signs and verifies the tokens of the HTTP API, and reads the keys for them. It
// also decides which keys of NATS a user can have.
//
// A token is a JWT with the claims iss, aud, exp, store and role. The signer's key decides the
// algorithm, never the token: EdDSA, ES256 or RS256. Keys and URLs in a token's header are ignored.
package signing
