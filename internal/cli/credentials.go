package cli

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"github.com/quorate/quorate/internal/base/nodetls"
)

// credentials and the other options in this file replace those of nats.go for credential and certificate
// files. They tolerate the ways in which editors save files; see nodetls.Text. Like the originals, they read
// the files on each connect, so new files take effect at once.

func credentials(file string) nats.Option {
	read := func() ([]byte, error) {
		raw, err := os.ReadFile(file)
		return nodetls.Text(raw), err
	}
	return nats.UserJWT(func() (string, error) {
		raw, err := read()
		if err != nil {
			return "", err
		}
		return tokenOf(raw)
	}, func(nonce []byte) ([]byte, error) {
		raw, err := read()
		if err != nil {
			return nil, err
		}
		pair, err := nkeys.ParseDecoratedNKey(raw)
		if err != nil {
			return nil, fmt.Errorf("%s is not a credentials file, such as quorate auth add writes: %w", file, err)
		}
		defer pair.Wipe()
		return pair.Sign(nonce)
	})
}

// userWithToken authenticates with the token alone, overriding any credentials from a context.
func userWithToken(name, token string) nats.Option {
	return func(o *nats.Options) error {
		o.User, o.Password = name, token
		o.UserJWT, o.SignatureCB, o.Nkey, o.Token = nil, nil, "", ""
		return nil
	}
}

// tokenOf returns the user JWT from a credentials file, or from a file that contains only the JWT.
func tokenOf(creds []byte) (string, error) {
	token, err := nkeys.ParseDecoratedJWT(creds)
	return strings.TrimSpace(token), err
}

func trusting(file string) nats.Option {
	return func(o *nats.Options) error {
		read := func() (*x509.CertPool, error) { return nodetls.ReadAuthorities(file) }
		if _, err := read(); err != nil {
			return err
		}
		o.RootCAsCB = read
		return nats.Secure()(o)
	}
}

func clientCertificate(cert, key string) nats.Option {
	return func(o *nats.Options) error {
		read := func() (tls.Certificate, error) { return nodetls.ReadPair(cert, key) }
		if _, err := read(); err != nil {
			return err
		}
		o.TLSCertCB = read
		return nats.Secure()(o)
	}
}

// oneLine returns the content of a file that holds a single secret, name or word.
func oneLine(raw []byte) string { return string(bytes.TrimRight(nodetls.Text(raw), "\n")) }
