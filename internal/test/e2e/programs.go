package e2e

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/quorate/quorate/internal/test/testcluster"
)

// Succeeds returns a function that fails the test if a call has returned an error.
func Succeeds(t *testing.T) func(any, error) {
	return func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
}

// Quorate runs the command line and returns what it printed and its exit code.
func Quorate(t *testing.T, c *testcluster.Cluster, stdin string, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	return c.Run(t, stdin, args...)
}

// Run runs a program, and fails the test with its output unless it succeeds.
func Run(t *testing.T, program string, args ...string) {
	t.Helper()
	if out, err := exec.Command(program, args...).CombinedOutput(); err != nil {
		t.Errorf("%s %s: %v\n%s", filepath.Base(program), strings.Join(args, " "), err, out)
	}
}

// NATSCLI returns the nats CLI that the Makefile built, or one on the PATH.
func NATSCLI(t *testing.T) string {
	t.Helper()
	if path := os.Getenv("NATS_CLI"); path != "" {
		return path
	}
	path, err := exec.LookPath("nats")
	if err != nil {
		t.Skip("NOT RUN: there is no nats CLI; make e2e builds one and sets NATS_CLI")
	}
	return path
}

// Background runs work until stop is called, or the test ends.
func Background(t *testing.T, work func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { work(ctx) })
	stop = func() { cancel(); running.Wait() }
	t.Cleanup(stop)
	return stop
}
