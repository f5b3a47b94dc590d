//go:build !race

package cli

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"github.com/quorate/quorate/internal/base/shell"
)

// TestExamplesOfHelp: the examples that --help shows are valid command lines.
func TestExamplesOfHelp(t *testing.T) {
	parser, err := newParser(new(commandLine), kong.Bind(&env{}))
	if err != nil {
		t.Fatal(err)
	}
	var commands []string
	for _, leaf := range parser.Model.Leaves(false) {
		commands = append(commands, strings.TrimPrefix(leaf.FullPath(), "quorate "))
	}
	for command, lines := range examples {
		if !slices.Contains(commands, command) {
			t.Errorf("there is no command %q", command)
		}
		for line := range strings.SplitSeq(lines, "; ") {
			line, _, _ = strings.Cut(line, " > ")
			words := regexp.MustCompile(`'[^']*'|\S+`).FindAllString(line, -1)
			for i := range words {
				words[i] = strings.Trim(words[i], "'")
			}
			// A parser remembers the flags that it has seen, so each example needs a new one.
			parser, err := newParser(new(commandLine), kong.Bind(&env{}))
			if err != nil {
				t.Fatal(err)
			}
			ctx, err := parser.Parse(words)
			if err != nil || commandOf(ctx) != command {
				t.Errorf("%s: %v", line, err)
			}
		}
	}
}

// TestHelp: help is a command, too, and shows examples and defaults.
func TestHelp(t *testing.T) {
	for want, args := range map[string][]string{
		"Usage: quorate <command>":                     {"help"},
		"quorate store create orders":                  {"help", "store", "create"},
		"quorate append orders order-42":               {"append", "--help"},
		"127.0.0.1:4222 ($QUORATE_LISTEN)":             {"server", "--help"},
		"Create, list, describe, change and delete st": {"help", "store"},
	} {
		var out, errs bytes.Buffer
		if code := run(&env{ctx: t.Context(), stdout: &out, stderr: &errs}, args); code != exitDone ||
			!strings.Contains(out.String(), want) {
			t.Errorf("%q: exit code %d, %s%s", args, code, &out, &errs)
		}
	}
}

// TestWhatPeopleType: an alternative spelling of a value is either accepted, or the error suggests the right one.
func TestWhatPeopleType(t *testing.T) {
	file := filepath.Join(t.TempDir(), "changes.json")
	write(t, file, "\ufeff[{\"store\":\"a\",\"put\":{}}]\r\n")
	if got, err := shell.TextOrFile(file); err != nil || !strings.HasPrefix(got, "[{") {
		t.Errorf("a file is read as %q, %v", got, err)
	}
	if got, err := shell.TextOrFile("[]"); err != nil || got != "[]" {
		t.Errorf("a text is read as %q, %v", got, err)
	}
	if got, err := shell.TextOrFile(filepath.Dir(file)); err == nil {
		t.Errorf("a directory is read as %q", got)
	}
	out, in, err := os.Pipe() // as with <(command) in a shell
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	in.WriteString("[{}]")
	in.Close()
	if got, err := shell.TextOrFile(fmt.Sprintf("/dev/fd/%d", out.Fd())); err != nil || got != "[{}]" {
		t.Errorf("a pipe is read as %q, %v", got, err)
	}
	var c commandLine
	for word, want := range map[string]int64{"none": -1, "Any": -2, "exists": -4, "-4": -4, "7": 7} {
		if err := parseInto(t, &c, "append", "orders", "s", "T", "1", "--expected-version", word); err != nil ||
			c.Append.ExpectedVersion != want {
			t.Errorf("%s: %v, %d", word, err, c.Append.ExpectedVersion)
		}
	}
	if err := parseInto(t, &c, "read", "orders", "--since", "2026-12-24"); err == nil ||
		!strings.Contains(err.Error(), "--from-time") {
		t.Errorf("%v", err)
	}
	var errs bytes.Buffer
	if code := run(&env{ctx: t.Context(), stdin: os.Stdin, stdout: &errs, stderr: &errs},
		[]string{"store", "create", "my shop"}); code != exitRefused ||
		!strings.Contains(errs.String(), `store name "my shop"`) {
		t.Errorf("exit code %d, %s", code, &errs)
	}
}
