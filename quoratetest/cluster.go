package quoratetest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/server/node"
)

// Cluster is the set of nodes of one test. Leader, Kill, Restart, As and Login end the test when they fail,
// so call them from the goroutine that started the cluster. Clients may be used from any goroutine.
type Cluster struct {
	t       testing.TB
	members []*member
	prefix  string
	users   []*user      // none, or the cluster admin and those of WithUser
	conns   []*nats.Conn // of all clients
	client  *client.Client
	log     warnings
}

type member struct {
	config node.Config
	node   *node.Node // nil while it is down
}

// Client returns the cluster's client. It reconnects to another node when its own is killed. In a cluster
// with users it is the cluster admin.
func (c *Cluster) Client() *client.Client { return c.client }

// URL returns the addresses of all nodes, as nats.Connect and NATS_URL take them.
func (c *Cluster) URL() string {
	var urls []string
	for _, m := range c.members {
		urls = append(urls, "nats://"+m.config.Listen)
	}
	return strings.Join(urls, ",")
}

// Nodes returns the names of all nodes, whether they run or not.
func (c *Cluster) Nodes() (names []string) {
	for _, m := range c.members {
		names = append(names, m.config.Name)
	}
	return names
}

// Leader waits until a running node leads the store, and returns its name.
func (c *Cluster) Leader(store string) (name string) {
	c.t.Helper()
	if !c.hasMajority() {
		c.t.Fatalf("quoratetest: only %d of %d nodes run, which is no majority; "+
			"restart one before you ask for a leader", len(c.running()), len(c.members))
	}
	c.await("store "+store+" has a leader", func(ctx context.Context) error {
		c.t.Helper()
		info, err := c.client.Store(store).Info(ctx)
		if errors.Is(err, api.ErrStoreNotFound) {
			c.t.Fatalf("quoratetest: %v", err)
		}
		if err != nil {
			return err
		}
		name = info.Leader
		if name == "" || c.member(name).node == nil {
			return errors.New("no node that runs leads it")
		}
		return nil
	})
	return name
}

// Kill stops nodes abruptly. They do not transfer their leaderships or finish their requests, so the other
// nodes have to detect the failure and elect new leaders. Their files are kept. Kill does nothing to a node
// that is already down.
func (c *Cluster) Kill(nodes ...string) {
	c.t.Helper()
	c.kill(c.named(nodes))
}

// Restart starts nodes again with their files and addresses, and first kills any of them that are running. If
// a majority is then running, it waits until the cluster is ready.
func (c *Cluster) Restart(nodes ...string) {
	c.t.Helper()
	members := c.named(nodes)
	c.kill(members)
	c.start(members)
}

func (c *Cluster) named(names []string) (members []*member) {
	c.t.Helper()
	if len(names) == 0 {
		c.t.Fatal("quoratetest: name at least one node; Nodes returns all")
	}
	for _, name := range names {
		if m := c.member(name); !slices.Contains(members, m) {
			members = append(members, m)
		}
	}
	return members
}

func (c *Cluster) member(name string) *member {
	c.t.Helper()
	i := slices.Index(c.Nodes(), name)
	if i < 0 {
		c.t.Fatalf("quoratetest: there is no node %q; the cluster has %s", name, strings.Join(c.Nodes(), ", "))
	}
	return c.members[i]
}

func (c *Cluster) running() []*member {
	return slices.DeleteFunc(slices.Clone(c.members), func(m *member) bool { return m.node == nil })
}

func (c *Cluster) hasMajority() bool { return len(c.running()) > len(c.members)/2 }

// start starts nodes concurrently, since those of a new cluster wait for one another.
func (c *Cluster) start(members []*member) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var all sync.WaitGroup
	for _, m := range members {
		all.Go(func() { // ends when the node serves, or with ctx
			var err error
			if m.node, err = node.Start(ctx, m.config); err != nil {
				fail(fmt.Errorf("node %s: %w", m.config.Name, err))
			}
		})
	}
	all.Wait()
	if err := context.Cause(ctx); err != nil {
		c.t.Fatalf("quoratetest: start: %v", err)
	}
	if c.hasMajority() {
		c.await("the cluster is ready", c.ready)
	}
}

func (c *Cluster) ready(context.Context) error {
	for _, m := range c.running() {
		if ready, reason := m.node.Ready(); !ready {
			return fmt.Errorf("node %s: %s", m.config.Name, reason)
		}
	}
	return nil
}

func (c *Cluster) kill(members []*member) {
	var all sync.WaitGroup
	for _, m := range members {
		if m.node == nil {
			continue
		}
		all.Go(func() { // ends when the node has stopped
			if err := m.node.Kill(); err != nil {
				c.t.Errorf("quoratetest: kill node %s: %v", m.config.Name, err)
			}
			m.node = nil
		})
	}
	all.Wait()
}

// await calls check until it returns nil, and ends the test with its last error if it never does.
func (c *Cluster) await(what string, check func(context.Context) error) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for err := check(ctx); err != nil; err = check(ctx) {
		select {
		case <-time.After(5 * time.Millisecond):
		case <-ctx.Done():
			c.t.Fatalf("quoratetest: waited %v until %s: %v", patience, what, err)
		}
	}
}

func (c *Cluster) close() {
	if text := c.log.String(); text != "" && c.t.Failed() {
		c.t.Logf("quoratetest: the last warnings of the nodes:\n%s", text)
	}
	for _, nc := range c.conns {
		nc.Close()
	}
	c.kill(c.members)
}
