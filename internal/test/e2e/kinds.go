package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/test/sim"
)

// Soaking is true under make soak, which allows time for long tests.
var Soaking = os.Getenv("QUORATE_SOAK") != ""

// Soak skips a long test, except under make soak.
func Soak(t *testing.T) {
	t.Helper()
	if !Soaking {
		t.Skip("NOT RUN: it takes long; make soak runs it")
	}
}

// WithProcesses says when the body of a test in virtual time also runs with real processes.
type WithProcesses int

// The values of WithProcesses.
const (
	InSoak      WithProcesses = iota // in make soak
	AloneInSoak                      // in make soak, with no other test beside it
	Always                           // in make e2e too
	Never                            // the test depends on exact times
)

// Virtual runs a body that needs only nodes, commands, a network and time. In the binary of make virtual it
// runs in virtual time, and in a plain test binary with real processes.
func Virtual(t *testing.T, real WithProcesses, body func(*testing.T)) {
	t.Helper()
	if sim.Available() {
		t.Parallel()
		sim.Test(t, body)
		return
	}
	if real == Never || real != Always && !Soaking {
		t.Skip("make virtual runs it")
	}
	if real != AloneInSoak {
		t.Parallel()
	}
	body(t)
}

var testFunction = regexp.MustCompile(`(?ms)^func (Test\w+)\(t \*testing\.T\) \{$(.*?)^\}$`)

// realOnly returns a pattern for -test.skip: the tests of the running package that never call Virtual.
func realOnly() (string, error) {
	files, _ := filepath.Glob("*_test.go") // the pattern is valid
	var names []string
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return "", err
		}
		for _, test := range testFunction.FindAllStringSubmatch(string(text), -1) {
			if !strings.Contains(test[2], "e2e.Virtual(t, ") {
				names = append(names, test[1])
			}
		}
	}
	return "^(" + strings.Join(names, "|") + ")$", nil
}
