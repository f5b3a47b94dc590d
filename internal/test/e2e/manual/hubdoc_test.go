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

	server "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestHubDocument starts a hub with the configuration that docs/operations/hub.md shows, and pastes the page's
// commands into a shell.
func TestHubDocument(t *testing.T) {
	t.Parallel()
	cli := e2e.NATSCLI(t)
	raw, err := os.ReadFile("../../../../docs/operations/hub.md")
	if err != nil {
		t.Fatal(err)
	}
	config := regexp.MustCompile("(?s)<!-- hub.conf -->\n```\n(.*?)```").FindSubmatch(raw)
	blocks := regexp.MustCompile("(?s)<!-- hub -->\n```sh\n(.*?)```").FindAllSubmatch(raw, -1)
	if config == nil || len(blocks) != strings.Count(string(raw), "<!-- hub -->") || len(blocks) == 0 {
		t.Fatalf("a configuration is marked: %v, and %d blocks of commands", config != nil, len(blocks))
	}
	dir := t.TempDir()
	file := filepath.Join(dir, "hub.conf")
	if err := os.WriteFile(file, config[1], 0o600); err != nil {
		t.Fatal(err)
	}
	ports := testcluster.FreePorts(t, 6)
	h := &e2e.Hub{T: t}
	if h.Opts, err = server.ProcessConfigFile(file); err != nil {
		t.Fatal(err)
	}
	here := strings.NewReplacer(fmt.Sprintf("10.0.0.9:%d", h.Opts.Port), fmt.Sprintf("127.0.0.1:%d", ports[0]),
		fmt.Sprintf("10.0.0.9:%d", h.Opts.LeafNode.Port), fmt.Sprintf("127.0.0.1:%d", ports[1]))
	h.Opts.Host, h.Opts.Port, h.Opts.LeafNode.Host, h.Opts.LeafNode.Port, h.Opts.NoSigs, h.Opts.NoLog = "127.0.0.1",
		ports[0], "127.0.0.1", ports[1], true, true
	h.Start()

	bin := t.TempDir()
	for name, target := range map[string]string{"nats": cli, "quorate": testcluster.Binary(t)} {
		if err := os.Symlink(target, filepath.Join(bin, name)); err != nil {
			t.Fatal(err)
		}
	}
	script := "set -euo pipefail\ntrap 'kill $(jobs -p); wait' EXIT\n"
	for i, block := range blocks {
		script += here.Replace(string(block[1]))
		if i == 0 {
			script += "until grep -q 'clients of the hub are served' log; do sleep 0.1; done\n"
		}
	}
	script = strings.Replace(script, "quorate server &", "quorate server 2>log &", 1)
	ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-c", script)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"), "HOME="+dir,
		"XDG_CONFIG_HOME="+dir, "XDG_CACHE_HOME="+dir, fmt.Sprintf("QUORATE_LISTEN=127.0.0.1:%d", ports[2]),
		fmt.Sprintf("QUORATE_CLUSTER_LISTEN=127.0.0.1:%d", ports[3]),
		fmt.Sprintf("QUORATE_RAFT_LISTEN=127.0.0.1:%d", ports[4]), fmt.Sprintf("QUORATE_HTTP=127.0.0.1:%d", ports[5]))
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s\n%s", err, script, out)
	}
	for _, want := range []string{
		"store orders is created", "orders/order-42 version 0",
		`"type":"OrderPlaced"`, "event stores; one instance a node",
	} {
		if !strings.Contains(string(out), want) {
			t.Errorf("the commands do not print %q:\n%s", want, out)
		}
	}

	// The hub denies what the page says it denies.
	web, err := nats.Connect(h.URL(), nats.UserInfo("web", "web-secret"),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
	if err != nil {
		t.Fatal(err)
	}
	defer web.Close()
	for _, denied := range []struct {
		subject string
		try     func(string) error
	}{
		{"es.orders.event.x", func(subject string) error { return web.Publish(subject, nil) }},
		{"es.orders.write.>", func(subject string) error { _, err := web.SubscribeSync(subject); return err }},
	} {
		err := denied.try(denied.subject)
		if err == nil {
			err = web.Flush() // a permission error arrives before the reply to the flush
		}
		if err != nil {
			t.Fatal(err)
		}
		if err := web.LastError(); err == nil || !strings.Contains(err.Error(), denied.subject) {
			t.Errorf("a client of the hub is not refused %s: %v", denied.subject, err)
		}
	}
}
