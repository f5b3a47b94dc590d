package cli

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// TestLoopBehindAPipe: in `cat ids | while read id; do quorate append …; done`, the command leaves the input
// lines to the loop.
func TestLoopBehindAPipe(t *testing.T) {
	const inLoop = "QUORATE_TEST_IN_LOOP"
	if os.Getenv(inLoop) != "" {
		if err := nothingPiped(&env{
			stdin: &interruptible{ctx: t.Context(), from: os.Stdin}, stderr: os.Stderr,
		}); err != nil {
			t.Fatal(err)
		}
		return
	}
	loop := exec.Command("sh", "-c", `while read -r id; do "$0" -test.run='^TestLoopBehindAPipe$' || exit 1; done`,
		os.Args[0])
	loop.Env = append(os.Environ(), inLoop+"=1")
	loop.Stdin = strings.NewReader("a\nb\nc\n")
	if out, err := loop.CombinedOutput(); err != nil || strings.Count(string(out), "PASS") != 3 {
		t.Errorf("%v, %s", err, out)
	}
}
