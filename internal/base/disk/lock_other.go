//go:build !unix || solaris || aix

package disk

import (
	"errors"
	"os"
)

// ErrLocked says that another process holds the lock.
var ErrLocked = errors.New("the file is locked")

// TryLock always fails on this platform: a data directory that two processes can open at once would be
// damaged.
func TryLock(*os.File) error { return errors.ErrUnsupported }
