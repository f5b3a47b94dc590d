package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/test/sim"
)

// soaking says that there is time: make soak.
var soaking = os.Getenv("QUORATE_SOAK") != ""

// soak skips a test that takes long, unless there is time.
func soak(t *testing.T) {
	t.Helper()
	if !soaking {
		t.Skip("NOT RUN: it takes long; make soak runs it")
	}
}

// withProcesses says when the body of a test in virtual time also runs with real processes.
type withProcesses int

const (
	inSoak      withProcesses = iota // in make soak
	aloneInSoak                      // the same, with no other test beside it
	always                           // in make e2e too
	never                            // it depends on exact times
)

// virtual runs a body that needs only nodes, commands, a network and time. In the binary of make
// virtual it runs in virtual time, and in a plain one with real processes.
func virtual(t *testing.T, real withProcesses, body func(*testing.T)) {
	t.Helper()
	if sim.Available() {
		t.Parallel()
		sim.Test(t, body)
		return
	}
	if real == never || real != always && !soaking {
		t.Skip("make virtual runs it")
	}
	if real != aloneInSoak {
		t.Parallel()
	}
	body(t)
}

var testFunction = regexp.MustCompile(`(?ms)^func (Test\w+)\(t \*testing\.T\) \{$(.*?)^\}$`)

// realOnly returns a pattern for -test.skip: the tests that never call virtual.
func realOnly() (string, error) {
	files, _ := filepath.Glob("*_test.go") // the pattern is sound
	var names []string
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return "", err
		}
		for _, test := range testFunction.FindAllStringSubmatch(string(text), -1) {
			if !strings.Contains(test[2], "virtual(t, ") {
				names = append(names, test[1])
			}
		}
	}
	return "^(" + strings.Join(names, "|") + ")$", nil
}
