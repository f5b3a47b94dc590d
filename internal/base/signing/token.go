package signing

import (
	"cmp"
	"crypto"
	"crypto/ed25519"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/quorate/quorate/api"
)

const (
	// MaxToken is the maximum size of a token in bytes.
	MaxToken = 8 << 10
	// leeway allows for a signer whose clock is ahead. It never makes a token last beyond its exp.
	leeway = time.Minute
	// ed25519Algorithm is the newer name of EdDSA with an Ed25519 key. go-jose does not know it.
	ed25519Algorithm jose.SignatureAlgorithm = "Ed25519"
)

var algorithms = []jose.SignatureAlgorithm{jose.EdDSA, ed25519Algorithm, jose.ES256, jose.RS256}

// Claims are the claims of a token.
type Claims struct {
	Issuer, Audience string
	Store            string
	Role             api.Role
	Expires          time.Time
	// These count only with api.StreamReader and api.StreamWriter. If Types is nil, any type may be appended.
	Streams, Types api.NameSet
	// HasIdleClaim is set by Verify if a claim seems to limit streams or types, and does not.
	HasIdleClaim bool
	// IsBound is set by Verify if the token is bound to a key or a certificate (RFC 7800), which no node checks.
	IsBound bool
}

// OfStreams reports whether the token reaches only the events of its streams.
func (c Claims) OfStreams() bool { return c.Role == api.StreamReader || c.Role == api.StreamWriter }

// UserRole returns the role of users that the token's role narrows.
func (c Claims) UserRole() api.Role { return api.Role(strings.TrimPrefix(string(c.Role), "stream-")) }

// payload is a token's JSON. It leaves out the claims that do not count, so their form does not matter.
type payload struct {
	Issuer    string           `json:"iss"`
	Audience  jwt.Audience     `json:"aud"`
	Expiry    *jwt.NumericDate `json:"exp"`
	NotBefore *jwt.NumericDate `json:"nbf,omitempty"`
	Store     string           `json:"store"`
	Role      api.Role         `json:"role"`
}

// streamClaims are the claims that a token for streams has besides. Like aud, each may be one string.
type streamClaims struct {
	Streams jwt.Audience `json:"streams"`
	Types   jwt.Audience `json:"types"`
}

// IsToken reports whether the secret has the form of a signed token.
func IsToken(secret string) bool { return strings.Count(secret, ".") == 2 }

// Check returns an error if no node would accept the claims at the given time.
func (c Claims) Check(now time.Time) error {
	switch {
	case !now.Before(c.Expires):
		return fmt.Errorf("it expired at %s", c.Expires.UTC().Format(time.RFC3339))
	case c.Expires.After(now.Add(api.MaxTokenLife + leeway)):
		return errors.New("it expires more than 24 hours from now; exp is in seconds since 1970")
	case api.CheckStoreName(c.Store) != nil:
		return fmt.Errorf("its store is %.80q; it must be the name of one store", c.Store)
	case c.Role == api.StreamReader && len(c.Types) > 0 && !c.Types.HasAll():
		return errors.New("its claim types limits only appends, and the role stream-reader reads all types; " +
			"leave it out")
	case c.OfStreams():
		err := c.Streams.Check("streams", api.CheckStreamName)
		if err == nil && len(c.Types) > 0 {
			err = c.Types.Check("types", api.CheckEventType)
		}
		if err != nil {
			return fmt.Errorf("its claim %s", err.Description)
		}
		if slices.ContainsFunc(slices.Concat(c.Streams, c.Types), isGarbled) {
			return errors.New("its claim streams or types has U+FFFD, half of a surrogate pair or bytes that are not " +
				"UTF-8, so different names could become one; sign it with whole characters")
		}
		if entry := cmp.Or(exclusionIn(c.Streams), exclusionIn(c.Types)); entry != "" {
			return fmt.Errorf("its entry %.80q excludes nothing; list only what the token may use", entry)
		}
	case c.Role == api.ClusterAdmin || !api.TokenRoles.Has(c.Role):
		return fmt.Errorf("its role is %.80q; it must be stream-reader, stream-writer, reader, writer, consumer "+
			"or admin", c.Role)
	}
	return nil
}

