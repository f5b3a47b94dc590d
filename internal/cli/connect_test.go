package cli

import (
	"context"
	"errors"
	"io"
	"iter"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// unusedAddress returns an address on which no server listens.
func unusedAddress(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().String()
}

// TestContexts: if the user names or selects a context, the command connects as that context specifies,
// or not at all.
func TestContexts(t *testing.T) {
	there, elsewhere, third := unusedAddress(t), unusedAddress(t), unusedAddress(t)
	for _, row := range []struct {
		name                     string
		server, context, selects string
		want                     []string // in the error
	}{
		{"selected", "", "", "production", []string{there, "context production "}},
		{"selected, and not there", "", "", "nosuch", []string{"no context nosuch"}},
		{"selected, with a file that is not there", "", "", "creds", []string{"creds", "no such file"}},
		{"named", "", "staging", "production", []string{elsewhere, "context staging "}},
		{"a file is named", "", "DIR/nats/context/staging.json", "production", []string{elsewhere}},
		{"named, and a server too", "nats://" + third, "staging", "production", []string{third, "context staging "}},
		{"named, and not there", "", "prodution",
			"staging", []string{"no context prodution", "did you mean production?"}},
		{"a server is said", "nats://" + third, "", "production", []string{"nats://" + third + ":"}},
	} {
		t.Run(row.name, func(t *testing.T) {
			dir := t.TempDir()
			t.Setenv("XDG_CONFIG_HOME", dir)
			t.Setenv("XDG_CACHE_HOME", dir)
			contexts := filepath.Join(dir, "nats", "context")
			if err := os.MkdirAll(contexts, 0o700); err != nil {
				t.Fatal(err)
			}
			write(t, filepath.Join(dir, "nats", "context.txt"), row.selects+"\n")
			write(t, filepath.Join(contexts, "production.json"), `{"url":"nats://`+there+`"}`)
			write(t, filepath.Join(contexts, "staging.json"), `{"url":"nats://`+elsewhere+`"}`)
			write(t, filepath.Join(contexts, "creds.json"), `{"url":"nats://`+there+`","creds":"/nonexistent/creds"}`)
			f := &clientFlags{Server: row.server, Context: strings.Replace(row.context, "DIR", dir, 1)}
			_, done, err := f.connect(&env{ctx: t.Context(), stdout: io.Discard, stderr: io.Discard})
			if err == nil {
				done()
				t.Fatal("it is connected to a cluster that nobody meant")
			}
			for _, want := range row.want {
				if !strings.Contains(err.Error(), want) {
					t.Errorf("got %v, want it to say %s", err, want)
				}
			}
		})
	}
}

// TestNoContext: without a selected context, the command connects to the node on this machine.
func TestNoContext(t *testing.T) {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	if name, err := selectedContext(); name != "" || err != nil {
		t.Errorf("got %q, %v", name, err)
	}
}

// TestPatiently: the time limit covers waiting for a reply, not processing it.
func TestPatiently(t *testing.T) {
	const limit = 15 * time.Second
	read := func(pause time.Duration, items int) func(ctx context.Context, answered func()) iter.Seq2[int, error] {
		return func(ctx context.Context, answered func()) iter.Seq2[int, error] {
			return func(yield func(int, error) bool) {
				for i := range items {
					select {
					case <-time.After(pause):
					case <-ctx.Done():
						yield(0, ctx.Err())
						return
					}
					if !yield(i, nil) {
						return
					}
				}
			}
		}
	}
	t.Run("a slow reader", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			n := 0
			for _, err := range patiently(&env{ctx: t.Context()}, limit, read(limit-1, 5)) {
				if err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Hour) // in synctest's virtual time
				n++
			}
			if n != 5 {
				t.Errorf("%d items", n)
			}
		})
	})
	t.Run("answers without items", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			n := 0
			empty := func(ctx context.Context, answered func()) iter.Seq2[int, error] {
				return func(yield func(int, error) bool) {
					for range 5 {
						time.Sleep(limit - 1)
						answered()
					}
					yield(1, ctx.Err())
					answered() // signals a prefetched page, which the caller is not waiting for
				}
			}
			for _, err := range patiently(&env{ctx: t.Context()}, limit, empty) {
				if err != nil {
					t.Error(err)
				}
				n++
			}
			if n != 1 {
				t.Errorf("%d items", n)
			}
		})
	})
	t.Run("nothing comes", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			for _, err := range patiently(&env{ctx: t.Context()}, limit, read(time.Hour, 1)) {
				if err == nil || errors.Is(err, context.Canceled) ||
					!strings.Contains(err.Error(), "no answer within 15s") {
					t.Error(err)
				}
			}
			if took := time.Since(began); took != limit {
				t.Errorf("it took %v", took)
			}
		})
	})
	t.Run("interrupted", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			for _, err := range patiently(&env{ctx: ctx}, limit, read(time.Hour, 1)) {
				if !errors.Is(err, context.Canceled) {
					t.Error(err)
				}
			}
		})
	})
}

// A node that the CLI has never contacted is recognised from what other nodes have reported about it.
func TestKnownByItsNeighbours(t *testing.T) {
	now := time.Now()
	k := known{
		"a:1": {ID: "old", Servers: []string{"b:1", "c:1"}, Seen: now.Add(-time.Hour)},
		"d:1": {ID: "new", Servers: []string{"b:1"}, Seen: now},
		"e:1": {ID: "own", Servers: []string{"a:1"}, Seen: now},
	}
	for address, want := range map[string]string{"a:1": "old", "b:1": "new", "c:1": "old", "x:1": ""} {
		if got, ok := k.find(address); got.ID != want || ok != (want != "") {
			t.Errorf("%s: %+v, want cluster %q", address, got, want)
		}
	}
	if got, _ := k.find("b:1"); !slices.Contains(got.Servers, "d:1") {
		t.Errorf("the node that told of b is left out: %v", got.Servers)
	}
}
