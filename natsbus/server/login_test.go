package server

import (
	"crypto/tls"
	"net"
	"testing"

	natsd "github.com/nats-io/nats-server/v2/server"
)

// closedClient is what the server shows of a connection that closed after it had sent CONNECT.
type closedClient struct {
	opts natsd.ClientOpts
	user *natsd.User
}

func (c *closedClient) GetOpts() *natsd.ClientOpts                  { return &c.opts }
func (c *closedClient) GetTLSConnectionState() *tls.ConnectionState { return nil }
func (c *closedClient) RegisterUser(u *natsd.User)                  { c.user = u }
func (c *closedClient) RemoteAddress() net.Addr                     { return nil }
func (c *closedClient) GetNonce() []byte                            { return nil }
func (c *closedClient) Kind() int                                   { return natsd.CLIENT }
func (c *closedClient) GetID() uint64                               { return 0 }

func TestAConnectionThatClosesDuringItsLogin(t *testing.T) {
	s := start(t, Config{Name: "n1"})
	s.login.visits.Store("once", &Pass{User: "alice"})
	for name, opts := range map[string]natsd.ClientOpts{
		"the node's own": {Username: serviceUser, Password: s.login.password},
		"a visitor's":    {Username: "alice", Password: "once"},
	} {
		if c := (&closedClient{opts: opts}); s.login.Check(c) || c.user != nil {
			t.Errorf("%s connection is let in as %+v, though it cannot show that it is of this process", name, c.user)
		}
	}
}
