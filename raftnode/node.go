package raftnode

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/internal/base/nodetls"
	"github.com/quorate/quorate/internal/base/timing"
	"github.com/quorate/quorate/raftnode/transport"
	"github.com/quorate/quorate/raftnode/wal"
)

// Config is what a Node needs.
type Config struct {
	Identity  *Identity
	Listen    string                                // address of the Raft listener, host:port
	ClusterID func() string                         // checked in every handshake
	Resolve   func(serverID string) (string, error) // where a member's Raft listener is now
	Refusal   func(serverID string) error           // see transport.Config; may be nil
	Link      *nodetls.Link                         // how connections between members are secured; nil means plain TCP
	HasData   bool                                  // this disk belongs to a cluster, so a missing log is damage
	Timing    Timing                                // zero: DefaultTiming
	Segment   int64                                 // size of the log's files; 0: the log's default
	// Set by tests to a folder that loses writes; default: the identity's directory.
	segments  wal.Folder
	ioTimeout time.Duration                // tests shorten it; 0: the transport's default
	OnReach   func()                       // called when the result of Reach may have changed; must not block
	Gone      func(serverID string) bool   // whether the server has left the cluster permanently; may be nil
	Lost      func(serverID string) bool   // whether a recovery has declared its disk lost; may be nil
	Zone      func(serverID string) string // the server's zone, or "" if it has none; may be nil
	// Refresh, if not nil, is called before members change, to bring the servers passed to Group.Want up to date.
	Refresh func(ctx context.Context) error
	// OnFatal is called when a write or fsync fails, and must not resume normal work. The default panics.
	OnFatal func(error)
	Logger  *slog.Logger // default: discard
}

// Timing bounds how long nodes and groups wait.
//
// Nodes watch each other (see detector), so groups need not: their own timers are the safety net,
// and long, since each costs messages for every group.
type Timing struct {
	Probe time.Duration // interval between probes of a peer whose connection works
	// Silence is how long a peer may fail to answer before it counts as gone. A leader that has reached no
	// majority for this long steps down if it gets a request.
	Silence time.Duration
	// Heartbeat is how long a follower waits for its leader before it campaigns, randomly up to twice that. A
	// leader sends ten heartbeats in this time.
	Heartbeat time.Duration
	// Election is how long a candidate waits before it retries, randomly up to twice that. It must be at
	// least Heartbeat.
	Election time.Duration
	// Lease is how long a leader may get no answer from a majority of the group before it steps down. It must
	// be at most Heartbeat, and more than two tenths of Heartbeat.
	Lease time.Duration
	// Commit is the longest time until raft itself notifies followers of a commit or resends lost entries.
	// Commit notices do the former within milliseconds, and resend.go the latter within a second.
	Commit time.Duration
	// Check is the time between queries to the leaders of open, idle groups, randomly up to twice that. For
	// followers it does the job of Heartbeat and Commit. If 0, DefaultTiming's value is used.
	Check time.Duration
	// Hang is how long a write to the log may take before the disk counts as hung. Other nodes then take over
	// this node's leaderships if they can. If 0, DefaultTiming's value is used.
	Hang time.Duration
}

// DefaultTiming replaces a killed leader within half a second, and a hanging one within two seconds. It
// tolerates a stall of almost a second.
var DefaultTiming = Timing{
	Probe:     250 * time.Millisecond,
	Silence:   time.Second,
	Heartbeat: time.Hour,
	Election:  time.Hour,
	Lease:     24 * time.Minute,
	Commit:    time.Hour,
	Check:     2 * time.Minute,
	// Hang is far above the few seconds for which a busy disk, a volume snapshot or a controller reset
	// stalls, after which a leader should simply continue. It is below the 30 s after which kernels give up.
	Hang: 10 * time.Second,
}

