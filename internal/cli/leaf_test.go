package cli

import (
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/quorate/quorate/internal/server/node"
)

// TestLeafFlags: the file in docs/operations/hub.md and the equivalent flags give the same settings.
func TestLeafFlags(t *testing.T) {
	dir := t.TempDir()
	web, post, file := filepath.Join(dir, "web.creds"), filepath.Join(dir, "post.creds"), filepath.Join(dir, "q.yaml")
	for name, text := range map[string]string{
		web: "", post: "", file: "leaf-remote: nats-leaf://10.0.0.9:7422\nleaf-creds: [" + web + ", " + post +
			"]\nleaf-user: [shop, mailer]\nleaf-max-payload: 8MiB\n",
	} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var want node.Config
	want.Leaf.Remotes, want.Leaf.Creds, want.Leaf.Users, want.Leaf.MaxPayload = []string{"nats-leaf://10.0.0.9:7422"},
		[]string{web, post}, []string{"shop", "mailer"}, 8<<20
	for how, args := range map[string][]string{
		"a file": {"--config", file},
		"flags": {"--leaf-remote", "nats-leaf://10.0.0.9:7422", "--leaf-creds", web, "--leaf-user", "shop",
			"--leaf-creds", post, "--leaf-user", "mailer", "--leaf-max-payload", "8MiB"},
	} {
		c, err := parseServer(t, args...)
		var got node.Config
		c.leafFlags.set(&got)
		if err != nil || !reflect.DeepEqual(got.Leaf, want.Leaf) {
			t.Errorf("by %s: %v, %+v", how, err, got.Leaf)
		}
	}
}
