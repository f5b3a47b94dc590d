package server

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/jwt/v2"
	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nkeys"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/nodetls"
)

// LeafConfig describes the NATS system of which the node is a leaf. Clients of that system, the hub, use
// the cluster without connecting to it; see package hub.
type LeafConfig struct {
	Remotes []string // the hub's leaf node addresses; empty if the node is not a leaf
	Creds   []string // credentials files, one for each hub account; empty if the addresses in Remotes suffice
	Users   []string // for each account, the user whose rights its clients have; empty for anonymous rights
	CA      string   // file of the CA that signed the hub's certificate; empty for the system's roots

	// MaxPayload is the largest message that the hub accepts, in bytes. The hub disconnects a leaf that
	// sends more. 0 means the default of stock servers.
	MaxPayload int
}

// hubPing is the ping interval. A hub server that vanishes is noticed after three pings, and the node
// connects to another. nats-server has one interval for both leaf connections and clients, and its default
// is two minutes.
const hubPing = 10 * time.Second

// A hub's default payload limit and leaf node port.
const (
	HubPayload = 1 << 20
	hubPort    = "7422"
)

// Check returns an error that explains what is wrong with the configuration, and what to do about it.
func (c *LeafConfig) Check() error {
	_, err := c.remotes()
	return err
}

// Accounts returns the number of hub accounts to which the node connects.
func (c *LeafConfig) Accounts() int {
	if len(c.Remotes) == 0 {
		return 0
	}
	return max(len(c.Creds), 1)
}

// remotes returns the server's options for each account of the hub.
func (c *LeafConfig) remotes() ([]*natsd.RemoteLeafOpts, error) {
	if len(c.Remotes) == 0 {
		if len(c.Creds)+len(c.Users) > 0 || c.CA != "" || c.MaxPayload != 0 {
			return nil, errors.New("--leaf-creds, --leaf-user, --leaf-ca and --leaf-max-payload are about a hub; " +
				"say with --leaf-remote where it is")
		}
		return nil, nil
	}
	if len(c.Users) != 0 && len(c.Users) != c.Accounts() {
		return nil, fmt.Errorf("--leaf-user is given %d times and --leaf-creds %d times; "+
			"give one user for each credentials file, in the same order, or none", len(c.Users), len(c.Creds))
	}
	if c.MaxPayload < 0 {
		return nil, fmt.Errorf("--leaf-max-payload %d: give the max_payload of the hub's servers, in bytes",
			c.MaxPayload)
	}
	var urls []*url.URL
	for _, remote := range c.Remotes {
		u, err := hubURL(remote)
		if err != nil {
			return nil, err
		}
		urls = append(urls, u)
	}
	secured := slices.ContainsFunc(urls, func(u *url.URL) bool { return u.Scheme == "tls" })
	authority, err := c.authority()
	if err != nil {
		return nil, err
	}
	var remotes []*natsd.RemoteLeafOpts
	for i := range c.Accounts() {
		r := &natsd.RemoteLeafOpts{URLs: urls, TLS: secured, TLSConfig: authority}
		if i < len(c.Creds) {
			if err := checkCreds(c.Creds[i]); err != nil {
				return nil, fmt.Errorf("--leaf-creds %s: %w", c.Creds[i], err)
			}
			if slices.Contains(c.Creds[:i], c.Creds[i]) {
				return nil, fmt.Errorf("--leaf-creds %s is given twice; "+
					"the clients of one account of the hub act as one user", c.Creds[i])
			}
			r.Credentials = c.Creds[i]
		}
		remotes = append(remotes, r)
	}
	return remotes, nil
}

// hubURL parses the address of a hub server. Its errors never include the URL's password.
func hubURL(text string) (*url.URL, error) {
	const forms = "write nats-leaf://HOST:7422, or tls://HOST:7422 where the hub requires TLS"
	if !strings.Contains(text, "://") {
		text = "nats-leaf://" + text
	}
	u, err := url.Parse(text)
	if err != nil {
		return nil, errors.New("--leaf-remote is not a URL; " +
			"write special characters in a user's name or password as %XX; " + forms)
	}
	switch {
	case u.Scheme != "nats-leaf" && u.Scheme != "nats" && u.Scheme != "tls":
		return nil, fmt.Errorf("--leaf-remote %s: %s:// is for something else; %s", u.Redacted(), u.Scheme, forms)
	case u.Hostname() == "" || u.Path != "" && u.Path != "/" || u.RawQuery != "":
		return nil, fmt.Errorf("--leaf-remote %s is not the address of a server; %s", u.Redacted(), forms)
	}
	u.Path = ""
	if u.Port() == "" {
		u.Host += ":" + hubPort
	}
	return u, nil
}

// checkCreds checks a credentials file by reading it the way the server will.
func checkCreds(file string) error {
	const hint = "it must have a user's token and seed, as nsc generate creds writes them"
	raw, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	token, err := nkeys.ParseDecoratedJWT(raw)
	if err == nil {
		_, err = jwt.DecodeUserClaims(token)
	}
	if err != nil {
		return fmt.Errorf("there is no user's token in it (%w); %s", err, hint)
	}
	pair, err := nkeys.ParseDecoratedUserNKey(raw)
	if err != nil {
		return fmt.Errorf("there is no user's seed in it (%w); %s", err, hint)
	}
	defer pair.Wipe()
	seed, _ := pair.Seed() // a pair that was parsed from a seed has one
	if !bytes.Contains(bytes.ReplaceAll(raw, []byte("\r"), nil), fmt.Appendf(nil, "---\n%s\n---", seed)) {
		return errors.New("the seed must stand alone between the lines that mark it, without spaces")
	}
	return nil
}

// authority returns the TLS configuration that verifies the hub's certificate, or nil for the system's roots.
func (c *LeafConfig) authority() (*tls.Config, error) {
	if c.CA == "" {
		return nil, nil
	}
	pool, err := nodetls.ReadAuthorities(c.CA)
	if err != nil {
		return nil, fmt.Errorf("--leaf-ca: %w", err)
	}
	return &tls.Config{RootCAs: pool, MinVersion: tls.VersionTLS12}, nil
}

// join configures the server as a leaf of the hub.
func (c *LeafConfig) join(opts *natsd.Options, subjects api.Subjects) error {
	remotes, err := c.remotes()
	if err != nil {
		return err
	}
	for i, r := range remotes {
		r.LocalAccount = HubAccount(i, opts.ServerName)
		opts.Accounts = append(opts.Accounts, natsd.NewAccount(r.LocalAccount))
		r.DenyImports = []string{deniedImport(subjects)}
	}
	opts.LeafNode.Remotes = remotes
	if len(remotes) > 0 {
		opts.PingInterval = hubPing
	}
	return nil
}

// deniedImport returns the pattern that hides a subscription from the hub. The server propagates every
// subscription to a hub, and has no option to hide one. But it skips a subscription whose subject, read
// literally, matches a denied import. The pattern es.* matches the literal subject es.>, but matches no
// request, since requests have more tokens.
func deniedImport(s api.Subjects) string { return s.Of("*") }

// HiddenFromHub returns a subject that covers all requests. A subscription to it is not propagated to a
// hub. TestASubscriptionHiddenFromTheHub checks that against the server's version.
func (s *Server) HiddenFromHub() string { return s.Subjects.Of(">") }
