package repotest

import (
	"go/version"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// Without a toolchain line, an older Go fetches the version of the go line, which lacks all patches.
func TestModulesNameOnePatchedToolchain(t *testing.T) {
	inRoot(t)
	toolchain := regexp.MustCompile(`(?m)^toolchain (\S+)$`)
	first := ""
	for _, dir := range []string{".", "bench", "bench/etcd", "bench/nats", "release", "release/nfpm"} {
		raw, err := os.ReadFile(dir + "/go.mod")
		if err != nil {
			t.Fatal(err)
		}
		found := toolchain.FindStringSubmatch(string(raw))
		if found == nil || version.Compare(found[1], version.Lang(found[1])+".0") <= 0 {
			t.Errorf("%s/go.mod names no patched toolchain", dir)
		} else if first == "" {
			first = found[1]
		} else if found[1] != first {
			t.Errorf("%s/go.mod names %s, and go.mod names %s", dir, found[1], first)
		}
	}
}

func TestMakeInstallsBeforeItTests(t *testing.T) {
	inRoot(t)
	if _, err := os.ReadFile("Makefile"); err != nil { // so that the test cache sees a change
		t.Fatal(err)
	}
	if _, err := exec.LookPath("make"); err != nil {
		t.Skip("NOT RUN: there is no make")
	}
	for target, packages := range map[string][]string{"race": {"gcc"}, "test": {"gcc", "postgresql"}} {
		out, err := exec.Command("make", "--dry-run", target, "GO=go", "UNIT=./api").Output()
		if err != nil {
			t.Fatalf("make %s: %v", target, err)
		}
		before, _, _ := strings.Cut(string(out), "go test")
		for _, name := range packages {
			if !strings.Contains(before, "apt-get install") || !strings.Contains(before, name) {
				t.Errorf("make %s runs tests before it installs %s", target, name)
			}
		}
	}
}
