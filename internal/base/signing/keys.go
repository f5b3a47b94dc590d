package signing

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"

	"github.com/go-jose/go-jose/v4"
)

const leastRSABits, mostRSABits = 2048, 8192

var errKeyType = fmt.Errorf("use an Ed25519 key, a P-256 key, or an RSA key of %d to %d bits",
	leastRSABits, mostRSABits)

func algorithmOf(key crypto.PublicKey) (jose.SignatureAlgorithm, error) {
	switch key := key.(type) {
	case ed25519.PublicKey:
		return jose.EdDSA, nil
	case *ecdsa.PublicKey:
		if key.Curve == elliptic.P256() {
			return jose.ES256, nil
		}
	case *rsa.PublicKey:
		if bits := key.N.BitLen(); bits >= leastRSABits && bits <= mostRSABits {
			return jose.RS256, nil
		}
	}
	return "", errKeyType
}

// usable returns the signature algorithm of a key, or an error if the key is meant for another use or
// algorithm.
func usable(k *jose.JSONWebKey) (jose.SignatureAlgorithm, error) {
	algorithm, err := algorithmOf(k.Public().Key)
	switch {
	case err != nil:
		return "", err
	case k.Use != "" && k.Use != "sig":
		return "", fmt.Errorf("the key's use is %.20q; it must be one for signatures", k.Use)
	case k.Algorithm != "" && k.Algorithm != string(algorithm) &&
		(algorithm != jose.EdDSA || k.Algorithm != string(ed25519Algorithm)):
		return "", fmt.Errorf("the key's algorithm is %.20q; tokens are signed with EdDSA, ES256 or RS256", k.Algorithm)
	}
	return algorithm, nil
}

func parsePublic(jwk []byte) (crypto.PublicKey, jose.SignatureAlgorithm, error) {
	var k jose.JSONWebKey
	if k.UnmarshalJSON(jwk) != nil || !k.Valid() {
		return nil, "", fmt.Errorf("it is not the JWK of a public key; %w", errKeyType)
	}
	if !k.IsPublic() {
		return nil, "", errors.New("it is a private key, which must stay with the signer; send the public key")
	}
	algorithm, err := usable(&k)
	return k.Key, algorithm, err
}

// CheckKey refuses a JWK that cannot be a signer's key.
func CheckKey(jwk []byte) error {
	_, _, err := parsePublic(jwk)
	return err
}

// NewKey returns a new private key in PEM, for the algorithm EdDSA, ES256 or RS256. The default is EdDSA.
func NewKey(algorithm string) (_ string, err error) {
	var key crypto.Signer
	switch strings.ToUpper(algorithm) {
	case "", "EDDSA", "ED25519":
		_, key, err = ed25519.GenerateKey(nil)
	case "ES256":
		key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	case "RS256":
		key, err = rsa.GenerateKey(rand.Reader, leastRSABits)
	default:
		err = fmt.Errorf("the algorithm is %.20q; it must be EdDSA, ES256 or RS256", algorithm)
	}
	if err != nil {
		return "", err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	return string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})), err
}

// PublicKeys returns the public parts of the keys in a file, each as a JWK. It leaves out the keys
// that Skipped reports.
func PublicKeys(file string) (jwks []json.RawMessage, _ error) {
	keys, _, err := keysIn(file)
	for _, k := range keys {
		jwk, err := jose.JSONWebKey{Key: k.Public().Key, KeyID: k.KeyID}.MarshalJSON()
		if err != nil {
			return nil, err
		}
		jwks = append(jwks, jwk)
	}
	return jwks, err
}

// PrivateKey returns the first private key in a file.
func PrivateKey(file string) (crypto.Signer, error) {
	keys, _, err := keysIn(file)
	if err != nil {
		return nil, err
	}
	for _, k := range keys {
		if key, ok := k.Key.(crypto.Signer); ok {
			return key, nil
		}
	}
	return nil, errors.New("it has only a public key; signing takes the private one")
}

// Skipped reports each key in a file that is intact but cannot sign tokens, such as an encryption key
// in a provider's set. It returns nil for a file that PublicKeys refuses.
func Skipped(file string) []error {
	_, skipped, _ := keysIn(file)
	return skipped
}
