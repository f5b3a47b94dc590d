//go:build unix

package stores

import "syscall"

// DescriptorLimit returns how many file descriptors this process may have, or fewDescriptors if the query
// fails.
func DescriptorLimit() uint64 {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return fewDescriptors
	}
	return uint64(limit.Cur) // signed on some systems
}
