package signing

import (
	"crypto"
	"crypto/x509"
	"encoding/asn1"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/go-jose/go-jose/v4"
)

// entry is one key of a file.
type entry struct {
	where string // its place in the file
	key   jose.JSONWebKey
	err   error
}

// unsuitable is the error of a key that is intact but cannot be used for tokens. Any other error means damage.
type unsuitable struct{ error }

var (
	pemMarker  = regexp.MustCompile(`-----(BEGIN|END) ([A-Z0-9. ]+)-----`)
	partOfKey  = regexp.MustCompile(`--\s*(BEG|END)|KEY--|"kty"|[A-Za-z0-9+/]{64}\r?\n[A-Za-z0-9+/]`)
	openSSHKey = regexp.MustCompile(`\b(ssh|ecdsa)-\S+ AAAA|BEGIN SSH2 |PuTTY-User-Key-File`)

	errOpenSSH = errors.New("it is an SSH key; ssh-keygen -e -m PKCS8 -f FILE converts an RSA or ECDSA public key to " +
		"PEM, and openssl genpkey -algorithm ed25519 creates a new key")
)

// keysIn returns the usable keys of a file, and the reason for each key that it leaves out. It fails if
// a key is damaged, or if none is usable.
func keysIn(file string) (keys []jose.JSONWebKey, skipped []error, _ error) {
	entries, err := entriesIn(file)
	if err != nil {
		return nil, nil, err
	}
	takeFromCertificates(entries)
	for _, e := range entries {
		if e.err == nil {
			if _, err := usable(&e.key); err != nil {
				e.err = unsuitable{err}
			}
		}
		if e.err == nil {
			keys = append(keys, e.key)
			continue
		}
		if len(entries) > 1 {
			e.err = fmt.Errorf("%s: %w", e.where, e.err)
		}
		if _, is := errors.AsType[unsuitable](e.err); !is {
			return nil, nil, e.err
		}
		skipped = append(skipped, e.err)
	}
	switch {
	case len(entries) == 0:
		return nil, nil, errors.New("it has no key; give PEM, DER, a JWK or a JWK set")
	case len(keys) == 0:
		return nil, nil, errors.Join(skipped...)
	}
	return keys, skipped, nil
}

func entriesIn(file string) ([]entry, error) {
	text := strings.TrimSpace(strings.TrimPrefix(file, "\ufeff"))
	bare, _ := base64.StdEncoding.DecodeString(strings.Join(strings.Fields(text), "")) // PEM without its markers
	for _, der := range [][]byte{[]byte(file), bare} {
		if rest, err := asn1.Unmarshal(der, new([]asn1.RawValue)); err == nil {
			if len(rest) > 0 {
				return nil, errors.New("it is DER with more data after its first value; " +
					"put several keys into one file as PEM")
			}
			return derEntry(der)
		}
	}
	if strings.HasPrefix(text, "{") && (strings.Contains(text, `"kty"`) || !pemMarker.MatchString(text)) {
		return jwkEntries(text)
	}
	return pemEntries(file)
}

// parsers maps each PEM block type to the parser of its DER contents.
var parsers = map[string]func([]byte) (any, error){
	"PUBLIC KEY":      x509.ParsePKIXPublicKey,
	"PRIVATE KEY":     x509.ParsePKCS8PrivateKey,
	"RSA PUBLIC KEY":  func(der []byte) (any, error) { return x509.ParsePKCS1PublicKey(der) },
	"RSA PRIVATE KEY": func(der []byte) (any, error) { return x509.ParsePKCS1PrivateKey(der) },
	"EC PRIVATE KEY":  func(der []byte) (any, error) { return x509.ParseECPrivateKey(der) },
	"CERTIFICATE":     certifiedKey,
}

