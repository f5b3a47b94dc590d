package testcluster

import (
	"sync/atomic"
	"testing"

	"github.com/quorate/quorate/internal/test/testports"
)

// virtualPorts counts the ports that the test has taken in virtual time, where no other test shares the network.
var virtualPorts atomic.Int64

// FreePorts returns loopback TCP ports that belong to the test until it ends.
func FreePorts(t testing.TB, n int) (ports []int) {
	t.Helper()
	if !Virtual() {
		return testports.Free(t, n)
	}
	for range n {
		ports = append(ports, 12000+int(virtualPorts.Add(1)))
	}
	return ports
}
