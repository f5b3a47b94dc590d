package cluster

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"

	"github.com/nats-io/nats.go"
	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// terminal opens a pseudo-terminal, as a terminal window does, and returns the window's end and the programs' end.
func terminal(t *testing.T) (window, inside *os.File) {
	t.Helper()
	window, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		t.Skipf("NOT RUN: there are no terminals here: %v", err)
	}
	t.Cleanup(func() { window.Close() })
	err = unix.IoctlSetPointerInt(int(window.Fd()), unix.TIOCSPTLCK, 0)
	n := 0
	if err == nil {
		n, err = unix.IoctlGetInt(int(window.Fd()), unix.TIOCGPTN)
	}
	if err == nil {
		inside, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", n), os.O_RDWR|syscall.O_NOCTTY, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	return window, inside
}

// TestHangup: kill -HUP ends neither a node nor a command that follows a store. The node reads its
// certificates again. A terminal that is closed ends the command, as Ctrl-C does.
func TestHangup(t *testing.T) {
	t.Parallel()
	// Handle SIGHUP here, so that child processes start with the default action. Under nohup they would
	// otherwise inherit that the signal is ignored.
	heard := make(chan os.Signal, 1)
	signal.Notify(heard, syscall.SIGHUP)
	defer signal.Stop(heard)
	ours := e2e.NewAuthority(t, "ours")
	cert, key := ours.Issue(t, "before")
	c := testcluster.Start(t, 1, "--tls-cert", cert, "--tls-key", key, "--tls-optional")
	node := c.Nodes[0]
	c.CreateStore(c.Client(), "orders")

	window, inside := terminal(t)
	follow := exec.Command(testcluster.Binary(t), "read", "orders", "--follow", "--server", node.URL())
	follow.Stdin, follow.SysProcAttr = inside,
		&syscall.SysProcAttr{Setsid: true, Setctty: true, Pdeathsig: syscall.SIGKILL}
	out, err := follow.StdoutPipe()
	if err == nil {
		err = follow.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	inside.Close()
	lines := bufio.NewScanner(out)
	hears := func(event string) {
		t.Helper()
		if said, err := exec.Command(testcluster.Binary(t), "append", "orders", "s", event, "1",
			"--server", node.URL()).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, said)
		}
		for !strings.Contains(lines.Text(), event) {
			if !lines.Scan() {
				t.Fatalf("the command that follows has ended before %s came", event)
			}
		}
	}
	hears("Before")

	next, nextKey := ours.Issue(t, "after")
	for to, from := range map[string]string{cert: next, key: nextKey} {
		info, err := os.Stat(to)
		if err == nil {
			err = os.Rename(from, to)
		}
		if err == nil {
			// Keep the modification time, so that the files do not look new.
			err = os.Chtimes(to, info.ModTime(), info.ModTime())
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	node.Signal(syscall.SIGHUP)
	follow.Process.Signal(syscall.SIGHUP)
	testcluster.Eventually(t, "the node shows its new certificate", func() error {
		nc, err := nats.Connect(node.URL(), nats.RootCAs(ours.File))
		if err != nil {
			return err
		}
		defer nc.Close()
		state, err := nc.TLSConnectionState()
		if err == nil && state.PeerCertificates[0].Subject.CommonName != "after" {
			err = fmt.Errorf("it is that of %s", state.PeerCertificates[0].Subject)
		}
		return err
	})
	hears("After")

	window.Close()
	if err := follow.Wait(); err != nil {
		t.Errorf("the command whose terminal is closed: %v", err)
	}
	if code := node.Stop(); code != 0 {
		t.Errorf("the node ends with %d", code)
	}
}
