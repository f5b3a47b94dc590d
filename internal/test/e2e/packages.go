package e2e

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// AddPackages puts the clients' packages into the shell's folder, as a release has them. The test must run in a
// folder directly below this one.
func (s *ReaderShell) AddPackages() {
	s.T.Helper()
	Needs(s.T, "javac")
	cmd := exec.CommandContext(s.T.Context(), "go", "run", ".", "-clients", s.Dir)
	cmd.Dir = "../../../../release"
	if out, err := cmd.CombinedOutput(); err != nil {
		s.T.Fatalf("%v\n%s", err, out)
	}
	s.env = append(s.env, "npm_config_offline=true", "npm_config_audit=false", "npm_config_fund=false",
		"npm_config_update_notifier=false", "PIP_NO_INDEX=1", "PIP_DISABLE_PIP_VERSION_CHECK=1")
}

// DebianPython makes python3 the one that has Debian's libraries, such as venv and PyJWT.
func (s *ReaderShell) DebianPython() {
	s.T.Helper()
	const python = "/usr/bin/python3"
	if exec.Command(python, "-c", "import ensurepip, jwt, cryptography").Run() != nil {
		s.T.Skip("NOT RUN: Python lacks venv or PyJWT; make e2e installs them, as root on Debian")
	}
	s.Install("python3", python)
}

// Testdata returns the absolute path of a file that belongs to the test's package.
func Testdata(t testing.TB, name ...string) string {
	path, err := filepath.Abs("testdata/" + strings.Join(name, "/"))
	if err != nil {
		t.Fatal(err)
	}
	return path
}
