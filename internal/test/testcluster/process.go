package testcluster

import (
	"io"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/quorate/quorate/internal/test/sim"
)

// Virtual reports whether the test runs in virtual time. Its nodes and commands are then simulated
// processes, on a network in memory.
func Virtual() bool { return sim.Net() != nil }

// process is a running or ended program of either kind.
type process interface {
	Signal(syscall.Signal)
	Exited() <-chan struct{}
	ExitCode() int // -1 after a signal has ended it
}

// program describes what a process runs, and where.
type program struct {
	binary         string
	place          Place
	args           []string
	env            []string // in addition to the test's
	stdin          string
	stdout, stderr io.Writer
}

func (p program) start(t testing.TB) process {
	t.Helper()
	env := append(os.Environ(), p.env...)
	if Virtual() {
		if version, other := strings.CutPrefix(p.binary, Binary(t)+" as "); other {
			p.binary, env = Binary(t), append(env, "QUORATE_SIM_VERSION="+version)
		}
		if p.binary != Binary(t) || p.place.In != nil {
			t.Fatalf("%v %s cannot run in virtual time", p.place.In, p.binary)
		}
		host, _ := netip.ParseAddr(p.place.Host) // without a host, the process runs on the test's host
		return sim.Start(sim.Quorate, sim.Command{
			Host: host, Args: p.args, Stdin: strings.NewReader(p.stdin), Stdout: p.stdout, Stderr: p.stderr,
			Env: append(env, "GOGC=100"), // so that no simulated node tunes the garbage collector that they all share
		})
	}
	// The prefix command replaces itself with the program, so signals reach the program.
	command := slices.Concat(p.place.In, []string{p.binary}, p.args)
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Env, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = env, p.stdout, p.stderr, withTest()
	if p.stdin != "" {
		cmd.Stdin = strings.NewReader(p.stdin)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	started := &realProcess{cmd, make(chan struct{})}
	go func() { // exits when the process does
		cmd.Wait()
		close(started.exited)
	}()
	return started
}

// realProcess is a process of the operating system.
type realProcess struct {
	cmd    *exec.Cmd
	exited chan struct{}
}

// Signal sends a signal. For SIGSTOP it returns only when the process has stopped, because on a busy machine
// its threads may keep running for long enough to answer a request.
func (p *realProcess) Signal(s syscall.Signal) {
	if p.cmd.Process.Signal(s) == nil && s == syscall.SIGSTOP {
		awaitStop(p.cmd.Process.Pid)
	}
}

func (p *realProcess) Exited() <-chan struct{} { return p.exited }
func (p *realProcess) ExitCode() int           { return p.cmd.ProcessState.ExitCode() }

func running(p process) bool {
	if p == nil {
		return false
	}
	select {
	case <-p.Exited():
		return false
	default:
		return true
	}
}

// kill ends the process as kill -9 does, and waits for its end.
func kill(p process) {
	p.Signal(syscall.SIGKILL)
	<-p.Exited()
}

// pid returns the id of a real process.
func pid(p process) int { return p.(*realProcess).cmd.Process.Pid }
