package testcluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// Patience is the time limit of every wait for a cluster. A test fails when it is reached.
const Patience = 45 * time.Second

// logLines is how much of each node's log a failed test shows. The whole log, with a dump of all goroutines,
// goes to the directory that QUORATE_LOGS names.
const logLines = 60

// Cluster is n nodes.
type Cluster struct {
	// DefaultSleep lets stores sleep as they do by default. Otherwise, however slow the machine is, none
	// does unless the test gives --sleep-after.
	DefaultSleep bool

	T     testing.TB
	Nodes []*Node
	Login nats.Option // the credentials that Connect uses, if the cluster requires any; may be nil
	Via   string      // URL of another NATS system for Connect to use; empty to use the nodes
	bin   string
	all   []*Node // includes nodes that a test has removed from Nodes
}

// Node is one node; its process may be running or not.
type Node struct {
	clock                   time.Duration // how far the node's clock is ahead
	Name                    string
	Data                    string
	NATS, Route, Raft, HTTP string // host:port
	API                     string // URL of the HTTP API, see ServeAPI
	cluster                 *Cluster
	place                   Place
	args                    []string
	process                 process // nil before the first start
	down                    bool    // whether the test has ended the process on purpose
	log                     *lockedBuffer
}

// Start starts n nodes and waits until all are ready.
func Start(t testing.TB, n int, extra ...string) *Cluster {
	t.Helper()
	c := New(t, n, extra...)
	c.StartAll()
	return c
}

// Place is where a node runs.
type Place struct {
	Host string   // its address; empty means loopback, with unused ports
	In   []string // the prefix of its command, to run it in a network namespace
	Data string   // its data directory; empty means a temporary directory of the test
}

// StartOnDisk is Start with data on the machine's disk, even where temporary files are in memory.
func StartOnDisk(t testing.TB, n int, extra ...string) *Cluster {
	t.Helper()
	if Virtual() { // in virtual time, disks take no time
		return Start(t, n, extra...)
	}
	root, err := os.MkdirTemp("/var/tmp", "quorate-")
	if err != nil {
		t.Logf("the data are with other temporary files: %v", err)
		root = t.TempDir()
	}
	t.Cleanup(func() { os.RemoveAll(root) })
	places := make([]Place, n)
	for i := range places {
		places[i].Data = filepath.Join(root, fmt.Sprint("n", i+1))
	}
	c := NewAt(t, places, extra...)
	c.StartAll()
	return c
}

// StartAll starts all nodes and waits until they are ready.
func (c *Cluster) StartAll() {
	c.T.Helper()
	for _, n := range c.Nodes {
		n.Start()
	}
	c.WaitReady()
}

// KillAll kills all nodes, one after the other.
func (c *Cluster) KillAll() {
	for _, n := range c.Nodes {
		n.Kill()
	}
}

// New prepares n nodes without starting them.
func New(t testing.TB, n int, extra ...string) *Cluster {
	t.Helper()
	return NewAt(t, make([]Place, n), extra...)
}

// NewAt prepares a node for each place without starting them.
func NewAt(t testing.TB, places []Place, extra ...string) *Cluster {
	t.Helper()
	n := len(places)
	c := &Cluster{T: t, bin: Binary(t)}
	ports := FreePorts(t, 4*n)
	root := t.TempDir()
	for i, p := range places {
		name := fmt.Sprintf("n%d", i+1)
		addr := func(k int) string {
			if p.Host != "" {
				return fmt.Sprintf("%s:%d", p.Host, []int{4222, 6222, 7222, 8222}[k])
			}
			return fmt.Sprintf("127.0.0.1:%d", ports[4*i+k])
		}
		if p.Data == "" {
			p.Data = filepath.Join(root, name)
		}
		c.Nodes = append(c.Nodes, &Node{
			Name: name, Data: p.Data, NATS: addr(0), Route: addr(1), Raft: addr(2), HTTP: addr(3),
			place: p, cluster: c, log: &lockedBuffer{},
		})
	}
	for _, node := range c.Nodes {
		node.args = append([]string{
			"server", "--name", node.Name, "--data", node.Data, "--listen", node.NATS,
			"--cluster-listen", node.Route, "--raft-listen", node.Raft,
			"--http", node.HTTP, "--expect", fmt.Sprint(n),
		}, extra...)
		for _, other := range c.Nodes {
			if other != node {
				node.args = append(node.args, "--join", other.Route)
			}
		}
	}
	c.all = slices.Clone(c.Nodes)
	t.Cleanup(func() {
		for _, node := range c.all {
			if t.Failed() && os.Getenv("QUORATE_LOGS") != "" && node.Running() && !Virtual() {
				node.Signal(syscall.SIGQUIT) // Go then prints the stacks of all goroutines
				node.WaitExit()
			}
			node.Kill()
		}
		if t.Failed() {
			for _, node := range c.all {
				t.Logf("--- log of %s\n%s", node.Name, tail(node.log.String(), logLines))
				if dir := os.Getenv("QUORATE_LOGS"); dir != "" {
					file := strings.ReplaceAll(t.Name(), "/", "-") + "-" + node.Name + ".log"
					if err := os.WriteFile(filepath.Join(dir, file), []byte(node.log.String()), 0o600); err != nil {
						t.Error(err)
					}
				}
			}
		}
	})
	return c
}

