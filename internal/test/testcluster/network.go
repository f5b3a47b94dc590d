package testcluster

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/test/sim"
)

// Network is a set of hosts that can be cut off from each other. Faults apply between hosts, so the test
// always reaches them all; Close is the exception.
type Network struct {
	Hosts  []*Host
	t      testing.TB
	fabric fabric
}

// Host is a machine with one address.
type Host struct {
	IP  string
	net *Network
	ns  string // its network namespace; empty in virtual time
}

// fabric carries the packets of a Network: namespaces, or the network of package sim.
type fabric interface {
	cut(from, to *Host)
	block(h *Host, port string)
	lose(part float64)
	moveAway(h *Host, delay time.Duration)
	dropped() int // packets since the last heal
	heal()
}

// NewNetwork creates n hosts, which are removed when the test ends. For real processes that requires root on
// Linux, and the test is skipped elsewhere.
func NewNetwork(t testing.TB, n int) *Network {
	t.Helper()
	nw := &Network{t: t}
	if Virtual() {
		nw.fabric = inMemory{sim.Net()}
		for i := range n {
			nw.Hosts = append(nw.Hosts, &Host{IP: fmt.Sprint("10.213.0.", i+1)})
		}
	} else {
		made := newNamespaces(t, n)
		nw.fabric, nw.Hosts = made, made.hosts
	}
	for _, h := range nw.Hosts {
		h.net = nw
	}
	return nw
}

// Places puts a node on each host. nsenter changes the network only; ip netns exec would give each
// node its own copy of all mounts, and keep a disk alive whose power was cut.
func (nw *Network) Places() (places []Place) {
	for _, h := range nw.Hosts {
		p := Place{Host: h.IP}
		if h.ns != "" {
			p.In = []string{"nsenter", "--net=/run/netns/" + h.ns}
		}
		places = append(places, p)
	}
	return places
}

// Others returns all hosts but this one.
func (h *Host) Others() (out []*Host) {
	for _, o := range h.net.Hosts {
		if o != h {
			out = append(out, o)
		}
	}
	return out
}

// Deafen drops all packets that the given hosts send to this host.
func (h *Host) Deafen(from ...*Host) {
	for _, other := range from {
		h.net.fabric.cut(other, h)
	}
}

// Mute drops all packets that this host sends to the other hosts.
func (h *Host) Mute() {
	for _, o := range h.Others() {
		o.Deafen(h)
	}
}

// Isolate cuts the host off from all others, in both directions.
func (h *Host) Isolate() {
	h.Deafen(h.Others()...)
	h.Mute()
}

// Close drops all packets to or from a port of the host, from any sender, as a forgotten firewall rule does.
func (h *Host) Close(port string) { h.net.fabric.block(h, port) }

// MoveAway delays every packet between the host and the other hosts, each way. The test keeps a link
// to the host without delay, like a client in its region. One host of a network can be moved.
func (h *Host) MoveAway(delay time.Duration) { h.net.fabric.moveAway(h, delay) }

// Reset breaks the host's connections to the others, and loses what is in flight. New connections
// work. Only a test in virtual time can do this.
func (h *Host) Reset(others ...*Host) {
	for _, o := range others {
		sim.Net().Reset(h.addr(), o.addr())
	}
}

func (h *Host) addr() netip.Addr { return netip.MustParseAddr(h.IP) }

// Lose makes every host lose a fraction of the packets that the others send it.
func (nw *Network) Lose(part float64) { nw.fabric.lose(part) }

// WaitDropped waits until at least the given number of packets have been lost since the last Heal, and
// returns how many.
func (nw *Network) WaitDropped(least int) (dropped int) {
	nw.t.Helper()
	Eventually(nw.t, fmt.Sprintf("%d packets are dropped", least), func() error {
		dropped = nw.fabric.dropped()
		if dropped < least {
			return fmt.Errorf("%d are", dropped)
		}
		return nil
	})
	return dropped
}

// Heal ends all faults, once they have dropped a packet, and returns how many they dropped.
func (nw *Network) Heal() (dropped int) {
	nw.t.Helper()
	dropped = nw.WaitDropped(1)
	nw.fabric.heal()
	return dropped
}

// inMemory implements fabric for tests in virtual time.
type inMemory struct{ net *sim.Network }

func (m inMemory) cut(from, to *Host) { m.net.Cut(from.addr(), to.addr()) }
func (m inMemory) block(h *Host, port string) {
	m.net.Block(netip.MustParseAddrPort(h.IP + ":" + port))
}
func (m inMemory) lose(part float64)                     { m.net.Lose(part) }
func (m inMemory) moveAway(h *Host, delay time.Duration) { m.net.MoveAway(h.addr(), delay) }
func (m inMemory) dropped() int                          { return m.net.Dropped() }
func (m inMemory) heal()                                 { m.net.Heal() }