// Sign returns a token with the claims.
func Sign(key crypto.Signer, c Claims) (token string, _ error) {
	algorithm, err := algorithmOf(key.Public())
	if err != nil {
		return "", err
	}
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: algorithm, Key: key},
		new(jose.SignerOptions).WithType("JWT"))
	if err != nil {
		return "", err
	}
	token, err = jwt.Signed(signer).Claims(payload{
		Issuer: c.Issuer, Audience: jwt.Audience{c.Audience},
		Expiry: jwt.NewNumericDate(c.Expires), Store: c.Store, Role: c.Role,
	}).Claims(struct {
		Streams api.NameSet `json:"streams,omitempty"`
		Types   api.NameSet `json:"types,omitempty"`
	}{c.Streams, c.Types}).Serialize()
	if len(token) > MaxToken {
		return "", fmt.Errorf("the token has %d bytes, and nodes accept %d; use prefixes", len(token), MaxToken)
	}
	return token, err
}

// Verify returns the claims of a token that is valid at the time. find returns the signer with the
// issuer and audience, or nil. An error continues the sentence "the token is refused:", and quotes no
// secret.
func Verify(token string, now time.Time, find func(issuer, audience string) *api.Signer) (Claims, error) {
	if len(token) > MaxToken {
		return Claims{}, fmt.Errorf("it has more than %d bytes", MaxToken)
	}
	parsed, err := jwt.ParseSigned(token, algorithms)
	if wrong, is := errors.AsType[*jose.ErrUnexpectedSignatureAlgorithm](err); is {
		return Claims{}, fmt.Errorf("its algorithm is %.20q; sign it with EdDSA, ES256 or RS256", wrong.Got)
	} else if err != nil {
		return Claims{}, errors.New("it is not a signed JWT, or its header has a kid, jwk or x5c that cannot be read")
	}
	var p payload
	if parsed.UnsafeClaimsWithoutVerification(&p) != nil {
		return Claims{}, errors.New("its claims cannot be read; " +
			"iss, aud, store and role are strings, and exp and nbf are numbers")
	}
	c := Claims{Issuer: p.Issuer, Store: p.Store, Role: p.Role}
	var signer *api.Signer
	for i := 0; i < len(p.Audience) && signer == nil; i++ {
		c.Audience, signer = p.Audience[i], find(p.Issuer, p.Audience[i])
	}
	switch {
	case signer == nil:
		return Claims{}, fmt.Errorf("no user has a signer with the issuer %.80q and the audience %.80q; "+
			"quorate auth list shows the signers", p.Issuer, strings.Join(p.Audience, ", "))
	case !signedBy(parsed, signer):
		return Claims{}, fmt.Errorf("no key of the issuer %q has signed it", p.Issuer)
	case p.Expiry == nil:
		return Claims{}, errors.New("it has no claim exp")
	case p.NotBefore != nil && p.NotBefore.Time().After(now.Add(leeway)):
		return Claims{}, errors.New("its claim nbf lies in the future; compare the signer's clock with the node's")
	}
	c.Expires = p.Expiry.Time()
	if c.OfStreams() {
		var narrow streamClaims
		var one struct {
			Stream string `json:"streams"`
		}
		if parsed.UnsafeClaimsWithoutVerification(&narrow) != nil ||
			parsed.UnsafeClaimsWithoutVerification(&one) == nil && api.LooksLikeAList(one.Stream) {
			return Claims{}, errors.New("its claims streams and types must be lists of strings")
		}
		c.Streams, c.Types = api.NameSet(narrow.Streams), api.NameSet(narrow.Types)
	}
	var others map[string]any
	// Both have succeeded above. go-jose would give up at a key that an inner object repeats.
	raw, _ := base64.RawURLEncoding.DecodeString(strings.Split(token, ".")[1])
	_ = json.Unmarshal(raw, &others)
	if err := c.checkOthers(others); err != nil {
		return Claims{}, err
	}
	if err := c.Check(now); err != nil {
		return Claims{}, err
	}
	return c, nil
}

