package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/base/shell"
	"github.com/quorate/quorate/internal/base/signing"
)

// signerFlags give a user a signer, whose tokens the HTTP API accepts.
type signerFlags struct {
	Signer    string `help:"File with the public keys of a program that signs tokens for the HTTP API: PEM, DER, a JWK or a JWK set. Of a private key, only the public part is sent. They replace the signer's keys." placeholder:"FILE" xor:"proof"`
	NewSigner bool   `help:"Create a key for signing such tokens, in NAME.key, or if that exists in NAME.2.key and so on." xor:"proof"`
	Algorithm string `help:"The algorithm of the new key: EdDSA, ES256 or RS256. Every JWT library has ES256. Default: EdDSA." type:"name" placeholder:"NAME" env:"-"`
	Issuer    string `help:"The claim iss of those tokens. Default: the user's name." type:"name" placeholder:"TEXT"`
	Audience  string `help:"Their claim aud. Default: quorate." type:"name" placeholder:"TEXT"`
}

func (f *signerFlags) signs() bool { return f.Signer != "" || f.NewSigner }

func (f *signerFlags) check(out string) error {
	switch {
	case !f.signs() && f.Issuer+f.Audience != "":
		return usagef("--issuer and --audience describe a signer; give --signer or --new-signer as well")
	case f.Algorithm != "" && !f.NewSigner:
		return usagef("--algorithm is for a new key; give --new-signer as well")
	case f.Signer != "" && out != "":
		return usagef("--out is for a new key, and --signer names one that exists")
	}
	return nil
}

// keys reads the signer's public keys, or creates a key in a file.
func (f *signerFlags) keys(e *env, user, out string) ([]json.RawMessage, *secret, error) {
	made, text, err := &secret{}, "", error(nil)
	if !f.NewSigner {
		text, err = readKeyFile(f.Signer)
	} else if text, err = signing.NewKey(f.Algorithm); err != nil {
		return nil, nil, usagef("--new-signer: %w", err)
	} else {
		made.file = cmp.Or(out, freeName(user, ".", ".key"))
		if err := writeSecret(made.file, []byte(text)); err != nil {
			return nil, nil, err
		}
	}
	var keys []json.RawMessage
	if err == nil {
		keys, err = signing.PublicKeys(text)
	}
	if err != nil {
		return nil, nil, usagef("--signer %s: %w", shownKeyFile(f.Signer), err)
	}
	warnOfSkipped(e, f.Signer, text)
	return keys, made, nil
}

// put saves the user together with its signer. old is the user's current signer, or nil.
func (f *signerFlags) put(
	ctx context.Context, e *env, flags *clientFlags, cl *client.Client, user, out string,
	old *api.Signer, put api.UserPutRequest,
) error {
	keys, made, err := f.keys(e, user, out)
	if err != nil {
		return err
	}
	if old == nil {
		old = &api.Signer{Issuer: user, Audience: api.DefaultAudience}
	}
	if f.NewSigner && len(old.Keys) > 0 {
		keys = append(old.Keys, asSuccessor(keys[0]))
	}
	signer := &api.Signer{Issuer: cmp.Or(f.Issuer, old.Issuer), Audience: cmp.Or(f.Audience, old.Audience), Keys: keys}
	put.Signer = signer
	res, err := cl.PutUser(ctx, user, put)
	if err != nil {
		return unsaved(err, made)
	}
	return flags.print(e, res, func(w *tabwriter.Writer) {
		if put.Grants != nil {
			fmt.Fprintf(w, "user %s is %s\n", user, inGrants(put.Grants))
		}
		fmt.Fprintf(w, "the HTTP API accepts tokens of user %s with %s\n", user, inSigner(signer))
		if !f.NewSigner {
			return
		}
		sign := "quorate auth sign " + quoted(made.file)
		if signer.Issuer != issuerOf(made.file) {
			sign += " --issuer " + quoted(signer.Issuer)
		}
		if signer.Audience != api.DefaultAudience {
			sign += " --audience " + quoted(signer.Audience)
		}
		fmt.Fprintf(w, "the private key is in %s, for %s; to try it: %s --role stream-reader --store STORE "+
			"--stream STREAM\n", made.file, cmp.Or(f.Algorithm, "EdDSA"), sign)
		if len(keys) > 1 {
			fmt.Fprintf(w, "the old key works too, until: quorate auth rotate %s --drop-old\n", user)
		}
	})
}

// asSuccessor marks a JWK as the one that --drop-old keeps. The order of a signer's keys is not enough,
// because all keys of a file are current. JWK parsers ignore unknown members.
func asSuccessor(jwk json.RawMessage) json.RawMessage {
	return append([]byte(`{"quorate_successor":true,`), jwk[1:]...)
}

