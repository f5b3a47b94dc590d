//go:build unix

package cli

import (
	"os"
	"runtime/debug"
	"syscall"
)

// abortOnCrash makes a panic or a fatal error end the process with SIGABRT. Go would exit with 2,
// which means wrong usage here, and after which a supervisor does not restart the node.
//
// A core file would contain events and keys, out of reach of any erasure. Core files are therefore disabled,
// unless the operator asks for them with GOTRACEBACK=crash.
func abortOnCrash() {
	debug.SetTraceback("crash")
	if os.Getenv("GOTRACEBACK") == "crash" {
		return
	}
	syscall.Setrlimit(syscall.RLIMIT_CORE, &syscall.Rlimit{}) // lowering a limit cannot fail
	// Linux ignores the limit when it pipes core files to a program. An empty filter keeps all memory out of
	// them.
	os.WriteFile("/proc/self/coredump_filter", []byte("0"), 0) // other systems have no such file
}
