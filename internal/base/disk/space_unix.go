//go:build unix

package disk

import "syscall"

// Space returns how much room the disk under the directory has, and how large it is; 0 and 0
// where that is not known.
func Space(dir string) (free, total uint64) {
	var s syscall.Statfs_t
	if syscall.Statfs(dir, &s) != nil {
		return 0, 0
	}
	return uint64(s.Bavail) * uint64(s.Bsize), uint64(s.Blocks) * uint64(s.Bsize)
}
