package node

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/quorate/quorate/natsbus/server"
)

// lookupTime is the timeout for resolving the names in --join.
const lookupTime = 3 * time.Second

// othersDial is how long a node whose --join names only itself waits before it forms a cluster. It may be a
// member whose disk was lost. The other nodes dial it about once a second, and can then add it to the
// existing cluster.
const othersDial = 3 * time.Second

// lookup returns the addresses of a host.
type lookup func(ctx context.Context, host string) ([]netip.Addr, error)

func lookupHost(ctx context.Context, host string) ([]netip.Addr, error) {
	return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
}

// ownAddrs returns the addresses of this machine.
func ownAddrs() (own []netip.Addr) {
	addrs, _ := net.InterfaceAddrs() // after an error, only the listen address is known
	for _, a := range addrs {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			own = append(own, p.Addr())
		}
	}
	return own
}

// joinsItself reports whether every address in --join is the node's own route listener. No other node could
// then let it in. This happens when all machines share their settings and this one is the first.
func (c *Config) joinsItself(ctx context.Context, find lookup, own []netip.Addr) bool {
	host, port, err := server.SplitAddr(c.ClusterListen)
	if err != nil || len(c.Join) == 0 {
		return false
	}
	self, _ := advertised(c.ClusterAdvertise, c.ClusterListen) // empty if the host has no name
	ctx, cancel := context.WithTimeout(ctx, lookupTime)
	defer cancel()
	listens, err := find(ctx, host)
	if err != nil {
		return false
	}
	is := func(a netip.Addr) bool {
		return slices.ContainsFunc(listens, func(l netip.Addr) bool {
			return l.Unmap() == a.Unmap() ||
				l.IsUnspecified() && slices.ContainsFunc(own, func(o netip.Addr) bool { return o.Unmap() == a.Unmap() })
		})
	}
	for _, addr := range c.Join {
		if _, rest, isURL := strings.Cut(addr, "://"); isURL {
			addr = rest[strings.LastIndex(rest, "@")+1:]
		}
		if addr == self {
			continue
		}
		host, at, err := net.SplitHostPort(addr)
		if err != nil || at != strconv.Itoa(port) {
			return false
		}
		found, err := find(ctx, host)
		if err != nil || len(found) == 0 || slices.ContainsFunc(found, func(a netip.Addr) bool { return !is(a) }) {
			return false
		}
	}
	return true
}
