package testcluster

import (
	"testing"

	"github.com/quorate/quorate/internal/testports"
)

// FreePorts returns TCP ports of loopback that belong to the test until it ends.
func FreePorts(t testing.TB, n int) []int {
	t.Helper()
	return testports.Free(t, n)
}
