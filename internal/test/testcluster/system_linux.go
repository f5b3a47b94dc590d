package testcluster

import (
	"os"
	"os/exec"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// withTest makes a process end with the test that started it, however that ends.
func withTest() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }

// awaitStop returns when all threads of the child have stopped, or it has ended. Its status is left for
// exec.Cmd.Wait.
func awaitStop(pid int) {
	for unix.Waitid(unix.P_PID, pid, new(unix.Siginfo), unix.WSTOPPED|unix.WEXITED|unix.WNOWAIT, nil) == unix.EINTR {
	}
}

// reserve allocates disk space for a part of the file.
func reserve(f *os.File, at, size int64) error { return syscall.Fallocate(int(f.Fd()), 0, at, size) }

// Start starts a command in the host's network. The command ends with the test, even if it has another user
// or root directory.
func (h *Host) Start(cmd *exec.Cmd) error {
	ns, err := os.Open("/run/netns/" + h.ns)
	if err != nil {
		return err
	}
	defer ns.Close()
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = new(syscall.SysProcAttr)
	}
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	own, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return err
	}
	defer own.Close()
	if err := unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET); err != nil {
		return err
	}
	err = cmd.Start()
	// The thread must keep running: if it exited, the nodes that other tests have started from it would be killed.
	if err := unix.Setns(int(own.Fd()), unix.CLONE_NEWNET); err != nil {
		panic(err)
	}
	return err
}
