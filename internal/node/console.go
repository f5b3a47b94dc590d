package node

import (
	"context"
	"net"
	"net/http"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/console"
	"github.com/quorate/quorate/internal/nodetls"
)

// connKey finds the connection in the context of an HTTP request.
type connKey struct{}

// newHTTP returns the server of the console and the dashboard. Each decides by itself who may look.
func (n *Node) newHTTP() *http.Server {
	mux := http.NewServeMux()
	mux.Handle("/", n.dashboard)
	mux.Handle(console.Path, console.New(console.Config{
		Node: visitors{n}, Name: n.cfg.Name, Prefix: n.cfg.Prefix, Hosts: n.cfg.ConsoleHosts,
		Secured: func(r *http.Request) bool { return nodetls.Secured(r.Context().Value(connKey{}).(net.Conn)) },
	}))
	return &http.Server{
		Handler: mux, ReadHeaderTimeout: 5 * time.Second,
		ConnContext: func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, connKey{}, c) },
	}
}

// httpURL returns where the node's pages are; empty when it has none.
func (n *Node) httpURL() string {
	switch {
	case n.httpAddr == "":
		return ""
	case n.cfg.ClientTLS != nil && beyondLoopback(n.cfg.HTTP):
		return "https://" + n.httpAddr
	}
	return "http://" + n.httpAddr
}

// visitors lets the console's visitors in.
type visitors struct{ *Node }

func (v visitors) Serves() bool { return v.serving.Load() && !v.stopping.Load() }

func (v visitors) Anonymous() (*nats.Conn, error) { return v.bus.Server.Visit(nil) }

func (v visitors) SignIn(ctx context.Context, token, ticket string) (string, console.Login) {
	pass := v.bus.Server.PassWith(token)
	if ticket != "" {
		pass = v.bus.Redeem(ctx, ticket)
	}
	if pass == nil {
		return "", nil
	}
	return pass.User, func() (*nats.Conn, error) { return v.bus.Server.Visit(pass) }
}
