package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/internal/server/cluster"
	"github.com/quorate/quorate/natsbus/server"
)

// guardFile exists while the cluster has users. A starting node reads it before it listens, so that no
// unauthorized client gets in before the configuration is open.
const guardFile = "users.json"

// guard is the content of guardFile.
type guard struct {
	// Required is set if clients needed a user, as far as this node last knew.
	Required bool `json:"required,omitempty"`
	// Formed is set if the node was started with an admin while its disk was blank. A cluster that forms then
	// requires users from the start.
	Formed bool `json:"formed,omitempty"`

	there bool // the file exists
}

func readGuard(dir string) (g guard, _ error) {
	path := filepath.Join(dir, guardFile)
	raw, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(raw, &g)
		g.there = true
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return g, fmt.Errorf("%s, which says whether clients need a user: %w", path, err)
	}
	return g, nil
}

// loadGuard reads guardFile, and writes it if the cluster is going to require users.
func (n *Node) loadGuard() (err error) {
	if n.guard, err = readGuard(n.cfg.Data); err != nil {
		return err
	}
	if len(n.cfg.Admins) > 0 && !n.directory.IsFormed() && n.cfg.Expect > 0 {
		n.guard, n.forming = guard{Required: true, Formed: true, there: true}, true
		if err := disk.WriteJSON(filepath.Join(n.cfg.Data, guardFile), n.guard); err != nil {
			return err
		}
	}
	n.required.Store(n.guard.Required)
	return nil
}

// RequiresUsers reports whether a node that starts with this configuration lets only users in. Admins
// has that effect only in a new cluster; in one that exists, the data directory decides.
func (c *Config) RequiresUsers() bool {
	g, err := readGuard(c.Data)
	if err != nil || g.Required { // with such an error the node does not start
		return true
	}
	return len(c.Admins) > 0 && cluster.BlankOnDisk(c.Data)
}

// isGuarded reports whether the cluster has users, or is to have some.
func (n *Node) isGuarded() bool {
	n.usersTurn.Lock()
	defer n.usersTurn.Unlock()
	return n.guard.there || len(n.cfg.Admins) > 0
}

// reportsGuarded reports whether this node's hellos announce that clients need a user. Until the
// configuration is open, they do so only for a cluster that is about to form.
func (n *Node) reportsGuarded() bool {
	return n.agreed.Load() || n.forming && !n.directory.IsFormed()
}

// usersChanged is called with the cluster's users, at the start and after each change.
//
// The users that a node reads from its own disk at startup may be outdated: its log may have further entries
// that it does not yet know to be committed. So if clients needed a user, they continue to need one until the
// node has caught up with the config store's leader.
func (n *Node) usersChanged(u *configsvc.Users) {
	n.usersTurn.Lock()
	defer n.usersTurn.Unlock()
	n.setUsersLocked(u)
}

func (n *Node) setUsersLocked(u *configsvc.Users) {
	n.bus.Server.SetUsers(u)
	n.agreed.Store(u.Required)
	n.usersAt.Store(u.Position)
	if !n.upToDate && n.guard.Required && !u.Required {
		return
	}
	n.required.Store(u.Required)
	next := guard{
		there: !u.Empty() || u.Required, Required: u.Required, Formed: n.guard.Formed && !u.Decided && u.Required,
	}
	if next == n.guard {
		return
	}
	path := filepath.Join(n.cfg.Data, guardFile)
	var err error
	if next.there {
		err = disk.WriteJSON(path, next)
	} else {
		err = os.Remove(path)
	}
	if err != nil {
		n.cfg.Logger.Error("this node may let clients in for a moment when it starts again, "+
			"before it knows who may use the cluster", "file", path, "error", err)
		return
	}
	n.guard = next
}

// firstTry bounds how long a starting node waits to learn the current users.
const firstTry = 5 * time.Second

// nextTry is the pause between attempts to learn the newest users.
const nextTry = 250 * time.Millisecond

