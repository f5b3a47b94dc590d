package cli

import (
	"io"
	"os"
	"strings"
	"testing"
)

func TestPatternsThatAreRefused(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, name := range []string{"tenant-a", "tenant-b", "tenant-c.txt"} {
		if err := os.WriteFile(name, nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, row := range []struct {
		args, want string
		quotes     bool
	}{
		{"view run tenant-a tenant-b usage.sql", "unexpected argument", true},
		{"view status tenant-c.txt", "bad_name", true},
		{"view run shop a.sql b.sql", "unexpected argument", false},
		{"view status tenant.*", "names no stores", false},
		{"view status tenant-?", "and * in a pattern", false},
		{"store list --usage tenant-a tenant-b", "unexpected argument", true},
	} {
		var said strings.Builder
		args := append(strings.Fields(row.args), "--database", "postgres://127.0.0.1:1/none", "-s", "127.0.0.1:1")
		code := run(&env{ctx: t.Context(), stdout: io.Discard, stderr: &said}, args)
		if code == exitDone || !strings.Contains(said.String(), row.want) ||
			strings.Contains(said.String(), "use quotes") != row.quotes {
			t.Errorf("%s: exit code %d: %s", row.args, code, said.String())
		}
	}
}