// certifiedKey returns the key in a certificate. x509.ParseCertificate would refuse flaws that do not concern a
// signer, such as a negative serial number.
func certifiedKey(der []byte) (any, error) {
	var cert struct {
		Signed struct {
			Version                                           int `asn1:"optional,explicit,tag:0"`
			Serial, Algorithm, Issuer, Validity, Subject, Key asn1.RawValue
		}
	}
	if _, err := asn1.Unmarshal(der, &cert); err != nil {
		return nil, err
	}
	key, err := x509.ParsePKIXPublicKey(cert.Signed.Key.FullBytes)
	whole, flaw := x509.ParseCertificate(der)
	return certified{
		key, string(cert.Signed.Issuer.FullBytes), string(cert.Signed.Subject.FullBytes), flaw == nil && whole.IsCA,
	}, err
}

// certified is the key of a certificate.
type certified struct {
	key             crypto.PublicKey
	issuer, subject string
	isCA            bool
}

// takeFromCertificates replaces each certificate by its key. The authorities of a chain are no signers.
func takeFromCertificates(entries []entry) {
	issuers, hasLeaf := map[string]bool{}, false
	for _, e := range entries {
		if c, is := e.key.Key.(certified); is {
			issuers[c.issuer], hasLeaf = issuers[c.issuer] || c.issuer != c.subject, hasLeaf || !c.isCA
		}
	}
	for i := range entries {
		if c, is := entries[i].key.Key.(certified); is {
			if entries[i].key.Key = c.key; issuers[c.subject] || c.isCA && hasLeaf {
				entries[i].err = unsuitable{errors.New("it is an authority, in a file with other certificates")}
			}
		}
	}
}

func derEntry(der []byte) ([]entry, error) {
	// An RSA private key in PKCS #1 begins like a public one, so the order matters.
	for _, kind := range []string{
		"PUBLIC KEY", "PRIVATE KEY", "CERTIFICATE", "EC PRIVATE KEY", "RSA PRIVATE KEY", "RSA PUBLIC KEY",
	} {
		if key, err := parsers[kind](der); err == nil {
			return []entry{{key: jose.JSONWebKey{Key: key}}}, nil
		}
	}
	return nil, errors.New("it is DER, but encrypted, a PKCS #12 file or another kind of key; " +
		"openssl pkey -inform DER -in FILE or openssl pkcs12 -nodes -in FILE converts it to PEM")
}

// pemEntries does not use pem.Decode, which skips a block that it cannot read. It accepts PEM as it appears
// in YAML, JSON and variables: indented, on one line, or with \n for its line ends.
func pemEntries(file string) (entries []entry, _ error) {
	line := func(at int) int { return 1 + strings.Count(file[:at], "\n") }
	markers := pemMarker.FindAllStringSubmatchIndex(file, -1)
	for at := 0; ; markers = markers[2:] {
		next := len(file)
		if len(markers) > 0 {
			next = markers[0][0]
		}
		if openSSHKey.MatchString(file[at:next]) {
			if found := at + openSSHKey.FindStringIndex(file[at:next])[0]; len(entries)+len(markers) > 0 {
				return nil, fmt.Errorf("line %d: %w", line(found), errOpenSSH)
			}
			return nil, errOpenSSH
		}
		if found := partOfKey.FindStringIndex(file[at:next]); found != nil {
			return nil, fmt.Errorf(
				`line %d has a key that is neither a complete PEM block nor in a JWK set, {"keys":[…]}`,
				line(at+found[0]),
			)
		}
		if len(markers) == 0 {
			return entries, nil
		}
		begin, kind := markers[0], file[markers[0][4]:markers[0][5]]
		if len(markers) < 2 || file[begin[2]:begin[3]] != "BEGIN" ||
			file[markers[1][0]:markers[1][1]] != "-----END "+kind+"-----" {
			return nil, fmt.Errorf("the PEM block at line %d is cut off: it needs both a BEGIN and an END line",
				line(next))
		}
		if kind != "EC PARAMETERS" { // openssl ecparam writes them before the key
			key, err := pemKey(kind, file[begin[1]:markers[1][0]])
			entries = append(entries,
				entry{fmt.Sprintf("key %d (line %d)", len(entries)+1, line(next)), jose.JSONWebKey{Key: key}, err})
		}
		at = markers[1][1]
	}
}