func tail(s string, lines int) string {
	all := strings.Split(s, "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}

// ServeAPI gives the nodes the HTTP API from their next start on, and returns its URLs.
func (c *Cluster) ServeAPI() (urls []string) {
	for i, port := range FreePorts(c.T, len(c.Nodes)) {
		n, address := c.Nodes[i], fmt.Sprint("127.0.0.1:", port)
		n.Flags("--api-listen", address)
		n.API = "http://" + address
		urls = append(urls, n.API)
	}
	return urls
}

// Use makes the cluster's nodes run another binary from their next start on.
func (c *Cluster) Use(binary string) { c.bin = binary }

// Start starts the node's process.
func (n *Node) Start() {
	t := n.cluster.T
	t.Helper()
	n.down = false
	env := []string{wrongClock + "=" + n.clock.String()}
	if !n.cluster.DefaultSleep {
		env = append(env, "QUORATE_SLEEP_AFTER=1h")
	}
	n.process = program{
		binary: n.cluster.bin, place: n.place, args: n.args, stdout: n.log, stderr: n.log, env: env,
	}.start(t)
}

// Flags adds flags from the node's next start on. A flag that the node already has is replaced.
func (n *Node) Flags(flags ...string) { n.args = append(n.args, flags...) }

// SetClock sets the node's clock ahead by the given duration, from its next start on. Only a binary from
// Small has such a clock.
func (n *Node) SetClock(ahead time.Duration) { n.clock = ahead }

// Running reports whether the process runs.
func (n *Node) Running() bool { return running(n.process) }

// Kill ends the process as kill -9 does, and waits for its end.
func (n *Node) Kill() {
	if !n.Running() {
		return
	}
	n.down = true
	kill(n.process)
}

// Signal sends the process a signal.
func (n *Node) Signal(s syscall.Signal) { n.process.Signal(s) }

// Stop sends SIGTERM and returns the exit code.
func (n *Node) Stop() int {
	n.cluster.T.Helper()
	n.down = true
	n.Signal(syscall.SIGTERM)
	return n.WaitExit()
}

// WaitExit waits for the process to exit, and returns its exit code.
func (n *Node) WaitExit() int {
	n.cluster.T.Helper()
	select {
	case <-n.process.Exited():
	case <-time.After(Patience):
		n.cluster.T.Fatalf("%s did not end\n%s", n.Name, tail(n.log.String(), 40))
	}
	return n.process.ExitCode()
}

// Wipe removes the node's disk.
func (n *Node) Wipe() {
	if err := os.RemoveAll(n.Data); err != nil {
		n.cluster.T.Fatal(err)
	}
}

// Log returns what the process has printed so far.
func (n *Node) Log() string { return n.log.String() }

// WaitLog waits until the process has printed the text.
func (n *Node) WaitLog(text string) {
	n.cluster.T.Helper()
	Eventually(n.cluster.T, fmt.Sprintf("%s logs %q", n.Name, text), func() error {
		if !strings.Contains(n.Log(), text) {
			return errors.New("it has not")
		}
		return nil
	})
}

// URL returns the node's NATS URL.
func (n *Node) URL() string { return "nats://" + n.NATS }

// Health asks /readyz.
func (n *Node) Health() (*api.HealthResponse, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.HTTP+"/readyz", nil)
	if err != nil {
		return nil, err
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	var h api.HealthResponse
	return &h, json.NewDecoder(res.Body).Decode(&h)
}

// Connect opens a NATS connection to this node only.
func (n *Node) Connect(more ...nats.Option) *nats.Conn {
	t := n.cluster.T
	t.Helper()
	url := n.URL()
	if n.cluster.Via != "" {
		url = n.cluster.Via
	}
	nc, err := nats.Connect(url, append(n.cluster.as(more), nats.MaxReconnects(-1),
		nats.ReconnectWait(50*time.Millisecond), nats.IgnoreDiscoveredServers(), nats.Timeout(Patience/4))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	return nc
}

// as adds the cluster's Login to the options, unless they already contain credentials.
func (c *Cluster) as(options []nats.Option) []nats.Option {
	var said nats.Options
	for _, option := range options {
		option(&said) // an invalid option is reported later, when connecting
	}
	if c.Login == nil || said.User != "" || said.Token != "" || said.Nkey != "" || said.UserJWT != nil {
		return options
	}
	return append([]nats.Option{c.Login}, options...)
}

// Connect opens a NATS connection that finds another node when its own dies.
func (c *Cluster) Connect(more ...nats.Option) *nats.Conn {
	c.T.Helper()
	var urls []string
	for _, n := range c.Nodes {
		urls = append(urls, n.URL())
	}
	if c.Via != "" {
		urls = []string{c.Via}
	}
	nc, err := nats.Connect(strings.Join(urls, ","), append(c.as(more), nats.MaxReconnects(-1),
		nats.ReconnectWait(50*time.Millisecond), nats.RetryOnFailedConnect(true))...)
	if err != nil {
		c.T.Fatal(err)
	}
	c.T.Cleanup(nc.Close)
	return nc
}

// Client returns a client on a connection that finds another node when its own dies.
func (c *Cluster) Client() *client.Client {
	c.T.Helper()
	return client.New(c.Connect(), client.WithTryTimeout(3*time.Second))
}

// WaitReady waits until every running node is ready.
func (c *Cluster) WaitReady() {
	c.T.Helper()
	for _, n := range c.Nodes {
		if n.down || n.process == nil {
			continue
		}
		Eventually(c.T, n.Name+" is ready", func() error {
			if !n.Running() {
				return fmt.Errorf("the process has ended:\n%s", tail(n.Log(), 20))
			}
			h, err := n.Health()
			if err == nil && !h.Ready {
				err = fmt.Errorf("%s", h.Reason)
			}
			return err
		})
	}
}

// Node returns the node with the name.
func (c *Cluster) Node(name string) *Node {
	c.T.Helper()
	for _, n := range c.Nodes {
		if n.Name == name {
			return n
		}
	}
	c.T.Fatalf("there is no node %q", name)
	return nil
}

// Leader waits until a running node is known to lead the store, and returns its state.
func (c *Cluster) Leader(cl *client.Client, store string) api.StoreLeader {
	c.T.Helper()
	var found api.StoreLeader
	Eventually(c.T, store+" has a leader that runs", func() error {
		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
		defer cancel()
		res, err := cl.Leaders(ctx)
		if err != nil {
			return err
		}
		for _, s := range res.Stores {
			if s.Store == store && s.Leader != "" && c.Node(s.Leader).Running() {
				found = s
				return nil
			}
		}
		return fmt.Errorf("leaders are %+v", res.Stores)
	})
	return found
}

// CreateStore creates a store.
func (c *Cluster) CreateStore(cl *client.Client, name string) *api.ConfigPutResponse {
	c.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	res, err := cl.CreateStore(ctx, name, api.ConfigPutRequest{})
	if err != nil {
		c.T.Fatal(err)
	}
	return res
}

// pollEvery is how often a condition is checked when there is no notification for it.
const pollEvery = 20 * time.Millisecond

// Eventually waits until ok returns nil.
func Eventually(t testing.TB, what string, ok func() error) {
	t.Helper()
	deadline := time.NewTimer(Patience)
	defer deadline.Stop()
	tick := time.NewTicker(pollEvery)
	defer tick.Stop()
	for {
		err := ok()
		if err == nil {
			return
		}
		select {
		case <-tick.C:
		case <-deadline.C:
			t.Fatalf("waited %v until %s: %v", Patience, what, err)
		}
	}
}

type lockedBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.String()
}
