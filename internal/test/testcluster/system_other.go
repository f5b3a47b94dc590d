//go:build !linux

package testcluster

import (
	"errors"
	"os"
	"syscall"
	"time"
)

// withTest does nothing: only Linux ends a process with its parent.
func withTest() *syscall.SysProcAttr { return nil }

// awaitStop does nothing: package unix has waitid only for Linux.
func awaitStop(int) {}

// reserve is needed only by a Disk, which exists only on Linux.
func reserve(*os.File, int64, int64) error { return errors.ErrUnsupported }

// moveAway is never reached: only Linux has network namespaces.
func (*namespaces) moveAway(*Host, time.Duration) {}
