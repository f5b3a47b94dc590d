package transport

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/quorate/quorate/internal/base/nodetls"
)

// Handler answers a peer's Call. It may be called concurrently; ctx is done when the transport
// closes.
type Handler func(ctx context.Context, from string, method byte, body []byte) ([]byte, error)

// Config is what a Transport needs.
type Config struct {
	Listen string // host:port; port 0 chooses one
	// ClusterID is checked in both directions. It is empty before the cluster is formed, and all connections
	// are refused then.
	ClusterID func() string
	LocalID   string                                // this server's id, at most 255 bytes
	Resolve   func(serverID string) (string, error) // returns a server's current address; called before each dial
	Handler   Handler                               // answers Call

	// Refusal returns why a server's connections are refused, or nil. If Refusal is nil, none are.
	Refusal func(serverID string) error

	// Waits reports whether a method's Handler waits for answers to calls of its own. Such methods get their
	// own queue and workers. If they could occupy all of the shared ones, the calls they wait for would in
	// turn wait for them. If Waits is nil, no method waits.
	Waits func(method byte) bool

	// OnMessage receives the messages that peers pass to Send: in order for one peer, concurrently for
	// several. It should not block. While it does, at most 1,024 messages of that peer are queued and the
	// rest are dropped. OnMessage owns body. If it is nil, messages are dropped.
	OnMessage func(from string, method byte, body []byte)

	// OnBroken is called when the connection for Call and Send to a server has broken. It must not block.
	OnBroken func(to string)

	// OnClosed is called when a request arrives for a group that is not open. The request is refused.
	// OnClosed may be nil, and must not block.
	OnClosed func(key string)

	// Receives is called before a snapshot of the given size is accepted. If it returns an error, the
	// snapshot is refused and will be sent again. done is called when the snapshot has been installed or has
	// failed. If Receives is nil, all snapshots are accepted.
	Receives func(key string, bytes int64) (done func(), err error)

	// HeartbeatWait is how long a heartbeat or its answer may be delayed, so that it can share a write with
	// another message. If it is 0, they are sent at once.
	HeartbeatWait time.Duration

	Link *nodetls.Link // how connections between servers are secured; nil means plain TCP
	// Named returns a server's name in certificates. If it is nil, the server's id is used.
	Named       func(serverID string) string
	DialTimeout time.Duration // including the handshake; default 2 s

	// IOTimeout limits one request of a group and its answer. A request of more than 8 MiB gets another
	// IOTimeout for each 8 MiB. A connection is closed if the peer owes an answer and sends nothing for this
	// long. Default 3 s.
	IOTimeout time.Duration

	SnapshotRate int // bytes a second of all outgoing snapshots together, while entries are sent too; default 64 MiB
	SnapshotsOut int // concurrent outgoing snapshots; others wait up to an IOTimeout; default 2
	SnapshotsIn  int // concurrent incoming snapshots; others are refused and retried; default 4

	Logger *slog.Logger
}

// Transport is one node's end of all connections. Its methods may be called concurrently.
type Transport struct {
	cfg      Config
	listener net.Listener
	ctx      context.Context // done when Close begins
	cancel   context.CancelFunc
	wg       sync.WaitGroup // tracks all goroutines except those of groups

	counts    counters
	strangers atomic.Uint64
	inbound   atomic.Int64 // bytes in all inboxes
	calls     callBox
	waits     callBox       // calls whose handler waits for other calls; see Config.Waits
	own       *inbox[note]  // messages that this node sends to itself
	limit     *rate.Limiter // of outgoing snapshots, in bytes
	outgoing  chan struct{} // semaphore that limits concurrent outgoing snapshots
	incoming  chan struct{}

	mu       sync.RWMutex // guards what follows
	groups   map[string]*Group
	links    map[linkKey]*link
	accepted map[acceptedKey]*accepted
	closed   bool
}

type linkKey struct {
	to   string
	kind byte
}

type acceptedKey struct {
	from string
	kind byte
}

type accepted struct {
	conn net.Conn
	out  *outbox
}

// lastWords is how long Close waits for raft's pending answers to be written. A lost answer costs the peer a
// retry. With hashicorp/raft 1.8.0 it can cost more: a leader that missed the answer may name a previous
// entry that the follower has compacted, and then sends it snapshots forever.
const lastWords = 500 * time.Millisecond

// ErrClosed means that the transport or the group's part of it is closed.
var ErrClosed = errors.New("transport is closed")

// errStopped means that the caller stopped waiting.
var errStopped = errors.New("given up")

