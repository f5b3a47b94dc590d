package testcluster

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
)

func TestAProcessHasStoppedWhenSignalReturns(t *testing.T) {
	p := program{binary: "sleep", args: []string{"600"}}.start(t).(*realProcess)
	defer kill(p)
	for range 200 {
		p.Signal(syscall.SIGSTOP)
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.cmd.Process.Pid))
		if err != nil || !strings.Contains(string(stat), ") T ") {
			t.Fatalf("%s, %v", stat, err)
		}
		p.Signal(syscall.SIGSTOP) // stopping a stopped process must return too
		p.Signal(syscall.SIGCONT)
	}
}
