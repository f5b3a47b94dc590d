package node

import (
	"context"
	"fmt"
	"net"
	"runtime/debug"
	"sync"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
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
	n.api = httpapi.Serve(l, httpapi.Config{
		Node: apiNode{n}, Name: cfg.Name, Prefix: cfg.Prefix, Hosts: cfg.APIHosts, Origins: cfg.Origins,
		TLS: cfg.ClientTLS, OptionalTLS: cfg.PlainClients, Descriptors: stores.DescriptorLimit(),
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
type apiNode struct{ *Node }

func (n apiNode) Users() *configsvc.Users {
	// A node that is removed, or cut off from the config store, would accept revoked tokens.
	if !n.serving.Load() || !n.bus.Server.KnowsUsers() || n.directory.IsGone(n.identity.ServerID()) || n.lacksUsers() {
		return nil
	}
	return n.bus.Server.Users()
}

// lacksUsers reports whether other nodes have long known of a change of the users that this one lacks.
func (n *Node) lacksUsers() bool { return n.usersAt.Load() < n.directory.UsersElsewhere() }

func (n apiNode) HasStaleUsers() bool { return n.staleUsers.Load() }

// CatchUp has nothing to do while the node starts, which ends with learning the users.
func (n apiNode) CatchUp(ctx context.Context) bool {
	return !n.serving.Load() || n.learnUsers(ctx) == nil
}

// Connect connects as the user. The server.Pass needs no credentials, since the API checks them with each
// request.
func (n apiNode) Connect(user, store string) (*nats.Conn, error) {
	switch {
	case user == "":
		return n.bus.Server.Visit(nil)
	case store != "":
		return n.bus.Server.VisitFor(&server.Pass{User: user}, store)
	}
	return n.bus.Server.Visit(&server.Pass{User: user})
}

func (n apiNode) Heads(ctx context.Context, q api.HeadsRequest) (*api.HeadsResponse, *api.Error) {
	return n.bus.Heads(ctx, q)
}

func (n apiNode) Head(store string) api.Head { return n.bus.Head(store) }

func (n apiNode) Incarnation(ctx context.Context, store string) (uint64, *api.Error) {
	config := n.config.Load()
	err := config.Catchup(ctx, api.ReadOptions{})
	return config.Eraser.Standing(store).Incarnation, err
}

// sharedDescriptors is how many file descriptors the stores and the HTTP API may take together. A sixteenth is left
// to the log, the other nodes, and NATS clients that connect later.
var sharedDescriptors = sync.OnceValue(func() int { return int(min(stores.DescriptorLimit(), 1<<30)) / 16 * 15 })

// descriptorsLeft is sharedDescriptors less those of the NATS clients. The API's own links need none.
func (n *Node) descriptorsLeft() int {
	if !n.serving.Load() {
		return sharedDescriptors()
	}
	return sharedDescriptors() - max(n.bus.Server.NATS.NumClients()-n.api.Links(), 0)
}

// freeDescriptors is stores.Config.FreeDescriptors. The API leaves room for the stores that the node has, but it
// cannot foresee new ones.
func (n *Node) freeDescriptors() int {
	if n.api == nil {
		return sharedDescriptors()
	}
	connections, streams := n.api.Open()
	return n.descriptorsLeft() - connections - streams
}

func (n apiNode) SpareDescriptors() int {
	if !n.serving.Load() {
		return n.descriptorsLeft()
	}
	return n.descriptorsLeft() - n.stores.MostDescriptors()
}

func (n apiNode) Has(store string) bool { return n.config.Load().Has(store) }

func (n apiNode) CheckUpgraded(feature string) *api.Error { return n.directory.CheckUpgraded(feature) }

func (n apiNode) ClusterID() string { return n.directory.ClusterID() }

func (n apiNode) HasOldPeers() bool { return n.directory.HasOldPeers() }

func (n apiNode) Abandon(waiter string) { n.bus.Abandon(waiter) }

func (n apiNode) NoteForbidden(user string, s api.Subject) { n.bus.NoteForbidden(user, s) }
