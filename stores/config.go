package stores

import (
	"context"
	"log/slog"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/delivery"
	"github.com/quorate/quorate/stores/replica"
)

// Config is what a Manager needs.
type Config struct {
	Node *raftnode.Node
	Dir  string // the node's data directory; stores live in stores/, what was dropped in removed/
	// OnLeadership is told of every change of a store's leadership, in order for each store.
	OnLeadership func(*Store, raftnode.Leadership)
	// OnCommitted is given the events appended while this node leads, in position order for each
	// store.
	OnCommitted func(*Store, []api.Event)
	// AwaitTurn returns when events of the term cannot overtake those that the last leader publishes;
	// nil: at once.
	AwaitTurn func(s *Store, term uint64)
	// Listens reports whether OnCommitted has a use for the stream's events at the moment; nil:
	// always. It must not block.
	Listens func(s *Store, stream string) bool
	// Push publishes events of subscriptions that have a deliver_subject; nil: they are only
	// fetched.
	Push          delivery.Pusher
	OnClosing     func(s *Store, dropped bool)    // the store is about to be closed, because it was dropped or for another reason
	OnFatal       func(error)                     // a failed write or fsync
	CheckUpgraded func(feature string) *api.Error // see replica.Host
	// Peers returns the server ids of all nodes, which may lead what this one asks about; nil: those
	// of the spec.
	Peers func() []string
	// OnArrived is told of a replica that was open already, and takes part from now on: it was being
	// copied to this node, or dozed. Its leaderships are told from then on.
	OnArrived func(*Store)
	// SleepAfter is how long a store is unused before it sleeps; 0: see sleepPolicy, below 0: none
	// does.
	SleepAfter time.Duration
	// VerifyEvery is how often the patrol verifies each replica; 0: the constant, below 0: never.
	VerifyEvery time.Duration
	// KeepMoved is how long a replica that has moved away is kept; 0: scrub.KeepMoved. It also stays
	// until Whole reports that all replicas of its store are up, and Verify has found them sound. If
	// either is nil, it stays for ever.
	KeepMoved time.Duration
	Whole     func(store string) bool
	Verify    func(ctx context.Context, store string) []api.VerifiedReplica
	// Will returns how much this node should want to lead a store when it wakes; nil: as any other.
	Will func(store string) raftnode.Will
	// Withdraw is called before a store that this node leads falls asleep. With an error it does not.
	// undo is called in any case, after the replica was closed or has stayed awake.
	Withdraw func(*Store) (undo func(), err error)
	// Reserve is how many bytes of the data disk are to stay free; 0: by the disk's size, below 0:
	// none.
	Reserve int64
	// OutOfRoom reports whether a store's leader has been told that no majority of its voters has room;
	// nil: never.
	OutOfRoom func(voters []string) bool
	// Disk returns what another node says of its data disk; nil: all have room.
	Disk  func(serverID string) replica.Disk
	Space func() (free, total uint64) // measures the data disk; default: the one under Dir
	Now   func() time.Time            // default: time.Now
	// Clock returns what the slowest clock shows, of this node's and of those of the servers with the
	// ids: events are too old by that. Default: Now.
	Clock func(members []string) time.Time
	// Stamp returns the time that events get. Default: Now.
	Stamp  func() time.Time
	Logger *slog.Logger

	maintainEvery time.Duration // for tests; 0: the constant
}

func (c *Config) setDefaults() {
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.VerifyEvery == 0 {
		c.VerifyEvery = VerifyEvery
	}
	if c.Stamp == nil {
		c.Stamp = c.Now
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if dir := c.Dir; c.Space == nil {
		c.Space = func() (free, total uint64) { return disk.Space(dir) }
	}
}

// host returns what the node's replicas share.
func (c *Config) host() *replica.Host {
	h := replica.NewHost(c.Node, c.Space, c.Reserve)
	h.OnFatal, h.Logger, h.CheckUpgraded, h.Disk = c.OnFatal, c.Logger, c.CheckUpgraded, c.Disk
	h.Now, h.Clock, h.Stamp = c.Now, c.Clock, c.Stamp
	return h
}

// maySleep reports whether a store can sleep at all, if only because a node is short of files.
func (c *Config) maySleep() bool { return c.SleepAfter >= 0 }
