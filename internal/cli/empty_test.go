//go:build !race

package cli

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"
)

// TestEmptyProtection: a setting that protects a node must either have a value or be omitted. An empty value,
// such as "$(cat admin.pub)" without the file, is refused, however it was given.
func TestEmptyProtection(t *testing.T) {
	parser, err := newParser(new(commandLine), kong.Writers(io.Discard, io.Discard), kong.Bind(&env{}))
	if err != nil {
		t.Fatal(err)
	}
	refused := func(t *testing.T, names string, args ...string) {
		t.Helper()
		if _, err := parser.Parse(append([]string{"server"}, args...)); err == nil ||
			!strings.HasPrefix(blame(err), names) {
			t.Errorf("%q: %v", args, err)
		}
	}
	file := filepath.Join(t.TempDir(), "q.yaml")
	for _, flag := range []string{
		"admin", "cluster-secret", "node-tls-cert", "node-tls-key", "node-tls-ca",
		"raft-tls-cert", "raft-tls-key", "raft-tls-ca",
		"tls-cert", "tls-key", "tls-client-ca", "leaf-creds", "leaf-user", "leaf-ca",
	} {
		for _, empty := range []string{"", " ", `""`, "\r"} {
			refused(t, "--"+flag, "--"+flag+"="+empty)
			refused(t, "--"+flag, "--"+flag, empty)
		}
		for _, empty := range []string{"", " null", ` ""`, " []", ` [""]`} {
			if err := os.WriteFile(file, []byte(flag+":"+empty+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			refused(t, "--"+flag, "--config", file)
		}
		t.Run(flag, func(t *testing.T) {
			variable := "QUORATE_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
			t.Setenv(variable, "")
			// The parser reads the variables when it is created.
			own, err := newParser(new(commandLine), kong.Writers(io.Discard, io.Discard), kong.Bind(&env{}))
			if err != nil {
				t.Fatal(err)
			}
			if _, err := own.Parse([]string{"server"}); err == nil || !strings.HasPrefix(blame(err), variable) {
				t.Errorf("%v", err)
			}
			if _, err := own.Parse([]string{"store", "list"}); err != nil {
				t.Errorf("a command that has no such flag: %v", err)
			}
		})
	}
	refused(t, "--config", "--config", "")
	refused(t, "--config", "--config=")
}

// TestEmptyServer: an empty connection flag has the same effect as an omitted one, and the command prints a
// note about it.
func TestEmptyServer(t *testing.T) {
	t.Setenv("NATS_URL", "nats://n7:4222")
	for _, args := range [][]string{
		{"-s", ""}, {"--server="}, {"--server", " "}, {"--context", "", "--creds=", "--tlsca", "", "--prefix", ""},
	} {
		for _, words := range [][]string{
			slices.Concat([]string{"store", "list"}, args), slices.Concat(args, []string{"store", "list"}),
		} {
			var c commandLine
			var errs strings.Builder
			parser, err := newParser(&c, kong.Writers(io.Discard, &errs), kong.Bind(&env{}))
			if err != nil {
				t.Fatal(err)
			}
			ctx, _ := parse(parser, words, new(int))
			if got := c.Store.List; ctx == nil || got.Server != "nats://n7:4222" || got.Prefix != "es" ||
				!strings.Contains(errs.String(), "is empty") {
				t.Errorf("%q: %+v, %s", words, got, &errs)
			}
		}
	}
}
