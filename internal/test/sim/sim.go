package sim

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// hooks gives this package access to Go's runtime. The overlay sets it, and without the overlay it is nil.
var hooks interface {
	// newGroup returns an empty group of goroutines that belongs to the process.
	newGroup(*Process) group
	// current returns the process of the calling goroutine, or nil for a goroutine of the test.
	current() *Process
	// install makes the packages net, os and syscall serve simulated processes.
	install(system)
}

// system is what those packages call in place of the operating system.
type system struct {
	dial    func(ctx context.Context, address string) (net.Conn, error)
	listen  func(address string) (net.Listener, error)
	opened  func(*os.File)
	exit    func(code int)  // returns only if the caller is a goroutine of the test
	environ func() []string // nil for a goroutine of the test
}

func newSystem(n *Network) system {
	return system{
		dial: func(ctx context.Context, address string) (net.Conn, error) {
			return n.dial(ctx, hooks.current(), address)
		},
		listen: func(address string) (net.Listener, error) { return n.listen(hooks.current(), address) },
		opened: func(f *os.File) {
			if p := hooks.current(); p != nil {
				p.opened(f)
			}
		},
		exit: func(code int) {
			if p := hooks.current(); p != nil {
				p.exit(code)
			}
		},
		environ: func() []string {
			if p := hooks.current(); p != nil {
				return p.env
			}
			return nil
		},
	}
}

// group is the goroutines of a process. A goroutine is in the group of the one that started it.
type group interface {
	// Enter moves the calling goroutine into the group.
	Enter()
	// SetStopped(true) blocks each goroutine when it next wakes up. SetStopped(false) lets them all continue.
	SetStopped(bool)
}

// Available reports whether this binary was built with the overlay.
func Available() bool { return hooks != nil }

// network is the network of the synctest bubble. An operating-system process has at most one.
var network *Network

// Net returns the network of the running test, or nil outside [Test].
func Net() *Network { return network }

const (
	childVariable = "QUORATE_SIM_TEST" // names the test that a child process is to run
	exitSkipped   = 3
)

// Test runs the body in virtual time. The test binary must be [Available].
//
// It starts the binary again for this one test, so that tests can run side by side, and the
// goroutines of killed processes need not end. Whatever a test does before it calls Test is
// therefore done twice. Subtests of the body must not call Parallel.
func Test(t *testing.T, body func(*testing.T)) {
	t.Helper()
	if os.Getenv(childVariable) == t.Name() {
		runInBubble(t, body)
	}
	var levels []string
	for level := range strings.SplitSeq(t.Name(), "/") {
		levels = append(levels, "^"+regexp.QuoteMeta(level)+"$")
	}
	child := exec.Command(os.Args[0], "-test.v", "-test.run="+strings.Join(levels, "/"))
	if deadline, ok := t.Deadline(); ok { // the child must time out first, so that it prints its goroutines
		child.Args = append(child.Args, fmt.Sprint("-test.timeout=", time.Until(deadline)*9/10))
	}
	child.SysProcAttr = withTest()
	child.Env = append(os.Environ(), childVariable+"="+t.Name())
	// A synctest bubble has little parallel work, so more threads would only spin.
	if os.Getenv("GOMAXPROCS") == "" {
		child.Env = append(child.Env, "GOMAXPROCS=1")
	}
	out, err := child.CombinedOutput()
	t.Output().Write(progressLine.ReplaceAll(out, nil))
	var exit *exec.ExitError
	switch {
	case errors.As(err, &exit) && exit.ExitCode() == exitSkipped:
		t.SkipNow()
	case err != nil:
		t.Fatalf("in virtual time: %v", err)
	case !strings.Contains(string(out), passed):
		t.Fatal("the child process did not reach the test")
	}
}

var progressLine = regexp.MustCompile(`(?m)^=== .*\n`)

const passed = "passed in virtual time"

// runInBubble ends the process with the result of the body.
func runInBubble(t *testing.T, body func(*testing.T)) {
	began := time.Now().Truncate(time.Second)
	var ticks atomic.Int64
	go watchClock(&ticks)
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(began)) // advance to the real time, which files are stamped with
		go func() {                   // exits when the process does
			for range time.Tick(100 * time.Millisecond) {
				ticks.Add(1)
			}
		}()
		network = newNetwork()
		hooks.install(newSystem(network))
		t.Cleanup(func() { // this cleanup runs last
			switch {
			case t.Failed():
				os.Exit(1)
			// An earlier cleanup panicked. Package testing reports that, and ends the process.
			case panicking():
				return
			case t.Skipped():
				os.Exit(exitSkipped)
			}
			fmt.Printf("%s: %v\n", passed, time.Since(began).Round(time.Millisecond))
			os.Exit(0)
		})
		// The cleanup above runs during a panic too, before the test counts as failed.
		defer func() {
			if r := recover(); r != nil {
				t.Fatalf("panic: %v\n%s", r, debug.Stack())
			}
		}()
		body(t)
	})
}

// panicking reports whether the caller runs during a panic. A cleanup cannot use recover for that,
// because it is not itself a deferred function.
func panicking() bool {
	callers := make([]uintptr, 1024)
	frames := runtime.CallersFrames(callers[:runtime.Callers(0, callers)])
	for {
		frame, more := frames.Next()
		if found := frame.Function == "runtime.gopanic"; found || !more {
			return found
		}
	}
}

// stuckAfter is how much processor time a tenth of a virtual second may take. Real time would not work: on a
// busy machine, a test with a low priority gets only seconds out of minutes.
const stuckAfter = 3 * time.Minute

// watchClock ends the process if the bubble's clock stands still. It runs outside the bubble.
func watchClock(ticks *atomic.Int64) {
	for seen, since := int64(-1), processorTime(); processorTime()-since < stuckAfter; time.Sleep(10 * time.Second) {
		if now := ticks.Load(); now != seen {
			seen, since = now, processorTime()
		}
	}
	debug.SetTraceback("all")
	panic("the virtual clock stands still: a goroutine below that is running or runnable loops without waiting")
}

// processorTime returns the processor time that this operating-system process has used.
func processorTime() time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		panic(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
