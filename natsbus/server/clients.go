package server

import (
	"net"
	"slices"
	"strings"

	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
)

// Anonymous stands for clients without a user.
const Anonymous = "anonymous"

// clientOf returns the connection's user. isClient is false for the node's own connections.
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
	o.Username, o.Limit = true, 1<<24 // more connections than any server has
	z, err := srv.Connz(&o)
	if err != nil { // Connz fails only for invalid options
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

// RefuseClients lets no more clients log in.
func (s *Server) RefuseClients() { s.login.stopping.Store(true) }

// LameDuck accepts no more connections, not even the node's own. Other nodes stop advertising this node to
// their clients.
func (s *Server) LameDuck() {
	go s.NATS.LameDuckShutdown() // returns when the server is closed, long before the lame duck period ends
}

// clientPorts returns the ports for clients, including those for WebSockets and for users' leaf servers.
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

// Traffic describes what is queued in a node's NATS server.
type Traffic struct {
	Clients       int            // connections of clients to this node
	Users         map[string]int // Clients, by user
	ClientBytes   int64          // bytes that clients have not received yet
	SlowConsumers uint64         // connections cut as slow consumers since the start
	Routes        int            // connections to other nodes
	Requests      int            // requests that this node has not begun to handle
	RequestBytes  int64
}

// Traffic looks at the server's connections, and at the subscriptions on which requests come.
func (s *Server) Traffic(requests []*nats.Subscription) Traffic {
	t := Traffic{
		SlowConsumers: s.NATS.NumSlowConsumersClients(),
		Routes:        s.NATS.NumRoutes(),
		Users:         map[string]int{Anonymous: 0},
	}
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