// awaitUsers lets clients in once this node knows the newest users. If clients need no user, they do not
// wait. It returns after firstTry at the latest; any remaining work continues in the background until stop is
// called.
func (n *Node) awaitUsers() (stop func()) {
	if !n.isGuarded() {
		n.usersTurn.Lock()
		n.upToDate = true // its disk has no users that could be outdated
		n.usersTurn.Unlock()
		n.bus.Server.LetIn() // clients may have been held back until the configuration was read
		return func() {}
	}
	n.staleUsers.Store(true)
	ctx, cancel := context.WithCancel(context.Background())
	if !n.required.Load() && n.formed {
		n.bus.Server.LetIn()
	}
	known := make(chan struct{})
	go func() { // ends when the newest users are known, or with ctx
		defer close(known)
		for ; ctx.Err() == nil; watch.Pause(ctx, nextTry) {
			try, cancel := context.WithTimeout(ctx, firstTry)
			err := n.learnUsers(try)
			cancel()
			if ctx.Err() != nil {
				return
			}
			if err != nil {
				n.cfg.Logger.Warn("clients wait until it is known who may use the cluster: "+
					"the configuration has no leader", "error", err)
				continue
			}
			n.bus.Server.LetIn()
			return
		}
	}()
	select {
	case <-known:
	case <-time.After(firstTry):
	}
	return func() {
		cancel()
		<-known
	}
}

// learnUsers catches up with the leader of the config store, and takes the users from it.
func (n *Node) learnUsers(ctx context.Context) *api.Error {
	if err := n.config.Load().Catchup(ctx, api.ReadOptions{}); err != nil {
		return err
	}
	n.usersTurn.Lock()
	defer n.usersTurn.Unlock()
	n.upToDate = true
	n.setUsersLocked(n.config.Load().Users()) // read under the lock, or it could overwrite newer users
	n.staleUsers.Store(false)
	return nil
}

// beyondLoopback reports whether clients of other machines can reach the address.
func beyondLoopback(listen string) bool {
	host, _, err := server.SplitAddr(listen)
	if err != nil || host == "localhost" {
		return false
	}
	ip := net.ParseIP(host)
	return ip == nil || !ip.IsLoopback()
}

// Exposed reports whether clients of other machines need no user, although Config.Insecure is not set.
func (n *Node) Exposed() bool { return !n.required.Load() && n.cfg.exposed() }

// exposed reports whether clients of other machines can reach the node, and Insecure is not set.
func (c *Config) exposed() bool { return !c.Insecure && beyondLoopback(c.Listen) }

// warnOpen logs a warning if strangers can do harm, unless Config.Insecure is set.
func (n *Node) warnOpen() {
	if !n.cfg.Insecure && (!n.cfg.Nodes.Secures() && beyondLoopback(n.cfg.ClusterListen) ||
		!n.cfg.RaftNodes.Secures() && beyondLoopback(n.cfg.RaftListen)) {
		n.cfg.Logger.Warn("anyone who reaches the ports between nodes can do harm: they do not use TLS",
			"cluster_listen", n.cfg.ClusterListen, "raft_listen", n.cfg.RaftListen, "hint",
			"give all nodes one --cluster-secret (quorate auth secret); --insecure confirms that this is intended")
	}
	if !n.Exposed() {
		return
	}
	n.cfg.Logger.Warn("ANYONE WHO REACHES THIS NODE MAY DO EVERYTHING: clients need no user", "listen", n.cfg.Listen,
		"hint", "create users (quorate auth add) and require them (quorate auth require), "+
			"or start a new cluster with --admin; --insecure confirms that this is intended")
}

// Guarded reports whether visitors of the node's dashboard need a user.
func (n *Node) Guarded() bool { return n.required.Load() && beyondLoopback(n.cfg.HTTP) }

// Presents returns the user to whom a token belongs, and that user's role for the cluster.
func (n *Node) Presents(user, token string) (name string, role api.Role) {
	config := n.config.Load()
	if config == nil || token == "" {
		return "", ""
	}
	u := config.Users().WithToken(user, token)
	if u == nil {
		return "", ""
	}
	for _, r := range []api.Role{api.ClusterAdmin, api.Monitor} {
		if u.Has(r) {
			return u.Name, r
		}
	}
	return u.Name, ""
}

// AuthRequired reports whether clients need a user.
func (n *Node) AuthRequired() bool { return n.required.Load() }

// Forbidden returns how many requests of each user were refused for lack of rights since the node started.
func (n *Node) Forbidden() map[string]uint64 { return n.bus.Forbidden() }
