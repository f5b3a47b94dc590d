package cluster

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/sim"
)

// These tests check the simulation itself. A fault that did nothing would let every other test pass.

// The test runs itself as a child process, to get a run that is meant to fail.
func TestAPanicInACleanupFailsAVirtualTest(t *testing.T) {
	const variable, text = "QUORATE_SIM_PANIC", "the cleanup has a bug"
	if !sim.Available() {
		t.Skip("make virtual runs it")
	}
	if os.Getenv(variable) != "" {
		e2e.Virtual(t, e2e.Never, func(t *testing.T) { t.Cleanup(func() { panic(text) }) })
		return
	}
	t.Parallel()
	again := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	again.Env = append(os.Environ(), variable+"=1")
	if out, err := again.CombinedOutput(); err == nil || !strings.Contains(string(out), "panic: "+text) {
		t.Errorf("the run ends with %v, and prints:\n%s", err, out)
	}
}

func TestSimulatedSignals(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		var ticks, deferred atomic.Int32
		file := filepath.Join(t.TempDir(), "lock")
		lock := func() error {
			f, err := os.OpenFile(file, os.O_CREATE|os.O_RDWR, 0o600)
			if err != nil {
				return err
			}
			return syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		}
		p := sim.Start(func(ctx context.Context, _ sim.Command, _ chan os.Signal) int {
			defer deferred.Add(1)
			if err := lock(); err != nil || os.Getenv("WHO") != "me" {
				t.Errorf("WHO is %q, and the lock fails with %v", os.Getenv("WHO"), err)
			}
			var tick func()
			tick = func() { ticks.Add(1); time.AfterFunc(time.Second, tick) }
			tick()
			<-ctx.Done()
			return 0
		}, sim.Command{Env: []string{"WHO=me"}})
		for _, step := range []struct {
			signal syscall.Signal
			ticks  int32
		}{{syscall.SIGHUP, 3}, {syscall.SIGSTOP, 3}, {syscall.SIGCONT, 6}, {syscall.SIGKILL, 6}, {syscall.SIGCONT, 6}} {
			p.Signal(step.signal)
			time.Sleep(2500 * time.Millisecond)
			if ticks.Load() != step.ticks {
				t.Errorf("after %v there are %d ticks, want %d", step.signal, ticks.Load(), step.ticks)
			}
			if locked := lock() != nil; step.signal == syscall.SIGSTOP && !locked ||
				step.signal == syscall.SIGKILL && locked {
				t.Errorf("after %v the file is locked: %v", step.signal, locked)
			}
		}
		<-p.Exited()
		if p.ExitCode() != -1 || deferred.Load() != 0 {
			t.Errorf("a killed process has exit code %d, and has run %d deferred calls", p.ExitCode(), deferred.Load())
		}
	})
}

func TestSimulatedNetwork(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		a, b := netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("10.0.0.2")
		open := func(host netip.Addr, connect func() (net.Conn, error)) <-chan net.Conn {
			made := make(chan net.Conn, 1)
			sim.Start(func(ctx context.Context, _ sim.Command, _ chan os.Signal) int {
				c, err := connect()
				if err != nil {
					t.Error(err)
				}
				made <- c
				<-ctx.Done()
				return 0
			}, sim.Command{Host: host})
			return made
		}
		accepted := open(b, func() (net.Conn, error) {
			l, err := net.Listen("tcp", ":1")
			if err != nil {
				return nil, err
			}
			return l.Accept()
		})
		atA, atB := <-open(a, func() (net.Conn, error) { return net.Dial("tcp", "10.0.0.2:1") }), <-accepted
		gets := func(what string, c net.Conn, after time.Duration, want error) {
			t.Helper()
			began := time.Now()
			c.SetReadDeadline(began.Add(time.Minute))
			if _, err := io.ReadFull(c, make([]byte, 1)); !errors.Is(err, want) || time.Since(began) != after {
				t.Errorf("%s: %v after %v, want %v after %v", what, err, time.Since(began), want, after)
			}
		}
		sim.Net().Cut(a, b)
		atA.Write([]byte("x"))
		atB.Write([]byte("x"))
		gets("the direction that is not cut", atA, sim.Latency, nil)
		gets("the direction that is cut", atB, time.Minute, os.ErrDeadlineExceeded)
		sim.Net().Heal()
		gets("healed", atB, 0, nil)
		atA.Write([]byte("x"))
		sim.Net().Reset(a, b)
		gets("reset with a byte in flight", atB, 0, syscall.ECONNRESET)
	})
}
