package interop

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"maps"
	"reflect"
	"strings"
	"testing"
	"time"

	other "github.com/golang-jwt/jwt/v5"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/signing"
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

// finder returns a lookup function that knows one signer, whose public keys are in the file.
func finder(file string) func(issuer, audience string) *api.Signer {
	signer := &api.Signer{Keys: must(signing.PublicKeys(file))}
	return func(issuer, audience string) *api.Signer {
		if issuer != "web" || audience != "quorate" {
			return nil
		}
		return signer
	}
}

// token returns a token that is signed by another library. A nil value in changes leaves that claim out.
func token(method other.SigningMethod, key crypto.PrivateKey, changes other.MapClaims) string {
	claims := other.MapClaims{"iss": "web", "aud": "quorate", "exp": now.Unix() + 60, "store": "tenant-1",
		"role": "reader", "sub": 7}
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
	want := signing.Claims{
		Issuer: "web", Audience: "quorate", Store: "tenant-1", Role: api.Reader, Expires: now.Add(time.Minute),
	}
	for method, key := range map[other.SigningMethod]crypto.Signer{other.SigningMethodEdDSA: edKey,
		other.SigningMethodES256: ec, other.SigningMethodRS256: rs} {
		if got, err := signing.Verify(token(method, key, nil), now, find); !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %+v, %v", method.Alg(), got, err)
		}
		ours := must(signing.Sign(key, want))
		if _, err := other.Parse(ours, func(*other.Token) (any, error) { return key.Public(), nil },
			other.WithAudience("quorate"), other.WithTimeFunc(func() time.Time { return now })); err != nil {
			t.Errorf("%s: the other library refuses our token: %v", method.Alg(), err)
		}
	}
	with := func(changes other.MapClaims) string { return token(other.SigningMethodEdDSA, edKey, changes) }
	good, admin := strings.Split(with(nil), "."), strings.Split(with(other.MapClaims{"role": "admin"}), ".")
	_, stranger, _ := ed25519.GenerateKey(nil)
	for _, row := range [][2]string{
		{with(other.MapClaims{
			"aud": []string{"mail", "quorate"}, "exp": float64(now.Unix()) + 1.5, "nbf": now.Unix() + 30,
		}), "<nil>"},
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
		{with(other.MapClaims{"more": strings.Repeat("x", signing.MaxToken)}), "bytes"},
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
		if _, err := signing.Verify(row[0], now, find); !strings.Contains(fmt.Sprint(err), row[1]) {
			t.Errorf("%.300s: %v; want %q", row[0], err, row[1])
		}
	}
}

// FuzzVerify: any token that is accepted has the same claims as the one token that was signed.
func FuzzVerify(f *testing.F) {
	find, good := finder(publicPEM(edKey)), token(other.SigningMethodEdDSA, edKey, nil)
	want := must(signing.Verify(good, now, find))
	f.Add(good)
	f.Add(token(other.SigningMethodNone, other.UnsafeAllowNoneSignatureType, nil))
	f.Fuzz(func(t *testing.T, text string) {
		if got, err := signing.Verify(text, now, find); err == nil && !reflect.DeepEqual(got, want) {
			t.Errorf("%q is accepted as %+v", text, got)
		}
	})
}
