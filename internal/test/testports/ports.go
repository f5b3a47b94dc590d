// Package testports gives tests ports that no other test takes, even while nothing listens on them.
package testports

import (
	"math/rand/v2"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
)

// Test ports lie above the product's defaults, and below those that systems give to outgoing connections. So
// a node that was killed finds its ports free when it starts again.
const firstPort, portCount = 12000, 20000

var (
	portOffset = rand.IntN(portCount) // test processes begin at different places
	portsTried atomic.Int64
)

// Free returns loopback TCP ports that belong to the test until it ends.
func Free(t testing.TB, n int) (ports []int) {
	t.Helper()
	for range n {
		ports = append(ports, FreeOffset(t, 0))
	}
	return ports
}

// FreeOffset returns an offset that, added to each of the ports, gives ports that belong to the test until it
// ends. The ports must be in ascending order.
func FreeOffset(t testing.TB, ports ...int) int {
	t.Helper()
	room := portCount - (ports[len(ports)-1] - ports[0])
	for tries := 0; ; tries++ {
		offset := firstPort + (portOffset+int(portsTried.Add(1)))%room - ports[0]
		var err error
		for i := 0; err == nil && i < len(ports); i++ {
			err = acquire(t, ports[i]+offset)
		}
		if err == nil {
			return offset
		}
		if tries > portCount {
			t.Fatalf("no port is free: %v", err)
		}
	}
}

// acquire takes a TCP port for the test. The UDP port of the same number is the lock: it excludes
// tests of other processes too.
func acquire(t testing.TB, port int) error {
	lock, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port})
	if err != nil {
		return err
	}
	t.Cleanup(func() { lock.Close() })
	return tryBind(port)
}

// tryBind fails if a program listens at the TCP port. It does not listen itself: a process that
// another test is just starting would share the listener for a moment, and block the port.
func tryBind(port int) error {
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return err
	}
	defer syscall.Close(fd)
	syscall.CloseOnExec(fd)
	if err := syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1); err != nil {
		return err
	}
	return syscall.Bind(fd, &syscall.SockaddrInet4{Port: port, Addr: [4]byte{127, 0, 0, 1}})
}