// hasOldKeys reports whether --new-signer has added the signer's last key to earlier ones.
func hasOldKeys(s *api.Signer) bool {
	var last struct {
		Successor bool `json:"quorate_successor"`
	}
	return len(s.Keys) > 1 && json.Unmarshal(s.Keys[len(s.Keys)-1], &last) == nil && last.Successor
}

func inSigner(s *api.Signer) string {
	return fmt.Sprintf("iss %q and aud %q, signed by %s", s.Issuer, s.Audience, english.Count(len(s.Keys), "key"))
}

// issuerOf returns the name of a key's file up to its first dot, which is the user's name unless the
// file was renamed.
func issuerOf(file string) string {
	name, _, _ := strings.Cut(filepath.Base(file), ".")
	return name
}

func warnOfSkipped(e *env, path, text string) {
	for _, why := range signing.Skipped(text) {
		fmt.Fprintf(e.stderr, "quorate: %s: skipping %v\n", path, why)
	}
}

// shownKeyFile returns the name of a key file for an error message. If the user passed the key itself as the
// name, it is not shown.
func shownKeyFile(path string) string {
	if strings.Contains(path, "PRIVATE KEY") || strings.Contains(path, `"kty"`) {
		return "(a key instead of the name of its file)"
	}
	return path
}

func readKeyFile(path string) (string, error) {
	const most = 1 << 20
	if strings.HasPrefix(path, "https://") || strings.HasPrefix(path, "http://") {
		return "", errors.New("it must be a file; download it first, as with curl -o keys.json URL")
	}
	file, err := os.Open(path)
	if err != nil {
		return "", errors.Unwrap(err) // without the path
	}
	defer file.Close()
	text, err := shell.OpenText(file)
	if err != nil {
		return "", err
	}
	raw, err := io.ReadAll(io.LimitReader(text, most+1))
	if len(raw) > most {
		return "", errors.New("it has more than 1 MiB; is it the right file?")
	}
	return string(raw), err
}

type authSignCmd struct {
	Key      string        `arg:"" help:"File with the signer's private key: PEM, DER or a JWK."`
	Role     string        `help:"stream-reader or stream-writer, for the events of some streams; or reader, writer, consumer or admin, for the whole store." type:"name" required:"" placeholder:"ROLE"`
	Store    string        `help:"The one store that the token is for." type:"name" required:"" placeholder:"STORE"`
	Stream   []string      `help:"For stream-reader and stream-writer: a stream's name, or a prefix that ends in *; repeat for more." emptyisvalue:"" sep:"none" placeholder:"NAME" env:"-"`
	Type     []string      `help:"For stream-writer: a type that it may append, or a prefix that ends in *; repeat for more. Default: any." emptyisvalue:"" sep:"none" placeholder:"TYPE" env:"-"`
	For      time.Duration `help:"How long the token is valid; at most 24h." default:"10m" placeholder:"TIME"`
	Issuer   string        `help:"The signer's issuer. Default: the name of the key's file, up to its first dot." type:"name" placeholder:"TEXT"`
	Audience string        `help:"The signer's audience." type:"name" default:"quorate" placeholder:"TEXT"`
}

func (c *authSignCmd) Run(e *env) error {
	if c.For < time.Second || c.For > api.MaxTokenLife {
		return usagef("--for %v: a token is valid for 1s to 24h", c.For)
	}
	now := time.Now()
	claims := signing.Claims{
		Issuer:   cmp.Or(c.Issuer, issuerOf(c.Key)),
		Audience: c.Audience,
		Store:    c.Store,
		Role:     api.Role(c.Role),
		Expires:  now.Add(c.For).Round(time.Second),
		Streams:  c.Stream,
		Types:    c.Type,
	}
	switch {
	case claims.OfStreams() && c.Stream == nil:
		return usagef("--role %s needs --stream, with a stream's name or a prefix that ends in *", c.Role)
	case !claims.OfStreams() && c.Stream != nil:
		return usagef("--stream needs --role stream-reader or stream-writer; the role %s reaches the whole store",
			c.Role)
	case claims.Role != api.StreamWriter && c.Type != nil:
		return usagef("--type limits what --role stream-writer may append, and the role is %s", c.Role)
	}
	if err := claims.Check(now); err != nil {
		return usagef("no node would accept the token: %w", err)
	}
	text, err := readKeyFile(c.Key)
	if err != nil {
		return usagef("%s: %w", shownKeyFile(c.Key), err)
	}
	warnOfSkipped(e, c.Key, text)
	for _, name := range slices.Concat(c.Stream, c.Type) {
		if api.LooksLikeAList(name) {
			fmt.Fprintf(e.stderr, "quorate: %q is taken as one name; for several, repeat the flag\n", name)
		}
	}
	key, err := signing.PrivateKey(text)
	if err != nil {
		return usagef("%s: %w", c.Key, err)
	}
	token, err := signing.Sign(key, claims)
	if err == nil {
		_, err = fmt.Fprintln(e.stdout, token)
	}
	return err
}
