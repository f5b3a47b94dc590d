package cli

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
)

// terminal is a standard input at which nothing is typed. It signals when it is being read.
type terminal struct {
	reading chan struct{}
	typed   *io.PipeReader
}

func newTerminal(t *testing.T) *terminal {
	typed, w := io.Pipe()
	t.Cleanup(func() { w.Close() })
	return &terminal{make(chan struct{}), typed}
}

func (r *terminal) Read(p []byte) (int, error) {
	close(r.reading)
	return r.typed.Read(p)
}

// TestInterruptedWhileReading: signals cancel a command's context. A command that waits for standard input
// then exits like any other interrupted command.
func TestInterruptedWhileReading(t *testing.T) {
	for _, args := range [][]string{
		{"append", "orders", "s", "T", "-"},
		{"snapshot", "put", "orders", "s", "1", "-"},
		{"restore", "orders", "-"},
	} {
		t.Run(args[0], func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			stdin := newTerminal(t)
			go func() { <-stdin.reading; cancel() }()
			var errs bytes.Buffer
			code := run(&env{ctx: ctx, stdin: stdin, stdout: io.Discard, stderr: &errs}, args)
			if code != exitRefused || !strings.Contains(errs.String(), "interrupted") {
				t.Errorf("exit code %d, %s", code, &errs)
			}
		})
	}
}

func TestPayload(t *testing.T) {
	for _, row := range []struct {
		name, in string
		json     string // if empty, the data is raw bytes
		refused  string
	}{
		{"an object", `{"total": 12}`, `{"total": 12}`, ""},
		{"an object that echo wrote", "{\"total\": 12}\n", `{"total": 12}`, ""},
		{"a file of Notepad", "\xef\xbb\xbf{\"total\":12}\r\n", `{"total":12}`, ""},
		{"a text of two lines", "tea\npot\n\n", "", ""},
		{"bytes that end with line ends", "\x89PNG\x00\n\n", "", ""},
		{"bytes that begin like JSON", "{\x00\x01\xff", "", ""},
		{"a JSON text that is not UTF-8", "\"\xff\"", "", ""},
		{"only a line end", "\n", "", ""},
		{"nothing", "", "", ""},
		{"PowerShell took the quotes away", "{total:12}", "", "double quotes"},
		{"a comma too many", "[1,]", "", "remove it"},
	} {
		t.Run(row.name, func(t *testing.T) {
			for _, from := range []struct{ arg, stdin string }{{row.in, ""}, {"-", row.in}} {
				asJSON, asBytes, err := payload(&env{stdin: strings.NewReader(from.stdin), stderr: io.Discard},
					from.arg, false)
				if row.refused != "" {
					if err == nil || !strings.Contains(err.Error(), row.refused) ||
						!strings.Contains(err.Error(), "--bytes") {
						t.Errorf("%q: %v", from.arg, err)
					}
				} else if err != nil || string(asJSON) != row.json || row.json == "" && string(asBytes) != row.in ||
					row.json != "" && asBytes != nil {
					t.Errorf("%q: JSON %q, bytes %q, %v", from.arg, asJSON, asBytes, err)
				}
				if asJSON, asBytes, err := payload(&env{stdin: strings.NewReader(from.stdin), stderr: io.Discard},
					from.arg, true); err != nil || asJSON != nil || string(asBytes) != row.in {
					t.Errorf("%q with --bytes: JSON %q, bytes %q, %v", from.arg, asJSON, asBytes, err)
				}
			}
		})
	}
	if _, _, err := payload(&env{stdin: strings.NewReader(strings.Repeat(" ", api.MaxPayload+1))},
		"-", false); !errors.Is(err, api.ErrTooLarge) {
		t.Errorf("too much: %v", err)
	}
}

// TestNothingPiped: without DATA, standard input is neither lost nor read, and a pipe that is never written
// to does not block an append forever.
func TestNothingPiped(t *testing.T) {
	file := filepath.Join(t.TempDir(), "body.json")
	write(t, file, "{}")
	open := func(name string) *os.File {
		f, err := os.Open(name)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { f.Close() })
		return f
	}
	pipe := func(text string, ended bool) *os.File {
		r, w, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { r.Close(); w.Close() })
		io.WriteString(w, text)
		if ended {
			w.Close()
		}
		return r
	}
	closed, readUp, readPartly := open(file), open(file), open(file)
	closed.Close()
	io.Copy(io.Discard, readUp)
	readPartly.Read(make([]byte, 1))
	for _, row := range []struct {
		name    string
		in      *os.File
		refused bool
		says    string
		left    string
	}{
		{"a file", open(file), true, "", "{}"},
		{"a file that was read", readUp, false, "", ""},
		{"a file that a loop of the shell is reading", readPartly, false, "", "}"},
		{"no input", open(os.DevNull), false, "", ""},
		{"closed", closed, false, "", ""},
		{"a pipe", pipe("{}", true), true, "", "{}"},
		{"an empty pipe", pipe("", true), false, "", ""},
		{"a pipe that nobody writes to", pipe("", false), false, "nothing came", ""},
	} {
		t.Run(row.name, func(t *testing.T) {
			var errs bytes.Buffer
			err := nothingPiped(&env{stdin: &interruptible{ctx: t.Context(), from: row.in}, stderr: &errs})
			if (err != nil) != row.refused || err != nil && !strings.Contains(err.Error(), "give - as DATA") ||
				!strings.Contains(errs.String(), row.says) || row.says == "" && errs.Len() > 0 {
				t.Errorf("%v, %s", err, &errs)
			}
			if row.left != "" {
				if left, err := io.ReadAll(row.in); string(left) != row.left {
					t.Errorf("%q is left, %v", left, err)
				}
			}
		})
	}
}

// The id, tags and metadata of an event are optional, so scripts may pass empty variables. The command
// prints a note.
func TestLeftOut(t *testing.T) {
	var errs bytes.Buffer
	empty, data := "", "1"
	c := &appendCmd{Type: "T", Data: &data, ID: &empty, Tag: []string{"", "vip"}, Metadata: &empty}
	event, err := c.event(&env{stderr: &errs})
	if err != nil || event.ID != "" || len(event.Tags) != 1 || event.Tags[0] != "vip" || event.Metadata != nil ||
		strings.Count(errs.String(), "\n") != 3 {
		t.Errorf("%+v, %v, %s", event, err, &errs)
	}
}

// Text that begins like JSON is accepted, since it may be meant as text. It is probably a typo, though.
func TestBrokenJSONGetsANote(t *testing.T) {
	for data, want := range map[string]bool{
		`{"total":12`: true, `{"a":1}}`: true, `{"a":1},`: true, `[1,2`: true, `[12:01] started`: false, `plain`: false,
	} {
		var note strings.Builder
		_, text, err := payload(&env{stderr: &note}, data, false)
		if err != nil || string(text) != data || (note.Len() > 0) != want {
			t.Errorf("%s: stored as %q with the note %q, %v", data, text, note.String(), err)
		}
	}
}
