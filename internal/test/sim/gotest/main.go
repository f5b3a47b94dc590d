// Command gotest runs go test with the overlay that package sim needs. Its arguments are those of
// go test, and it runs in the root of the module:
//
//	go run ./internal/test/sim/gotest -run TestOrder ./internal/test/e2e
//
// The overlay changes that test binary only. It is written to .tools/sim.
package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

func main() {
	err := run(os.Args[1:])
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) {
		os.Exit(exit.ExitCode())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "gotest:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	out, err := exec.Command("go", "env", "GOROOT", "GOVERSION", "GOMOD").Output()
	if err != nil {
		return fmt.Errorf("go env: %v", err)
	}
	env := strings.Split(string(out), "\n")
	goroot, version, module := env[0], env[1], filepath.Dir(env[2])
	dir := filepath.Join(module, ".tools", "sim")
	if goroot, err = link(goroot, filepath.Join(dir, "goroot")); err != nil {
		return err
	}
	overlay, err := writeOverlay(dir, goroot, module)
	if err != nil {
		return fmt.Errorf("the overlay does not fit %s: %w", version, err)
	}
	test := exec.Command(filepath.Join(goroot, "bin", "go"), append([]string{"test", "-vet=off", "-overlay", overlay}, args...)...)
	test.Env = append(os.Environ(), "GOROOT="+goroot, "GOTOOLCHAIN=local")
	test.Stdout, test.Stderr = os.Stdout, os.Stderr
	return test.Run()
}

// link gives the toolchain a second path. Go downloads toolchains into the module cache, and
// refuses an overlay for a file whose path lies there.
func link(goroot, path string) (string, error) {
	goroot, err := filepath.EvalSymlinks(goroot)
	if err != nil {
		return "", err
	}
	if target, _ := os.Readlink(path); target == goroot {
		return path, nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o750); err != nil {
		return "", err
	}
	os.Remove(path) // Symlink reports what is still in the way
	return path, os.Symlink(goroot, path)
}
