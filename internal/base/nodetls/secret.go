package nodetls

import (
	"bufio"
	"bytes"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"errors"
	"fmt"
	"math/big"
	"net/url"
	"os"
	"strings"
	"time"
	"unicode/utf8"
)

// secretHost is the name in the certificates that nodes issue themselves. It is not a real host.
const secretHost = "node.quorate.internal"

// A secret can be guessed offline from one recorded handshake, so it must not be a password that a person has
// chosen.
const (
	leastSecret = 24
	mostSecret  = 1024
	mostSecrets = 8
)

// Certificates are valid as long as the secret is, whatever the machines' clocks say.
var always, ever = time.Unix(0, 0), time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)

// NewSecret generates a random secret.
func NewSecret() (string, error) {
	var raw [32]byte
	if _, err := rand.Read(raw[:]); err != nil {
		return "", err
	}
	return "qs_" + base64.RawURLEncoding.EncodeToString(raw[:]), nil
}

// ReadSecrets reads a file of secrets, one per line. Empty lines, and lines that begin with #, are left out.
func ReadSecrets(file string) ([]string, error) {
	info, err := os.Stat(file)
	if err != nil {
		return nil, err
	}
	if info.Size() > mostSecrets*(mostSecret+2) {
		return nil, fmt.Errorf("%s has %d bytes; it must have one secret, or two while one replaces the other",
			file, info.Size())
	}
	raw, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	if !utf8.Valid(raw) || bytes.IndexByte(raw, 0) >= 0 {
		return nil, fmt.Errorf("%s is not text; save it as UTF-8", file)
	}
	if bytes.Contains(raw, []byte("-----BEGIN ")) {
		return nil, fmt.Errorf("%s holds a certificate or a key; "+
			"those go into --node-tls-cert, --node-tls-key and --node-tls-ca", file)
	}
	var secrets []string
	lines := bufio.NewScanner(bytes.NewReader(bytes.TrimPrefix(raw, []byte("\ufeff"))))
	for n := 1; lines.Scan(); n++ {
		s := strings.TrimSpace(lines.Text())
		if s == "" || s[0] == '#' {
			continue
		}
		if len(s) < leastSecret || len(s) > mostSecret {
			return nil, fmt.Errorf("line %d of %s has %d characters; a secret has %d or more, and must be random: "+
				"quorate auth secret prints one", n, file, len(s), leastSecret)
		}
		secrets = append(secrets, s)
	}
	if err := lines.Err(); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	if len(secrets) > mostSecrets {
		return nil, fmt.Errorf("%s has %d secrets; it must have one, or two while one replaces the other",
			file, len(secrets))
	}
	if len(secrets) == 0 {
		return nil, fmt.Errorf("there is no secret in %s; quorate auth secret prints one", file)
	}
	return secrets, nil
}

// OfSecrets returns the TLS configuration of the named node. Its certificate is issued with the first secret,
// and it trusts certificates that were issued with any of the secrets.
func OfSecrets(node string, secrets ...string) (*tls.Config, error) {
	if len(secrets) == 0 {
		return nil, errors.New("there is no secret")
	}
	trusted := x509.NewCertPool()
	var cert *tls.Certificate
	for i, secret := range secrets {
		authority, key, err := authorityOf(secret)
		if err != nil {
			return nil, err
		}
		trusted.AddCert(authority)
		if i == 0 {
			if cert, err = issue(node, authority, key); err != nil {
				return nil, err
			}
		}
	}
	return &tls.Config{
		Certificates: []tls.Certificate{*cert}, RootCAs: trusted, ClientCAs: trusted,
		ClientAuth: tls.RequireAndVerifyClientCert, MinVersion: tls.VersionTLS13, ServerName: secretHost,
	}, nil
}

// authorityOf returns the authority of a secret, which is the same on every node.
func authorityOf(secret string) (*x509.Certificate, ed25519.PrivateKey, error) {
	seed, err := hkdf.Key(sha256.New, []byte(secret), nil, "quorate authority of nodes 1", ed25519.SeedSize)
	if err != nil {
		return nil, nil, err
	}
	key := ed25519.NewKeyFromSeed(seed)
	// While one secret replaces another, the two authorities are distinguished by their names.
	id := sha256.Sum256(key.Public().(ed25519.PublicKey))
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: fmt.Sprintf("quorate nodes %x", id[:8])},
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign, NotBefore: always, NotAfter: ever,
	}
	cert, err := sign(template, template, key.Public(), key)
	return cert, key, err
}

func issue(node string, authority *x509.Certificate, key ed25519.PrivateKey) (*tls.Certificate, error) {
	own, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	cert, err := sign(&x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()),
		Subject:      pkix.Name{CommonName: node}, DNSNames: []string{secretHost},
		URIs:        []*url.URL{{Scheme: "quorate", Opaque: strings.TrimPrefix(NodeURI, "quorate:") + node}},
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		NotBefore:   always, NotAfter: ever,
	}, authority, own.Public(), key)
	if err != nil {
		return nil, err
	}
	return &tls.Certificate{Certificate: [][]byte{cert.Raw}, PrivateKey: own, Leaf: cert}, nil
}

func sign(template, parent *x509.Certificate, public, key any) (*x509.Certificate, error) {
	der, err := x509.CreateCertificate(rand.Reader, template, parent, public, key)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}
