package stores

import (
	"syscall"
	"testing"
)

// The Go runtime raises the limit, not this package. This test detects a Go release that stops doing so.
func TestTheSoftLimitIsTheHardOne(t *testing.T) {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	if limit.Cur != limit.Max || DescriptorLimit() != limit.Max {
		t.Errorf("soft limit %d, hard limit %d, taken for %d", limit.Cur, limit.Max, DescriptorLimit())
	}
}
