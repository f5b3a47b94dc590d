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
	Dir      string // the node's data directory, which has cluster.json
	Name     string
	ServerID string
	Zone     string // a name, NoZone, or empty to keep the zone in the roster
	Raft     string // address at which other nodes reach this node's Raft listener
	Prefix   string // the prefix of the subjects on which the node answers
	Admins   string // the AdminsMark of the keys that the node was started with
	Expect   int    // how many nodes form the cluster; 1 or more
	// Holds returns how many replicas this node has, and how many are being copied to it. It may be nil.
	Holds func() (replicas, copying int)
	// Patrol returns the time of this node's least recent replica verification, and how often it verifies
	// each replica. It may be nil.
	Patrol func() (oldest time.Time, every time.Duration)
	// Lags returns the value for Hello.Lags. It may be nil.
	Lags func() map[string]time.Duration
	// Log returns the end of this disk's log: the numbers of the current segment and of the next batch. If it
	// is nil, a disk that has gone back in time cannot be detected.
	Log func() (segment, batch uint64)
	// Disk returns the values for Hello.Short, Hello.NoRoom and Hello.Used. If it is nil, the disk has room.
	Disk   func() (short *ShortDisk, noRoom string, used float64)
	Now    func() time.Time
	Logger *slog.Logger
	// OnFatal is called when this process must exit: it has taken part in the cluster with a copy of a
	// running node's disk, or a member's release is too old.
	OnFatal func(error)
	// Reach returns what is known about a member's Raft port. It may be nil. Call Look when the result may
	// have changed.
	Reach func(serverID string) raftnode.Reach
	// Guarded reports whether this node requires clients to log in as a user; if it is nil, the node never
	// does. OnGuarded is called when another node requires that: a member of this cluster, or any node while
	// this one waits to be let in.
	Guarded   func() bool
	OnGuarded func()
	// Users, Schemas and Config return the values for those fields of Hello. They may be nil.
	Users, Schemas, Config func() uint64
	// OnMember is called, in order, when another member comes up or goes down. It must not block.
	OnMember func(Change)
	// OnHeard is called when a server's hellos start to arrive or name another address, so that Resolve has a
	// new result. It must not block.
	OnHeard func(serverID string)
	// OnRefused is called for each hello of a node that is too old. It must not block.
	OnRefused func(serverID string)
}

const clusterFile = "cluster.json"

// clusterState is the content of cluster.json.
type clusterState struct {
	Format int   `json:"format"`
	State  State `json:"state"`
	Plan   Plan  `json:"plan"`
	Joined bool  `json:"joined,omitempty"` // the disk joined after formation, and is not in the plan
}

// Directory is what this node knows about the cluster's nodes.
type Directory struct {
	cfg   Config
	peers Peers
	stop  context.CancelFunc
	done  chan struct{} // closed when run has ended

	trouble   atomic.Pointer[trouble]           // nil until look is called
	sent      atomic.Pointer[configsvc.DiskUse] // the use of the data disk in the last hello that was sent
	refuted   atomic.Uint64                     // see RefuteUsers
	config    atomic.Uint64                     // see ConfigElsewhere
	schemas   atomic.Uint64                     // see SchemasElsewhere
	users     atomic.Uint64                     // see UsersElsewhere
	news      chan struct{}                     // capacity 1; signalled by Announce
	reached   chan struct{}                     // capacity 1; signalled by Look
	reporting sync.Mutex                        // held while OnMember is called, so that changes are reported in order
	keeping   sync.Mutex                        // held while pastFile is written
	looked    time.Time                         // when recoveredLocked was first called; guarded by mu

	mu         sync.Mutex // guards what follows
	disk       clusterState
	roster     configsvc.Roster // the newest known; at epoch 0 the plan's members count instead
	configured bool             // SetRoster has been called; until then, a founder that was removed counts as a member
	seen       map[string]seen  // by server id, others only
	wait       string           // why the cluster cannot be formed yet
	formed     chan struct{}    // closed once this disk belongs to a cluster
	past       past
}

type seen struct {
	hello    Hello
	at       time.Time
	up       bool // its hellos are arriving
	left     bool // the node's last hello announced that it is stopping
	reported reported
	users    knownUsers
	ahead    []time.Duration // recent offsets of the node's clock from ours; see compared

	refusal error // why the node is too old; it is not up then
}

// Load reads what the disk knows of its cluster. Call Start to begin exchanging hellos.
func Load(cfg Config) (*Directory, error) {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	d := &Directory{
		cfg:     cfg,
		seen:    make(map[string]seen),
		formed:  make(chan struct{}),
		news:    make(chan struct{}, 1),
		reached: make(chan struct{}, 1),
		disk:    clusterState{Format: 1, State: Blank},
	}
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
		return nil, fmt.Errorf("%s is damaged (format %d, state %q, %v): restore it from another member's copy",
			path, d.disk.Format, d.disk.State, err)
	}
	if want := planOf(d.disk.Plan.Members); !d.disk.Plan.equal(want) {
		return nil, fmt.Errorf("%s is damaged: cluster %s of %v, whose id is %s: restore it from another member's copy",
			path, d.disk.Plan.Cluster, d.disk.Plan.Members, want.Cluster)
	}
	if slices.Contains(d.disk.Plan.Members, cfg.ServerID) == d.disk.Joined {
		return nil, fmt.Errorf("%s lists %v, not this disk %s: the file is another node's",
			path, d.disk.Plan.Members, cfg.ServerID)
	}
	if d.disk.State == Formed {
		close(d.formed)
	}
	d.loadPast()
	return d, nil
}

// SetRaft sets the address at which the Raft listener is reached, if it was not known at Load.
func (d *Directory) SetRaft(addr string) { d.cfg.Raft = addr }

// SetExpect sets how many nodes form the cluster, if that was not known at Load.
func (d *Directory) SetExpect(nodes int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.cfg.Expect = nodes
}

// decide takes the next step in forming the cluster, if there is one.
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
	to := clusterState{
		Format: 1, State: st.state, Plan: st.plan, Joined: !slices.Contains(st.plan.Members, d.cfg.ServerID),
	}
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

// Reason returns why formation is waiting, or "" if it is not.
func (d *Directory) Reason() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.wait
}

// ClusterID returns the cluster's id, or "" before the cluster is formed.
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

// Resolve returns the address of a server's Raft listener, from its last hello.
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

// Silent returns the server ids of the members that have stopped sending hellos without announcing a
// shutdown.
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
