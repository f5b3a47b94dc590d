package stores

import (
	"context"
	"log/slog"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/internal/schema"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/delivery"
	"github.com/quorate/quorate/stores/replica"
)

// Config is what a Manager needs.
type Config struct {
	Node *raftnode.Node
	Dir  string // the node's data directory; replicas are in stores/, dropped ones in removed/
	// OnLeadership is called for every change of a store's leadership, in order for each store.
	OnLeadership func(*Store, raftnode.Leadership)
	// OnCommitted is given the events appended while this node leads, in position order for each
	// store.
	OnCommitted func(*Store, []api.Event)
	// AwaitTurn blocks until events of the term cannot overtake those that the previous leader is still
	// publishing. If it is nil, events are published without waiting.
	AwaitTurn func(s *Store, term uint64)
	// Listens reports whether OnCommitted currently needs the stream's events. It must not block. If it is
	// nil, all events are needed.
	Listens func(s *Store, stream string) bool
	// Push publishes the events of subscriptions that have a deliver_subject. If it is nil, events can only
	// be fetched.
	Push          delivery.Pusher
	OnClosing     func(s *Store, dropped bool)    // called before a store is closed, for any reason
	OnFatal       func(error)                     // called after a failed write or fsync
	CheckUpgraded func(feature string) *api.Error // see replica.Host
	Schemas       *schema.Registry                // if it is nil, no store has a schema
	Recoveries    func() int                      // see delivery.New
	// FreeDescriptors returns how many file descriptors the node's connections leave to the replicas. It must not
	// block. If it is nil, they take none.
	FreeDescriptors func() int
	// Peers returns the server ids of all nodes, since any of them may lead a store that this node asks
	// about. If it is nil, only the servers in the store's spec are asked.
	Peers func() []string
	// OnArrived is called when an open replica that was joining or read-only becomes awake. From then on
	// OnLeadership is called for the replica.
	OnArrived func(*Store)
	// SleepAfter is how long a store must be unused before it sleeps. If it is 0, sleepPolicy decides. If it
	// is negative, no store sleeps.
	SleepAfter time.Duration
	// VerifyEvery is how often each replica is verified in the background. 0 selects the constant
	// VerifyEvery, and a negative value turns this off.
	VerifyEvery time.Duration
	// KeepMoved is how long a replica that has moved away is kept; 0 selects scrub.KeepMoved. The replica
	// also stays until Whole reports that all replicas of its store are up, and Verify has found them sound.
	// If either function is nil, the replica is never deleted.
	KeepMoved time.Duration
	Whole     func(store string) bool
	Verify    func(ctx context.Context, store string) []api.VerifiedReplica
	// Will returns how willing this node is to lead a store when the store wakes. If it is nil, the node has
	// no preference.
	Will func(store string) raftnode.Will
	// Withdraw is called before a store that this node leads falls asleep. If it returns an error, the store
	// stays awake. undo is always called, after the replica has been closed or has stayed awake.
	Withdraw func(*Store) (undo func(), err error)
	// Reserve is how many bytes of the data disk must stay free. 0 derives the reserve from the disk's size,
	// and a negative value means no reserve.
	Reserve int64
	// OutOfRoom reports whether, as far as a store's leader knows, no majority of the voters has disk space.
	// If it is nil, the answer is always false.
	OutOfRoom func(voters []string) bool
	// Disk returns what another node reports about its data disk. If it is nil, all nodes are assumed to have
	// room.
	Disk  func(serverID string) replica.Disk
	Space func() (free, total uint64) // measures the data disk; default: the one under Dir
	Now   func() time.Time            // default: time.Now
	// Clock returns the time on the slowest clock among this node and the given servers. Events expire by
	// that time. Default: Now.
	Clock func(members []string) time.Time
	// Stamp returns the timestamp for new events. Default: Now.
	Stamp  func() time.Time
	Logger *slog.Logger

	maintainEvery time.Duration // for tests; 0 selects the constant
}

func (c *Config) setDefaults() {
	if c.FreeDescriptors == nil {
		c.FreeDescriptors = func() int { return mostFiles }
	}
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
	if c.Schemas != nil {
		h.Schemas = c.Schemas
	}
	return h
}

// maySleep reports whether stores may sleep at all, even if only when the node is short of file descriptors.
func (c *Config) maySleep() bool { return c.SleepAfter >= 0 }
