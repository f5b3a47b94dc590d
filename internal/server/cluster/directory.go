package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/raftnode"
)

// Config is what a Directory needs.
type Config struct {
	Dir      string // the node's data directory; cluster.json lies there
	Name     string
	ServerID string
	Zone     string // a name, NoZone, or empty: the one that the roster has
	Raft     string // address at which other nodes reach this node's Raft listener
	Prefix   string // of the subjects that the node answers
	Admins   string // the AdminsMark of the keys that the node was started with
	Expect   int    // how many nodes form the cluster; 1 or more
	// Holds returns how many replicas of stores this node has, and how many are on their way to it;
	// nil: none.
	Holds func() (replicas, copying int)
	// Patrol returns this node's oldest verification, and how often it verifies a replica; it may be nil.
	Patrol func() (oldest time.Time, every time.Duration)
	// Lags returns what Hello.Lags says; nil: nothing.
	Lags func() map[string]time.Duration
	// Log returns where the log of this disk is: the numbers of the segment that is written, and of the
	// next batch. nil: it is not known, and nobody can tell whether the disk has gone back in time.
	Log func() (segment, batch uint64)
	// Disk returns what the hello says in Short, NoRoom and Used; nil: there is room.
	Disk   func() (short *ShortDisk, noRoom string, used float64)
	Now    func() time.Time
	Logger *slog.Logger
	// OnFatal is told that this process must end: it has taken part with another node's disk.
	OnFatal func(error)
	// Reach says what is known of a member's Raft port; nil: nothing. Look is called when it may
	// have changed.
	Reach func(serverID string) raftnode.Reach
	// Guarded reports whether clients of this node need a user; nil: they never do. OnGuarded is
	// told that those of another node of the cluster do, or of one that this node waits to be let in
	// by.
	Guarded   func() bool
	OnGuarded func()
	// OnMember is told when another member comes or goes, in order. It must not block.
	OnMember func(Change)
	// OnHeard is told of a server whose hellos begin to come, or name another address: Resolve has
	// something new. It must not block.
	OnHeard func(serverID string)
	// OnRefused is called for each hello of a node that is too old; first is set once for each of its
	// processes. It must not block.
	OnRefused func(serverID string, why error, first bool)
}

const clusterFile = "cluster.json"

// clusterState is the content of cluster.json.
type clusterState struct {
	Format int   `json:"format"`
	State  State `json:"state"`
	Plan   Plan  `json:"plan"`
	Joined bool  `json:"joined,omitempty"` // the disk came later, and is not in the plan
}

// Directory is this node's view of the cluster.
type Directory struct {
	cfg   Config
	peers Peers
	stop  context.CancelFunc
	done  chan struct{} // closed when run has ended

	trouble atomic.Pointer[trouble]           // nil until look is called
	sent    atomic.Pointer[configsvc.DiskUse] // what the last hello has said of the data disk
	news    chan struct{}                     // has room for one; filled by Announce
	reached chan struct{}                     // has room for one; filled by Look
	telling sync.Mutex                        // held while OnMember is told, so that changes are told in order
	keeping sync.Mutex                        // held while pastFile is written
	looked  time.Time                         // when recoveredLocked was first called; guarded by mu

	mu     sync.Mutex // guards what follows
	disk   clusterState
	roster configsvc.Roster // the newest that is known; epoch 0: those of the plan
	seen   map[string]seen  // by server id, others only
	wait   string           // why formation waits
	formed chan struct{}    // closed once this disk belongs to a cluster
	past   past
}

type seen struct {
	hello Hello
	at    time.Time
	up    bool // its hellos come
	left  bool // it has said goodbye
	told  told
	ahead []time.Duration // see compared

	refusal error // why the node is too old; it is not up then
}