// Node owns what the groups of this machine share.
type Node struct {
	cfg       Config
	log       wal.Log
	transport *transport.Transport
	detector  *detector
	elections *elections
	notices   *notices
	terms     *termChecks
	changes   *changes
	lags      readerLags
	logWrites *timing.Histogram

	ctx    context.Context // done when Close begins
	cancel context.CancelFunc
	wg     sync.WaitGroup // everything the node has started

	stops   atomic.Bool // the node accepts no leadership transfers, see Retire
	room    *atomic.Pointer[Room]
	owner   atomic.Pointer[func([]byte) ([]byte, error)] // see OnOwnerCall
	sleeper atomic.Pointer[Sleeper]

	verifies chan struct{} // semaphore that limits concurrent verifications, see verifiesAtOnce

	mu     sync.Mutex // guards groups and closed
	groups map[string]*Group
	closed bool
}

// Open opens the log in the identity's directory and begins to listen. No group runs yet.
func Open(cfg Config) (*Node, error) {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Timing == (Timing{}) {
		cfg.Timing = DefaultTiming
	}
	if cfg.Timing.Check == 0 {
		cfg.Timing.Check = DefaultTiming.Check
	}
	if cfg.Timing.Hang == 0 {
		cfg.Timing.Hang = DefaultTiming.Hang
	}
	if cfg.OnFatal == nil {
		cfg.OnFatal = func(err error) { panic(err) }
	}
	if cfg.Gone == nil {
		cfg.Gone = func(string) bool { return false }
	}
	logWrites, room := new(timing.Histogram), new(atomic.Pointer[Room])
	log, err := wal.OpenSegments(wal.Config{
		Path:      filepath.Join(cfg.Identity.Dir(), "raft.db"),
		NodeID:    cfg.Identity.DiskID,
		MustExist: cfg.HasData,
		Segments:  cfg.segments, SegmentSize: cfg.Segment,
		Tight:   func() bool { r := room.Load(); return r != nil && r.Tight() },
		Writes:  logWrites,
		OnFatal: cfg.OnFatal,
		Logger:  cfg.Logger,
	})
	if errors.Is(err, fs.ErrNotExist) && cfg.HasData {
		return nil, fmt.Errorf("raft.db is gone from %s: this disk has forgotten its votes and entries; "+
			"move the directory away, the node then comes back as a new member (%w)", cfg.Identity.Dir(), err)
	}
	if err != nil {
		return nil, fmt.Errorf("raft log: %w", err)
	}
	n := &Node{
		cfg: cfg, log: log, logWrites: logWrites, room: room, groups: make(map[string]*Group),
		verifies: make(chan struct{}, verifiesAtOnce),
	}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.elections, n.notices, n.terms = newElections(n), newNotices(n), newTermChecks(n)
	n.changes = newChanges(n)
	n.detector = newDetector(n, func() {
		n.elections.look()
		if cfg.OnReach != nil {
			cfg.OnReach()
		}
	})
	n.transport, err = transport.Listen(transport.Config{
		Listen:    cfg.Listen,
		ClusterID: cfg.ClusterID,
		LocalID:   cfg.Identity.ServerID(),
		Resolve:   cfg.Resolve,
		Refusal:   cfg.Refusal,
		Handler:   n.handleCall,
		Waits: func(method byte) bool {
			return method == methodReadIndex || method == methodWish || method == methodSums || method == methodReady ||
				method == methodAsleep || method == methodVerify
		}, // the handlers of these methods wait for other members or for a disk
		OnMessage: n.handleMessage,
		OnBroken:  func(string) { n.detector.probeAll() },
		Receives:  n.receives,
		OnClosed:  func(key string) { n.wake(key) },
		Link:      cfg.Link,
		Named:     ServerName,
		// A heartbeat may wait this long, to be sent together with the next probe.
		HeartbeatWait: min(cfg.Timing.Probe, cfg.Timing.Heartbeat/20),
		IOTimeout:     cfg.ioTimeout,
		Logger:        cfg.Logger,
	})
	if err != nil {
		n.cancel()
		log.Close()
		return nil, fmt.Errorf("raft listener: %w", err)
	}
	for _, run := range []func(){
		func() { n.detector.run(n.ctx) },
		func() { n.elections.run(n.ctx) },
		func() { n.notices.run() },
		func() { n.changes.run(n.ctx) },
	} {
		n.wg.Go(run) // ends when Close begins
	}
	return n, nil
}

