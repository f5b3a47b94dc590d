package signing

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	other "github.com/golang-jwt/jwt/v5"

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

// finder knows one signer, with the keys in the file.
func finder(file string) func(issuer, audience string) *api.Signer {
	signer := &api.Signer{Keys: must(PublicKeys(file))}
	return func(issuer, audience string) *api.Signer {
		if issuer != "web" || audience != "quorate" {
			return nil
		}
		return signer
	}
}

// token is signed by another library. A nil value leaves a claim out.
func token(method other.SigningMethod, key crypto.PrivateKey, changes other.MapClaims) string {
	claims := other.MapClaims{"iss": "web", "aud": "quorate", "exp": now.Unix() + 60, "store": "tenant-1", "role": "reader", "sub": 7}
	maps.Copy(claims, changes)
	for name, value := range changes {
		if value == nil {
			delete(claims, name)
		}
	}
	return must(other.NewWithClaims(method, claims).SignedString(key))
}

// renamed puts the algorithm Ed25519 into a token's header.
type renamed struct{ other.SigningMethod }

func (renamed) Alg() string { return "Ed25519" }

func TestTokensOfAnotherLibrary(t *testing.T) {
	ec, rs := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)), must(rsa.GenerateKey(rand.Reader, 2048))
	find := finder(publicPEM(edKey) + publicPEM(ec) + publicPEM(rs))
	want := Claims{"web", "quorate", "tenant-1", api.Reader, now.Add(time.Minute)}
	for method, key := range map[other.SigningMethod]crypto.Signer{other.SigningMethodEdDSA: edKey, other.SigningMethodES256: ec, other.SigningMethodRS256: rs} {
		if got, err := Verify(token(method, key, nil), now, find); got != want {
			t.Errorf("%s: %+v, %v", method.Alg(), got, err)
		}
		ours := must(Sign(key, want))
		if _, err := other.Parse(ours, func(*other.Token) (any, error) { return key.Public(), nil }, other.WithAudience("quorate"), other.WithTimeFunc(func() time.Time { return now })); err != nil {
			t.Errorf("%s: the other library refuses our token: %v", method.Alg(), err)
		}
	}
	with := func(changes other.MapClaims) string { return token(other.SigningMethodEdDSA, edKey, changes) }
	good, admin := strings.Split(with(nil), "."), strings.Split(with(other.MapClaims{"role": "admin"}), ".")
	_, stranger, _ := ed25519.GenerateKey(nil)
	for _, row := range [][2]string{
		{with(other.MapClaims{"aud": []string{"mail", "quorate"}, "exp": float64(now.Unix()) + 1.5, "nbf": now.Unix() + 30}), "<nil>"},
		{with(other.MapClaims{"exp": now.Unix()}), "expired"},
		{with(other.MapClaims{"exp": nil}), "no claim exp"},
		{with(other.MapClaims{"exp": now.UnixMilli()}), "more than 24 hours"},
		{with(other.MapClaims{"exp": int64(9e18)}), "cannot be read"},
		{with(other.MapClaims{"exp": "soon"}), "cannot be read"},
		{with(other.MapClaims{"nbf": now.Unix() + 61}), "nbf"},
		{with(other.MapClaims{"aud": "mail"}), "no user has a signer"},
		{with(other.MapClaims{"aud": nil}), "no user has a signer"},
		{with(other.MapClaims{"iss": "shop"}), "no user has a signer"},
		{with(other.MapClaims{"store": "tenant-*"}), "one store"},
		{with(other.MapClaims{"store": "config"}), "one store"},
		{with(other.MapClaims{"store": nil}), "one store"},
		{with(other.MapClaims{"role": "cluster-admin"}), "its role"},
		{with(other.MapClaims{"role": "provisioner"}), "its role"},
		{with(other.MapClaims{"role": nil}), "its role"},
		{with(other.MapClaims{"more": strings.Repeat("x", MaxToken)}), "bytes"},
		{good[0] + "." + admin[1] + "." + good[2], "no key"},
		{token(other.SigningMethodEdDSA, stranger, nil), "no key"},
		{token(other.SigningMethodNone, other.UnsafeAllowNoneSignatureType, nil), "algorithm"},
		{token(other.SigningMethodHS256, []byte(publicPEM(rs)), nil), "algorithm"},
		{token(other.SigningMethodPS256, rs, nil), "algorithm"},
		{token(renamed{other.SigningMethodEdDSA}, edKey, nil), "<nil>"},
		{token(renamed{other.SigningMethodEdDSA}, stranger, nil), "no key"},
		{token(renamed{other.SigningMethodES256}, ec, nil), "no key"},
		{"a.b.c", "not a signed JWT"},
	} {
		if _, err := Verify(row[0], now, find); !strings.Contains(fmt.Sprint(err), row[1]) {
			t.Errorf("%.300s: %v; want %q", row[0], err, row[1])
		}
	}
}

