// Command gotest runs go test with the overlay that package sim needs. Its arguments are those of
// go test, and it runs in the module of the end-to-end tests:
//
//	cd internal/test/e2e
//	go run ../sim/gotest -run TestOrder ./cluster
//
// The overlay changes that test binary only. It is written to .tools/sim. Its edits fit one version
// of Go, so gotest uses the toolchain that the product's go.mod names, whichever is installed.
package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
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
	module, err := askGo(nil, "list", "-m", "-f", "{{.Dir}}", "github.com/quorate/quorate")
	if err != nil {
		return err
	}
	version, err := toolchainOf(filepath.Join(module, "go.mod"))
	if err != nil {
		return err
	}
	goroot, err := askGo([]string{"GOTOOLCHAIN=" + version}, "env", "GOROOT") // downloads the toolchain if necessary
	if err != nil {
		return fmt.Errorf("the overlay needs %s: %w", version, err)
	}
	dir := filepath.Join(module, ".tools", "sim")
	if goroot, err = link(goroot, filepath.Join(dir, "goroot")); err != nil {
		return err
	}
	overlay, err := writeOverlay(dir, goroot, module)
	if err != nil {
		return fmt.Errorf("the overlay does not fit %s: %w", version, err)
	}
	args = append([]string{"test", "-vet=off", "-tags=quorate_sim", "-overlay", overlay}, args...)
	test := exec.Command(filepath.Join(goroot, "bin", "go"), args...)
	test.Env = append(os.Environ(), "GOROOT="+goroot, "GOTOOLCHAIN=local")
	test.Stdout, test.Stderr = os.Stdout, os.Stderr
	return test.Run()
}

// askGo returns what a go command prints, with env added to its environment.
func askGo(env []string, args ...string) (string, error) {
	cmd := exec.Command("go", args...)
	cmd.Env, cmd.Stderr = append(os.Environ(), env...), os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("go %s: %v", args[0], err) // not wrapped: main is silent about an ExitError
	}
	return strings.TrimSpace(string(out)), nil
}

// toolchainOf returns the version in the toolchain line of a go.mod.
func toolchainOf(file string) (string, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return "", err
	}
	found := regexp.MustCompile(`(?m)^toolchain (\S+)`).FindSubmatch(text)
	if found == nil {
		return "", fmt.Errorf("%s has no toolchain line", file)
	}
	return string(found[1]), nil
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
	os.Remove(path) // if this fails, Symlink reports the error
	return path, os.Symlink(goroot, path)
}
