package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/quoratetest"
)

const (
	// hostile clears the screen in two ways, overwrites and reverses its line, and forges a row.
	hostile = "é\x1b[2J\u009b2J\x7f\r\u202e\v\n99\tforged"
	// reversed holds the only control character of hostile that a name may contain.
	reversed = "a\u202eb"
)

func hasControls(text string) bool { return strings.ContainsAny(text, "\x1b\u009b\x7f\r\u202e\v") }

// TestUsersTextCannotControlATerminal feeds control characters to every command that prints user-supplied
// text.
func TestUsersTextCannotControlATerminal(t *testing.T) {
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	t.Setenv("QUORATE_SERVER", quoratetest.StartCluster(t, 1).URL())
	runTo := func(stdout io.Writer, want int, args ...string) string {
		t.Helper()
		var stderr bytes.Buffer
		if code := run(&env{ctx: t.Context(), stdin: strings.NewReader(""), stdout: stdout, stderr: &stderr},
			args); code != want {
			t.Fatalf("%q: exit code %d: %s", args, code, &stderr)
		}
		return stderr.String()
	}
	quorate := func(args ...string) string {
		t.Helper()
		var stdout bytes.Buffer
		runTo(&stdout, exitDone, args...)
		return stdout.String()
	}
	raw, err := api.Marshal(hostile) // JSON leaves some of it unescaped
	if err != nil || !hasControls(string(raw)) {
		t.Fatalf("%q, %v", raw, err)
	}
	data := string(raw)
	quorate("store", "create", "s", "--description", hostile)
	quorate("append", "s", reversed, reversed, data, "--id", reversed)
	quorate("snapshot", "put", "s", reversed, "0", data, "--type", reversed)
	quorate("stream", "metadata", "s", reversed, "--custom", `{"a":`+data+`}`)
	quorate("subscription", "create", "s", "mail", "--description", hostile)
	quorate("subscription", "create", "s", "other")
	quorate("subscription", "fetch", "s", "mail")
	quorate("subscription", "nack", "s", "mail", "1", "--park", "--reason", hostile)

	for command, lines := range map[string]int{ // 0: any number
		"store list": 2, "config history s": 2, "read s": 1, "stream list s": 1, "stream info s " + reversed: 0,
		"snapshot list s " + reversed: 2, "subscription list s": 3, "subscription info s mail": 0,
		"subscription parked s mail": 2, "subscription fetch s other": 1,
	} {
		for _, args := range [][]string{strings.Fields(command), strings.Fields(command + " --json")} {
			out := quorate(args...)
			if hasControls(out) || strings.Contains(out, "\n99") {
				t.Errorf("%q prints %q", args, out)
			}
			if args[len(args)-1] == "--json" {
				if out != "" && !json.Valid([]byte(out)) {
					t.Errorf("%q prints %q, which is not JSON", args, out)
				}
			} else if !strings.Contains(out, `\u202e`) || lines > 0 && strings.Count(out, "\n") != lines {
				t.Errorf("%q prints %q, want the text escaped in %d lines", args, out, lines)
			}
		}
	}
	var event struct{ Stream, Data string }
	if err := json.Unmarshal([]byte(quorate("read", "s", "--json")), &event); err != nil ||
		event.Stream != reversed || event.Data != hostile {
		t.Errorf("JSON has changed its value to %+q, %v", event, err)
	}
	if said := runTo(io.Discard, exitRefused, "restore",
		"t", filepath.Join(t.TempDir(), hostile, "f")); hasControls(said) {
		t.Errorf("an error reads %q", said)
	}

	for _, args := range [][]string{{"export", "s"}, {"snapshot", "get", "s", reversed}} {
		if out := quorate(args...); !strings.Contains(out, data) {
			t.Errorf("%q changes the data for a pipe: %q", args, out)
		}
		if out := onTerminal(t, func(w io.Writer) { runTo(w, exitDone, args...) }); hasControls(out) ||
			!strings.Contains(out, `\u009b`) {
			t.Errorf("%q prints %q on a terminal", args, out)
		}
	}
	file := filepath.Join(t.TempDir(), "s.backup")
	if err := os.WriteFile(file, []byte(quorate("backup", "s", "-")), 0o600); err != nil {
		t.Fatal(err)
	}
	quorate("restore", "t", file)
}

// pseudoTerminal returns the user's side and the program's side of a new pseudo-terminal.
func pseudoTerminal(t *testing.T) (screen, terminal *os.File) {
	t.Helper()
	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR, 0)
	if err != nil {
		t.Skipf("NOT RUN: there is no pseudo-terminal: %v", err)
	}
	t.Cleanup(func() { screen.Close() })
	number, err := unix.IoctlGetInt(int(screen.Fd()), unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(int(screen.Fd()), unix.TIOCSPTLCK, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	terminal, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { terminal.Close() })
	return screen, terminal
}

// onTerminal returns what write prints on a pseudo-terminal. The output must be short.
func onTerminal(t *testing.T, write func(io.Writer)) string {
	t.Helper()
	screen, terminal := pseudoTerminal(t)
	write(terminal)
	terminal.Close()
	shown, _ := io.ReadAll(screen) // a closed terminal ends with an error
	return strings.ReplaceAll(string(shown), "\r\n", "\n")
}
