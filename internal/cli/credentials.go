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

// The options of nats.go for files of credentials and certificates, for files as people save them:
// see nodetls.Text. They too read the files at each connection, so new ones are used at once.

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

// userWithToken has nothing but the token prove who it is, whatever a context has.
func userWithToken(name, token string) nats.Option {
	return func(o *nats.Options) error {
		o.User, o.Password = name, token
		o.UserJWT, o.SignatureCB, o.Nkey, o.Token = nil, nil, "", ""
		return nil
	}
}

// tokenOf returns the user's token, also of a file that has nothing else.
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

// oneLine returns what a file with one secret, name or word holds.
func oneLine(raw []byte) string { return string(bytes.TrimRight(nodetls.Text(raw), "\n")) }
