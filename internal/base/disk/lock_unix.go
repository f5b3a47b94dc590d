//go:build unix && !solaris && !aix

package disk

import (
	"os"
	"syscall"
)

// ErrLocked says that another process holds the lock.
const ErrLocked = syscall.EWOULDBLOCK

// TryLock acquires the file's lock, which ends with the process, or returns ErrLocked.
func TryLock(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) }
