package node

import (
	"context"
	"fmt"
	"math"
	"net"
	"runtime/debug"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/internal/server/httpapi"
	"github.com/quorate/quorate/natsbus/server"
	"github.com/quorate/quorate/stores"
)

// serveAPI opens the HTTP API before the node is ready, so that a port in use fails the start at once.
func (n *Node) serveAPI() error {
	cfg := &n.cfg
	if cfg.APIListen == "" {
		return nil
	}
	var plain net.ListenConfig
	plain.SetMultipathTCP(false) // its sockets ignore the bound on what the kernel holds for a client
	l, err := plain.Listen(context.Background(), "tcp", cfg.APIListen)
	if err != nil {
		return fmt.Errorf("--api-listen: %w", err)
	}
	node := &apiNode{Node: n, descriptors: stores.DescriptorLimit()}
	n.api = httpapi.Serve(l, httpapi.Config{
		Node: node, Name: cfg.Name, Prefix: cfg.Prefix, Hosts: cfg.APIHosts, Origins: cfg.Origins,
		TLS: cfg.ClientTLS, OptionalTLS: cfg.PlainClients, Descriptors: node.descriptors,
		Memory: uint64(debug.SetMemoryLimit(-1)), Logger: cfg.Logger,
	})
	cfg.Logger.Info("the HTTP API listens", "address", n.api.Addr())
	if cfg.ClientTLS == nil && !cfg.Insecure && beyondLoopback(cfg.APIListen) {
		cfg.Logger.Warn("the HTTP API has no TLS, so tokens and events cross the network in clear text",
			"api_listen", cfg.APIListen,
			"hint", "give --tls-cert and --tls-key; --insecure confirms that this is intended, as behind a proxy")
	}
	return nil
}

// APIAddr returns the address of the HTTP API, or "" if there is none.
func (n *Node) APIAddr() string {
	if n.api == nil {
		return ""
	}
	return n.api.Addr()
}

// apiNode is the node as the HTTP API sees it.
type apiNode struct {
	*Node
	descriptors uint64 // the process's limit

	catchingUp sync.Mutex // guards caughtUp
	caughtUp   time.Time  // the last end of a pause after which the users were brought up to date
}

// catchUp waits for the changes of the users that the process has missed, if it has just resumed after a pause.
// Requests that have queued meanwhile would otherwise be judged first.
func (n *apiNode) catchUp() {
	resumed, unsure := n.directory.Resumed()
	if unsure == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), unsure)
	defer cancel()
	n.catchingUp.Lock()
	defer n.catchingUp.Unlock()
	if !n.caughtUp.Equal(resumed) {
		watch.Poll(ctx, nextTry, func() bool { return n.learnUsers(ctx) == nil })
		n.caughtUp = resumed
	}
}

func (n *apiNode) Users() *configsvc.Users {
	if !n.serving.Load() || !n.bus.Server.KnowsUsers() {
		return nil
	}
	n.catchUp()
	// A node that is removed, or cut off from the config store, would accept revoked tokens.
	if n.directory.IsGone(n.identity.ServerID()) || n.usersAt.Load() < n.directory.UsersElsewhere() {
		return nil
	}
	return n.bus.Server.Users()
}

// Connect connects as the user. The server.Pass needs no credentials, since the API checks them with each
// request.
func (n *apiNode) Connect(user string) (*nats.Conn, error) {
	if user == "" {
		return n.bus.Server.Visit(nil)
	}
	return n.bus.Server.Visit(&server.Pass{User: user})
}

func (n *apiNode) Heads(ctx context.Context, q api.HeadsRequest) (*api.HeadsResponse, *api.Error) {
	return n.bus.Heads(ctx, q)
}

func (n *apiNode) Head(store string) api.Head { return n.bus.Head(store) }

func (n *apiNode) Incarnation(ctx context.Context, store string) (uint64, *api.Error) {
	config := n.config.Load()
	err := config.Catchup(ctx, api.ReadOptions{})
	return config.Eraser.Standing(store).Incarnation, err
}

// SpareDescriptors leaves a sixteenth to the log, the other nodes and NATS clients.
func (n *apiNode) SpareDescriptors() int {
	spare := int(min(n.descriptors, math.MaxInt32)) / 16 * 15
	if n.serving.Load() {
		spare -= n.stores.MostDescriptors()
	}
	return spare
}

func (n *apiNode) Has(store string) bool { return n.config.Load().Has(store) }

func (n *apiNode) CheckUpgraded(feature string) *api.Error { return n.directory.CheckUpgraded(feature) }

func (n *apiNode) ClusterID() string { return n.directory.ClusterID() }

func (n *apiNode) HasOldPeers() bool {
	u := n.directory.Upgrade()
	return u != nil && len(u.Old) > 0
}

func (n *apiNode) Abandon(waiter string) { n.bus.Abandon(waiter) }

func (n *apiNode) NoteForbidden(user string, s api.Subject) { n.bus.NoteForbidden(user, s) }
