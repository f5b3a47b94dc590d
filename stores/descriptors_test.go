package stores

import (
	"syscall"
	"testing"
)

// Nothing here raises the limit: the Go runtime does, and a release of it that no longer did would be seen here.
func TestTheSoftLimitIsTheHardOne(t *testing.T) {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	if limit.Cur != limit.Max || DescriptorLimit() != limit.Max {
		t.Errorf("soft limit %d, hard limit %d, taken for %d", limit.Cur, limit.Max, DescriptorLimit())
	}
}
