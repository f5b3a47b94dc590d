package httpapi

import (
	"errors"
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// mostUnsent bounds what the kernel takes for a connection beyond the data that is on its way.
const mostUnsent = 16 << 10

// limitUnsent keeps the replies of clients that do not read inside the server's budget. Otherwise the kernel would
// hold megabytes for each, which count as a container's memory. Connections inherit the setting from the listener.
func limitUnsent(l net.Listener) {
	if socket, is := l.(syscall.Conn); is {
		if raw, err := socket.SyscallConn(); err == nil {
			raw.Control(func(fd uintptr) { // the server also works without the setting
				unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, mostUnsent)
			})
		}
	}
}

// hasHungUp reports whether either side is known to have closed the connection, even if data is left to read.
func hasHungUp(conn net.Conn) bool { return polls(conn, unix.POLLRDHUP) }

// hasInput reports whether the connection is known to have something to read.
func hasInput(conn net.Conn) bool { return polls(conn, unix.POLLIN) }

// unread returns how many bytes the kernel is known to hold for the server to read.
func unread(conn net.Conn) (n int) {
	control(conn, func(fd int) { n, _ = unix.IoctlGetInt(fd, unix.SIOCINQ) })
	return n
}

// polls also reports true for a connection that the server has closed.
func polls(conn net.Conn, event int16) (has bool) {
	err := control(conn, func(fd int) {
		n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: event}}, 0)
		has = n > 0
	})
	return has || errors.Is(err, net.ErrClosed)
}

// control calls do with the connection's socket, if it has an open one.
func control(conn net.Conn, do func(fd int)) error {
	socket, is := beneathTLS(conn).(syscall.Conn)
	if !is {
		return errors.ErrUnsupported
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return err
	}
	return raw.Control(func(fd uintptr) { do(int(fd)) })
}
