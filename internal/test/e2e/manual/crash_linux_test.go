package manual

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestACrashIsRestartedAndLeavesNoCore: Go handles SIGABRT as it does a panic or a lack of memory.
// The unit must restart the node after that, but not after wrong usage.
func TestACrashIsRestartedAndLeavesNoCore(t *testing.T) {
	t.Parallel()
	unit := string(deployed(t, "../release/linux/quorate.service"))
	final := strings.Fields(regexp.MustCompile(`(?m)^RestartPreventExitStatus=(.*)`).FindStringSubmatch(unit)[1])

	dir := t.TempDir() // a core file would appear here
	withCores := []string{
		"sh", "-c", `ulimit -c "$(ulimit -Hc)"; unset GOTRACEBACK; cd "$0" && echo $$ > pid && exec "$@"`, dir,
	}
	c := testcluster.NewAt(t, []testcluster.Place{{In: withCores}})
	c.StartAll()
	pid, err := os.ReadFile(dir + "/pid")
	if err != nil {
		t.Fatal(err)
	}
	filter, err := os.ReadFile("/proc/" + strings.TrimSpace(string(pid)) + "/coredump_filter")
	if err == nil && strings.Trim(string(filter), "0\n") != "" {
		t.Errorf("a program that collects cores would get the node's memory: coredump_filter is %s", filter)
	}
	n := c.Nodes[0]
	n.Signal(syscall.SIGABRT)
	if code := n.WaitExit(); code == 0 || slices.Contains(final, fmt.Sprint(code)) {
		t.Errorf("a crash ends with %d, after which the unit does not restart the node", code)
	}
	n.WaitLog("goroutine ")
	if files, err := os.ReadDir(dir); err != nil || len(files) != 1 {
		t.Errorf("the crash has left %v, %v", files, err)
	}

	n.Flags("--no-such-flag")
	n.Start()
	if code := n.WaitExit(); !slices.Contains(final, fmt.Sprint(code)) {
		t.Errorf("wrong usage ends with %d, after which the unit restarts the node", code)
	}
}
