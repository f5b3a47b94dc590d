package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/server/node"
)

// drainTime bounds how long a stopping node waits for hand-overs and requests.
const drainTime = 24 * time.Second

type logFlags struct {
	LogLevel  string `help:"debug, info, warn or error." enum:"debug,info,warn,error" default:"info"`
	LogFormat string `help:"text or json." enum:"text,json" default:"text"`
}

func (f *logFlags) logger(e *env) *slog.Logger {
	var level slog.Level
	level.UnmarshalText([]byte(f.LogLevel)) // cannot fail: the enum allows only valid levels
	opts := &slog.HandlerOptions{Level: level}
	if f.LogFormat == "json" {
		opts.ReplaceAttr = func(groups []string, a slog.Attr) slog.Attr {
			// Use the API's time format, which sorts as text.
			if len(groups) == 0 && a.Key == slog.TimeKey && a.Value.Kind() == slog.KindTime {
				a.Value = slog.StringValue(api.FormatTime(a.Value.Time()))
			}
			return a
		}
		return slog.New(slog.NewJSONHandler(e.stderr, opts))
	}
	return slog.New(slog.NewTextHandler(e.stderr, opts))
}

type serverCmd struct {
	Name          string   `type:"name" help:"The node's name; unique in the cluster, and the same at every start." default:"n1"`
	Zone          string   `type:"name" help:"The rack, room or availability zone that the node is in. A zone gets as few replicas of a store as possible; see docs/operations/zones.md. Default: the zone that the node was in, or else a zone of its own. --zone=- takes it out of its zone." placeholder:"NAME"`
	Data          string   `help:"Directory for everything the node keeps." default:"data" placeholder:"DIR"`
	Listen        string   `help:"Where NATS clients connect." default:"127.0.0.1:4222" placeholder:"HOST:PORT"`
	ClusterListen string   `help:"Where other nodes connect their NATS routes." default:"127.0.0.1:6222" placeholder:"HOST:PORT"`
	RaftListen    string   `help:"Where other nodes connect for Raft." default:"127.0.0.1:7222" placeholder:"HOST:PORT"`
	RaftAdvertise string   `help:"Where other nodes reach --raft-listen, if elsewhere." placeholder:"HOST[:PORT]"`
	HTTP          string   `name:"http" help:"Where the console, /healthz, /readyz and /metrics are served; empty or none turns them off." default:"127.0.0.1:8222" emptyisvalue:"" placeholder:"HOST:PORT"`
	ConsoleHost   []string `type:"name" help:"Without users, the console serves only this machine. This also serves it under the host name, which shows every event to anyone who can reach --http. Repeat for more." placeholder:"HOST"`
	TraceURL      string   `name:"trace-url" help:"The console links an event to its trace at this address, as https://traces.example/trace/{trace_id}." placeholder:"URL"`
	Join          []string `port:"6222" help:"--cluster-listen of another node; repeat for more, or separate them by commas." placeholder:"HOST:PORT"`
	Expect        int      `help:"How many nodes form the cluster; ignored once it is formed. Default: 1; with --join, the node waits for quorate cluster add." placeholder:"N"`
	ClusterName   string   `type:"name" help:"Nodes of another cluster name are refused." default:"quorate"`
	Prefix        string   `type:"name" aliases:"subject-prefix" help:"What all subjects begin with." default:"es"`
	InboxPrefix   []string `type:"name" help:"Prefix that reply subjects may begin with, beyond _INBOX.; repeat for more, or separate them by commas." placeholder:"PREFIX"`
	Admin         []string `type:"name" help:"Public key of a cluster admin, as printed by quorate auth init; repeat for more. A cluster that is formed with one requires users." placeholder:"KEY" protects:""`
	Insecure      bool     `help:"Do not warn that clients on other machines need no user."`
	Pprof         bool     `help:"Serve /debug/pprof/ on --http."`
	movedFlags
	apiFlags
	advertiseFlags
	tlsFlags
	leafFlags
	diskFlags
	sleepFlags
	patrolFlags
	logFlags
}

type apiFlags struct {
	APIListen string   `name:"api-listen" help:"Where the HTTP API listens; see docs/guides/http.md. Default: it is off." placeholder:"HOST:PORT"`
	APIHost   []string `name:"api-host" type:"name" help:"Without users, the HTTP API serves only this machine. Under this host name, anyone who reaches it may do everything. Repeat for more." placeholder:"HOST"`
}

type diskFlags struct {
	DiskReserve *int64 `type:"size" help:"Refuse appends when less than this is free on the data disk; 0: no reserve. Default: 512MiB, or a fifth of a small disk." placeholder:"SIZE"`
}

// reserve returns the value for node.Config.DiskReserve.
func (f *diskFlags) reserve() int64 {
	switch {
	case f.DiskReserve == nil:
		return 0
	case *f.DiskReserve == 0:
		return -1
	}
	return *f.DiskReserve
}

type sleepFlags struct {
	SleepAfter *time.Duration `help:"Close a store that has been unused for this long, until a request wakes it; 0: never. Default: never with up to 500 stores, otherwise 5m, or 10s while a node has more than 1,000 awake." placeholder:"TIME"`
}

// sleepAfter returns the value for node.Config.SleepAfter.
func (f *sleepFlags) sleepAfter() time.Duration {
	if f.SleepAfter == nil {
		return 0
	}
	return cmp.Or(*f.SleepAfter, -1)
}

type movedFlags struct {
	KeepMoved time.Duration `help:"How long a replica that has moved to another node stays in removed/; 0: until the disk is short." default:"24h" placeholder:"TIME"`
}

// keepMoved returns the value for node.Config.KeepMoved.
func (f *movedFlags) keepMoved() time.Duration {
	const never = 100 * 365 * 24 * time.Hour
	return max(cmp.Or(f.KeepMoved, never), time.Second)
}

