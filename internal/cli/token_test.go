package cli

import (
	"bytes"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/server/node"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestTokenAsTheCommandSays: the instructions that auth add prints for a token work as printed. An error
// names the role that a user lacks. Environment variables with another system's credentials do not lock a
// client out of a cluster that requires no users.
func TestTokenAsTheCommandSays(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("XDG_CACHE_HOME", dir)
	t.Setenv("XDG_CONFIG_HOME", dir)
	quorate := func(args ...string) (said string, code int) {
		var out bytes.Buffer
		code = run(&env{ctx: t.Context(), stdin: strings.NewReader(""), stdout: &out, stderr: &out}, args)
		return out.String(), code
	}
	start := func(admins ...string) {
		t.Helper()
		ports := testcluster.FreePorts(t, 3)
		at := func(i int) string { return fmt.Sprintf("127.0.0.1:%d", ports[i]) }
		n, err := node.Start(t.Context(), node.Config{
			Data: t.TempDir(), Listen: at(0), ClusterListen: at(1), RaftListen: at(2), Admins: admins,
			OnFatal: func(err error) { t.Errorf("fatal: %v", err) },
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { n.Stop(t.Context()) })
		t.Setenv("NATS_URL", n.ClientURL())
	}
	admin := filepath.Join(dir, "admin.creds")
	key, code := quorate("auth", "init", "--out", admin)
	key = regexp.MustCompile(`\bU[A-Z0-9]{55}\b`).FindString(key)
	if code != exitDone || key == "" {
		t.Fatalf("exit code %d, %s", code, key)
	}
	start(key)
	for _, store := range []string{"orders", "bills"} {
		if said, code := quorate("store", "create", store, "--creds", admin); code != exitDone {
			t.Fatal(said)
		}
	}
	said, code := quorate("auth", "add", "till", "--role", "reader", "--store", "bills", "--token", "--creds", admin)
	token := regexp.MustCompile(`qt_\S+`).FindString(said)
	_, use, found := strings.Cut(said, "to use it: ")
	if code != exitDone || token == "" || !found {
		t.Fatalf("exit code %d, %s", code, said)
	}
	flags := strings.Fields(strings.ReplaceAll(use, "TOKEN", token))
	if said, code := quorate(append([]string{"auth", "whoami"}, flags...)...); code != exitDone ||
		!strings.HasPrefix(said, "till, reader of bills") {
		t.Errorf("by flags: exit code %d, %s", code, said)
	}
	t.Setenv("NATS_USER", "till")
	t.Setenv("NATS_PASSWORD", token)
	if said, code := quorate("auth", "whoami"); code != exitDone || !strings.HasPrefix(said, "till, reader of bills") {
		t.Errorf("by variables: exit code %d, %s", code, said)
	}
	if said, code := quorate("read", "orders"); code != exitRefused || !strings.HasPrefix(said, "forbidden: ") ||
		!strings.Contains(said, "quorate auth grant till --role reader --store orders") {
		t.Errorf("exit code %d, %s", code, said)
	}

	start()
	if said, code := quorate("auth", "whoami"); code != exitDone || !strings.HasPrefix(said, "no user: ") {
		t.Errorf("where everybody is let in: exit code %d, %s", code, said)
	}
	if said, code := quorate(append([]string{"auth", "whoami"}, flags...)...); code != exitRefused {
		t.Errorf("a token that was typed, and is not known: exit code %d, %s", code, said)
	}
}
