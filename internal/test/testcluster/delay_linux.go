package testcluster

import (
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// moveAway gives the host a bridge of its own, and this process carries frames between the two
// bridges, because not every kernel has netem.
func (nw *namespaces) moveAway(h *Host, delay time.Duration) {
	nw.t.Helper()
	run := func(command string, args ...any) {
		nw.t.Helper()
		if out, err := output(fmt.Sprintf(command, args...)); err != nil {
			nw.t.Fatalf("%v: %s", err, out)
		}
	}
	var carriers sync.WaitGroup
	nw.t.Cleanup(carriers.Wait)
	sw := nw.prefix + "-sw"
	run("ip -n %s link add name bridge1 up type bridge", sw)
	run("ip -n %s link set %s master bridge1", sw, link(slices.Index(nw.hosts, h)+1))
	var taps [2]*os.File
	for i := range taps {
		name := fmt.Sprintf("%st%d", nw.prefix, i)
		tap, err := openTap(name)
		if err != nil {
			nw.t.Skipf("NOT RUN: delayed links need tap devices: %v", err)
		}
		nw.t.Cleanup(func() { tap.Close() })
		taps[i] = tap
		run("ip link set %s netns %s", name, sw)
		run("ip -n %s link set %s master bridge%d txqueuelen %d up", sw, name, i, framesUnderWay)
	}
	carriers.Go(func() { carry(taps[0], taps[1], delay) })
	carriers.Go(func() { carry(taps[1], taps[0], delay) })

	direct, own := nw.prefix+"d", nw.subnet+".253" // the link is removed with the host's namespace
	run("ip link add %s up type veth peer name eth1 netns %s", direct, h.ns)
	run("ip -n %s link set eth1 up", h.ns)
	run("ip addr add %s peer %s dev %s", own, h.IP, direct)
	run("ip -n %s route add %s dev eth1", h.ns, own)
}

const framesUnderWay = 20_000

func openTap(name string) (*os.File, error) {
	req, err := unix.NewIfreq(name)
	if err != nil {
		return nil, err
	}
	req.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, req); err != nil {
		unix.Close(fd)
		return nil, err
	}
	return os.NewFile(uintptr(fd), name), nil
}

// carry passes each frame on after the delay, until from is closed.
func carry(from, to *os.File, delay time.Duration) {
	type frame struct {
		data []byte
		due  time.Time
	}
	line := make(chan frame, framesUnderWay)
	go func() {
		defer close(line)
		for buf := make([]byte, 1<<16); ; {
			n, err := from.Read(buf)
			if err != nil {
				return
			}
			line <- frame{slices.Clone(buf[:n]), time.Now().Add(delay)}
		}
	}()
	for f := range line {
		time.Sleep(time.Until(f.due))
		to.Write(f.data) // a link may lose frames
	}
}
