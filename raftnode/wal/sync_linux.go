package wal

import (
	"os"
	"syscall"
)

// syncData makes what was written to the file durable, and of its metadata only what is needed to
// read that.
func syncData(f *os.File) error {
	for {
		// EINTR is not a failed write; some file systems return it on a signal.
		if err := syscall.Fdatasync(int(f.Fd())); err != syscall.EINTR {
			return err
		}
	}
}
