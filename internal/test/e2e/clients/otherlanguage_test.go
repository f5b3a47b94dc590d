package clients

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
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
	if out, err := exec.CommandContext(t.Context(), "cc",
		"-o", program, "testdata/client.c", "-lnats").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	c := testcluster.Start(t, 1)
	c.CreateStore(c.Client(), "orders")
	server := "--server=" + c.Nodes[0].URL()
	for _, args := range []string{"auth add boss --role cluster-admin", "auth add shop --role writer --store orders"} {
		quorateIn(t, dir, append(strings.Fields(args), server)...)
	}
	quorateIn(t, dir, "auth", "require", server, "--creds=boss.creds")
	// nats.c 3.4 leaves out a signature that begins with a zero byte, as one in 256 signatures does. No
	// server can accept that login, so it says nothing about the node. Every other refusal counts.
	run := func() (string, error) {
		unsignedLogins := 0
		for {
			url, unsigned := watchLogin(t, c.Nodes[0].URL())
			out, err := exec.CommandContext(t.Context(), program, url,
				filepath.Join(dir, "shop.creds")).CombinedOutput()
			if err == nil {
				return string(out), nil
			}
			unsignedLogins++
			if !unsigned.Load() || unsignedLogins > 4 {
				return string(out), fmt.Errorf("%w\n%s", err, out)
			}
		}
	}
	out, err := run()
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		`"type":"OrderPlaced"`, `"quorate-user":"shop"`, `"user":"shop"`, "live: es.orders.event.order-42",
	} {
		if !strings.Contains(out, want) {
			t.Errorf("the program does not print %s:\n%s", want, out)
		}
	}
	c.Nodes[0].Kill() // only a node that starts when users already exist asks for credentials
	c.Nodes[0].Start()
	testcluster.Eventually(t, "the node lets the program in again", func() error {
		_, err := run()
		return err
	})
}

// watchLogin relays one connection to a node, and records whether the client's CONNECT has no signature.
func watchLogin(t *testing.T, nodeURL string) (url string, unsigned *atomic.Bool) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	unsigned = new(atomic.Bool)
	go func() { // exits when the client's connection closes or the test ends
		client, err := listener.Accept()
		if err != nil {
			return
		}
		defer client.Close()
		node, err := net.Dial("tcp", strings.TrimPrefix(nodeURL, "nats://"))
		if err != nil {
			return
		}
		defer node.Close()
		go io.Copy(client, node) // exits when the connections close
		sent := bufio.NewReader(client)
		connect, err := sent.ReadString('\n')
		unsigned.Store(err == nil && !strings.Contains(connect, `"sig":`))
		io.Copy(node, io.MultiReader(strings.NewReader(connect), sent))
	}()
	return "nats://" + listener.Addr().String(), unsigned
}
