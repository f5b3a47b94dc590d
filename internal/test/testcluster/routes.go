package testcluster

import (
	"bytes"
	"net/netip"
	"strconv"
	"sync"

	"github.com/quorate/quorate/internal/test/sim"
)

// RouteCounter counts what the NATS servers of a cluster send one another. Each operation of the
// protocol is a message: a publication, a change of a subscription, a ping.
//
// Subjects of $SYS are left out. Each server sends its statistics there at intervals that grow after
// its start, so two equal spans of an idle cluster would differ.
type RouteCounter struct {
	ports map[netip.AddrPort]bool

	mu              sync.Mutex // guards the fields below
	unparsed        map[[2]netip.AddrPort][]byte
	messages, bytes int
}

// CountRoutes begins to count. It needs virtual time, and nodes without TLS that are not started yet.
func (c *Cluster) CountRoutes() *RouteCounter {
	r := &RouteCounter{ports: map[netip.AddrPort]bool{}, unparsed: map[[2]netip.AddrPort][]byte{}}
	for _, n := range c.Nodes {
		r.ports[netip.MustParseAddrPort(n.Route)] = true
	}
	sim.Net().Tap(r.see)
	return r
}

// Sent returns the counts so far.
func (r *RouteCounter) Sent() (messages, bytes int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.messages, r.bytes
}

func (r *RouteCounter) see(from, to netip.AddrPort, data []byte) {
	if !r.ports[from] && !r.ports[to] {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	way := [2]netip.AddrPort{from, to}
	rest := append(r.unparsed[way], data...)
	for size := operationSize(rest); size > 0; size = operationSize(rest) {
		if line, _, _ := bytes.Cut(rest, []byte("\r\n")); !bytes.Contains(line, []byte(" $SYS.")) {
			r.messages, r.bytes = r.messages+1, r.bytes+size
		}
		rest = rest[size:]
	}
	r.unparsed[way] = rest
}

// operationSize returns the size of the first operation in data, or 0 if it is not complete.
func operationSize(data []byte) int {
	line, _, complete := bytes.Cut(data, []byte("\r\n"))
	size := len(line) + 2
	if bytes.HasPrefix(line, []byte("RMSG ")) || bytes.HasPrefix(line, []byte("HMSG ")) {
		// A complete line ends with the payload's size.
		payload, _ := strconv.Atoi(string(line[bytes.LastIndexByte(line, ' ')+1:]))
		size += payload + 2
	}
	if !complete || size > len(data) {
		return 0
	}
	return size
}
