//go:build unix

package stores

import "syscall"

// DescriptorLimit returns how many descriptors this process may have, and fewDescriptors where the
// system does not say.
func DescriptorLimit() uint64 {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return fewDescriptors
	}
	return uint64(limit.Cur) // signed on some systems
}
