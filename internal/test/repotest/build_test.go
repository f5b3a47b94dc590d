package repotest

import (
	"go/version"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const e2eModule = "internal/test/e2e"

// Without a toolchain line, an older Go fetches the version of the go line, which lacks all patches.
func TestModulesNameOnePatchedToolchain(t *testing.T) {
	inRoot(t)
	toolchain := regexp.MustCompile(`(?m)^toolchain (\S+)$`)
	first := ""
	for _, dir := range []string{
		".", e2eModule, "otelquorate", "bench", "bench/etcd", "bench/nats", "release", "release/nfpm",
	} {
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

// requirements returns the version of each module that a go.mod requires.
func requirements(t *testing.T, dir string) map[string]string {
	t.Helper()
	raw, err := os.ReadFile(dir + "/go.mod")
	if err != nil {
		t.Fatal(err)
	}
	versions := map[string]string{}
	for _, m := range regexp.MustCompile(`(?m)^(?:require |\t)(\S+) (v\S+)`).FindAllStringSubmatch(string(raw), -1) {
		versions[m[1]] = m[2]
	}
	if len(versions) < 10 {
		t.Fatalf("only %d modules were found in %s/go.mod", len(versions), dir)
	}
	return versions
}

// In virtual time the program is built in the module of the end-to-end tests. Go lets that module
// have newer libraries than the product, and the tests would then check a program that no user gets.
func TestEndToEndTestsUseTheProductsLibraries(t *testing.T) {
	inRoot(t)
	product := requirements(t, ".")
	for library, version := range requirements(t, e2eModule) {
		if want, shared := product[library]; shared && version != want {
			t.Errorf("%s is %s in go.mod, and %s in %s/go.mod; require one version in both",
				library, want, version, e2eModule)
		}
	}
}

// go install refuses a module that has one of these directives.
func TestTheProductCanBeInstalledByItsPath(t *testing.T) {
	inRoot(t)
	raw, err := os.ReadFile("go.mod")
	if err != nil {
		t.Fatal(err)
	}
	if found := regexp.MustCompile(`(?m)^(replace|exclude)\b`).Find(raw); found != nil {
		t.Errorf("go.mod has a %s directive", found)
	}
}

// The Makefile finds the packages by their files. If it missed one, its tests would not run, and
// nothing would fail.
func TestMakeRunsEveryEndToEndPackage(t *testing.T) {
	inRoot(t)
	if _, err := os.ReadFile("Makefile"); err != nil { // so that the test cache sees a change
		t.Fatal(err)
	}
	if _, err := exec.LookPath("make"); err != nil {
		t.Skip("NOT RUN: there is no make")
	}
	commands := map[string][]string{}
	for _, target := range []string{"unit", "e2e", "virtual"} {
		out, err := exec.Command("make", "--dry-run", target, "UNIT=./api").Output()
		if err != nil {
			t.Fatalf("make %s: %v", target, err)
		}
		commands[target] = strings.Fields(string(out))
	}
	files := 0
	err := filepath.WalkDir(e2eModule, func(file string, _ os.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(file, "_test.go") {
			return err
		}
		files++
		text, err := os.ReadFile(file)
		pkg, targets := "."+strings.TrimPrefix(filepath.Dir(file), e2eModule), []string{"e2e"}
		if pkg == "./interop" {
			targets = []string{"unit"}
		} else if strings.Contains(string(text), ".Virtual(t, ") {
			targets = append(targets, "virtual")
		}
		for _, target := range targets {
			if !slices.Contains(commands[target], pkg) {
				t.Errorf("make %s does not run %s", target, file)
			}
		}
		return err
	})
	if err != nil || files < 100 {
		t.Fatalf("%d files were looked at: %v", files, err)
	}
}
