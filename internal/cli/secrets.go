package cli

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nkeys"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/signing"
)

// tokenPrefix starts every token, so that secret scanners can recognize tokens in files.
const tokenPrefix = "qt_"

// secret is a user's credential. It is generated locally, and only the field public is sent to the cluster.
type secret struct {
	file   string // the file that holds the secret; empty if the secret is printed
	token  string // empty if the secret is a key pair in file
	public string // the public key, or the token's SHA-256
}

// newCredentials generates a key pair and writes it to a new file, in the format that all NATS clients accept.
func newCredentials(name, file string) (*secret, error) {
	pair, err := nkeys.CreateUser()
	if err != nil {
		return nil, err
	}
	defer pair.Wipe()
	key, err := pair.PublicKey()
	if err != nil {
		return nil, err
	}
	seed, err := pair.Seed()
	if err != nil {
		return nil, err
	}
	// The file format requires a signed JWT. The cluster only takes the public key from the JWT and looks it
	// up in its own records, so a throwaway signing key will do.
	signer, err := nkeys.CreateAccount()
	if err != nil {
		return nil, err
	}
	defer signer.Wipe()
	claims := jwt.NewUserClaims(key)
	claims.Name = name
	token, err := claims.Encode(signer)
	if err != nil {
		return nil, err
	}
	content, err := jwt.FormatUserConfig(token, seed)
	if err != nil {
		return nil, err
	}
	return &secret{file: file, public: key}, writeSecret(file, content)
}

// newToken generates a random token, for clients that support only user and password.
func newToken() (*secret, error) {
	var raw [32]byte
	if _, err := rand.Read(raw[:]); err != nil {
		return nil, err
	}
	s := &secret{token: tokenPrefix + base64.RawURLEncoding.EncodeToString(raw[:])}
	hash := sha256.Sum256([]byte(s.token))
	s.public = hex.EncodeToString(hash[:])
	return s, nil
}

// writeSecret writes a file that only its owner can read. It never replaces an existing file.
func writeSecret(file string, content []byte) error {
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%s exists, and may be the only copy of a key; move it away, or name another file with --out",
			file)
	}
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		os.Remove(file) // a partial file would block the next attempt
	}
	return err
}

// discard removes the file of a secret that the cluster did not take.
func (s *secret) discard() {
	if s.file != "" {
		os.Remove(s.file)
	}
}

// with adds the token, if there is one, to the cluster's reply. The token is shown only once, so the JSON
// output must include it too.
func (s *secret) with(res *api.UserResponse) any {
	if s.token == "" {
		return res
	}
	return struct {
		*api.UserResponse
		Token string `json:"token"`
	}{res, s.token}
}

// unshown adds advice to err for the case that the user was saved but its token could not be printed.
func (s *secret) unshown(user string, err error) error {
	if err == nil || s.token == "" {
		return err
	}
	return remarkf(err, "the user exists, but its token is lost; for another: quorate auth rotate %s --token", user)
}

// hint explains how to use the secret.
func (s *secret) hint(user string) string {
	if s.token != "" {
		return fmt.Sprintf("its token, which is not shown again: %s\nto use it: --user %s --password TOKEN",
			s.token, user)
	}
	return fmt.Sprintf("its credentials are in %s; to use them: --creds %[1]s, or NATS_CREDS=%[1]s", s.file)
}

// freeName returns an unused name for a user's secret file. If needed, it adds the separator and a number.
func freeName(user, separator, ending string) string {
	for n := 1; ; n++ {
		file := user + ending
		if n > 1 {
			file = fmt.Sprint(user, separator, n, ending)
		}
		if _, err := os.Lstat(file); errors.Is(err, fs.ErrNotExist) {
			return file
		}
	}
}

// checkAdminKey rejects anything other than a user's public key, in particular a private key.
func checkAdminKey(key string) error {
	switch {
	case signing.IsUserKey(key):
		return nil
	case strings.HasPrefix(key, "S"):
		return usagef("--admin takes a public key, which begins with U; what it was given looks like a secret one: " +
			"it must not be on a command line, so create a new pair with quorate auth init")
	}
	return usagef("--admin %.80q is not the public Ed25519 key of a NATS user; "+
		"quorate auth init creates one and prints it", key)
}
