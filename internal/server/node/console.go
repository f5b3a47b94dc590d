package node

import (
	"context"
	"net/http"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/internal/base/budget"
	"github.com/quorate/quorate/internal/base/nodetls"
	"github.com/quorate/quorate/internal/server/console"
)

const (
	maxHeaderBytes = 256 << 10
	maxPages       = 16               // dashboard and metrics pages that are served at once
	pageWait       = 30 * time.Second // timeout for getting a slot, and for writing to the browser
)

// newHTTP returns the server of the console and the dashboard. Each does its own access control.
func (n *Node) newHTTP() *http.Server {
	mux := http.NewServeMux()
	mux.Handle("/", n.dashboard)
	pages := budget.NewShares(maxPages)
	for _, path := range []string{"/{$}", "/found", "/metrics"} {
		mux.Handle(path, inTurn(pages, path, n.dashboard))
	}
	mux.HandleFunc("/v1/", func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "this port (--http) serves the console; the HTTP API has its own, see --api-listen",
			http.StatusNotFound)
	})
	mux.Handle(console.Path, console.New(console.Config{
		Node: visitors{n}, Name: n.cfg.Name, Prefix: n.cfg.Prefix, Hosts: n.cfg.ConsoleHosts,
		TraceURL: console.TraceURL(n.cfg.TraceURL),
		Secured:  func(r *http.Request) bool { return nodetls.StateOf(r.Context()) != nil },
	}))
	return &http.Server{
		Handler: mux, ReadHeaderTimeout: 5 * time.Second, MaxHeaderBytes: maxHeaderBytes,
		ConnContext: nodetls.WithConn,
	}
}

// inTurn limits how many requests next handles at once. Further requests wait.
func inTurn(pages *budget.Shares, path string, next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		turn := pages.Turn(path, 1, pageWait)
		if err := turn.Take(r.Context()); err != nil {
			http.Error(w, err.Error(), err.Code)
			return
		}
		defer turn.Yield()
		http.NewResponseController(w).SetWriteDeadline(time.Now().Add(pageWait))
		next.ServeHTTP(w, r)
	}
}

// httpURL returns where the node's pages are, or "" if it has none.
func (n *Node) httpURL() string {
	switch {
	case n.httpAddr == "":
		return ""
	case n.cfg.ClientTLS != nil && beyondLoopback(n.cfg.HTTP):
		return "https://" + n.httpAddr
	}
	return "http://" + n.httpAddr
}

// visitors is the node as the console sees it: it signs in and connects the console's visitors.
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
