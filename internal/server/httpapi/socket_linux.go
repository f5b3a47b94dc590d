package httpapi

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/quorate/quorate/api"
)

const (
	// mostUnsent bounds what the kernel takes for a connection beyond the data that is on its way.
	mostUnsent = 16 << 10
	// leastUnread gives the receive buffer with which Linux begins a connection; the kernel doubles the value.
	leastUnread = 64 << 10
)

// limitBuffers bounds what the kernel holds for a connection: replies that its client does not read, and requests that
// it sends while an earlier one waits. Otherwise that could be megabytes, which count as a container's memory.
// Connections inherit the settings from the listener.
func limitBuffers(l net.Listener, memory uint64) {
	unread := int(min(max(memory>>16, leastUnread), api.MaxPayload))
	if socket, is := l.(syscall.Conn); is {
		if raw, err := socket.SyscallConn(); err == nil {
			raw.Control(func(fd uintptr) { // the server also works without the settings
				unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, mostUnsent)
				unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUF, unread)
			})
		}
	}
}

// hasHungUp reports whether the client is known to have closed the connection, even if data is left to read.
func hasHungUp(conn net.Conn) bool { return polls(conn, unix.POLLRDHUP) }

// hasInput reports whether the connection is known to have something to read.
func hasInput(conn net.Conn) bool { return polls(conn, unix.POLLIN) }

func polls(conn net.Conn, event int16) (has bool) {
	if socket, is := beneathTLS(conn).(syscall.Conn); is {
		if raw, err := socket.SyscallConn(); err == nil {
			raw.Control(func(fd uintptr) {
				n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: event}}, 0)
				has = n > 0
			})
		}
	}
	return has
}
