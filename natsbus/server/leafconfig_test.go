package server

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nkeys"
)

// newCreds writes a credentials file like one that a team has for its own NATS system.
func newCreds(t *testing.T, name string) string {
	t.Helper()
	account, err := nkeys.CreateAccount()
	if err != nil {
		t.Fatal(err)
	}
	user, err := nkeys.CreateUser()
	if err != nil {
		t.Fatal(err)
	}
	key, err := user.PublicKey()
	if err != nil {
		t.Fatal(err)
	}
	token, err := jwt.NewUserClaims(key).Encode(account)
	if err != nil {
		t.Fatal(err)
	}
	seed, err := user.Seed()
	if err != nil {
		t.Fatal(err)
	}
	raw, err := jwt.FormatUserConfig(token, seed)
	if err != nil {
		t.Fatal(err)
	}
	return written(t, name, string(raw))
}

func written(t *testing.T, name, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// TestLeafConfig: an invalid configuration is refused with advice, and the message contains no password.
func TestLeafConfig(t *testing.T) {
	web, post := newCreds(t, "web.creds"), newCreds(t, "post.creds")
	whole, err := os.ReadFile(web)
	if err != nil {
		t.Fatal(err)
	}
	half, _, _ := strings.Cut(string(whole), "-----BEGIN USER NKEY SEED")
	hub := []string{"nats-leaf://hub:7422"}
	for _, row := range []struct {
		name string
		c    LeafConfig
		says string // empty if the configuration is valid
	}{
		{"none", LeafConfig{}, ""},
		{"a host", LeafConfig{Remotes: []string{"hub"}}, ""},
		{"all", LeafConfig{
			Remotes:    []string{"tls://me:pw@hub1", "tls://hub2:7433"},
			Creds:      []string{web, post},
			Users:      []string{"shop", "mailer"},
			MaxPayload: 8 << 20,
		}, ""},
		{"one account without a file", LeafConfig{Remotes: hub, Users: []string{"shop"}}, ""},
		{"no hub", LeafConfig{Creds: []string{web}}, "--leaf-remote"},
		{"a web page", LeafConfig{Remotes: []string{"https://hub"}}, "nats-leaf://HOST:7422"},
		{"a path", LeafConfig{Remotes: []string{"nats://hub/leafnode"}}, "not the address"},
		{"no host", LeafConfig{Remotes: []string{"nats://:7422"}}, "not the address"},
		{"a password with a slash", LeafConfig{Remotes: []string{"nats://me:secret/%zz@hub"}}, "%XX"},
		{"a password and a web page", LeafConfig{Remotes: []string{"http://me:secret@hub"}}, "nats-leaf://HOST:7422"},
		{"no file", LeafConfig{Remotes: hub, Creds: []string{web + ".gone"}}, "no such file"},
		{"no credentials", LeafConfig{Remotes: hub, Creds: []string{written(t, "a.conf", "port: 4222\n")}},
			"nsc generate creds"},
		{"no seed", LeafConfig{Remotes: hub, Creds: []string{written(t, "half.creds", half)}}, "seed"},
		{"a space before the seed", LeafConfig{Remotes: hub, Creds: []string{
			written(t, "space.creds", strings.Replace(string(whole), "\nSU", "\n SU", 1)),
		}}, "without spaces"},
		{"line ends of Windows", LeafConfig{Remotes: hub, Creds: []string{
			written(t, "windows.creds", strings.ReplaceAll(string(whole), "\n", "\r\n")),
		}}, ""},
		{"a file twice", LeafConfig{Remotes: hub, Creds: []string{web, web}}, "twice"},
		{"a user too few", LeafConfig{Remotes: hub, Creds: []string{web, post}, Users: []string{"shop"}},
			"one user for each"},
		{"no authority", LeafConfig{Remotes: hub, CA: web}, "--leaf-ca"},
		{"a negative size", LeafConfig{Remotes: hub, MaxPayload: -1}, "max_payload"},
	} {
		switch err := row.c.Check(); {
		case row.says == "" && err != nil:
			t.Errorf("%s: %v", row.name, err)
		case row.says != "" &&
			(err == nil || !strings.Contains(err.Error(), row.says) || strings.Contains(err.Error(), "secret")):
			t.Errorf("%s: the error is %v; it should mention %q and no secret", row.name, err, row.says)
		}
	}
	remotes, err := (&LeafConfig{
		Remotes: []string{"tls://hub1", "nats-leaf://hub2:7433"},
		Creds:   []string{web, post},
	}).remotes()
	if err != nil || len(remotes) != 2 || !remotes[0].TLS || remotes[1].URLs[0].Host != "hub1:7422" ||
		remotes[1].Credentials != post {
		t.Errorf("%v, %+v", err, remotes)
	}
}

// TestHubTrouble: the server's log messages about the hub are recorded, in the same form for each try. Other
// messages pass through.
func TestHubTrouble(t *testing.T) {
	var trouble hubTrouble
	for _, row := range []struct {
		line    string
		isError bool
		takes   bool
		reason  string
	}{
		{`127.0.0.1:6222 - rid:7 - Route connection created`, false, false, ""},
		{`Error trying to connect as leafnode to remote server "hub:7422" (attempt 1): refused`, true, true,
			`Error trying to connect as leafnode to remote server "hub:7422": refused`},
		{`Error trying to connect as leafnode to remote server "hub:7422" (attempt 2): refused`, true, true,
			`Error trying to connect as leafnode to remote server "hub:7422": refused`},
		{`10.0.0.1:7422 - lid:8 - Leafnode connection created for account: A`, false, true, ""},
		{`10.0.0.1:7422 - lid:8 - Leafnode Error 'Authorization Violation'`, true,
			true, "Leafnode Error 'Authorization Violation'"},
		{`10.0.0.1:7422 - lid:8 - Leafnode connection closed: Parse Error`, false,
			true, "Leafnode Error 'Authorization Violation'"},
		{`10.0.0.1:7422 - lid:9 - Leafnode connection created for account: A`, false, true, ""},
		{`10.0.0.1:7422 - lid:9 - Leafnode connection closed: TLS Handshake Failure`, false, true,
			"Leafnode connection closed: TLS Handshake Failure"},
	} {
		if takes := trouble.note(row.line, row.isError); takes != row.takes || trouble.reason() != row.reason {
			t.Errorf("%s: takes %v, reason %q", row.line, takes, trouble.reason())
		}
	}
}
