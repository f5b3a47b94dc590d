package testcluster

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/quorate/quorate/api"
)

var build struct {
	once sync.Once
	path string
	err  error
}

// productRoot returns the folder of the product's module, even for a test in another module.
var productRoot = sync.OnceValues(func() (string, error) {
	out, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "github.com/quorate/quorate").Output()
	if err != nil {
		return "", fmt.Errorf("find the module of the product: %w", err)
	}
	return strings.TrimSpace(string(out)), nil
})

// GoBuild returns a go build command that omits symbols, which links faster. It runs in the product's module,
// so the program gets the libraries that users get. Other settings come from the environment, as the test's
// own did, so that no package is compiled twice.
func GoBuild(args ...string) *exec.Cmd {
	cmd := exec.Command("go", append([]string{"build", "-ldflags=-s"}, args...)...)
	if cmd.Err == nil {
		cmd.Dir, cmd.Err = productRoot()
	}
	return cmd
}

// Binary builds cmd/quorate once per test process and returns its path. In virtual time the program is part
// of the test binary, and has a name that no system can run.
func Binary(t testing.TB) string {
	t.Helper()
	if Virtual() {
		return "quorate in virtual time"
	}
	build.once.Do(func() {
		dir, err := os.MkdirTemp("", "quorate-bin-")
		if err != nil {
			build.err = err
			return
		}
		build.path = filepath.Join(dir, "quorate")
		out, err := GoBuild("-o", build.path, "github.com/quorate/quorate/cmd/quorate").CombinedOutput()
		if err != nil {
			build.err = fmt.Errorf("go build: %w\n%s", err, out)
		}
	})
	if build.err != nil {
		t.Fatal(build.err)
	}
	return build.path
}

// Edit replaces Old with New in a source file, for one build. Old must occur exactly once. File is the path
// within the module.
type Edit struct{ File, Old, New string }

// BinaryWith builds cmd/quorate with edits, to inject a bug or to make rare things frequent. The sources stay
// as they are, so they need no test switch that could be left on.
func BinaryWith(t testing.TB, edits ...Edit) string {
	t.Helper()
	root, err := productRoot()
	if err != nil {
		t.Fatal(err)
	}
	dir, err := os.MkdirTemp(filepath.Dir(Binary(t)), "edited-") // removed together with the binary
	if err != nil {
		t.Fatal(err)
	}
	replace := make(map[string]string)
	for i, e := range edits {
		original := filepath.Join(root, e.File)
		from := original
		if changed, again := replace[original]; again {
			from = changed
		}
		source, err := os.ReadFile(from)
		if err != nil {
			t.Fatal(err)
		}
		if n := strings.Count(string(source), e.Old); n != 1 {
			t.Fatalf("%s has %q %d times, wanted once: say anew what the build is to change", e.File, e.Old, n)
		}
		replace[original] = filepath.Join(dir, fmt.Sprintf("%d.go", i))
		if err := os.WriteFile(replace[original],
			[]byte(strings.Replace(string(source), e.Old, e.New, 1)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	overlay, binary := filepath.Join(dir, "overlay.json"), filepath.Join(dir, "quorate")
	list, err := json.Marshal(map[string]map[string]string{"Replace": replace})
	if err == nil {
		err = os.WriteFile(overlay, list, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	if out, err := GoBuild("-overlay", overlay,
		"-o", binary, "github.com/quorate/quorate/cmd/quorate").CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	return binary
}

// BinaryAs returns the present build under another version, which its nodes report to their peers. Unlike a
// build from Released, it runs in virtual time too.
func BinaryAs(t testing.TB, version string) string {
	t.Helper()
	if Virtual() {
		return Binary(t) + " as " + version
	}
	return BinaryWith(t, Edit{"api/doc.go", strconv.Quote(api.Version), strconv.Quote(version)})
}

var small struct {
	once sync.Once
	path string
}

const wrongClock = "QUORATE_TEST_CLOCK"

// Small returns a node binary, built once per test process, that does in seconds what takes a normal
// node hours. Its log segments hold a few hundred entries. It takes a snapshot and truncates its log
// after a few dozen entries, so a follower that was briefly away is sent the state. Its clock can be
// set wrong; see SetClock.
func Small(t testing.TB) string {
	t.Helper()
	small.once.Do(func() {
		small.path = BinaryWith(t,
			Edit{"raftnode/wal/segments.go", "defaultSegmentSize = 8 << 20", "defaultSegmentSize = 128 << 10"},
			Edit{"raftnode/opengroup.go", "trailingLogs      = 8192", "trailingLogs      = 16"},
			Edit{"raftnode/opengroup.go", "snapshotThreshold = 1024", "snapshotThreshold = 32"},
			Edit{
				"raftnode/opengroup.go", "snapshotInterval  = 30 * time.Second",
				"snapshotInterval  = 300 * time.Millisecond",
			},
			Edit{"internal/server/node/node.go", "import (\n", "import (\n\tprocess \"os\"\n"},
			Edit{
				"internal/server/node/node.go",
				"\ttuneGC()\n", `	if ahead, err := time.ParseDuration(process.Getenv("` +
					wrongClock + `")); err == nil && ahead != 0 {
		cfg.Now = func() time.Time { return time.Now().Add(ahead) }
	}
	tuneGC()
`,
			},
		)
	})
	if small.path == "" {
		t.Fatal("the small node could not be built; an earlier test says why")
	}
	return small.path
}

// CleanUp removes the binary; call it at the end of TestMain.
func CleanUp() {
	if build.path != "" {
		os.RemoveAll(filepath.Dir(build.path))
	}
}
