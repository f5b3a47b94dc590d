package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestAClientInAnotherLanguage connects a program in C with the credentials that the command line wrote.
func TestAClientInAnotherLanguage(t *testing.T) {
	t.Parallel()
	if _, err := os.Stat("/usr/include/nats/nats.h"); err != nil {
		t.Skip("NOT RUN: there is no NATS client for C; make e2e installs libnats-dev, as root on Debian")
	}
	dir := t.TempDir()
	program := filepath.Join(dir, "client")
	if out, err := exec.CommandContext(t.Context(), "cc", "-o", program, "testdata/client.c", "-lnats").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	c := testcluster.Start(t, 1)
	c.CreateStore(c.Client(), "orders")
	server := "--server=" + c.Nodes[0].URL()
	for _, args := range []string{"auth add boss --role cluster-admin", "auth add shop --role writer --store orders"} {
		quorateIn(t, dir, append(strings.Fields(args), server)...)
	}
	quorateIn(t, dir, "auth", "require", server, "--creds=boss.creds")
	run := func() (string, error) {
		out, err := exec.CommandContext(t.Context(), program, c.Nodes[0].URL(), filepath.Join(dir, "shop.creds")).CombinedOutput()
		if err != nil {
			err = fmt.Errorf("%w\n%s", err, out)
		}
		return string(out), err
	}
	out, err := run()
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{`"type":"OrderPlaced"`, `"quorate-user":"shop"`, `"user":"shop"`, "live: es.orders.event.order-42"} {
		if !strings.Contains(out, want) {
			t.Errorf("the program does not print %s:\n%s", want, out)
		}
	}
	c.Nodes[0].Kill() // a node that starts with users asks for credentials, and one that was started before does not
	c.Nodes[0].Start()
	testcluster.Eventually(t, "the node lets the program in again", func() error {
		_, err := run()
		return err
	})
}
