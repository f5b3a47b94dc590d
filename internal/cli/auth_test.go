package cli

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/signing"
	"github.com/quorate/quorate/internal/server/node"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// authAtNode starts a node and moves into an empty folder. The function that it returns runs quorate
// auth there, checks the exit code and a part of the output, and returns the output.
func authAtNode(t *testing.T) func(code int, want, args string, more ...string) string {
	dir, ports := t.TempDir(), testcluster.FreePorts(t, 3)
	t.Setenv("XDG_CACHE_HOME", dir)
	t.Setenv("XDG_CONFIG_HOME", dir)
	t.Chdir(dir)
	at := func(i int) string { return fmt.Sprintf("127.0.0.1:%d", ports[i]) }
	n, err := node.Start(t.Context(), node.Config{
		Data: t.TempDir(), Listen: at(0), ClusterListen: at(1), RaftListen: at(2),
		OnFatal: func(err error) { t.Errorf("fatal: %v", err) },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Stop(t.Context()) })
	t.Setenv("NATS_URL", n.ClientURL())
	return func(code int, want, args string, more ...string) string {
		t.Helper()
		var out bytes.Buffer
		got := run(&env{ctx: t.Context(), stdin: strings.NewReader(""), stdout: &out, stderr: &out},
			append(strings.Fields("auth "+args), more...))
		if got != code || !strings.Contains(out.String(), want) {
			t.Errorf("auth %s: exit code %d, %s\nwant %d and %q", args, got, &out, code, want)
		}
		return out.String()
	}
}

// writeKeys writes a file with new private keys and then the rest, and returns its text.
func writeKeys(t *testing.T, file string, keys int, rest string) (text string) {
	for range keys {
		key, err := signing.NewKey("")
		if err != nil {
			t.Fatal(err)
		}
		text += key
	}
	if err := os.WriteFile(file, []byte(text+rest), 0o600); err != nil {
		t.Fatal(err)
	}
	return text + rest
}

func TestSigningForStreams(t *testing.T) {
	auth := authAtNode(t)
	auth(2, "EdDSA, ES256 or RS256", "add web --role writer --store a --new-signer --algorithm HS256")
	auth(2, "give --new-signer", "add web --role writer --store a --token --algorithm ES256")
	auth(0, "web.key", "add web --role writer --store a --new-signer --algorithm es256")
	const sign = "sign web.key --store a --role "
	var text string
	words := strings.Fields(auth(0, "taken as one name", sign+"stream-writer --stream a,b --stream c.* --type T"))
	for _, part := range strings.Split(words[len(words)-1], ".")[:2] {
		decoded, _ := base64.RawURLEncoding.DecodeString(part)
		text += string(decoded)
	}
	for _, want := range []string{`"alg":"ES256"`, `"streams":["a,b","c.*"]`, `"types":["T"]`} {
		if !strings.Contains(text, want) {
			t.Errorf("the token lacks %s: %s", want, text)
		}
	}
	keys, _ := os.ReadFile("web.key")
	public, _ := signing.PublicKeys(string(keys))
	if _, err := signing.Verify(strings.TrimSpace(auth(0, ".", sign+"stream-reader --stream a")), time.Now(),
		func(string, string) *api.Signer { return &api.Signer{Keys: public} }); err != nil {
		t.Errorf("a token without types: %v", err)
	}
	auth(1, "use prefixes", sign+"stream-reader"+strings.Repeat(" --stream "+strings.Repeat("s", 40), 200))
	auth(2, "needs --stream", sign+"stream-reader")
	auth(2, "reaches the whole store", sign+"reader --stream a")
	auth(2, "--type limits", sign+"writer --type T")
	auth(2, "only at the end", sign+"stream-reader --stream a*b")
	auth(2, "empty", sign+"stream-writer --stream a --type", "")
}

func TestDropOldKeepsTheKeysOfAFile(t *testing.T) {
	auth := authAtNode(t)
	auth(exitDone, "web.key", "add web --role reader --store a --new-signer")
	auth(exitRefused, "rotate web --new-signer", "rotate web --drop-old")
	auth(exitDone, "web.2.key", "rotate web --new-signer")
	auth(exitDone, "newest key only", "rotate web --drop-old")
	auth(exitDone, "signed by 1 key", "list")

	writeKeys(t, "set.pem", 3, "")
	auth(exitDone, "signed by 3 keys", "rotate web --signer set.pem")
	auth(exitRefused, "rotate web --signer FILE", "rotate web --drop-old")
	auth(exitDone, "", "rotate web --out first.creds")
	auth(exitDone, "--drop-old", "rotate web")
	auth(exitDone, "its signer keeps all 3 keys", "rotate web --drop-old")
	auth(exitDone, "signed by 3 keys", "list")

	auth(exitDone, "signed by 4 keys", "rotate web --new-signer")
	auth(exitDone, "newest key only", "rotate web --drop-old")
	auth(exitDone, "signed by 1 key", "list")
}

func TestSignerReportsKeysThatItCannotUse(t *testing.T) {
	auth := authAtNode(t)
	writeKeys(t, "mixed.pem", 1, "-----BEGIN ENCRYPTED PRIVATE KEY-----\n-----END ENCRYPTED PRIVATE KEY-----\n")
	auth(exitDone, "mixed.pem: skipping key 2 (line 4): the key is encrypted",
		"add web --role reader --store a --signer mixed.pem")
	key := writeKeys(t, "cut.pem", 1, "-----BEGIN PUBLIC KEY-----\nMCow")
	auth(exitUsage, "line 4 is cut off", "rotate web --signer cut.pem")
	if said := auth(exitUsage, "instead of the name of its file",
		"rotate web", "--signer="+key); strings.Contains(said, strings.Split(key, "\n")[1]) {
		t.Errorf("the error has the private key: %s", said)
	}
}

// The examples in clients/README.md put a user's token in QUORATE_TOKEN. That value must not be taken for the
// boolean flag --token, or printed.
func TestTokenInTheVariableOfTheSwitch(t *testing.T) {
	auth := authAtNode(t)
	t.Setenv("QUORATE_TOKEN", "qt_secret")
	said := auth(exitDone, "shop.creds", "add shop --role reader --store a") +
		auth(exitDone, "shop-2.creds", "rotate shop") +
		auth(exitDone, "its token", "rotate shop --token") +
		auth(exitDone, "web.key", "add web --role reader --store a --new-signer")
	if strings.Contains(said, "qt_secret") || strings.Contains(said, "QUORATE_TOKEN") {
		t.Errorf("the variable is not ignored: %s", said)
	}
	t.Setenv("QUORATE_TOKEN", "yes")
	auth(exitDone, "its token", "add till --role reader --store a")
}
