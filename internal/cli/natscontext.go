package cli

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/url"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"
	"golang.org/x/net/proxy"

	"github.com/quorate/quorate/internal/base/nodetls"
	"github.com/quorate/quorate/internal/base/shell"
)

// natsContext is a saved context of the nats CLI, as written by jsm.go's package natscontext. A user who
// selected a context means that cluster, so we either honour every setting as the nats CLI does, or do not
// connect. We parse the file ourselves because that package would pull much of the nats CLI into the server
// and into its users' builds.
type natsContext struct {
	name    string
	path    string
	unknown []string // fields that may mean something to a newer nats CLI

	URL         string `json:"url"`
	NSC         string `json:"nsc"` // nsc://operator/account/user, whose servers and credentials nsc knows
	SocksProxy  string `json:"socks_proxy"`
	User        string `json:"user"`
	Password    string `json:"password"`
	Creds       string `json:"creds"`
	NKey        string `json:"nkey"`
	UserJWT     string `json:"user_jwt"`
	UserSeed    string `json:"user_seed"`
	Token       string `json:"token"`
	Cert        string `json:"cert"`
	Key         string `json:"key"`
	CA          string `json:"ca"`
	TLSFirst    bool   `json:"tls_first"`
	InboxPrefix string `json:"inbox_prefix"`

	// For quorate feed.
	JetStreamDomain string `json:"jetstream_domain"`
	JetStreamAPI    string `json:"jetstream_api_prefix"`

	WindowsCertStore string `json:"windows_cert_store"` // not supported: a context that sets it is refused

	// Accepted and ignored.
	Name              any `json:"name"`
	Description       any `json:"description"`
	ColorScheme       any `json:"color_scheme"`
	JetStreamEvents   any `json:"jetstream_event_prefix"`
	WindowsMatchBy    any `json:"windows_cert_match_by"`
	WindowsMatch      any `json:"windows_cert_match"`
	WindowsAuthorites any `json:"windows_ca_certs_match"`
}

// configDir returns where the nats CLI keeps its contexts, or "" if the user has no home, as in a container.
func configDir() string {
	if dir := os.Getenv("XDG_CONFIG_HOME"); dir != "" {
		return filepath.Join(dir, "nats")
	}
	if u, err := user.Current(); err == nil && u.HomeDir != "" {
		return filepath.Join(u.HomeDir, ".config", "nats")
	}
	return ""
}

// selectedContext returns the name of the context that the nats CLI has selected, or none.
func selectedContext() (string, error) {
	dir := configDir()
	if dir == "" {
		return "", nil
	}
	raw, err := os.ReadFile(filepath.Join(dir, "context.txt"))
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return oneLine(raw), err
}

