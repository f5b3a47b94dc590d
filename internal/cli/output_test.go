package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
)

// full is a writer that fails like a full disk.
type full struct{}

func (full) Write([]byte) (int, error) { return 0, errors.New("no space left on device") }

// TestLostOutput: a command whose output cannot be written reports the error, and does not exit with 0.
func TestLostOutput(t *testing.T) {
	dir := t.TempDir()
	creds := filepath.Join(dir, "admin.creds")
	for _, args := range [][]string{
		{"auth", "secret"}, {"auth", "init", "--out", creds}, {"version"}, {"version", "--json"}, {"--version"},
		{"--help"}, {"store", "--help"}, {"completion", "bash"},
	} {
		var errs bytes.Buffer
		if code := run(&env{ctx: t.Context(), stdin: strings.NewReader(""), stdout: full{}, stderr: &errs},
			args); code != exitRefused || !strings.Contains(errs.String(), "no space left") {
			t.Errorf("%q: exit code %d, %s", args, code, &errs)
		}
	}
	if _, err := os.Stat(creds); !os.IsNotExist(err) {
		t.Errorf("credentials whose public key nobody knows are in the way of the next try: %v", err)
	}

	// The Go runtime replaces a closed standard output with this.
	closed, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer closed.Close()
	thrownAway, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer thrownAway.Close()
	for _, args := range [][]string{{"auth", "secret"}, {"auth", "init", "--out", creds}} {
		if code := run(&env{ctx: t.Context(), stdout: closed, stderr: io.Discard}, args); code != exitRefused {
			t.Errorf("%q with a closed output: exit code %d", args, code)
		}
		if code := run(&env{ctx: t.Context(), stdout: thrownAway, stderr: io.Discard}, args); code != exitDone {
			t.Errorf("%q > /dev/null: exit code %d", args, code)
		}
	}
}

// TestTokenForPrograms: a new token is shown only once, so the --json output must include it.
func TestTokenForPrograms(t *testing.T) {
	made, err := newToken()
	if err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	if err := printJSON(&env{stdout: &out}, made.with(&api.UserResponse{User: "till"})); err != nil {
		t.Fatal(err)
	}
	var got struct{ User, Token string }
	if err := json.Unmarshal(out.Bytes(), &got); err != nil || got.User != "till" || got.Token != made.token {
		t.Errorf("%v, %s", err, &out)
	}
}

func TestPrintedDataKeepsItsBytes(t *testing.T) {
	const data = "\"<\u2028\\u00e4&\""
	var out bytes.Buffer
	err := printJSON(&env{stdout: &out}, api.NewEvent{Type: "T", Data: []byte(data)})
	if want := `{"type":"T","data":` + data + "}\n"; out.String() != want || err != nil {
		t.Errorf("got %+q, %v", out.String(), err)
	}
}
