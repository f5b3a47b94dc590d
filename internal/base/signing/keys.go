package signing

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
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

var errKeyType = fmt.Errorf("use an Ed25519 key, a P-256 key, or an RSA key of %d to %d bits", leastRSABits, mostRSABits)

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

// usable returns the algorithm of a key that is meant for signatures with it.
func usable(k *jose.JSONWebKey) (jose.SignatureAlgorithm, error) {
	algorithm, err := algorithmOf(k.Public().Key)
	switch {
	case err != nil:
		return "", err
	case k.Use != "" && k.Use != "sig":
		return "", fmt.Errorf("the key's use is %.20q; it must be one for signatures", k.Use)
	case k.Algorithm != "" && k.Algorithm != string(algorithm) && (algorithm != jose.EdDSA || k.Algorithm != "Ed25519"):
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

// NewKey returns a new private key in PEM.
func NewKey() (string, error) {
	_, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		return "", err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	return string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})), err
}

// PublicKeys returns the public parts of the keys in a file, each as a JWK. It skips keys that cannot
// sign tokens, such as the encryption keys in a provider's set.
func PublicKeys(file string) (jwks []json.RawMessage, _ error) {
	keys, err := keysIn(file)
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
	keys, err := keysIn(file)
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

// keysIn returns the usable keys of a JWK, a JWK set or PEM. It fails if there is none.
func keysIn(file string) (keys []jose.JSONWebKey, _ error) {
	why := errors.New("it has no key; give PEM, a JWK or a JWK set")
	add := func(k jose.JSONWebKey, err error) {
		if err == nil {
			_, err = usable(&k)
		}
		if err != nil {
			why = err
			return
		}
		keys = append(keys, k)
	}
	if strings.HasPrefix(strings.TrimSpace(file), "{") {
		var set struct{ Keys []json.RawMessage }
		if err := json.Unmarshal([]byte(file), &set); err != nil {
			return nil, fmt.Errorf("it is not valid JSON: %w", err)
		}
		if set.Keys == nil {
			set.Keys = []json.RawMessage{[]byte(file)}
		}
		for _, jwk := range set.Keys {
			var k jose.JSONWebKey
			if k.UnmarshalJSON(jwk) != nil || !k.Valid() {
				add(k, errKeyType)
			} else {
				add(k, nil)
			}
		}
	}
	for block, rest := pem.Decode([]byte(file)); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "EC PARAMETERS" { // openssl ecparam writes them before the key
			add(keyOf(block))
		}
	}
	if len(keys) == 0 {
		return nil, why
	}
	return keys, nil
}

func keyOf(block *pem.Block) (k jose.JSONWebKey, err error) {
	switch kind := block.Type; {
	case kind == "ENCRYPTED PRIVATE KEY", block.Headers["DEK-Info"] != "":
		err = errors.New("the key is encrypted; openssl pkey -in FILE decrypts it")
	case kind == "PUBLIC KEY":
		k.Key, err = x509.ParsePKIXPublicKey(block.Bytes)
	case kind == "RSA PUBLIC KEY":
		k.Key, err = x509.ParsePKCS1PublicKey(block.Bytes)
	case kind == "PRIVATE KEY":
		k.Key, err = x509.ParsePKCS8PrivateKey(block.Bytes)
	case kind == "RSA PRIVATE KEY":
		k.Key, err = x509.ParsePKCS1PrivateKey(block.Bytes)
	case kind == "EC PRIVATE KEY":
		k.Key, err = x509.ParseECPrivateKey(block.Bytes)
	case kind == "CERTIFICATE":
		var cert *x509.Certificate
		if cert, err = x509.ParseCertificate(block.Bytes); err == nil {
			k.Key = cert.PublicKey
		}
	default:
		err = fmt.Errorf("its PEM block is of the type %.40q; openssl genpkey -algorithm ed25519 creates a suitable key", kind)
	}
	return k, err
}
