//go:build unix

package shell

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// LookForInput reports whether a pipe or socket has data to read and, if not, whether it is still open. It
// neither waits nor reads.
func LookForInput(f *os.File) (some, open bool) {
	fds := []unix.PollFd{{Fd: int32(f.Fd()), Events: unix.POLLIN}}
	n, err := unix.Poll(fds, 0)
	for errors.Is(err, unix.EINTR) {
		n, err = unix.Poll(fds, 0)
	}
	if err != nil || n == 0 {
		return false, err == nil
	}
	some = fds[0].Revents&unix.POLLIN != 0
	// a socket that was closed is readable too
	if n, _, err := unix.Recvfrom(int(f.Fd()), make([]byte, 1), unix.MSG_PEEK); err == nil && n == 0 {
		some = false
	}
	return some, false
}
