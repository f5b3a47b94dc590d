package cli

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/quoratetest"
)

func TestStoreEraseAsksOnlyATerminal(t *testing.T) {
	c := quoratetest.StartCluster(t, 1, quoratetest.WithStores("wrong", "right", "yes", "script", "kept"))
	for _, row := range []struct {
		command, typed string // if typed is empty, stdin is not a terminal
		code           int
		asks, erased   bool
	}{
		{"wrong", "y\n", exitRefused, true, false},
		{"right", "right\n", exitDone, true, true},
		{"right", "\n", exitDone, false, true},
		{"yes --yes", "\n", exitDone, false, true},
		{"script", "", exitDone, false, true},
		{"kept --deleted", "\n", exitRefused, false, false},
		{"kept --incarnation 0", "", exitUsage, false, false},
		{"kept --incarnation 2", "", exitRefused, false, false},
		{"kept --expected-version 7", "", exitRefused, false, false},
	} {
		var stdin io.Reader = strings.NewReader("")
		if row.typed != "" {
			screen, terminal := pseudoTerminal(t)
			if _, err := screen.WriteString(row.typed); err != nil {
				t.Fatal(err)
			}
			stdin = terminal
		}
		var said bytes.Buffer
		args := strings.Fields("store erase " + row.command + " --wait 0s --server " + c.URL())
		code := run(&env{ctx: t.Context(), stdin: stdin, stdout: io.Discard, stderr: &said}, args)
		_, err := c.Client().StoreRecord(t.Context(), args[2])
		if code != row.code || strings.Contains(said.String(), "type its name") != row.asks ||
			errors.Is(err, api.ErrConfigNotFound) != row.erased {
			t.Errorf("%+v: exit code %d, the record: %v\n%s", row, code, err, &said)
		}
	}
}