// ServerID returns the id under which this node is a member of groups.
func (n *Node) ServerID() string { return n.cfg.Identity.ServerID() }

// Retire makes the node refuse leadership transfers, because it is about to stop. Otherwise the nodes of a
// cluster that is being stopped would pass their leaderships around.
func (n *Node) Retire() { n.stops.Store(true) }

// Addr returns the address of the Raft listener, with the port that was chosen when 0 was asked
// for.
func (n *Node) Addr() string { return n.transport.Addr().String() }

// WasClosed reports whether the node's previous run ended with Close, rather than a crash.
func (n *Node) WasClosed() bool { return n.log.WasClosed() }

// LogStats returns the shared log's counters.
func (n *Node) LogStats() wal.Stats { return n.log.Stats() }

// TransportStats returns the transport's counters since the node was opened.
func (n *Node) TransportStats() transport.Stats { return n.transport.Stats() }

// RemoveLog forgets everything the log holds of a group that is closed here. Durable on return.
func (n *Node) RemoveLog(id wal.GroupID) error { return n.log.Remove(id) }

// EachCommand calls fn with the commands that the log has of a closed group after the index, committed or not.
func (n *Node) EachCommand(id wal.GroupID, after uint64, fn func(data []byte) error) error {
	store, err := n.log.Open(id)
	if err != nil {
		return err
	}
	defer store.Close()
	first, ferr := store.FirstIndex()
	last, err := store.LastIndex()
	err = errors.Join(err, ferr)
	for index := max(first, after+1); index <= last && err == nil; index++ {
		var e raft.Log
		if err = store.GetLog(index, &e); err == nil && e.Type == raft.LogCommand {
			err = fn(e.Data)
		}
	}
	return err
}

// ScrubLog removes every byte of compacted entries and removed groups from the log's files.
func (n *Node) ScrubLog() error { return n.log.Scrub() }

// TrimLog frees as much of the log's disk space as it can without needing extra space.
func (n *Node) TrimLog() error { return n.log.Trim() }

// LogScrubCost estimates how many more bytes of the disk the log takes during ScrubLog.
func (n *Node) LogScrubCost() uint64 { return n.log.ScrubCost() }

// LogTraces reports whether any file of the log may still contain data of the group.
func (n *Node) LogTraces(id wal.GroupID) bool { return n.log.Traces(id) }

// LoggedGroups lists the groups the log has records of.
func (n *Node) LoggedGroups() ([]wal.GroupID, error) { return n.log.Groups() }

// Close ends the listener and the log. Groups must be closed before.
func (n *Node) Close() error {
	n.mu.Lock()
	n.closed = true
	open := len(n.groups)
	n.mu.Unlock()
	if open > 0 {
		return fmt.Errorf("close raft node: %d groups are open", open)
	}
	n.cancel()
	err := n.transport.Close()
	n.wg.Wait()
	if lerr := n.log.Close(); err == nil {
		err = lerr
	}
	return err
}

func (n *Node) register(g *Group) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return ErrClosed
	}
	if _, taken := n.groups[g.key]; taken {
		return fmt.Errorf("group %s is open already", g.key)
	}
	n.groups[g.key] = nil // reserved while it opens
	return nil
}

func (n *Node) opened(g *Group) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.groups[g.key] = g
}

func (n *Node) unregister(g *Group) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.groups, g.key)
}

func (n *Node) group(key string) *Group {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.groups[key]
}

// openGroups lists the groups that run.
func (n *Node) openGroups() []*Group {
	n.mu.Lock()
	defer n.mu.Unlock()
	open := make([]*Group, 0, len(n.groups))
	for _, g := range n.groups {
		if g != nil {
			open = append(open, g)
		}
	}
	return open
}

// send sends a peer a message, which may be lost.
func (n *Node) send(peer string, method byte, body []byte) {
	if err := n.transport.Send(peer, method, body); err != nil {
		n.cfg.Logger.Debug("a message to a peer is lost", "error", err)
	}
}

// Disconnect closes the connections to and from a server.
func (n *Node) Disconnect(serverID string) { n.transport.Disconnect(serverID) }
