package e2e

import (
	"flag"
	"log"
	"os"
	"testing"

	"github.com/quorate/quorate/internal/test/sim"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// sideBySide is how many tests with real processes run at once, unless -parallel is given. Most of them wait
// for time-outs, so there may be more of them than processors.
//
// A test that needs the processors for itself does not call t.Parallel, and so runs alone. For the
// same reason, programs are built before that call.
const sideBySide = "4"

// Main is the TestMain of each package that starts clusters.
func Main(m *testing.M) {
	// m.Run parses the command line later, so the user can override these flags.
	if sim.Available() {
		skip, err := realOnly()
		if err != nil {
			log.Fatal(err)
		}
		flag.Set("test.skip", skip)
	} else {
		flag.Set("test.parallel", sideBySide)
	}
	code := m.Run()
	testcluster.CleanUp()
	os.Exit(code)
}
