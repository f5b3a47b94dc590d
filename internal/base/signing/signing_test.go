package signing

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"math/big"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/quorate/quorate/api"
)

var (
	now   = time.Unix(1_800_000_000, 0)
	edKey = ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func inPEM(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

func publicPEM(key crypto.Signer) string {
	return inPEM("PUBLIC KEY", must(x509.MarshalPKIXPublicKey(key.Public())))
}

// finder returns a lookup function for Verify that knows one signer, with the keys in the file.
func finder(file string) func(issuer, audience string) *api.Signer {
	signer := &api.Signer{Keys: must(PublicKeys(file))}
	return func(issuer, audience string) *api.Signer {
		if issuer != "web" || audience != "quorate" {
			return nil
		}
		return signer
	}
}

// BenchmarkVerify shows which share of a verification goes into parsing the signer's keys. The token
// is signed by the last of them.
func BenchmarkVerify(b *testing.B) {
	claims := Claims{Issuer: "web", Audience: "quorate", Store: "t", Role: api.Reader, Expires: now.Add(time.Minute)}
	for algorithm, create := range map[string]func() crypto.Signer{
		"EdDSA": func() crypto.Signer { return must(PrivateKey(must(NewKey("")))) },
		"ES256": func() crypto.Signer { return must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)) },
		"RS256": func() crypto.Signer { return must(rsa.GenerateKey(rand.Reader, 2048)) },
	} {
		key := create()
		find, text := finder(publicPEM(create())+publicPEM(key)), must(Sign(key, claims))
		b.Run(algorithm+"/verify", func(b *testing.B) {
			for b.Loop() {
				must(Verify(text, now, find))
			}
		})
		b.Run(algorithm+"/parse", func(b *testing.B) {
			for b.Loop() {
				for _, jwk := range find("web", "quorate").Keys {
					parsePublic(jwk)
				}
			}
		})
	}
}

