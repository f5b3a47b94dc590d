//go:build !race

package cli

import (
	"bytes"
	"slices"
	"strings"
	"testing"
)

// completed returns the completions that are offered at the end of the line.
func completed(t *testing.T, how string, words ...string) []string {
	t.Helper()
	var out bytes.Buffer
	if code := run(&env{ctx: t.Context(), stdout: &out, stderr: &out},
		append([]string{completeVerb, how}, words...)); code != exitDone {
		t.Fatalf("exit code %d: %s", code, &out)
	}
	var got []string
	for line := range strings.Lines(out.String()) {
		text, _, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")
		got = append(got, text)
	}
	return got
}

func TestCompletion(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("XDG_CONFIG_HOME", dir)
	t.Setenv("XDG_CACHE_HOME", dir)
	t.Setenv("QUORATE_SERVER", unusedAddress(t))
	for _, row := range []struct {
		line string
		has  []string
		only bool
	}{
		{"quorate ", []string{"server", "store", "completion"}, false},
		{"quorate st", []string{"store", "stream"}, true},
		{"quorate store ", []string{"create", "list", "info", "update", "copy", "delete", "erase", "erased"}, true},
		{"quorate store create orders --max-b", []string{"--max-bytes"}, true},
		{"quorate --ser", []string{"--server"}, true},
		{"quorate --server nats://n1:4222 --json store l", []string{"list"}, true},
		{"quorate read orders --consistency ", []string{"linearizable", "local"}, true},
		{"quorate read orders --consistency=lo", []string{"local"}, true}, // bash treats = as the end of a word
		{"quorate auth add signup --role p", []string{"provisioner"}, true},
		{"quorate server --data ", []string{":files"}, true},
		{"quorate backup orders ", []string{":files"}, true},
		{"quorate --config ", []string{":files"}, true},
		{"quorate store create ", nil, true},
		{"quorate store list ", nil, true},
		{"quorate store info ", nil, true}, // there is no cluster to ask
		{"quorate nosuch ", nil, true},
		{"quorate completion ", []string{"bash", "fish", "zsh"}, true},
		{"quorate 'st", []string{"store", "stream"}, true},
	} {
		got := completed(t, "line", row.line)
		for _, want := range row.has {
			if !slices.Contains(got, want) {
				t.Errorf("%q: %s is not among %q", row.line, want, got)
			}
		}
		if row.only && len(got) != len(row.has) {
			t.Errorf("%q: %q, wanted %q", row.line, got, row.has)
		}
	}
	if got := completed(t, "words", "read", "orders",
		"--consistency=lo"); !slices.Equal(got, []string{"--consistency=local"}) {
		t.Errorf("%q", got)
	}
	for shell := range scripts {
		var out, errs bytes.Buffer
		if code := run(&env{ctx: t.Context(), stdout: &out, stderr: &errs},
			[]string{"completion", shell}); code != exitDone || !strings.Contains(out.String(), completeVerb) {
			t.Errorf("%s: %d, %s%s", shell, code, &out, &errs)
		}
	}
}
