//go:build unix

package server

import (
	"net/netip"
	"os"
	"strconv"
	"syscall"
)

// endStreams shuts down the sending side of every selected connection. The peer reads the end of the stream
// and closes the connection, and what it has sent until then still arrives.
//
// nats-server cannot close just one direction of a connection, so this looks for the sockets among
// the files that the process has open.
func endStreams(selected func(local, remote netip.AddrPort) bool) error {
	return eachSocket(func(fd int, local, remote netip.AddrPort) {
		if selected(local, remote) {
			syscall.Shutdown(fd, syscall.SHUT_WR) // an error means that the peer has already closed the connection
		}
	})
}

// endConnection ends the connection with the remote address, in both directions.
func endConnection(to netip.AddrPort) error {
	return eachSocket(func(fd int, _, remote netip.AddrPort) {
		if remote == to {
			syscall.Shutdown(fd, syscall.SHUT_RDWR)
		}
	})
}

// eachSocket calls do with every connection of the process that is open.
func eachSocket(do func(fd int, local, remote netip.AddrPort)) error {
	dir, err := os.Open("/dev/fd")
	if err != nil {
		return err
	}
	defer dir.Close()
	// Only the names: on macOS, ReadDir also looks each entry up, which fails for a kqueue (go.dev/issue/80143).
	names, err := dir.Readdirnames(-1)
	if err != nil {
		return err
	}
	for _, name := range names {
		fd, err := strconv.Atoi(name)
		if err != nil {
			continue
		}
		local, err := syscall.Getsockname(fd)
		if err != nil {
			continue // most files are not sockets
		}
		if remote, err := syscall.Getpeername(fd); err == nil {
			do(fd, addrOf(local), addrOf(remote))
		}
	}
	return nil
}

func addrOf(a syscall.Sockaddr) netip.AddrPort {
	switch a := a.(type) {
	case *syscall.SockaddrInet4:
		return netip.AddrPortFrom(netip.AddrFrom4(a.Addr), uint16(a.Port))
	case *syscall.SockaddrInet6:
		return netip.AddrPortFrom(netip.AddrFrom16(a.Addr).Unmap(), uint16(a.Port))
	}
	return netip.AddrPort{}
}
