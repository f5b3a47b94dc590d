package node

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/hosts"
	"github.com/quorate/quorate/internal/base/nodetls"
	"github.com/quorate/quorate/internal/server/cluster"
	"github.com/quorate/quorate/internal/server/console"
	"github.com/quorate/quorate/natsbus/server"
	"github.com/quorate/quorate/raftnode"
)

// Config holds all settings of a node. The zero value of a field selects its default.
type Config struct {
	Name          string // unique in the cluster; default: n1
	Zone          string // a group of nodes that may fail together; case-insensitive; see cluster.Config.Zone
	Data          string // directory; default: data
	Listen        string // address for NATS clients; default: 127.0.0.1:4222
	ClusterListen string // NATS routes; default: 127.0.0.1:6222
	RaftListen    string // Raft; default: 127.0.0.1:7222
	// The addresses at which others reach the listeners, if they differ from the listen addresses: a host,
	// plus a port if that differs too.
	ClientAdvertise  string // default: Listen, with all of the machine's addresses for 0.0.0.0
	ClusterAdvertise string
	RaftAdvertise    string // default: RaftListen, with the host's name for 0.0.0.0

	WebsocketAdvertise, LeafAdvertise string // like ClientAdvertise, for the websocket and leaf node listeners

	Nodes        *nodetls.Link // TLS for routes between nodes; nil means plain TCP
	RaftNodes    *nodetls.Link // like Nodes, for the Raft listeners
	ClientTLS    *tls.Config   // the certificate that clients see; nil means plain TCP
	PlainClients bool          // clients may also connect without TLS
	Websocket    string        // listen address for websocket clients; default: none
	// Origins lists the web pages that may use the websocket and the HTTP API. By default, only pages from
	// the listener's own host and port may.
	Origins    hosts.Origins
	LeafListen string // listen address for users' NATS leaf nodes; default: none

	HTTP string   // dashboard, health, metrics; default: none
	Join []string // route addresses of other nodes
	// Expect is how many nodes form the cluster. The default is 1, unless Join names other nodes: then this
	// node forms no cluster, and waits to be let in.
	Expect      int
	ClusterName string   // nodes with a different cluster name are refused; default: quorate
	Prefix      string   // the prefix of all subjects; default: es
	Inboxes     []string // reply prefixes allowed besides _INBOX; a trailing dot is optional
	// Admins are the public keys of NATS users who may do everything. A cluster that is formed with an admin
	// requires users.
	Admins      []string
	Insecure    bool             // remote clients deliberately need no user, so no warning is given
	DiskReserve int64            // bytes to keep free on the data disk; default: depends on its size; -1 for none
	SleepAfter  time.Duration    // idle time before a store sleeps; default: by store count; negative for never
	KeepMoved   time.Duration    // how long a replica that has moved away is kept; default: a day
	VerifyEvery time.Duration    // how often each replica is verified; default: 30 days; negative for never
	Now         func() time.Time // this machine's clock; default: time.Now
	Timing      raftnode.Timing
	Pprof       bool
	Embedded    bool        // the node runs inside another program, whose garbage collector is left alone
	Revision    string      // the source revision that the program was built from, for metrics
	OnFatal     func(error) // called when the node must exit, as after a disk failure; default: log and exit
	Logger      *slog.Logger

	Space func() (free, total uint64) // measures the data disk; default: the one under Data

	APIListen string // the HTTP API; default: none

	ConsoleHosts, APIHosts hosts.Open // host names at which each answers without users; default: loopback only
	TraceURL               string     // see console.TraceURL

	Leaf server.LeafConfig // another NATS system, whose clients the node serves; default: none

	Certificates *nodetls.Files // the expiring certificates of all its connections; may be nil
}

// ConfigError is a mistake in a Config.
type ConfigError struct{ error }

