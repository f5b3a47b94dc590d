package clients

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestAnotherNode: if the only node that a command was given is dead, the command reaches the cluster
// through another node, provided that it has connected to that address before. It never connects to a
// different cluster.
func TestAnotherNode(t *testing.T) {
	t.Parallel()
	for _, host := range []string{"127.0.0.1", "localhost"} {
		t.Run(host, func(t *testing.T) { reachAnotherNode(t, host) })
	}
}

func reachAnotherNode(t *testing.T, host string) {
	c := testcluster.Start(t, 3)
	server := strings.Replace(c.Nodes[0].URL(), "127.0.0.1", host, 1)
	cache := t.TempDir()
	command := func(args ...string) (string, error) {
		ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
		defer cancel()
		cmd := exec.CommandContext(ctx, testcluster.Binary(t), append([]string{"--server", server}, args...)...)
		cmd.Env = append(os.Environ(), "XDG_CACHE_HOME="+cache)
		var out bytes.Buffer
		cmd.Stdout, cmd.Stderr = &out, &out
		err := cmd.Run()
		return out.String(), err
	}
	if out, err := command("store", "create", "orders"); err != nil {
		t.Fatal(err, out)
	}
	c.Nodes[0].Kill()
	if out, err := command("append", "orders", "order-1", "Placed"); err != nil ||
		!strings.Contains(out, "belongs to the same cluster") || !strings.Contains(out, "orders/order-1 version 0") {
		t.Errorf("%v: %s", err, out)
	}
	file := cache + "/quorate/clusters.json"
	raw, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	id := strings.Split(string(raw), `"id":"`)[1]
	id, _, _ = strings.Cut(id, `"`)
	// Pretend that the other nodes' addresses have passed to another cluster.
	if err := os.WriteFile(file, bytes.ReplaceAll(raw, []byte(id), []byte("another")), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := command("store", "delete", "orders"); err == nil ||
		!strings.Contains(out, "the cluster was there at") || strings.Contains(out, "quorate dev") {
		t.Errorf("%v: %s", err, out)
	}
	if err := os.WriteFile(file, []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := command("store", "list"); err == nil || !strings.Contains(out, "is a node up there?") {
		t.Errorf("%v: %s", err, out)
	}
}
