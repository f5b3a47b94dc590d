// Package e2e tests clusters of real processes from outside, as their users meet them: over NATS, with signals, and with what is on their disks.
package e2e

import (
	"flag"
	"os"
	"testing"

	"github.com/quorate/quorate/internal/testcluster"
)

// sideBySide is how many tests run at once, unless -parallel is given. Most of them wait for
// time-outs, so they may be more than the processors.
//
// A test that needs the processors for itself does not call t.Parallel, and so runs alone. For the
// same reason, programs are built before that call.
const sideBySide = "4"

func TestMain(m *testing.M) {
	flag.Set("test.parallel", sideBySide) // m.Run reads the command line later
	code := m.Run()
	testcluster.CleanUp()
	os.Exit(code)
}