// checkOthers looks for claims that seem to limit the token, and do not. It refuses one only if a mistake is likely,
// since a provider may add claims of any name.
func (c *Claims) checkOthers(claims map[string]any) error {
	if c.IsBound = claims["cnf"] != nil; c.IsBound && c.OfStreams() {
		return errors.New("its claim cnf binds it to a key or a certificate, which a node cannot check; leave it out")
	}
	for _, name := range []string{"token_type", "token_use", "typ", "type"} { // libraries copy all claims into it
		if kind, _ := claims[name].(string); c.OfStreams() && strings.EqualFold(kind, "refresh") {
			return errors.New("it is a refresh token; send the access token")
		}
	}
	if c.OfStreams() {
		delete(claims, "streams")
	}
	if c.Role == api.StreamWriter || c.Types.HasAll() {
		delete(claims, "types")
	}
	if c.OfStreams() && c.Types == nil {
		switch name := findClaim(claims, typesClaim, false); {
		case name == "":
		case c.Role == api.StreamWriter: // it may append any type
			return fmt.Errorf(`it has the claim %.40q, which limits nothing; name it types, `+
				`or add the claim types with ["*"]`, name)
		default:
			c.HasIdleClaim = true
		}
	}
	c.HasIdleClaim = c.HasIdleClaim || findClaim(claims, limitingClaim, false) != ""
	return nil
}

// isGarbled reports whether the name has the character that JSON libraries put in place of invalid text.
func isGarbled(name string) bool { return strings.ContainsRune(name, utf8.RuneError) }

// exclusionIn returns an entry that seems to take back a part of another one, or "". Beside 42, -42 is a name.
func exclusionIn(names api.NameSet) string {
	for _, entry := range names {
		isNumber := negative.MatchString(entry)
		if excluding.MatchString(entry) && slices.ContainsFunc(names, func(other string) bool {
			return other == "*" || !isNumber && other[0] != entry[0] &&
				(api.NameSet{other}.Has(entry[1:]) || api.NameSet{entry[1:]}.Has(other))
		}) {
			return entry
		}
	}
	return ""
}

var (
	excluding = regexp.MustCompile(`^(![^!]|-[^-])`)
	negative  = regexp.MustCompile(`^-\d`)
	// typesClaim matches the names that people mistake for types.
	typesClaim = regexp.MustCompile(`(?i)^(.*[:/]|extension_)?(allowed[-_]?)?(event[-_]?)?type` +
		`s?([-_]?(prefix(es)?|patterns?|list|names))?$|[-._](event[-_]?)?types$|(?-i:[a-z]Types)$`)
	kindClaim = regexp.MustCompile(`(?i)(^|[:/]|extension_)type$`)
	// limitingClaim leaves out type, which means something else in many tokens.
	limitingClaim = regexp.MustCompile(`(?i)stream|types|event[-_]?type|type[-_]?prefix|allowed[-_]?events|read[-_]?only`)
	// otherWords matches the parts of a name that say nothing about streams, such as the host of a namespace.
	otherWords = regexp.MustCompile(`(?i)^\w+://[^/]*|(up|down)stream`)
)

// findClaim returns the name of a claim that matches, or "". Some libraries put a token's own kind into type.
func findClaim(claims map[string]any, names *regexp.Regexp, nested bool) string {
	for name, value := range claims {
		kind, _ := value.(string)
		// An inner type usually describes the user.
		isOthers := nested && names == typesClaim && !strings.HasSuffix(name, "s")
		isKind := kindClaim.MatchString(name) &&
			(strings.EqualFold(kind, "access") || strings.EqualFold(kind, "bearer"))
		if names.MatchString(otherWords.ReplaceAllString(name, "")) && !isOthers && !isKind {
			return name
		}
		list, _ := value.([]any)
		for _, one := range append(list, value) {
			inner, _ := one.(map[string]any)
			if found := findClaim(inner, names, true); found != "" {
				return name + "." + found
			}
		}
	}
	return ""
}

func signedBy(token *jwt.JSONWebToken, signer *api.Signer) bool {
	named := jose.SignatureAlgorithm(token.Headers[0].Algorithm)
	for _, raw := range signer.Keys {
		key, algorithm, err := parsePublic(raw)
		if ed, is := key.(ed25519.PublicKey); is && named == ed25519Algorithm {
			key, algorithm = edVerifier(ed), named
		}
		if err == nil && algorithm == named && token.Claims(key) == nil {
			return true
		}
	}
	return false
}

// edVerifier is a jose.OpaqueVerifier for ed25519Algorithm.
type edVerifier ed25519.PublicKey

func (key edVerifier) VerifyPayload(payload, signature []byte, _ jose.SignatureAlgorithm) error {
	return ed25519.VerifyWithOptions(ed25519.PublicKey(key), payload, signature, &ed25519.Options{})
}
