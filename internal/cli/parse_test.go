//go:build !race

package cli

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"
)

// These tests build the parser hundreds of times, which is slow with the race detector.

// TestExitCodes: usage errors exit with 2, and error messages go to standard error.
func TestExitCodes(t *testing.T) {
	for _, row := range []struct {
		args []string
		code int
	}{
		{[]string{"--version"}, 0},
		{[]string{"--help"}, 0},
		{[]string{"server", "--help"}, 0},
		{nil, 2},
		{[]string{"nosuch"}, 2},
		{[]string{"append"}, 2},
		{[]string{"append", "--version"}, 0},
		{[]string{"append", "s", "o", "T", "--version", "1"}, 2},
		{[]string{"append", "orders", "-", "--ndjson", "--tag", "vip"}, 2},
		{[]string{"read", "orders", "--from-end"}, 2},
		{[]string{"read", "orders", "--follow", "--from-end", "--from", "3"}, 2},
		{[]string{"store", "update", "orders"}, 2},
		{[]string{"dev", "--nodes", "0"}, 2},
		{[]string{"server", "--data", t.TempDir(), "--listen", "foo:bar"}, 2},
		{[]string{"server", "--data", t.TempDir(), "--raft-advertise", "foo bar"}, 2},
		{[]string{"server", "--data", t.TempDir(), "--join", "n2:x"}, 2},
	} {
		var out, errs bytes.Buffer
		if code := run(&env{ctx: t.Context(), stdout: &out, stderr: &errs}, row.args); code != row.code {
			t.Errorf("%v: exit code %d, wanted %d\n%s%s", row.args, code, row.code, &out, &errs)
		}
		if row.code != 0 && errs.Len() == 0 {
			t.Errorf("%v: nothing on standard error", row.args)
		}
	}
}

// A comma is an ordinary character in types, tags and stream names. A configuration file gives several
// values as a list.
func TestCommas(t *testing.T) {
	file := filepath.Join(t.TempDir(), "q.yaml")
	if err := os.WriteFile(file, []byte("type: [\"Moved,twice\", Left]\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{{"--type", "Moved,twice", "--type", "Left"}, {"--config", file}} {
		var c commandLine
		if err := parseInto(t, &c, append([]string{"read", "orders"}, args...)...); err != nil ||
			!slices.Equal(c.Read.Type, []string{"Moved,twice", "Left"}) {
			t.Errorf("%v: %q, %v", args, c.Read.Type, err)
		}
	}
	var c commandLine
	err := parseInto(t, &c, "subscription", "create", "orders", "mail", "--stream-prefix", "a,b",
		"--tag", "c,d", "--type", "e,f")
	if got := c.Subscription.Create; err != nil ||
		!slices.Equal(slices.Concat(got.StreamPrefix, got.Tag, got.Type), []string{"a,b", "c,d", "e,f"}) {
		t.Errorf("%v, %+v", err, got)
	}
	if err := parseInto(t, &c, "append", "orders", "s", "T", "--tag", "a,b"); err != nil ||
		!slices.Equal(c.Append.Tag, []string{"a,b"}) {
		t.Errorf("%v, %q", err, c.Append.Tag)
	}
}

// An empty argument comes from an unset variable, and must not widen what a command does.
func TestEmptyArguments(t *testing.T) {
	for _, row := range []struct {
		args []string
		says string // empty if accepted
	}{
		{[]string{"read", "orders", ""}, "STREAM is empty"},
		{[]string{"read", "", "order-1"}, "STORE is empty"},
		{[]string{"read", "orders", "--type", ""}, "--type is empty"},
		{[]string{"read", "orders", "--tag", "a", "--tag="}, "--tag is empty"},
		{[]string{"store", "delete", ""}, "NAME is empty"},
		{[]string{"store", "delete", "orders", "--expected-version", ""}, "expected-version"},
		{[]string{"stream", "delete", "shop", ""}, "STREAM is empty"},
		{[]string{"stream", "metadata", "shop", "a", "--custom", ""}, "--custom is empty"},
		{[]string{"append", "orders", "s", ""}, "TYPE is empty"},
		{[]string{"append", "orders", "s", "T", "1", "--id", "", "--tag", "", "--metadata="}, ""},
		{[]string{"append", "orders", "s", "T", "1", "--expected-version", ""}, "expected-version"},
		{[]string{"schema", "put", "shop", "-", "--store", ""}, "is empty"},
		{[]string{"schema", "put", "shop", "-", "--store", "a", "--store", ""}, "is empty"},
		{[]string{"import", "orders", ""}, "FILE is empty"},
		{[]string{"export", "orders", ""}, "FILE is empty"},
		{[]string{"cluster", "transfer", "orders", "--to", ""}, "--to is empty"},
		{[]string{"subscription", "create", "orders", "mail", "--query", ""}, "--query is empty"},
		{[]string{"append", "orders", "s", "T", ""}, ""},
		{[]string{"store", "update", "orders", "--description", ""}, ""},
		{[]string{"server", "--raft-advertise", ""}, ""},
	} {
		var errs bytes.Buffer
		parser, err := newParser(&commandLine{}, kong.Writers(io.Discard, &errs), kong.Bind(&env{}))
		if err != nil {
			t.Fatal(err)
		}
		ctx, code := parse(parser, row.args, new(int))
		if (ctx == nil) != (row.says != "") || ctx == nil && code != exitUsage ||
			!strings.Contains(errs.String(), row.says) {
			t.Errorf("%q: exit code %d, %s", row.args, code, &errs)
		}
	}
}

// TestCommonFlagsAnywhere: flags that all commands share may appear before the command, between its
// words or after it.
func TestCommonFlagsAnywhere(t *testing.T) {
	file := filepath.Join(t.TempDir(), "q.yaml")
	write(t, file, "")
	for _, args := range []string{
		"--server n1 --json store list",
		"-s n1 store --json list", "-sn1 --json store list", "--server=n1 store list --json",
		"--config " + file + " --server n1 --json store list", "store list --server n1 --json",
		"--context append --server n1 --json store list",
	} {
		var c commandLine
		if err := parseInto(t, &c, strings.Fields(args)...); err != nil ||
			c.Store.List.Server != "nats://n1:4222" || !c.Store.List.JSON {
			t.Errorf("%s: %v, %+v", args, err, c.Store.List)
		}
	}
	var c commandLine
	if err := parseInto(t, &c, "--server", "n1", "stream", "truncate", "orders", "s", "--", "5"); err != nil ||
		c.Stream.Truncate.Before != 5 || c.Stream.Truncate.Server == "" {
		t.Errorf("%v, %+v", err, c.Stream.Truncate)
	}
	for _, args := range []string{
		"--server", "--server n1", "--server n1 nosuch", "--nosuch store list",
		"--server n1 dev", "server --data --expect 3",
	} {
		if err := parseInto(t, &c, strings.Fields(args)...); err == nil {
			t.Errorf("%s: no error", args)
		}
	}
}