func (c *Config) validate() error {
	def := func(s *string, v string) {
		if *s == "" {
			*s = v
		}
	}
	def(&c.Name, "n1")
	def(&c.Data, "data")
	def(&c.Listen, "127.0.0.1:4222")
	def(&c.ClusterListen, "127.0.0.1:6222")
	def(&c.RaftListen, "127.0.0.1:7222")
	def(&c.ClusterName, "quorate")
	def(&c.Prefix, api.DefaultPrefix)
	if c.Expect == 0 && len(c.Join) == 0 {
		c.Expect = 1
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	c.Logger = fold(c.Logger)
	if c.OnFatal == nil {
		c.OnFatal = func(err error) {
			c.Logger.Error("the node ends: it cannot keep what it promises", "error", err)
			if errors.Is(err, cluster.ErrOldRelease) {
				os.Exit(1) // systemd restarts the node, which succeeds once the peer is stopped or upgraded
			}
			os.Exit(3)
		}
	}
	if err := api.CheckNodeName(c.Name); err != nil {
		return fmt.Errorf("--name: %s", err.Description)
	}
	c.Zone = strings.ToLower(c.Zone)
	if c.Zone != "" && c.Zone != cluster.NoZone {
		if err := api.CheckZoneName(c.Zone); err != nil {
			return fmt.Errorf("--zone: %s", err.Description)
		}
	}
	if err := api.CheckPrefix(c.Prefix); err != nil {
		return fmt.Errorf("--prefix: %s", err.Description)
	}
	if c.DiskReserve < -1 {
		return fmt.Errorf("--disk-reserve %d: write how much must stay free, such as 1GiB, or 0 for nothing",
			c.DiskReserve)
	}
	if c.Expect < 0 || c.Expect > api.MaxNodes {
		return fmt.Errorf("--expect %d: a cluster has 1 to %d nodes; 3 or 5 are usual", c.Expect, api.MaxNodes)
	}
	if err := c.Leaf.Check(); err != nil {
		return err
	}
	return c.validateAddresses()
}

func (c *Config) validateAddresses() error {
	if err := c.ConsoleHosts.Check(); err != nil {
		return fmt.Errorf("--console-host: %w", err)
	}
	if err := console.TraceURL(c.TraceURL).Check(); err != nil {
		return fmt.Errorf("--trace-url: %w", err)
	}
	if err := c.APIHosts.Check(); err != nil {
		return fmt.Errorf("--api-host: %w", err)
	}
	if len(c.APIHosts) > 0 && c.APIListen == "" {
		return errors.New("--api-host is about the HTTP API; give --api-listen as well")
	}
	for flag, addr := range map[string]*string{
		"--client-advertise":    &c.ClientAdvertise,
		"--cluster-advertise":   &c.ClusterAdvertise,
		"--raft-advertise":      &c.RaftAdvertise,
		"--websocket-advertise": &c.WebsocketAdvertise,
		"--leaf-advertise":      &c.LeafAdvertise,
	} {
		var err error
		// A wildcard is allowed for Raft, where it may be meant for nodes on one machine.
		if *addr, err = advertisedAs(*addr); err == nil && flag != "--raft-advertise" {
			err = checkReachable(*addr)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", flag, err)
		}
	}
	for flag, addr := range map[string]string{
		"--listen":           c.Listen,
		"--cluster-listen":   c.ClusterListen,
		"--raft-listen":      c.RaftListen,
		"--http":             c.HTTP,
		"--api-listen":       c.APIListen,
		"--websocket-listen": c.Websocket,
		"--leaf-listen":      c.LeafListen,
	} {
		if addr == "" { // this listener is off; required listeners have a default
			continue
		}
		if _, _, err := server.SplitAddr(addr); err != nil {
			return fmt.Errorf("%s: %w", flag, err)
		}
	}
	for _, addr := range c.Join {
		if _, rest, isURL := strings.Cut(addr, "://"); isURL {
			addr = rest[strings.LastIndex(rest, "@")+1:]
		}
		if _, _, err := server.SplitAddr(addr); err != nil {
			return fmt.Errorf("--join: %w", err)
		}
	}
	return nil
}
