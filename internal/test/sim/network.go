package sim

import (
	"cmp"
	"context"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"
)

// Latency is the default time of one hop. Without latency, a client in a loop would stop the clock.
const Latency = 500 * time.Microsecond

const (
	retransmit = 200 * time.Millisecond // the delay of a packet that is lost once; each further loss doubles it
	dialAgain  = time.Second            // pause between attempts to connect while a fault blocks the way
	backlog    = 4096                   // connections that a listener has not accepted yet
)

// Network carries TCP connections between processes, and between them and the test. Hosts are IP
// addresses. Faults apply between two different hosts, unless a method says otherwise.
type Network struct {
	mu        sync.Mutex // guards what follows, and all connections
	listeners map[netip.AddrPort]*listener
	conns     map[*conn]bool // the ends that are open
	lastPort  uint16

	cuts            map[link]bool
	blocked         map[netip.AddrPort]bool
	distances       map[netip.Addr]time.Duration
	latency, jitter time.Duration
	loss            float64
	random          *rand.Rand
	dropped         int

	tap func(from, to netip.AddrPort, data []byte)
}

// link is one direction between two hosts.
type link struct{ from, to netip.Addr }

func (l link) betweenHosts() bool { return l.from != l.to && l.from.IsValid() && l.to.IsValid() }

var loopback = netip.MustParseAddr("127.0.0.1")

func newNetwork() *Network {
	return &Network{
		listeners: map[netip.AddrPort]*listener{}, conns: map[*conn]bool{}, lastPort: firstPort,
		cuts: map[link]bool{}, blocked: map[netip.AddrPort]bool{}, distances: map[netip.Addr]time.Duration{},
		latency: Latency, random: rand.New(rand.NewPCG(1, 1)),
	}
}

// change applies a change to the faults, and wakes readers so that they check again.
func (n *Network) change(apply func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	apply()
	for c := range n.conns {
		notify(c.in.readable)
	}
}

// Cut holds back all packets that one host sends to another until Heal. The other direction is not affected.
func (n *Network) Cut(from, to netip.Addr) { n.change(func() { n.cuts[link{from, to}] = true }) }

// Block holds all packets to or from the host's port until Heal, including those of the test's own connections.
func (n *Network) Block(port netip.AddrPort) { n.change(func() { n.blocked[port] = true }) }

// Lose drops a fraction of all packets until Heal. As with TCP, a lost packet arrives late.
func (n *Network) Lose(part float64) { n.change(func() { n.loss = part }) }

// Heal ends the faults of Cut, Block and Lose.
func (n *Network) Heal() {
	n.change(func() {
		clear(n.cuts)
		clear(n.blocked)
		n.loss, n.dropped = 0, 0
	})
}

// Dropped returns how many packets those faults have affected since the last Heal.
func (n *Network) Dropped() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.dropped
}

// Reset breaks the connections between two hosts. What is in flight is lost.
func (n *Network) Reset(a, b netip.Addr) {
	n.change(func() {
		for c := range n.conns {
			if c.out.link == (link{a, b}) || c.out.link == (link{b, a}) {
				c.in.fail(syscall.ECONNRESET)
				c.out.fail(syscall.ECONNRESET)
			}
		}
	})
}

// SetLatency makes each packet take the latency plus a random part of the jitter, drawn from the seed. This
// also applies to the test's own connections. The packets of a connection stay in order.
func (n *Network) SetLatency(latency, jitter time.Duration, seed uint64) {
	n.change(func() { n.latency, n.jitter, n.random = latency, jitter, rand.New(rand.NewPCG(seed, 1)) })
}

// MoveAway adds a delay to every packet between the host and other hosts, each way.
func (n *Network) MoveAway(host netip.Addr, delay time.Duration) {
	n.change(func() { n.distances[host] = delay })
}

// Tap calls see with all data that is sent from then on, in order for each connection. The function see must
// not wait, use the network or keep the data.
func (n *Network) Tap(see func(from, to netip.AddrPort, data []byte)) {
	n.change(func() { n.tap = see })
}

// delay draws the time that a packet takes. The caller holds mu.
func (n *Network) delay(l link) time.Duration {
	d := n.latency
	if n.jitter > 0 {
		d += time.Duration(n.random.Int64N(int64(n.jitter)))
	}
	if !l.betweenHosts() {
		return d
	}
	for wait := retransmit; n.loss > 0 && wait < time.Minute && n.random.Float64() < n.loss; wait *= 2 {
		d += wait
		n.dropped++
	}
	return d + n.distances[l.from] + n.distances[l.to]
}

