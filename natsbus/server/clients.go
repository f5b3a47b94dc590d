package server

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
)

// Anonymous stands for clients without a user.
const Anonymous = "anonymous"

// clientOf returns the user whose connection it is; isClient is false for those of the node itself.
func (l *login) clientOf(c *natsd.ConnInfo) (user string, isClient bool) {
	if _, ours := l.ours.Load(c.Cid); ours {
		return "", false
	}
	switch name, isUser := strings.CutPrefix(c.Account, userAccount); {
	case isUser:
		return name, true
	case c.Account == adminAccount:
		return api.AdminUser, true
	}
	return Anonymous, c.Account == ClientAccount
}

// connections lists the open connections that the options select.
func connections(srv *natsd.Server, o natsd.ConnzOptions) []*natsd.ConnInfo {
	o.Username, o.Limit = true, 1<<24 // more than a server has
	z, err := srv.Connz(&o)
	if err != nil { // it refuses wrong options only
		return nil
	}
	return z.Conns
}

// ClientConns lists the connections that the options select, without the node's own.
func (s *Server) ClientConns(o natsd.ConnzOptions) []*natsd.ConnInfo {
	return slices.DeleteFunc(connections(s.NATS, o), func(c *natsd.ConnInfo) bool {
		_, isClient := s.login.clientOf(c)
		return !isClient
	})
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

// RefuseClients lets no more clients log in.
func (s *Server) RefuseClients() { s.login.parting.Store(true) }

// LameDuck accepts no more connections, not even the node's own. Other nodes stop naming this one
// to their clients.
func (s *Server) LameDuck() {
	go s.NATS.LameDuckShutdown() // returns when the server is closed, long before its own time is over
}

// closeAtMost is how long clients have to close their side of a connection.
const closeAtMost = 500 * time.Millisecond

// Disconnect ends the connections. It ends the sending first, so the node receives all that a
// client has sent before it notices. It stops early when ctx is done.
func (s *Server) Disconnect(ctx context.Context, conns []*natsd.ConnInfo) {
	remotes := make(map[netip.AddrPort]bool, len(conns))
	for _, c := range conns {
		if ip, err := netip.ParseAddr(c.IP); err == nil {
			remotes[netip.AddrPortFrom(ip.Unmap(), uint16(c.Port))] = true
		}
	}
	s.disconnect(ctx, conns, func(_, remote netip.AddrPort) bool { return remotes[remote] })
}

// DisconnectAll is Disconnect for all clients, and for the leaf servers of users.
func (s *Server) DisconnectAll(ctx context.Context) {
	s.disconnect(ctx, s.ClientConns(natsd.ConnzOptions{}), func(local, _ netip.AddrPort) bool { return slices.Contains(s.ports, int(local.Port())) })
}

func (s *Server) disconnect(ctx context.Context, conns []*natsd.ConnInfo, sockets func(local, remote netip.AddrPort) bool) {
	if err := endStreams(sockets); err != nil {
		s.cfg.Logger.Warn("clients' connections are closed at once", "error", err)
	} else {
		s.awaitGone(ctx, conns)
	}
	if ctx.Err() == nil {
		for _, c := range conns {
			s.NATS.DisconnectClientByID(c.Cid) // most have closed it
		}
		s.awaitGone(ctx, conns) // that call does not wait for a connection that is closing already
	}
}

func (s *Server) awaitGone(ctx context.Context, conns []*natsd.ConnInfo) {
	ctx, cancel := context.WithTimeout(ctx, closeAtMost)
	defer cancel()
	watch.Poll(ctx, time.Millisecond, func() bool { return s.areGone(conns) })
}

// clientPorts returns where clients connect, those in browsers and servers of users too.
func (s *Server) clientPorts() (ports []int) {
	if addr, ok := s.NATS.Addr().(*net.TCPAddr); ok {
		ports = append(ports, addr.Port)
	}
	for _, listen := range []string{s.cfg.Websocket, s.cfg.LeafListen} {
		if _, port, err := SplitAddr(listen); err == nil && port > 0 {
			ports = append(ports, port)
		}
	}
	return ports
}

// Traffic is what waits in a node's NATS server, and for whom.
type Traffic struct {
	Clients       int            // connections of clients to this node
	Users         map[string]int // the same by user
	ClientBytes   int64          // that clients have not taken yet
	SlowConsumers uint64         // connections that were cut since start because they did not take what waited
	Routes        int            // connections to other nodes
	Requests      int            // that this node has not begun to handle
	RequestBytes  int64
}

// Traffic looks at the server's connections, and at the subscriptions on which requests come.
func (s *Server) Traffic(requests []*nats.Subscription) Traffic {
	t := Traffic{SlowConsumers: s.NATS.NumSlowConsumersClients(), Routes: s.NATS.NumRoutes(), Users: map[string]int{Anonymous: 0}}
	for _, c := range connections(s.NATS, natsd.ConnzOptions{}) {
		if user, isClient := s.login.clientOf(c); isClient {
			t.Clients++
			t.Users[user]++
			t.ClientBytes += int64(c.Pending)
		} else if c.Account == ClientAccount {
			t.RequestBytes += int64(c.Pending)
		}
	}
	for _, sub := range requests {
		if messages, bytes, err := sub.Pending(); err == nil {
			t.Requests += messages
			t.RequestBytes += int64(bytes)
		}
	}
	return t
}