// Load reads what the disk knows of its cluster. Start begins to speak with the others.
func Load(cfg Config) (*Directory, error) {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	d := &Directory{cfg: cfg, seen: make(map[string]seen), formed: make(chan struct{}), news: make(chan struct{}, 1), reached: make(chan struct{}, 1), disk: clusterState{Format: 1, State: Blank}}
	d.sent.Store(new(configsvc.DiskUse))
	path := filepath.Join(cfg.Dir, clusterFile)
	raw, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		d.loadPast()
		return d, nil
	}
	if err == nil {
		err = json.Unmarshal(raw, &d.disk)
	}
	if err != nil || d.disk.Format != 1 || d.disk.State != Prepared && d.disk.State != Formed {
		return nil, fmt.Errorf("%s is damaged (format %d, state %q, %v): restore it from another member's copy", path, d.disk.Format, d.disk.State, err)
	}
	if want := planOf(d.disk.Plan.Members); !d.disk.Plan.equal(want) {
		return nil, fmt.Errorf("%s is damaged: cluster %s of %v, whose id is %s: restore it from another member's copy", path, d.disk.Plan.Cluster, d.disk.Plan.Members, want.Cluster)
	}
	if slices.Contains(d.disk.Plan.Members, cfg.ServerID) == d.disk.Joined {
		return nil, fmt.Errorf("%s lists %v, not this disk %s: the file is another node's", path, d.disk.Plan.Members, cfg.ServerID)
	}
	if d.disk.State == Formed {
		close(d.formed)
	}
	d.loadPast()
	return d, nil
}

// SetRaft says at which address the Raft listener is reached, when it was not known at Load.
func (d *Directory) SetRaft(addr string) { d.cfg.Raft = addr }

// SetExpect says how many nodes form the cluster, when it was not known at Load.
func (d *Directory) SetExpect(nodes int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.cfg.Expect = nodes
}

// decide carries out formation's next step, if there is one.
func (d *Directory) decide() {
	if d.IsFormed() {
		return
	}
	d.mu.Lock()
	var others []Hello
	for _, s := range d.seen {
		if s.up {
			others = append(others, s.hello)
		}
	}
	d.mu.Unlock()
	st := next(d.hello(), others)
	if st.wait != "" {
		d.mu.Lock()
		if d.wait != st.wait {
			d.wait = st.wait
			d.cfg.Logger.Info("cluster is not formed yet", "node", d.cfg.Name, "reason", st.wait)
		}
		d.mu.Unlock()
		return
	}
	to := clusterState{Format: 1, State: st.state, Plan: st.plan, Joined: !slices.Contains(st.plan.Members, d.cfg.ServerID)}
	if err := disk.WriteJSON(filepath.Join(d.cfg.Dir, clusterFile), to); err != nil {
		d.cfg.Logger.Error("formation cannot be written down", "error", err)
		return
	}
	d.mu.Lock()
	d.disk, d.wait = to, ""
	if st.roster != nil {
		d.adoptLocked(*st.roster)
	}
	d.mu.Unlock()
	if st.state == Formed {
		d.cfg.Logger.Info("cluster is formed", "cluster", st.plan.Cluster, "members", st.plan.Members)
		close(d.formed)
	}
}

// IsFormed reports whether this disk belongs to a cluster.
func (d *Directory) IsFormed() bool {
	select {
	case <-d.formed:
		return true
	default:
		return false
	}
}

// WaitFormed returns once this disk belongs to a cluster, or ctx's error with the reason why it
// does not.
func (d *Directory) WaitFormed(ctx context.Context) error {
	select {
	case <-d.formed:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("cluster is not formed: %s: %w", d.Reason(), ctx.Err())
	}
}

// Reason says why formation waits; empty when it does not.
func (d *Directory) Reason() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.wait
}

// ClusterID returns the cluster's id; empty before it is formed.
func (d *Directory) ClusterID() string {
	if !d.IsFormed() {
		return ""
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.disk.Plan.Cluster
}

// Members returns the server ids of the cluster's members, sorted, without those whose disks were
// declared lost.
func (d *Directory) Members() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.disk.Plan.Recovery.left(d.membersLocked())
}

// Resolve returns the address at which a server's Raft listener was last said to be.
func (d *Directory) Resolve(serverID string) (string, error) {
	if serverID == d.cfg.ServerID {
		return d.cfg.Raft, nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	s, ok := d.seen[serverID]
	if !ok {
		return "", fmt.Errorf("%s has not been heard on the routes yet", serverID)
	}
	return s.hello.Raft, s.refusal
}

// Silent returns the server ids of members that have been heard, and whose hellos do not come now.
func (d *Directory) Silent() (ids []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, id := range d.membersLocked() {
		if s, ok := d.seen[id]; ok && !s.up && !s.left {
			ids = append(ids, id)
		}
	}
	return ids
}
