package testcluster

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"
)

// Command is a quorate command that runs beside the test, and is killed when the test ends.
type Command struct {
	t       testing.TB
	args    []string
	process process
	output  lockedBuffer
}

// StartCommand starts a command that connects to the cluster's nodes, with extra environment variables.
func (c *Cluster) StartCommand(t testing.TB, variables []string, args ...string) *Command {
	t.Helper()
	return c.StartCommandOf(t, Binary(t), variables, args...)
}

// StartCommandOf is StartCommand with another build, such as a Released one.
func (c *Cluster) StartCommandOf(t testing.TB, binary string, variables []string, args ...string) *Command {
	t.Helper()
	var urls []string
	for _, n := range c.Nodes {
		urls = append(urls, n.URL())
	}
	p := &Command{t: t, args: args}
	p.process = program{
		binary: binary, args: args, env: append(commandEnv(t, urls...), variables...),
		stdout: &p.output, stderr: &p.output,
	}.start(t)
	t.Cleanup(func() {
		if p.Running() && t.Failed() {
			t.Logf("--- output of %v\n%s", args, tail(p.Output(), logLines))
		}
		p.Kill()
	})
	return p
}

func commandEnv(t testing.TB, urls ...string) []string {
	return []string{"NATS_URL=" + strings.Join(urls, ","), "XDG_CACHE_HOME=" + t.TempDir()}
}

// Run runs a command against the first node, and returns what it printed and its exit code. A command that
// does not end is killed, and has the code -1.
func (c *Cluster) Run(t testing.TB, stdin string, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	var out, errs lockedBuffer
	p := program{
		binary: Binary(t), args: args, env: commandEnv(t, c.Nodes[0].URL()), stdin: stdin, stdout: &out, stderr: &errs,
	}.start(t)
	select {
	case <-p.Exited():
	case <-time.After(Patience):
		kill(p)
	}
	return out.String(), errs.String(), p.ExitCode()
}

// Output returns what the command has printed so far, on both outputs.
func (p *Command) Output() string { return p.output.String() }

// Running reports whether the process runs.
func (p *Command) Running() bool { return running(p.process) }

// Signal sends the process a signal.
func (p *Command) Signal(s syscall.Signal) { p.process.Signal(s) }

// Kill ends the process as kill -9 does, and waits for its end.
func (p *Command) Kill() { kill(p.process) }

// Says waits until the command has printed all the texts.
func (p *Command) Says(texts ...string) *Command {
	p.t.Helper()
	for _, text := range texts {
		Eventually(p.t, fmt.Sprintf("%v says %q", p.args, text), func() error {
			p.t.Helper()
			running := p.Running()
			if strings.Contains(p.Output(), text) {
				return nil
			}
			if !running {
				p.t.Fatalf("%v has ended without %q:\n%s", p.args, text, p.Output())
			}
			return fmt.Errorf("it says:\n%s", p.Output())
		})
	}
	return p
}

// Ends waits for the command to exit, and checks its exit code and that it printed the texts.
func (p *Command) Ends(code int, texts ...string) *Command {
	p.t.Helper()
	select {
	case <-p.process.Exited():
	case <-time.After(Patience):
		p.t.Fatalf("%v does not end", p.args)
	}
	if got := p.process.ExitCode(); got != code {
		p.t.Fatalf("%v has exit code %d, want %d:\n%s", p.args, got, code, p.Output())
	}
	return p.Says(texts...)
}