// loadContext reads a context, given its name or the path of its file.
func loadContext(name string) (*natsContext, error) {
	c := &natsContext{name: name, path: name}
	if !strings.HasSuffix(name, ".json") && !filepath.IsAbs(name) {
		if strings.Contains(name, "..") || strings.ContainsAny(name, `/\`) {
			return nil, fmt.Errorf("%q is neither a context's name nor a file that ends with .json", name)
		}
		c.path = filepath.Join(configDir(), "context", name+".json")
	}
	raw, err := os.ReadFile(c.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("the nats CLI has no context %s%s (%s is not there)",
			name, shell.DidYouMean(name, knownContexts()), c.path)
	}
	if err != nil {
		return nil, err
	}
	raw = bytes.TrimPrefix(raw, []byte("\ufeff")) // some editors add a byte-order mark
	if err := json.Unmarshal(raw, c); err != nil {
		return nil, fmt.Errorf("%s cannot be read: %w", c.path, err)
	}
	c.unknown = unknownFields(raw)
	if c.WindowsCertStore != "" {
		return nil, fmt.Errorf("%s wants a certificate of Windows' store, which this program cannot use; "+
			"save it as files and give --tlscert and --tlskey", c.path)
	}
	return c, nil
}

func knownContexts() []string {
	files, _ := filepath.Glob(filepath.Join(configDir(), "context", "*.json"))
	for i := range files {
		files[i] = strings.TrimSuffix(filepath.Base(files[i]), ".json")
	}
	return files
}

// unknownFields returns the names of the fields that are set but unknown to this program.
func unknownFields(raw []byte) []string {
	var fields, known map[string]any
	ours, _ := json.Marshal(natsContext{})
	if json.Unmarshal(raw, &fields) != nil || json.Unmarshal(ours, &known) != nil {
		return nil
	}
	maps.DeleteFunc(fields, func(name string, value any) bool {
		_, is := known[strings.ToLower(name)]
		return is || slices.Contains([]string{"", "false", "0", "<nil>", "[]", "map[]"}, fmt.Sprint(value))
	})
	return slices.Sorted(maps.Keys(fields))
}

// servers returns the URLs of the context's cluster. remark, if not empty, is a note to show to the user.
func (c *natsContext) servers(ctx context.Context) (urls, remark string, err error) {
	urls = c.URL
	if reference := c.nsc(); urls == "" && reference != "" {
		profile, err := askNSC(ctx, reference)
		if err != nil {
			return "", "", err
		}
		urls = strings.Join(profile.Operator.Service, ",")
		if urls == "" {
			return "", "", fmt.Errorf("neither the context nor nsc knows a server of %s; "+
				"say it with --server beside --context", reference)
		}
	}
	if urls == "" && len(c.unknown) > 0 { // an unknown field may hold the cluster's address
		return "", "", fmt.Errorf("it names no server, and has the setting %s, "+
			"which this program does not know; add --server", strings.Join(c.unknown, ", "))
	}
	if urls == "" {
		return shell.DefaultURL, fmt.Sprintf("the context %s names no server; as for the nats CLI that is %s",
			c.name, shell.DefaultURL), nil
	}
	for i, text := range strings.FieldsFunc(urls, separates) {
		server, err := shell.ServerURL(text)
		if err != nil {
			return "", "", err
		}
		if i == 0 {
			urls = ""
		}
		urls = strings.TrimPrefix(urls+","+server, ",")
	}
	return urls, "", nil
}

// nsc returns the context's nsc:// reference to a user, or "" if it has none.
func (c *natsContext) nsc() string {
	if c.NSC != "" {
		return c.NSC
	}
	if schemeOf(c.Creds) == "nsc" {
		return c.Creds
	}
	return ""
}

// options returns how to connect, in the order in which the nats CLI prefers one kind of
// credentials to another.
func (c *natsContext) options(ctx context.Context) (opts []nats.Option, err error) {
	secret := func(field, value string) string { // value is a literal secret, or a reference to one
		if err == nil && slices.Contains([]string{"env", "op", "data", "file", "nsc"}, schemeOf(value)) {
			var raw []byte
			if raw, err = resolve(ctx, value); err != nil {
				err = fmt.Errorf("%s: %w", field, err)
			}
			value = strings.TrimRight(strings.TrimPrefix(string(raw), "\ufeff"), "\r\n")
		}
		return value
	}
	switch {
	case c.User != "":
		opts = append(opts, nats.UserInfo(c.User, secret("password", c.Password)))
	case c.Creds != "" || c.NSC != "":
		reference := c.Creds
		if reference == "" {
			reference = "nsc://" + strings.TrimPrefix(c.NSC, "nsc://")
		}
		raw, err := resolve(ctx, reference)
		if err != nil {
			return nil, fmt.Errorf("creds: %w", err)
		}
		raw = nodetls.Text(raw)
		if _, err := nkeys.ParseDecoratedJWT(raw); err != nil {
			return nil, fmt.Errorf("creds: %s holds no credentials: %w", reference, err)
		}
		opts = append(opts, nats.UserCredentialBytes(raw))
	case c.NKey != "":
		raw, err := resolve(ctx, c.NKey)
		if err != nil {
			return nil, fmt.Errorf("nkey: %w", err)
		}
		pair, err := nkeys.ParseDecoratedNKey(nodetls.Text(raw))
		if err != nil {
			return nil, fmt.Errorf("nkey: %s holds no seed: %w", c.NKey, err)
		}
		public, err := pair.PublicKey()
		if err != nil {
			return nil, fmt.Errorf("nkey: %w", err)
		}
		opts = append(opts, nats.Nkey(public, pair.Sign))
	case c.UserJWT != "" && c.UserSeed != "":
		opts = append(opts, nats.UserJWTAndSeed(secret("user_jwt", c.UserJWT), secret("user_seed", c.UserSeed)))
	case c.UserJWT != "": // a bearer token, which needs no signature
		jwt := secret("user_jwt", c.UserJWT)
		opts = append(opts, nats.UserJWT(func() (string, error) { return jwt, nil }, func([]byte) ([]byte, error) {
			return nil, nil
		}))
	}
	if c.Token != "" {
		opts = append(opts, nats.Token(secret("token", c.Token)))
	}
	if err != nil {
		return nil, err
	}
	tls, err := c.tls()
	if err != nil {
		return nil, err
	}
	opts = append(opts, tls...)
	if c.SocksProxy != "" {
		dialer, err := newProxy(c.SocksProxy)
		if err != nil {
			return nil, err
		}
		opts = append(opts, nats.SetCustomDialer(dialer))
	}
	if c.InboxPrefix != "" {
		opts = append(opts, nats.CustomInboxPrefix(c.InboxPrefix))
	}
	return opts, nil
}

func (c *natsContext) tls() (opts []nats.Option, err error) {
	file := func(field, value string) string {
		scheme := schemeOf(value)
		if value == "" || err != nil {
			return ""
		}
		path := value
		if scheme == "file" {
			path = value[len("file://"):]
		} else if scheme != "" {
			err = fmt.Errorf("%s: %s:// is for secrets; this is a file", field, scheme)
			return ""
		}
		if path, err = shell.ExistingFile(os.ExpandEnv(path)); err != nil {
			err = fmt.Errorf("%s: %w", field, err)
		}
		return path
	}
	cert, key, ca := file("cert", c.Cert), file("key", c.Key), file("ca", c.CA)
	switch {
	case err != nil:
		return nil, err
	case (cert == "") != (key == ""):
		return nil, errors.New("cert and key go together, and one is missing")
	case cert != "":
		opts = append(opts, clientCertificate(cert, key))
	}
	if ca != "" {
		opts = append(opts, trusting(ca))
	}
	if c.TLSFirst {
		opts = append(opts, nats.TLSHandshakeFirst())
	}
	return opts, nil
}

// schemeOf returns the scheme of a reference, or "" for a path, including a Windows path with a drive letter.
func schemeOf(reference string) string {
	u, err := url.Parse(reference)
	if err != nil || len(u.Scheme) < 2 {
		return ""
	}
	return u.Scheme
}

// resolve returns the secret that a reference names: a file, a variable, a 1Password item, an nsc user, or
// inline data.
func resolve(ctx context.Context, reference string) ([]byte, error) {
	scheme := schemeOf(reference)
	if scheme == "" {
		scheme, reference = "file", "file://"+reference
	}
	rest := strings.TrimPrefix(reference[len(scheme)+1:], "//")
	switch scheme {
	case "file":
		path, err := shell.ParsePath(os.ExpandEnv(rest))
		if err != nil {
			return nil, err
		}
		return os.ReadFile(path)
	case "env":
		if value := os.Getenv(rest); value != "" {
			return []byte(value), nil
		}
		return nil, fmt.Errorf("the variable %s is not set", rest)
	case "op":
		return runFor(ctx, "1Password's program", "op", "read", "op://"+rest)
	case "nsc":
		profile, err := askNSC(ctx, reference)
		if err != nil {
			return nil, err
		}
		if profile.UserCreds == "" {
			return nil, fmt.Errorf("nsc knows no credentials of %s", reference)
		}
		return os.ReadFile(profile.UserCreds)
	case "data":
		kind, encoded, found := strings.Cut(rest, ",")
		if !found || !slices.Contains(strings.Split(kind, ";"), "base64") {
			return nil, errors.New("data: needs ;base64, in front of its content")
		}
		return base64.StdEncoding.DecodeString(encoded)
	}
	return nil, fmt.Errorf("%s:// is not known here; file://, env://, op://, nsc:// and data: are", scheme)
}

// nscProfile is the output of nsc generate profile.
type nscProfile struct {
	UserCreds string `json:"user_creds"`
	Operator  struct {
		Service []string `json:"service"`
	} `json:"operator"`
}

func askNSC(ctx context.Context, reference string) (*nscProfile, error) {
	if schemeOf(reference) == "nsc" {
		reference = strings.TrimPrefix(reference[len("nsc:"):], "//")
	}
	raw, err := runFor(ctx, "the program that keeps NATS accounts", "nsc", "generate", "profile", "nsc://"+reference)
	if err != nil {
		return nil, err
	}
	profile := new(nscProfile)
	if err := json.Unmarshal(raw, profile); err != nil {
		return nil, fmt.Errorf("the answer of nsc is not understood: %w", err)
	}
	return profile, nil
}

// runFor runs a program and returns its standard output, which holds secrets and so never appears in an error.
func runFor(ctx context.Context, what, name string, args ...string) ([]byte, error) {
	path, err := exec.LookPath(name)
	if err != nil {
		return nil, fmt.Errorf("the context needs %s, %s, and it is not on the PATH", name, what)
	}
	cmd := exec.CommandContext(ctx, path, args...)
	var said bytes.Buffer
	cmd.Stderr = &said
	raw, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, strings.TrimSpace(said.String()))
	}
	return raw, nil
}

// proxied dials through a SOCKS5 proxy.
type proxied struct{ proxy.Dialer }

var _ nats.CustomDialer = proxied{}

func newProxy(address string) (proxied, error) {
	u, err := url.Parse(address)
	if err != nil {
		return proxied{}, fmt.Errorf("socks_proxy: %w", err)
	}
	dialer, err := proxy.FromURL(u, &net.Dialer{Timeout: connectTimeout})
	if err != nil {
		return proxied{}, fmt.Errorf("socks_proxy %s: %w", u.Redacted(), err)
	}
	return proxied{dialer}, nil
}
