package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"
)

// TestCredentials: a credentials file is accepted in the forms in which editors and people save it.
func TestCredentials(t *testing.T) {
	file := filepath.Join(t.TempDir(), "shop.creds")
	made, err := newCredentials("shop", file)
	if err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	raw := string(content)
	blocks := strings.Join(strings.SplitAfter(raw, "------\n")[:2], "") +
		raw[strings.Index(raw, "-----BEGIN USER NKEY"):strings.LastIndex(raw, "------\n")+6]
	public, err := nkeys.FromPublicKey(made.public)
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"as it is": raw, "a byte-order mark": "\ufeff" + raw,
		"line ends of Windows": strings.ReplaceAll(raw, "\n", "\r\n"), "nothing but the blocks": blocks,
		"the same on Windows": strings.ReplaceAll(blocks, "\n", "\r\n"),
	} {
		write(t, file, text)
		var o nats.Options
		if err := credentials(file)(&o); err != nil {
			t.Fatal(err)
		}
		token, err := o.UserJWT()
		if err != nil || !strings.Contains(raw, "\n"+token+"\n") {
			t.Errorf("%s: the token is %q, %v", name, token, err)
		}
		nonce := []byte("nonce")
		if signed, err := o.SignatureCB(nonce); err != nil || public.Verify(nonce, signed) != nil {
			t.Errorf("%s: the signature is %x, %v", name, signed, err)
		}
	}
}

func TestAnotherFileAsCredentials(t *testing.T) {
	file := filepath.Join(t.TempDir(), "events.ndjson")
	write(t, file, `{"type":"T"}`)
	var o nats.Options
	if err := credentials(file)(&o); err != nil {
		t.Fatal(err)
	}
	if _, err := o.SignatureCB([]byte("nonce")); err == nil ||
		!strings.Contains(err.Error(), file+" is not a credentials file") {
		t.Errorf("got %v", err)
	}
}

// TestWhoAsks: between credentials and a user with a token, a flag overrides a variable. If both are given in
// the same way, the credentials win.
func TestWhoAsks(t *testing.T) {
	file := filepath.Join(t.TempDir(), "shop.creds")
	write(t, file, "")
	t.Setenv("NATS_PASSWORD", "token")
	for _, row := range []struct {
		creds, user string // values of the environment variables
		args        []string
		want        string
	}{
		{"", "till", nil, "till"}, {file, "till", nil, file}, {file, "", []string{"--user", "till"}, "till"},
		{"", "till", []string{"--creds", file}, file},
		{"", "", []string{"--creds", file, "--user", "till"}, file},
	} {
		t.Setenv("NATS_CREDS", row.creds)
		t.Setenv("NATS_USER", row.user)
		var c commandLine
		if err := parseInto(t, &c, append([]string{"store", "list"}, row.args...)...); err != nil ||
			c.Store.List.Creds+c.Store.List.User != row.want {
			t.Errorf("%+v: %v, %+v", row, err, c.Store.List)
		}
	}
	t.Setenv("NATS_PASSWORD", "")
	t.Setenv("NATS_USER", "till")
	var c commandLine
	if err := parseInto(t, &c, "store", "list"); err != nil || c.Store.List.User != "" {
		t.Errorf("a name without a token: %v, %+v", err, c.Store.List)
	}
	if err := parseInto(t, &c, "store", "list", "--user", "till"); err == nil {
		t.Error("--user without --password is taken")
	}
}
