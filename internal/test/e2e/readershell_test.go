package e2e

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/test/testcluster"
)

// needs skips the test unless the programs are installed.
func needs(t *testing.T, programs ...string) {
	t.Helper()
	for _, name := range programs {
		if _, err := exec.LookPath(name); err != nil {
			t.Skipf("NOT RUN: there is no %s; make e2e installs it, as root on Debian", name)
		}
	}
}

// manualPage returns the text of a page in docs.
func manualPage(t *testing.T, name string) string {
	t.Helper()
	raw, err := os.ReadFile(filepath.Join("../../../docs", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(raw)
}

// readerShell is where a reader pastes the manual's commands: an empty folder, with quorate
// installed.
type readerShell struct {
	t        *testing.T
	dir, bin string
	env      []string
	patience time.Duration // for one block of commands
}

func newReaderShell(t *testing.T, env ...string) *readerShell {
	t.Helper()
	s := &readerShell{t: t, dir: t.TempDir(), bin: t.TempDir(), patience: testcluster.Patience}
	home := t.TempDir()
	s.env = append(os.Environ(), "PATH="+s.bin+":"+os.Getenv("PATH"),
		"HOME="+home, "XDG_CONFIG_HOME="+home+"/.config", "XDG_CACHE_HOME="+home+"/.cache")
	s.env = append(s.env, env...)
	s.install("quorate", testcluster.Binary(t))
	return s
}

func (s *readerShell) install(name, program string) {
	s.t.Helper()
	if err := os.Symlink(program, filepath.Join(s.bin, name)); err != nil {
		s.t.Fatal(err)
	}
}

// command returns a shell that runs the script. It ends with ctx, and so does all that it started.
func (s *readerShell) command(ctx context.Context, script string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", script)
	cmd.Dir, cmd.Env, cmd.SysProcAttr = s.dir, s.env, &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	return cmd
}

// paste runs commands that must succeed, and returns what they print.
func (s *readerShell) paste(script string) string {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), s.patience)
	defer cancel()
	out, err := s.command(ctx, script).CombinedOutput()
	if err != nil {
		s.t.Fatalf("%s\n%v\n%s", script, err, out)
	}
	return string(out)
}
