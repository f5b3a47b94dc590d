//go:build unix

package disk

import "syscall"

// Space returns the free and total bytes of the disk that holds the directory, or 0 and 0 if they are unknown.
func Space(dir string) (free, total uint64) {
	var s syscall.Statfs_t
	if syscall.Statfs(dir, &s) != nil {
		return 0, 0
	}
	return uint64(s.Bavail) * uint64(s.Bsize), uint64(s.Blocks) * uint64(s.Bsize)
}
