package httpapi

import (
	"io"
	"net"
	"testing"

	"golang.org/x/sys/unix"
)

// TestReceiveBuffersDoNotGrow, as the kernel makes them for a connection that has carried much.
func TestReceiveBuffersDoNotGrow(t *testing.T) {
	must := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(err)
	defer l.Close()
	limitBuffers(l, 1<<30)
	sender, err := net.Dial("tcp", l.Addr().String())
	must(err)
	go func() { sender.Write(make([]byte, 16<<20)); sender.Close() }() // ends when all is read
	conn, err := l.AcceptTCP()
	must(err)
	defer conn.Close()
	_, err = io.Copy(io.Discard, conn)
	must(err)
	raw, err := conn.SyscallConn()
	must(err)
	var size int
	must(raw.Control(func(fd uintptr) { size, err = unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUF) }))
	if err != nil || size != 2*leastUnread {
		t.Errorf("the buffer has %d bytes, %v", size, err)
	}
}