// BenchmarkVerify shows which share of a verification goes into parsing the signer's keys. The token
// is signed by the last of them.
func BenchmarkVerify(b *testing.B) {
	for method, create := range map[other.SigningMethod]func() crypto.Signer{
		other.SigningMethodEdDSA: func() crypto.Signer { return must(PrivateKey(must(NewKey()))) },
		other.SigningMethodES256: func() crypto.Signer { return must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)) },
		other.SigningMethodRS256: func() crypto.Signer { return must(rsa.GenerateKey(rand.Reader, 2048)) },
	} {
		key := create()
		find, text := finder(publicPEM(create())+publicPEM(key)), token(method, key, nil)
		b.Run(method.Alg()+"/verify", func(b *testing.B) {
			for b.Loop() {
				must(Verify(text, now, find))
			}
		})
		b.Run(method.Alg()+"/parse", func(b *testing.B) {
			for b.Loop() {
				for _, jwk := range find("web", "quorate").Keys {
					parsePublic(jwk)
				}
			}
		})
	}
}

// FuzzVerify: whatever is accepted says what the one signed token says.
func FuzzVerify(f *testing.F) {
	find, good := finder(publicPEM(edKey)), token(other.SigningMethodEdDSA, edKey, nil)
	want := must(Verify(good, now, find))
	f.Add(good)
	f.Add(token(other.SigningMethodNone, other.UnsafeAllowNoneSignatureType, nil))
	f.Fuzz(func(t *testing.T, text string) {
		if got, err := Verify(text, now, find); err == nil && got != want {
			t.Errorf("%q is accepted as %+v", text, got)
		}
	})
}

func keyFiles() map[string]string {
	ec, p384 := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)), must(ecdsa.GenerateKey(elliptic.P384(), rand.Reader))
	jwk := func(k jose.JSONWebKey) string { return string(must(k.MarshalJSON())) }
	private, forEncryption := jwk(jose.JSONWebKey{Key: edKey}), jwk(jose.JSONWebKey{Key: ec.Public(), Use: "enc"})
	ed, rs := publicPEM(edKey), must(rsa.GenerateKey(rand.Reader, 2048))
	der := must(x509.MarshalPKIXPublicKey(edKey.Public()))
	padded := fmt.Sprintf(`{"kty":"RSA","e":"AQAB","n":%q,"x5t":%q}`, base64.StdEncoding.EncodeToString(rs.N.Bytes()), base64.StdEncoding.EncodeToString(make([]byte, 20)))
	return map[string]string{
		"\ufeff" + ed + "\ufeff" + publicPEM(ec):                       "2 <nil> []",
		"key: |\n  " + strings.ReplaceAll(publicPEM(rs), "\n", "\n  "): "1 <nil> []",
		fmt.Sprintf("KEY=%q", publicPEM(rs)):                           "1 <nil> []",
		fmt.Sprintf(`{"private_key":%q}`, must(NewKey())):              "1 <nil> []",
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
		`{"keys":[{"kty":"RSA","kid":"a","e":"AQAB","n":"!"},` + forEncryption + "]}": `0 key 1 (kid "a"): the JWK is damaged`,
		must(NewKey()): "1 <nil>",
		private:        "1 <nil>",
		strings.ReplaceAll("a note\n"+publicPEM(edKey)+publicPEM(ec), "\n", "\r\n"):                     "2 <nil>",
		inPEM("EC PARAMETERS", nil) + inPEM("EC PRIVATE KEY", must(x509.MarshalECPrivateKey(ec))):       "1 <nil>",
		`{"keys":[` + forEncryption + `,{"kty":"new"},` + jwk(jose.JSONWebKey{Key: ec.Public()}) + "]}": `1 <nil> [key 1: the key's use is "enc"; it must be one for signatures key 2: use an`,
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
		if keys, err := PublicKeys(file); !strings.HasPrefix(fmt.Sprint(len(keys), " ", err, " ", Skipped(file)), want) {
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

// FuzzKeyFiles: what the command line sends is a public key that nodes accept.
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
