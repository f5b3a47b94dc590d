package manual

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestUsersFromNothing pastes the commands of docs/operations/users.md into a shell.
func TestUsersFromNothing(t *testing.T) {
	t.Parallel()
	paste(t, "operations/users", "user mailer is consumer of orders", "OrderPlaced",
		"shop, writer of orders", "msg=audit user=admin")
}

// TestTLSFromNothing pastes the commands of docs/tls.md into a shell.
func TestTLSFromNothing(t *testing.T) {
	t.Parallel()
	paste(t, "tls", "user shop is writer of orders", "OrderPlaced", "msg=audit user=admin")
}

// paste runs the commands that are marked with the page's name in one shell. They must print the wanted
// texts, and no key. Environment variables give the node free ports, as a reader would if the default ports
// were taken.
func paste(t *testing.T, path string, wanted ...string) {
	t.Helper()
	page := filepath.Base(path)
	raw, err := os.ReadFile("../../../../docs/" + path + ".md")
	if err != nil {
		t.Fatal(err)
	}
	script := "set -euo pipefail\ntrap 'kill $(jobs -p); wait' EXIT\n"
	blocks := regexp.MustCompile("(?s)<!-- "+page+" -->\n```sh\n(.*?)```").FindAllStringSubmatch(string(raw), -1)
	if len(blocks) != strings.Count(string(raw), "<!-- "+page+" -->") || len(blocks) < 2 {
		t.Fatalf("%d blocks of commands are marked", len(blocks))
	}
	bin, dir := t.TempDir(), t.TempDir()
	if err := os.Symlink(testcluster.Binary(t), filepath.Join(bin, "quorate")); err != nil {
		t.Fatal(err)
	}
	for _, block := range blocks {
		for line := range strings.Lines(block[1]) {
			if strings.HasPrefix(line, "nats ") {
				cli := os.Getenv("NATS_CLI")
				if cli == "" {
					t.Logf("NOT RUN, there is no nats CLI: %s", line)
					continue
				}
				line = cli + strings.TrimPrefix(line, "nats")
			}
			script += line
		}
	}
	ports := testcluster.FreePorts(t, 4)
	ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-c", script)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"), "HOME="+dir, "XDG_CONFIG_HOME="+dir,
		fmt.Sprintf("NATS_URL=nats://127.0.0.1:%d", ports[0]), fmt.Sprintf("QUORATE_LISTEN=127.0.0.1:%d", ports[0]),
		fmt.Sprintf("QUORATE_CLUSTER_LISTEN=127.0.0.1:%d", ports[1]),
		fmt.Sprintf("QUORATE_RAFT_LISTEN=127.0.0.1:%d", ports[2]), fmt.Sprintf("QUORATE_HTTP=127.0.0.1:%d", ports[3]))
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s\n%s", err, script, out)
	}
	for _, want := range wanted {
		if !strings.Contains(string(out), want) {
			t.Errorf("the commands do not print %q:\n%s", want, out)
		}
	}
	for _, file := range []string{"admin.creds", "shop.creds"} {
		info, err := os.Stat(filepath.Join(dir, file))
		if err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%s: %v, %v; only its owner may read it", file, info, err)
		}
		secret, err := os.ReadFile(filepath.Join(dir, file))
		seed := regexp.MustCompile(`SU[A-Z2-7]{56}`).Find(secret)
		if err != nil || seed == nil || strings.Contains(string(out), string(seed)) {
			t.Errorf("%s has the key %q, which is printed or not there: %v", file, seed[:min(len(seed), 3)], err)
		}
	}
}