type patrolFlags struct {
	VerifyEvery time.Duration `help:"How often each replica is read in the background, compared with the others, and repaired if it is damaged; 0: never." default:"30d" placeholder:"TIME"`
}

func (f *patrolFlags) Validate() error {
	if f.VerifyEvery < 0 {
		return errors.New("--verify-every is negative; give a time such as 7d, or 0 for no patrol")
	}
	return nil
}

// verifyEvery returns the value for node.Config.VerifyEvery.
func (f *patrolFlags) verifyEvery() time.Duration { return cmp.Or(f.VerifyEvery, -1) }

// advertiseFlags give the public addresses of listeners that are behind port mapping, a proxy or NAT.
type advertiseFlags struct {
	ClientAdvertise  string `help:"Where clients reach --listen, if elsewhere. They use it to reconnect when their node dies." placeholder:"HOST[:PORT]"`
	ClusterAdvertise string `help:"Where other nodes reach --cluster-listen, if elsewhere." placeholder:"HOST[:PORT]"`
}

func (c *serverCmd) config(log *slog.Logger) node.Config {
	return node.Config{
		Revision: revision(), Name: c.Name, Zone: c.Zone, KeepMoved: c.keepMoved(), Data: c.Data, Listen: c.Listen,
		ClusterListen: c.ClusterListen, RaftListen: c.RaftListen, RaftAdvertise: c.RaftAdvertise, HTTP: c.HTTP,
		TraceURL:     c.TraceURL,
		ConsoleHosts: c.ConsoleHost, APIListen: c.APIListen, APIHosts: c.APIHost, Join: c.Join, Expect: c.Expect,
		ClusterName: c.ClusterName, Prefix: c.Prefix, Inboxes: c.InboxPrefix, Pprof: c.Pprof, Logger: log,
		Admins: c.Admin, Insecure: c.Insecure, DiskReserve: c.reserve(), SleepAfter: c.sleepAfter(),
		VerifyEvery: c.verifyEvery(), ClientAdvertise: c.ClientAdvertise, ClusterAdvertise: c.ClusterAdvertise,
	}
}

// Run serves until the process receives a stop signal. Then it drains: leaderships go to other nodes,
// requests are finished, and the exit code is 0.
func (c *serverCmd) Run(e *env) error {
	abortOnCrash()
	if c.KeepMoved < 0 {
		return usagef("--keep-moved is negative; give a time such as 1h, or 0 to keep replicas until the disk is short")
	}
	log := c.logger(e)
	cfg := c.config(log)
	for _, key := range c.Admin {
		if err := checkAdminKey(key); err != nil {
			return err
		}
	}
	if err := c.apply(&cfg, log); err != nil {
		return err
	}
	if err := e.ignored.refuseUnprotected(&cfg); err != nil {
		return err
	}
	e.ignored.warn(log)
	warnOfVariables(&cfg, log)
	c.leafFlags.set(&cfg)
	cfg.Certificates.InUse() // logs expiring certificates, even if one keeps the cluster from forming
	outliveReaders()
	go e.renewOnHangup(cfg.Certificates, log) // ends with the command
	n, err := node.Start(e.ctx, cfg)
	if err != nil {
		if e.ctx.Err() != nil {
			log.Info("stopped before the cluster was formed")
			return nil
		}
		if _, ok := errors.AsType[node.ConfigError](err); ok {
			return usageError{err}
		}
		return c.explainListen(err)
	}
	<-e.ctx.Done()
	log.Info("stopping: leaderships are handed over, requests are finished", "node", c.Name)
	ctx, cancel := context.WithTimeout(context.Background(), drainTime)
	defer cancel()
	if err := n.Stop(ctx); err != nil {
		return fmt.Errorf("stop: %w", err)
	}
	log.Info("stopped", "node", c.Name)
	return nil
}

// leafFlags connect the node to an existing NATS system as a leaf node, so that the system's clients can use
// the cluster without connecting to it.
type leafFlags struct {
	LeafRemote     []string `help:"The leaf node address of your NATS system, whose clients can then use this cluster. Repeat for its other servers. See docs/operations/hub.md" placeholder:"URL"`
	LeafCreds      []string `help:"Credentials of a user of that system; repeat for other accounts." type:"existingfile" placeholder:"FILE" protects:""`
	LeafUser       []string `help:"The user of this cluster whose rights that system's clients get; one for each --leaf-creds." type:"name" placeholder:"NAME" protects:""`
	LeafCA         string   `name:"leaf-ca" help:"The authority that signed the certificate of that system, in PEM, if this machine does not trust it." placeholder:"FILE" protects:""`
	LeafListen     string   `help:"Where users' NATS servers connect as leaf nodes, with the user's credentials. Default: off." placeholder:"HOST:PORT"`
	LeafAdvertise  string   `help:"Where those servers reach --leaf-listen, if elsewhere. They use it to reconnect when their node dies." placeholder:"HOST[:PORT]"`
	LeafMaxPayload int      `help:"max_payload of that system's servers. Default: 1MiB, as in NATS." type:"size" placeholder:"SIZE"`
}

func (f *leafFlags) set(cfg *node.Config) {
	cfg.LeafListen, cfg.LeafAdvertise = f.LeafListen, f.LeafAdvertise
	l := &cfg.Leaf
	l.Remotes, l.Creds, l.Users, l.CA, l.MaxPayload = f.LeafRemote, f.LeafCreds, f.LeafUser, f.LeafCA, f.LeafMaxPayload
	if f.LeafCA != "" && cfg.Certificates != nil {
		cfg.Certificates.Authorities(f.LeafCA) // to watch its expiry; errors are reported when it is used
	}
}
