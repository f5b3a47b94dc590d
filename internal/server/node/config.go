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
	"github.com/quorate/quorate/natsbus/server"
	"github.com/quorate/quorate/raftnode"
)

// Config is everything a node can be told. The zero value of a field is its default.
type Config struct {
	Name          string // unique in the cluster; default: n1
	Zone          string // of nodes that may fail together, in any case; see cluster.Config.Zone
	Data          string // directory; default: data
	Listen        string // NATS clients; default: 127.0.0.1:4222
	ClusterListen string // NATS routes; default: 127.0.0.1:6222
	RaftListen    string // Raft; default: 127.0.0.1:7222
	// Where others reach the listeners, if elsewhere: a host, with another port where it is
	// another.
	ClientAdvertise  string // default: Listen, with all of the machine's addresses for 0.0.0.0
	ClusterAdvertise string
	RaftAdvertise    string // default: RaftListen, with the host's name for 0.0.0.0

	WebsocketAdvertise, LeafAdvertise string // as ClientAdvertise, of the two listeners for browsers and leaf nodes

	Nodes        *nodetls.Link // routes between nodes; nil: plain TCP
	RaftNodes    *nodetls.Link // the same of the Raft listeners
	ClientTLS    *tls.Config   // the certificate that clients see; nil: plain TCP
	PlainClients bool          // clients may come without TLS, too
	Websocket    string        // clients in browsers; default: none
	Origins      []string      // of web pages that may use it and the HTTP API; default: those of its own host and port
	LeafListen   string        // leaf nodes of users; default: none

	HTTP        string           // dashboard, health, metrics; default: none
	Join        []string         // route addresses of other nodes
	Expect      int              // how many nodes form the cluster; default: 1, and where Join names others none: the node waits to be let in
	ClusterName string           // nodes of another name are refused; default: quorate
	Prefix      string           // of all subjects; default: es
	Inboxes     []string         // prefixes that replies may go to, beyond _INBOX; with or without a dot at the end
	Admins      []string         // public keys of NATS users who may do everything; a cluster that is formed with one requires users
	Insecure    bool             // it is meant that clients beyond this machine need no user: nothing is said about it
	DiskReserve int64            // bytes of the data disk that are to stay free; default: by its size; -1: none
	SleepAfter  time.Duration    // a store that is unused for so long sleeps; default: by their number; below 0: none does
	KeepMoved   time.Duration    // how long a replica that has moved away is kept; default: a day
	VerifyEvery time.Duration    // how often each replica is verified; default: 30 days; below 0: never
	Now         func() time.Time // this machine's clock; default: time.Now
	Timing      raftnode.Timing
	Pprof       bool
	Embedded    bool        // the process is another program's, whose garbage collector is left alone
	Revision    string      // of the source that the program was built from, for metrics
	OnFatal     func(error) // the node must end, as when a disk failed; default: log and exit
	Logger      *slog.Logger

	Space func() (free, total uint64) // measures the data disk; default: the one under Data

	APIListen string // the HTTP API; default: none

	ConsoleHosts, APIHosts hosts.Open // under which the two answer without users; default: loopback only

	Leaf server.LeafConfig // another NATS system, whose clients the node serves; default: none

	Certificates *nodetls.Files // those of all its connections that end one day; nil: none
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
			if errors.Is(err, server.ErrOldPeer) || errors.Is(err, cluster.ErrOldRelease) {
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
		return fmt.Errorf("--disk-reserve %d: write how much must stay free, such as 1GiB, or 0 for nothing", c.DiskReserve)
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
	if err := c.APIHosts.Check(); err != nil {
		return fmt.Errorf("--api-host: %w", err)
	}
	if len(c.APIHosts) > 0 && c.APIListen == "" {
		return errors.New("--api-host is about the HTTP API; give --api-listen as well")
	}
	for flag, addr := range map[string]*string{"--client-advertise": &c.ClientAdvertise, "--cluster-advertise": &c.ClusterAdvertise, "--raft-advertise": &c.RaftAdvertise, "--websocket-advertise": &c.WebsocketAdvertise, "--leaf-advertise": &c.LeafAdvertise} {
		var err error
		if *addr, err = advertisedAs(*addr); err == nil && flag != "--raft-advertise" { // which may be of nodes on one machine
			err = checkReachable(*addr)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", flag, err)
		}
	}
	for flag, addr := range map[string]string{"--listen": c.Listen, "--cluster-listen": c.ClusterListen, "--raft-listen": c.RaftListen, "--http": c.HTTP, "--api-listen": c.APIListen, "--websocket-listen": c.Websocket, "--leaf-listen": c.LeafListen} {
		if addr == "" { // there is no such listener; the others have a default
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