func pemKey(kind, body string) (any, error) {
	switch {
	case kind == "ENCRYPTED PRIVATE KEY", strings.Contains(body, "DEK-Info:"):
		return nil, unsuitable{errors.New("the key is encrypted; openssl pkey -in FILE decrypts it")}
	case kind == "OPENSSH PRIVATE KEY":
		return nil, unsuitable{errOpenSSH}
	case parsers[kind] == nil:
		return nil, unsuitable{
			fmt.Errorf("its PEM block is of the type %.40q; openssl genpkey -algorithm ed25519 creates a suitable key",
				kind),
		}
	}
	body = strings.NewReplacer(`\n`, "", `\r`, "", `\/`, "/").Replace(body)
	der, err := base64.StdEncoding.DecodeString(strings.Join(strings.Fields(body), ""))
	if err != nil {
		return nil, errors.New("the PEM block is damaged: it is not valid base64")
	}
	key, err := parsers[kind](der)
	if err != nil {
		return nil, fmt.Errorf("the PEM block is damaged, or has another kind of key; %w", errKeyType)
	}
	return key, nil
}

func jwkEntries(text string) (entries []entry, _ error) {
	var set struct{ Keys []json.RawMessage }
	if err := json.Unmarshal([]byte(text), &set); err != nil {
		return nil, fmt.Errorf("it is not the JSON of a JWK or a JWK set: %w", err)
	}
	if set.Keys == nil {
		set.Keys = []json.RawMessage{[]byte(text)}
	}
	for i, jwk := range set.Keys {
		var members map[string]any
		json.Unmarshal(jwk, &members) // on error members stays empty, and the key is rejected for lacking "kty"
		e := entry{where: fmt.Sprint("key ", i+1)}
		if id, ok := members["kid"].(string); ok {
			e.where += fmt.Sprintf(" (kid %.80q)", id)
		}
		e.key, e.err = jwkKey(members)
		entries = append(entries, e)
	}
	return entries, nil
}

// jwkKey also accepts standard and padded base64, which some providers publish.
func jwkKey(members map[string]any) (k jose.JSONWebKey, _ error) {
	switch kty, crv := members["kty"], members["crv"]; {
	case kty == nil, crv == nil && (kty == "EC" || kty == "OKP"):
		return k, errors.New("it is not a JWK: it lacks kty or crv")
	case kty != "RSA" && (kty != "EC" || crv != "P-256") && (kty != "OKP" || crv != "Ed25519"):
		return k, unsuitable{errKeyType}
	}
	for _, name := range []string{"n", "e", "x", "y", "d", "p", "q", "dp", "dq", "qi"} {
		if value, ok := members[name].(string); ok {
			members[name] = strings.NewReplacer("+", "-", "/", "_", "=", "").Replace(value)
		}
	}
	for _, name := range []string{"x5c", "x5u", "x5t", "x5t#S256"} { // about a certificate, which a signer does not use
		delete(members, name)
	}
	signs := func(op any) bool { return op == "sign" || op == "verify" }
	if ops, _ := members["key_ops"].([]any); len(ops) > 0 && !slices.ContainsFunc(ops, signs) {
		members["use"] = "enc" // go-jose reads only this
	}
	jwk, err := json.Marshal(members)
	if err == nil {
		err = k.UnmarshalJSON(jwk)
	}
	if err != nil {
		return k, fmt.Errorf("the JWK is damaged: %s", strings.TrimPrefix(err.Error(), "go-jose/go-jose: "))
	}
	if !k.Valid() {
		return k, errors.New("the JWK is damaged: it is not a valid key")
	}
	return k, nil
}