// holds reports whether a fault holds the packets of a link between two ports. The caller holds mu.
func (n *Network) holds(l link, a, b netip.AddrPort) bool {
	for port := range n.blocked {
		if (port.Addr() == l.from || port.Addr() == l.to) && (port.Port() == a.Port() || port.Port() == b.Port()) {
			return true
		}
	}
	return n.cuts[l]
}

// firstPort is the lowest port that the network chooses.
const firstPort = 32768

// nextPort chooses a port. The caller holds mu.
func (n *Network) nextPort() uint16 {
	n.lastPort = max(n.lastPort+1, firstPort)
	return n.lastPort
}

// resolve understands IP addresses and localhost. An unspecified address means the process's host.
func resolve(p *Process, address string) (netip.AddrPort, error) {
	host, service, err := net.SplitHostPort(address)
	if err != nil {
		return netip.AddrPort{}, err
	}
	port, err := strconv.ParseUint(service, 10, 16)
	if err != nil {
		return netip.AddrPort{}, &net.AddrError{Err: "invalid port", Addr: address}
	}
	ip, err := netip.ParseAddr(host)
	switch {
	case host == "localhost":
		ip = loopback
	case host == "" || err == nil && ip.IsUnspecified():
		ip = cmp.Or(hostOf(p), loopback)
	case err != nil:
		return netip.AddrPort{}, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	}
	return netip.AddrPortFrom(ip.Unmap(), uint16(port)), nil
}

// listen is net.Listen for a process, or for the test if p is nil.
func (n *Network) listen(p *Process, address string) (net.Listener, error) {
	at, err := resolve(p, address)
	if err != nil {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Err: err}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if at.Port() == 0 {
		at = netip.AddrPortFrom(at.Addr(), n.nextPort())
	}
	if n.listeners[at] != nil {
		return nil, opError("listen", at, syscall.EADDRINUSE)
	}
	l := &listener{net: n, owner: p, at: at, waiting: make(chan *conn, backlog)}
	n.listeners[at] = l
	return l, nil
}

// dial is net.Dial for a process, or for the test if p is nil. It takes a round trip.
func (n *Network) dial(ctx context.Context, p *Process, address string) (net.Conn, error) {
	to, err := resolve(p, address)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	n.mu.Lock()
	up := link{hostOf(p), to.Addr()}
	down := link{up.to, up.from}
	wait := n.delay(up) + n.delay(down)
	n.mu.Unlock()
	for ; ; wait = dialAgain {
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return nil, opError("dial", to, ctx.Err())
		}
		if c, err := n.connect(p, to, up, down); c != nil || err != nil {
			return c, err
		}
	}
}

// connect returns neither a connection nor an error while a fault is in the way.
func (n *Network) connect(p *Process, to netip.AddrPort, up, down link) (net.Conn, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.listeners[to]
	switch {
	case n.holds(up, to, to) || n.holds(down, to, to):
		n.dropped++
		return nil, nil
	case l == nil || len(l.waiting) == backlog:
		return nil, opError("dial", to, syscall.ECONNREFUSED)
	}
	from := netip.AddrPortFrom(cmp.Or(up.from, loopback), n.nextPort())
	out, in := newPipe(up), newPipe(down)
	near, far := &conn{n, p, from, to, in, out}, &conn{n, l.owner, to, from, out, in}
	n.conns[near], n.conns[far] = true, true
	l.waiting <- far
	return near, nil
}

// closeSockets closes the listeners and connections of a process that has ended.
func (n *Network) closeSockets(p *Process) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, l := range n.listeners {
		if l.owner == p {
			l.close()
		}
	}
	for _, c := range n.connsOf(p) {
		c.close()
	}
}

// connsOf returns the open connections of a process in a fixed order. The caller holds mu.
func (n *Network) connsOf(p *Process) (conns []*conn) {
	for c := range n.conns {
		if c.owner == p {
			conns = append(conns, c)
		}
	}
	slices.SortFunc(conns, func(a, b *conn) int { return cmp.Or(a.local.Compare(b.local), a.remote.Compare(b.remote)) })
	return conns
}

// Shutdown is shutdown(2) for the selected connections of the calling process. It shuts down sending, and
// also receiving if both is set. The overlay makes natsbus/server call it.
func Shutdown(selected func(local, remote netip.AddrPort) bool, both bool) {
	n := network
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.connsOf(hooks.current()) {
		if selected(c.local, c.remote) {
			c.closeWrite()
			if both {
				c.in.fail(io.EOF)
			}
		}
	}
}

func opError(op string, at netip.AddrPort, err error) error {
	if errno, ok := err.(syscall.Errno); ok {
		err = os.NewSyscallError(op, errno)
	}
	return &net.OpError{Op: op, Net: "tcp", Addr: net.TCPAddrFromAddrPort(at), Err: err}
}
