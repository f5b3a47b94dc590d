//go:build !linux

package sim

import "syscall"

// withTest does nothing: only Linux ends a process with its parent.
func withTest() *syscall.SysProcAttr { return nil }
