package quoratetest_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/testcluster"
	"github.com/quorate/quorate/quoratetest"
)

// appendAt appends an event that must get the given version.
func appendAt(t testing.TB, store *client.Store, version int64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testcluster.Patience)
	defer cancel()
	if _, err := store.Append(ctx, "order-1", []api.NewEvent{client.Event("Changed", version)}, version-1); err != nil {
		t.Fatal(err)
	}
}

func TestNothingIsLeftBehind(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	t.Setenv("GOTMPDIR", dir)
	defer debug.SetGCPercent(debug.SetGCPercent(123))
	goroutines := runtime.NumGoroutine()
	t.Run("a test", func(t *testing.T) {
		c := quoratetest.StartCluster(t, 3, quoratetest.WithStores("shop"))
		appendAt(t, c.Client().Store("shop"), 0)
		if files, _ := os.ReadDir(dir); len(files) == 0 {
			t.Error("the nodes have their files elsewhere")
		}
	})
	if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
		t.Errorf("files are left: %v, %v", files, err)
	}
	if percent := debug.SetGCPercent(123); percent != 123 {
		t.Errorf("the collector was set to %d %%", percent)
	}
	testcluster.Eventually(t, "all goroutines have ended", func() error {
		if runtime.NumGoroutine() <= goroutines {
			return nil
		}
		stacks := make([]byte, 1<<20)
		return fmt.Errorf("%s", stacks[:runtime.Stack(stacks, true)])
	})
}

func TestEachTestHasItsOwnNode(t *testing.T) {
	for _, prefix := range []string{"es", "es", "events"} {
		t.Run(prefix, func(t *testing.T) {
			t.Parallel()
			cl := quoratetest.Start(t, quoratetest.WithStores("shop"), quoratetest.WithPrefix(prefix))
			appendAt(t, cl.Store("shop"), 0)
			reply, err := cl.Conn().Request(prefix+".shop.read.all", nil, testcluster.Patience)
			if err != nil || strings.Count(string(reply.Data), "Changed") != 1 {
				t.Errorf("got %v, %v, want one event", reply, err)
			}
		})
	}
}

func TestKillAndRestart(t *testing.T) {
	t.Parallel()
	c := quoratetest.StartCluster(t, 3, quoratetest.WithStores("shop"))
	shop := c.Client().Store("shop")
	appendAt(t, shop, 0)

	first := c.Leader("shop")
	c.Kill(first)
	second := c.Leader("shop")
	if second == first {
		t.Fatalf("%s was killed and still leads", first)
	}
	appendAt(t, shop, 1)

	c.Restart(first)
	c.Kill(second) // the majority needs the node that has come back
	appendAt(t, shop, 2)

	c.Kill(c.Nodes()...)
	for url := range strings.SplitSeq(c.URL(), ",") {
		if conn, err := net.Dial("tcp", strings.TrimPrefix(url, "nats://")); err == nil {
			conn.Close()
			t.Errorf("%s still listens", url)
		}
	}
	for _, name := range c.Nodes() { // the first node restarts while the cluster has no majority
		c.Restart(name)
	}
	appendAt(t, shop, 3)
}

func TestRestartOfANodeThatRuns(t *testing.T) {
	t.Parallel()
	c := quoratetest.StartCluster(t, 1, quoratetest.WithStores("shop"))
	appendAt(t, c.Client().Store("shop"), 0)
	c.Restart("n1")
	appendAt(t, c.Client().Store("shop"), 1)
	if c.Client().Conn().Stats().Reconnects == 0 {
		t.Error("the client has kept its connection")
	}
}

// failing is a testing.TB that records why it was failed.
type failing struct {
	testing.TB
	said string
}

func (f *failing) Fatalf(format string, args ...any) { f.Fatal(fmt.Sprintf(format, args...)) }

func (f *failing) Fatal(args ...any) {
	f.said = fmt.Sprint(args...)
	runtime.Goexit()
}

func TestMistakesAreNamed(t *testing.T) {
	t.Parallel()
	for want, mistake := range map[string]func(testing.TB){
		"a cluster has 1 to": func(t testing.TB) { quoratetest.StartCluster(t, 0) },
		"WithPrefix":         func(t testing.TB) { quoratetest.Start(t, quoratetest.WithPrefix("a b")) },
		"WithStores":         func(t testing.TB) { quoratetest.Start(t, quoratetest.WithStores("a b")) },
		"the cluster has n1": func(t testing.TB) { quoratetest.StartCluster(t, 1).Kill("n2") },
		"at least one node":  func(t testing.TB) { quoratetest.StartCluster(t, 1).Restart() },
		"store_not_found":    func(t testing.TB) { quoratetest.StartCluster(t, 1).Leader("shop") },
		"no majority": func(t testing.TB) {
			c := quoratetest.StartCluster(t, 1, quoratetest.WithStores("shop"))
			c.Kill("n1")
			c.Leader("shop")
		},
	} {
		t.Run(want, func(t *testing.T) {
			f := &failing{TB: t}
			var test sync.WaitGroup
			test.Go(func() { mistake(f) })
			test.Wait()
			if !strings.Contains(f.said, want) {
				t.Errorf("the test was told %q", f.said)
			}
		})
	}
}

// BenchmarkStart measures the time from the start to the first acknowledged append, and the time to stop.
func BenchmarkStart(b *testing.B) {
	for _, nodes := range []int{1, 3} {
		b.Run(fmt.Sprint("nodes=", nodes), func(b *testing.B) {
			for b.Loop() {
				c := quoratetest.StartCluster(b, nodes, quoratetest.WithStores("shop"))
				appendAt(b, c.Client().Store("shop"), 0)
				c.Client().Conn().Close()
				c.Kill(c.Nodes()...)
			}
		})
	}
}