// Listen begins to accept connections.
func Listen(cfg Config) (*Transport, error) {
	if cfg.DialTimeout == 0 {
		cfg.DialTimeout = 2 * time.Second
	}
	if cfg.IOTimeout == 0 {
		cfg.IOTimeout = 3 * time.Second
	}
	if cfg.SnapshotRate == 0 {
		cfg.SnapshotRate = 64 << 20
	}
	if cfg.SnapshotsOut == 0 {
		cfg.SnapshotsOut = 2
	}
	if cfg.SnapshotsIn == 0 {
		cfg.SnapshotsIn = 4
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Named == nil {
		cfg.Named = func(id string) string { return id }
	}
	if cfg.SnapshotRate < 0 || cfg.SnapshotsOut < 0 || cfg.SnapshotsIn < 0 || cfg.DialTimeout < 0 || cfg.IOTimeout < 0 {
		return nil, errors.New("transport: a rate, bound or timeout is negative")
	}
	l, err := (&net.ListenConfig{KeepAliveConfig: keepAlive}).Listen(context.Background(), "tcp", cfg.Listen)
	if err != nil {
		return nil, err
	}
	t := &Transport{
		cfg: cfg, listener: l,
		limit:    rate.NewLimiter(rate.Limit(cfg.SnapshotRate), snapshotPiece(cfg.SnapshotRate, cfg.IOTimeout)),
		outgoing: make(chan struct{}, cfg.SnapshotsOut), incoming: make(chan struct{}, cfg.SnapshotsIn),
		groups: make(map[string]*Group), links: make(map[linkKey]*link), accepted: make(map[acceptedKey]*accepted),
	}
	t.calls, t.waits = t.newCalls(callLane, maxCalls), t.newCalls(waitLane, maxCallsWaiting)
	t.own = t.newNotes()
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.spawn(t.accept) // ends when the listener is closed
	return t, nil
}

// spawn runs f in a goroutine that Close waits for. It returns false if the transport is closed.
func (t *Transport) spawn(f func()) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if t.closed {
		return false
	}
	t.wg.Go(f) // each caller documents when it ends
	return true
}

// Addr returns where the transport listens.
func (t *Transport) Addr() net.Addr { return t.listener.Addr() }

// Stats are a transport's counters since it was opened. Frames/Writes tells how well frames share
// writes.
type Stats struct {
	Connections int64 // currently open, incoming and outgoing
	Snapshots   int64 // currently in progress, incoming and outgoing

	Frames   uint64 // frames written, excluding snapshots
	Writes   uint64 // writes that carried those frames
	BytesOut uint64
	FramesIn uint64 // messages read
	BytesIn  uint64
	Dropped  uint64 // outgoing and incoming messages dropped because a queue was full
	Broken   uint64 // connections this node dialled that ended before Close
	Inbound  int64  // bytes that wait for raft or a handler now

	Strangers uint64 // connections that did not speak the protocol or lacked the required certificate
}

// Stats returns the counters. It is cheap.
func (t *Transport) Stats() Stats {
	c := &t.counts
	return Stats{
		Connections: c.connections.Load(), Snapshots: c.snapshots.Load(), Frames: c.frames.Load(),
		Writes: c.writes.Load(), BytesOut: c.bytesOut.Load(), FramesIn: c.framesIn.Load(), BytesIn: c.bytesIn.Load(),
		Dropped: c.dropped.Load(), Broken: c.broken.Load(), Inbound: t.inbound.Load(),
		Strangers: t.strangers.Load(),
	}
}

// Group returns raft's transport for the group with the key, 1 to 255 bytes that do not begin with
// 0. The address of a server is its id. Closing it, which raft does when it shuts down, frees the
// key.
func (t *Transport) Group(key string) (*Group, error) { return t.InspectedGroup(key, nil) }

// InspectedGroup is like Group, but passes peers' requests to inspect before raft sees them.
func (t *Transport) InspectedGroup(key string, inspect Inspect) (*Group, error) {
	if len(key) == 0 || len(key) > 255 || key[0] == 0 {
		return nil, fmt.Errorf("%q cannot be a group's key", key)
	}
	g := newGroup(t, key)
	g.inspect = inspect
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return nil, ErrClosed
	}
	if t.groups[key] != nil {
		return nil, fmt.Errorf("group %s is open already", key)
	}
	t.groups[key] = g
	return g, nil
}

func (t *Transport) group(key []byte) *Group {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.groups[string(key)]
}

func (t *Transport) link(to string, kind byte) *link {
	key := linkKey{to, kind}
	t.mu.RLock()
	l := t.links[key]
	t.mu.RUnlock()
	if l != nil {
		return l
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	l = t.links[key]
	if l == nil {
		l = &link{transport: t, to: to, kind: kind}
		t.links[key] = l
	}
	return l
}

// Close ends all connections and waits for every goroutine it started. Groups should be closed
// before, by their raft's shutdown; Close closes those that are not.
func (t *Transport) Close() error {
	t.mu.Lock()
	if t.closed {
		t.mu.Unlock()
		return nil
	}
	t.closed = true
	groups := make([]*Group, 0, len(t.groups))
	for _, g := range t.groups {
		groups = append(groups, g)
	}
	outs := make([]*outbox, 0, len(t.accepted))
	for _, a := range t.accepted {
		outs = append(outs, a.out)
	}
	t.mu.Unlock()
	patience := time.NewTimer(lastWords)
	defer patience.Stop()
	for _, out := range outs {
		select {
		case <-out.drained():
		case <-patience.C:
			patience.Reset(0)
		}
	}
	t.cancel() // connections end with it
	err := t.listener.Close()
	t.calls.close()
	t.waits.close()
	t.own.close()
	for _, g := range groups {
		g.Close()
	}
	t.wg.Wait()
	return err
}
