package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// Needs skips the test unless the programs are installed.
func Needs(t *testing.T, programs ...string) {
	t.Helper()
	for _, name := range programs {
		if _, err := exec.LookPath(name); err != nil {
			t.Skipf("NOT RUN: there is no %s; make e2e installs it, as root on Debian", name)
		}
	}
}

// ManualPage returns the text of a page in docs. The test must run in a folder directly below this one.
func ManualPage(t *testing.T, name string) string {
	t.Helper()
	raw, err := os.ReadFile(filepath.Join("../../../../docs", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(raw)
}

// ReaderShell is where a reader pastes the manual's commands: an empty folder, with quorate
// installed.
type ReaderShell struct {
	T        *testing.T
	Dir, bin string
	env      []string
	Patience time.Duration // time limit for one block of commands
}

// NewReaderShell returns a shell with a home folder of its own, and env added to its environment.
func NewReaderShell(t *testing.T, env ...string) *ReaderShell {
	t.Helper()
	s := &ReaderShell{T: t, Dir: t.TempDir(), bin: t.TempDir(), Patience: testcluster.Patience}
	home := t.TempDir()
	s.env = append(os.Environ(), "PATH="+s.bin+":"+os.Getenv("PATH"),
		"HOME="+home, "XDG_CONFIG_HOME="+home+"/.config", "XDG_CACHE_HOME="+home+"/.cache")
	s.env = append(s.env, env...)
	s.Install("quorate", testcluster.Binary(t))
	return s
}

// Install puts a program on the shell's PATH under the name.
func (s *ReaderShell) Install(name, program string) {
	s.T.Helper()
	if err := os.Symlink(program, filepath.Join(s.bin, name)); err != nil {
		s.T.Fatal(err)
	}
}

// Command returns a shell that runs the script. When ctx is done, the shell and all that it started are killed.
func (s *ReaderShell) Command(ctx context.Context, script string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", script)
	cmd.Dir, cmd.Env, cmd.SysProcAttr = s.Dir, s.env, &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	return cmd
}

// Paste runs commands that must succeed, and returns what they print.
func (s *ReaderShell) Paste(script string) string {
	s.T.Helper()
	ctx, cancel := context.WithTimeout(s.T.Context(), s.Patience)
	defer cancel()
	out, err := s.Command(ctx, script).CombinedOutput()
	if err != nil {
		s.T.Fatalf("%s\n%v\n%s", script, err, out)
	}
	return string(out)
}

// PasteSaying runs commands that must print all of the texts.
func (s *ReaderShell) PasteSaying(script string, texts ...string) {
	s.T.Helper()
	out := s.Paste(script)
	for _, text := range texts {
		if !strings.Contains(out, text) {
			s.T.Errorf("%s\ndoes not say %q:\n%s", script, text, out)
		}
	}
}

// Recipe returns the commands that a page marks with the name.
func Recipe(t *testing.T, page, name string) string {
	t.Helper()
	_, text, found := strings.Cut(ManualPage(t, page), "<!-- recipe: "+name+" -->\n```sh\n")
	if !found {
		t.Fatalf("%s has no recipe %s", page, name)
	}
	text, _, _ = strings.Cut(text, "```")
	return text
}

// WantStored compares each event of the store with "stream type data", and returns them.
func WantStored(t *testing.T, store *client.Store, want ...string) (events []api.Event) {
	t.Helper()
	var got []string
	for e, err := range store.ReadAll(t.Context(), client.ReadOptions{}) {
		if err != nil {
			t.Fatal(err)
		}
		events, got = append(events, e), append(got, fmt.Sprintf("%s %s %s", e.Stream, e.Type, e.Body()))
	}
	if !slices.Equal(got, want) {
		t.Fatalf("store %s has\n%q, want\n%q", store.Name(), got, want)
	}
	return events
}
