package testcluster

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"
)

// Command is a quorate command that runs beside the test, and ends with it at the latest.
type Command struct {
	t      testing.TB
	cmd    *exec.Cmd
	output lockedBuffer
	exited chan struct{}
}

// StartCommand starts a command that asks the cluster's nodes, with more variables.
func (c *Cluster) StartCommand(t testing.TB, variables []string, args ...string) *Command {
	t.Helper()
	var urls []string
	for _, n := range c.Nodes {
		urls = append(urls, n.URL())
	}
	p := &Command{t: t, cmd: exec.Command(Binary(t), args...), exited: make(chan struct{})}
	p.cmd.Env = append(append(os.Environ(), "NATS_URL="+strings.Join(urls, ","), "XDG_CACHE_HOME="+t.TempDir()), variables...)
	p.cmd.Stdout, p.cmd.Stderr, p.cmd.SysProcAttr = &p.output, &p.output, withTest()
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() { // ends with the process
		p.cmd.Wait()
		close(p.exited)
	}()
	t.Cleanup(func() {
		if p.Running() && t.Failed() {
			t.Logf("--- output of %v\n%s", args, tail(p.Output(), logLines))
		}
		p.Kill()
	})
	return p
}

// Output is what it has printed so far, on both outputs.
func (p *Command) Output() string { return p.output.String() }

// Running reports whether the process runs.
func (p *Command) Running() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// Signal sends the process a signal.
func (p *Command) Signal(s syscall.Signal) { p.cmd.Process.Signal(s) }

// Kill ends the process as kill -9 does, and waits for its end.
func (p *Command) Kill() {
	p.cmd.Process.Kill()
	<-p.exited
}

// Says waits until it has printed all the texts.
func (p *Command) Says(texts ...string) *Command {
	p.t.Helper()
	for _, text := range texts {
		Eventually(p.t, fmt.Sprintf("%v says %q", p.cmd.Args[1:], text), func() error {
			p.t.Helper()
			running := p.Running()
			if strings.Contains(p.Output(), text) {
				return nil
			}
			if !running {
				p.t.Fatalf("%v has ended without %q:\n%s", p.cmd.Args[1:], text, p.Output())
			}
			return fmt.Errorf("it says:\n%s", p.Output())
		})
	}
	return p
}

// Ends waits for its end, and wants the exit code and the texts.
func (p *Command) Ends(code int, texts ...string) *Command {
	p.t.Helper()
	select {
	case <-p.exited:
	case <-time.After(Patience):
		p.t.Fatalf("%v does not end", p.cmd.Args[1:])
	}
	if got := p.cmd.ProcessState.ExitCode(); got != code {
		p.t.Fatalf("%v has exit code %d, want %d:\n%s", p.cmd.Args[1:], got, code, p.Output())
	}
	return p.Says(texts...)
}