func keyFiles() map[string]string {
	ec, p384 := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)),
		must(ecdsa.GenerateKey(elliptic.P384(), rand.Reader))
	jwk := func(k jose.JSONWebKey) string { return string(must(k.MarshalJSON())) }
	private, forEncryption := jwk(jose.JSONWebKey{Key: edKey}), jwk(jose.JSONWebKey{Key: ec.Public(), Use: "enc"})
	ed, rs := publicPEM(edKey), must(rsa.GenerateKey(rand.Reader, 2048))
	der := must(x509.MarshalPKIXPublicKey(edKey.Public()))
	padded := fmt.Sprintf(`{"kty":"RSA","e":"AQAB","n":%q,"x5t":%q}`,
		base64.StdEncoding.EncodeToString(rs.N.Bytes()), base64.StdEncoding.EncodeToString(make([]byte, 20)))
	// A certificate with the serial number -128, which crypto/x509 refuses.
	template := &x509.Certificate{SerialNumber: big.NewInt(127)}
	negative := bytes.Replace(must(x509.CreateCertificate(rand.Reader, template, template, rs.Public(), rs)),
		[]byte{2, 1, 127}, []byte{2, 1, 128}, 1)
	certified := fmt.Sprintf(`%s,"x5c":[%q]}`, padded[:len(padded)-1], base64.StdEncoding.EncodeToString(negative))
	authority := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "authority"}}
	issued := func(to *x509.Certificate, key crypto.PublicKey) string {
		return inPEM("CERTIFICATE", must(x509.CreateCertificate(rand.Reader, to, authority, key, rs)))
	}
	return map[string]string{
		issued(authority, rs.Public()):                                 "1 <nil> []",
		issued(template, ec.Public()) + issued(authority, rs.Public()): "1 <nil> [key 2 ",

		certified:                      "1 <nil> []",
		inPEM("CERTIFICATE", negative): "1 <nil> []",

		"\ufeff" + ed + "\ufeff" + publicPEM(ec):                       "2 <nil> []",
		"key: |\n  " + strings.ReplaceAll(publicPEM(rs), "\n", "\n  "): "1 <nil> []",
		fmt.Sprintf("KEY=%q", publicPEM(rs)):                           "1 <nil> []",
		fmt.Sprintf(`{"private_key":%q}`, must(NewKey(""))):            "1 <nil> []",
		strings.ReplaceAll(publicPEM(rs), "\n", " "):                   "1 <nil> []",
		string(der):                                            "1 <nil> []",
		string(x509.MarshalPKCS1PrivateKey(rs)):                "1 <nil> []",
		base64.StdEncoding.EncodeToString(der) + "\n":          "1 <nil> []",
		`{"keys":[` + private + "," + padded + "]}":            "2 <nil> []",
		jwk(jose.JSONWebKey{Key: edKey, Algorithm: "Ed25519"}): "1 <nil> []",
		ed + publicPEM(p384):                                   "1 <nil> [key 2 (line 4): use an Ed25519",
		ed + publicPEM(rs)[:200]:                               "0 the PEM block at line 4 is cut off",
		publicPEM(rs)[:200] + ed:                               "0 the PEM block at line 1 is cut off",
		ed + ed[30:]:                                           "0 the PEM block at line 5 is cut off",
		ed + ed[:12]:                                           "0 line 4 has a key that",
		ed + private:                                           "0 line 4 has a key that",
		ed + ed[:30] + "!" + ed[31:]:                           "0 key 2 (line 4): the PEM block is damaged",
		string(der) + string(der):                              "0 it is DER with more data",
		"\x30\x03\x02\x01\x03":                                 "0 it is DER, but",
		"ssh-ed25519 AAAAC3NzaC1lZDI1NTE5 me@host\n":           "0 it is an SSH key",
		ed + "ssh-rsa AAAAB3NzaC1yc2E me@host\n":               "0 line 4: it is an SSH key",
		inPEM("OPENSSH PRIVATE KEY", nil):                      "0 it is an SSH key",
		`{"keys":[{"kty":"RSA","kid":"a","e":"AQAB","n":"!"},` +
			forEncryption + "]}": `0 key 1 (kid "a"): the JWK is damaged`,
		must(NewKey("")): "1 <nil>",
		private:          "1 <nil>",
		strings.ReplaceAll("a note\n"+publicPEM(edKey)+publicPEM(ec), "\n", "\r\n"):               "2 <nil>",
		inPEM("EC PARAMETERS", nil) + inPEM("EC PRIVATE KEY", must(x509.MarshalECPrivateKey(ec))): "1 <nil>",
		`{"keys":[` + forEncryption + `,{"kty":"new"},` + jwk(jose.JSONWebKey{Key: ec.Public()}) +
			"]}": `1 <nil> [key 1: the key's use is "enc"; it must be one for signatures key 2: use an`,
		strings.Replace(forEncryption, `"use":"enc"`, `"key_ops":["encrypt"]`, 1): "0 the key's use",
		strings.Replace(forEncryption, `"use":"enc"`, `"key_ops":["verify"]`, 1):  "1 <nil>",
		forEncryption:   "0 the key's use",
		publicPEM(p384): "0 use an Ed25519",
		publicPEM(must(rsa.GenerateKey(rand.Reader, 1024))): "0 use an Ed25519",
		`{"kty":"oct","k":"c2VjcmV0"}`:                      "0 use an Ed25519",
		inPEM("ENCRYPTED PRIVATE KEY", nil):                 "0 the key is encrypted",
		`{"keys":[]}`:                                       "0 it has no key",
		"":                                                  "0 it has no key",
	}
}

func TestKeyFiles(t *testing.T) {
	for file, want := range keyFiles() {
		if keys, err := PublicKeys(file); !strings.HasPrefix(fmt.Sprint(len(keys), " ",
			err, " ", Skipped(file)), want) {
			t.Errorf("%q: %s, %v, %v; want %s", file, keys, err, Skipped(file), want)
		}
	}
	if err := CheckKey(must(jose.JSONWebKey{Key: edKey}.MarshalJSON())); !strings.Contains(fmt.Sprint(err), "private") {
		t.Errorf("a private key as a signer's: %v", err)
	}
	if _, err := PrivateKey(publicPEM(edKey)); err == nil {
		t.Error("a public key is taken for a private one")
	}
}

// FuzzKeyFiles: any key that the command line extracts from a file is a public key that nodes accept.
func FuzzKeyFiles(f *testing.F) {
	for file := range keyFiles() {
		f.Add(file)
	}
	f.Fuzz(func(t *testing.T, file string) {
		CheckKey([]byte(file))
		keys, _ := PublicKeys(file)
		for _, key := range keys {
			if err := CheckKey(key); err != nil {
				t.Errorf("%s: %v", key, err)
			}
		}
	})
}
