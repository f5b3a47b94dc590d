package sim

import (
	"context"
	"io"
	"net/netip"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"
)

// Program is the main function of a process, and returns its exit code. SIGINT and SIGTERM cancel
// the context, and SIGHUP arrives on hangups.
type Program func(ctx context.Context, c Command, hangups chan os.Signal) int

// Quorate is the program of cmd/quorate. The overlay sets it.
var Quorate Program

// Command says how a process is started.
type Command struct {
	Host           netip.Addr // the process's host; the zero value is the test's host, which no cut affects
	Args, Env      []string
	Stdin          io.Reader
	Stdout, Stderr io.Writer
}

// Process is a running or ended program.
type Process struct {
	host    netip.Addr
	env     []string
	group   group
	signals chan os.Signal // the signals that the program handles
	ending  chan int       // the first exit code counts
	exited  chan struct{}
	code    int // valid once exited is closed

	mu    sync.Mutex // guards the fields below
	dead  bool
	files []*os.File
}

// Start starts the program. The caller is a goroutine of the test.
func Start(main Program, c Command) *Process {
	p := &Process{
		host: c.Host, env: c.Env, signals: make(chan os.Signal, 8),
		ending: make(chan int, 1), exited: make(chan struct{}),
	}
	p.group = hooks.newGroup(p)
	go p.reap()
	go func() {
		p.group.Enter()
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		hangups := make(chan os.Signal, 1)
		go p.deliver(cancel, hangups)
		p.exit(main(ctx, c, hangups))
	}()
	return p
}

// deliver handles signals inside the process, so that the goroutines they start belong to it.
func (p *Process) deliver(cancel func(), hangups chan<- os.Signal) {
	for s := range p.signals {
		if s != syscall.SIGHUP {
			cancel()
			continue
		}
		select {
		case hangups <- s:
		default:
		}
	}
}

// Signal handles SIGKILL, SIGSTOP and SIGCONT as the system does, and passes others to the program.
func (p *Process) Signal(s syscall.Signal) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.dead:
	case s == syscall.SIGSTOP || s == syscall.SIGCONT:
		p.group.SetStopped(s == syscall.SIGSTOP)
	case s == syscall.SIGKILL:
		p.end(-1)
	default:
		select {
		case p.signals <- s:
		default:
		}
	}
}

// exit is os.Exit for a goroutine of the process. It does not return.
func (p *Process) exit(code int) {
	p.mu.Lock()
	p.end(code)
	p.mu.Unlock()
	select {}
}

// end stops the goroutines permanently, so no deferred call and no shutdown code runs. The caller holds mu.
func (p *Process) end(code int) {
	if !p.dead {
		p.dead = true
		p.group.SetStopped(true)
		p.ending <- code
	}
}

// reap does what the system does for a process that has ended.
func (p *Process) reap() {
	p.code = <-p.ending
	time.Sleep(time.Nanosecond) // in virtual time, this returns once every goroutine is blocked
	network.closeSockets(p)
	for _, f := range p.Files() {
		syscall.Flock(int(f.Fd()), syscall.LOCK_UN) // a mapping of the file would keep its lock
		f.Close()
	}
	close(p.exited)
}

// Exited is closed when the process has ended.
func (p *Process) Exited() <-chan struct{} { return p.exited }

// ExitCode returns the code of a process that has ended; -1 if it was killed.
func (p *Process) ExitCode() int { return p.code }

// opened records a file of the process.
func (p *Process) opened(f *os.File) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.files) == cap(p.files) {
		p.files = slices.DeleteFunc(p.files, isClosed)
		p.files = slices.Grow(p.files, len(p.files))
	}
	p.files = append(p.files, f)
}

// Files returns the files that the process has open.
func (p *Process) Files() []*os.File {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(p.files), isClosed)
}

func isClosed(f *os.File) bool {
	raw, err := f.SyscallConn()
	return err != nil || raw.Control(func(uintptr) {}) != nil
}

// hostOf returns the host of a process, or the zero value for the test.
func hostOf(p *Process) netip.Addr {
	if p == nil {
		return netip.Addr{}
	}
	return p.host
}
