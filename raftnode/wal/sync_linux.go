package wal

import (
	"os"
	"syscall"
)

// syncData makes the file's data durable, with only as much metadata as is needed to read the data back.
func syncData(f *os.File) error {
	for {
		// EINTR is not a failed write; some file systems return it on a signal.
		if err := syscall.Fdatasync(int(f.Fd())); err != syscall.EINTR {
			return err
		}
	}
}
