package server

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	natsd "github.com/nats-io/nats-server/v2/server"

	"github.com/quorate/quorate/internal/base/watch"
)

// closeAtMost is how long clients have to close their side of a connection.
const closeAtMost = 500 * time.Millisecond

// Disconnect closes the connections. It shuts down the sending side first, so the node receives all that a
// client sent before the client notices. It stops early when ctx is done.
func (s *Server) Disconnect(ctx context.Context, conns []*natsd.ConnInfo) {
	sending := slices.Clone(conns)
	s.await(ctx, func() bool {
		sending = s.endSending(sending)
		return s.areGone(conns)
	})
	if ctx.Err() == nil {
		for _, c := range conns {
			s.NATS.DisconnectClientByID(c.Cid) // most clients have closed it already
		}
		// DisconnectClientByID does not wait for a connection that is already closing.
		s.await(ctx, func() bool { return s.areGone(conns) })
	}
}

// DisconnectAll is Disconnect for all clients, and for the leaf servers of users. It also shuts down the
// sending side of connections that have not logged in yet.
func (s *Server) DisconnectAll(ctx context.Context) {
	conns := s.ClientConns(natsd.ConnzOptions{})
	listed := remotesOf(conns)
	s.endStreams(func(local, remote netip.AddrPort) bool {
		return !listed[remote] && slices.Contains(s.ports, int(local.Port()))
	})
	s.Disconnect(ctx, conns)
}

// endSending shuts down the sending side of those connections for which nothing is pending, and returns the
// others. It reuses the slice.
func (s *Server) endSending(conns []*natsd.ConnInfo) []*natsd.ConnInfo {
	var muted []*natsd.ConnInfo
	conns = slices.DeleteFunc(conns, func(c *natsd.ConnInfo) bool {
		ok := mute(s.NATS, c.Cid)
		if ok {
			muted = append(muted, c)
		}
		return ok
	})
	if remotes := remotesOf(muted); len(remotes) > 0 {
		s.endStreams(func(_, remote netip.AddrPort) bool { return remotes[remote] })
	}
	return conns
}

func (s *Server) endStreams(selected func(local, remote netip.AddrPort) bool) {
	if err := endStreams(selected); err != nil {
		s.cfg.Logger.Warn("clients get no notice before their connections are closed", "error", err)
	}
}

func remotesOf(conns []*natsd.ConnInfo) map[netip.AddrPort]bool {
	remotes := make(map[netip.AddrPort]bool, len(conns))
	for _, c := range conns {
		if ip, err := netip.ParseAddr(c.IP); err == nil {
			remotes[netip.AddrPortFrom(ip.Unmap(), uint16(c.Port))] = true
		}
	}
	return remotes
}

// mute has the server discard what it writes to a connection from here on. After a failed write it
// would close the connection, with the client's last requests unread. While bytes are pending, mute
// does nothing and reports false.
//
// The client must have logged in: during a TLS handshake, the server relies on the socket's type.
func mute(srv *natsd.Server, cid uint64) bool {
	client := connection(srv, cid)
	mu, conn, pending := field[sync.RWMutex](client, "mu"), field[net.Conn](client, "nc"),
		field[int64](client, "out", "pb")
	if mu == nil || conn == nil || pending == nil {
		return true
	}
	mu.Lock()
	defer mu.Unlock()
	if *pending == 0 && *conn != nil {
		*conn = &mutedConn{*conn}
	}
	return *pending == 0
}

type mutedConn struct{ net.Conn }

func (*mutedConn) Write(p []byte) (int, error) { return len(p), nil }

func (s *Server) await(ctx context.Context, ok func() bool) {
	ctx, cancel := context.WithTimeout(ctx, closeAtMost)
	defer cancel()
	watch.Poll(ctx, time.Millisecond, ok)
}

// areGone reports whether the server has removed the connections and their subscriptions. It takes a
// connection off its own list before it removes the subscriptions, and off the account's afterwards.
func (s *Server) areGone(conns []*natsd.ConnInfo) bool {
	ids, accounts := make(map[uint64]bool), make(map[string]bool)
	for _, c := range conns {
		if s.NATS.GetClient(c.Cid) != nil || s.NATS.GetLeafNode(c.Cid) != nil {
			return false
		}
		ids[c.Cid], accounts[c.Account] = true, true
	}
	for account := range accounts {
		listed := connections(s.NATS, natsd.ConnzOptions{Account: account})
		if slices.ContainsFunc(listed, func(c *natsd.ConnInfo) bool { return ids[c.Cid] }) {
			return false
		}
	}
	return true
}
