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

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/raftnode"
)

// Peers carries hellos between nodes.
type Peers interface {
	// SendHello gives the text to every other node that can be reached now.
	SendHello(hello []byte) error
	// OnHello calls fn, from one goroutine, with what other nodes send.
	OnHello(fn func(hello []byte)) error
}

// Config is what a Directory needs.
type Config struct {
	Dir      string // the node's data directory; cluster.json lies there
	Name     string
	ServerID string
	Zone     string
	Raft     string // address at which other nodes reach this node's Raft listener
	Prefix   string // of the subjects that the node answers
	Admins   string // the AdminsMark of the keys that the node was started with
	Expect   int    // how many nodes form the cluster; 1 or more
	Commands int    // the highest kind of command in a store's log that this program can apply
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
	// Disk returns how short this node's data disk is, and why a replica cannot come to it; nil: there
	// is room.
	Disk   func() (short *ShortDisk, noRoom string)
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
}

// Times of hellos.
const (
	helloForming = 100 * time.Millisecond
	helloMissing = 500 * time.Millisecond // while a member is not heard: one that starts waits for ours
	helloFormed  = time.Second
	helloFirst   = 3 * time.Second // after its start a node sends as many as if it were forming: if it is connected to a cluster that is not its own, both must know soon
	downAfter    = 3 * time.Second // without a hello a node counts as down
)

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

	trouble atomic.Pointer[trouble] // nil until look is called
	reached chan struct{}           // has room for one; filled by Look
	telling sync.Mutex              // held while OnMember is told, so that changes are told in order
	keeping sync.Mutex              // held while pastFile is written
	looked  time.Time               // when recoveredLocked was first called; guarded by mu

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
}

// Load reads what the disk knows of its cluster. Start begins to speak with the others.
func Load(cfg Config) (*Directory, error) {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	d := &Directory{cfg: cfg, seen: make(map[string]seen), formed: make(chan struct{}), reached: make(chan struct{}, 1), disk: clusterState{Format: 1, State: Blank}}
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

// Start begins to send and hear hellos, until Close.
func (d *Directory) Start(peers Peers) error {
	d.peers, d.past.began = peers, d.logEnd()
	ctx, cancel := context.WithCancel(context.Background())
	heard := make(chan struct{}, 1)
	answer := func(news bool) {
		if news {
			select {
			case heard <- struct{}{}:
			default:
			}
		}
	}
	err := peers.OnHello(func(raw []byte) {
		var h Hello
		if json.Unmarshal(raw, &h) != nil {
			return
		}
		if h.ServerID == d.cfg.ServerID || h.SameDisk == d.cfg.ServerID {
			answer(d.meet(h))
			return
		}
		if d.passOn(h); h.ServerID == "" {
			return
		}
		if h.Guarded && d.cfg.OnGuarded != nil && (!d.IsFormed() || h.Plan.Cluster == d.ClusterID()) {
			d.cfg.OnGuarded()
		}
		answer(d.hear(h))
	})
	if err != nil {
		cancel()
		return err // Close has nothing to wait for
	}
	d.stop, d.done = cancel, make(chan struct{})
	go d.run(ctx, heard) // ends when ctx is cancelled
	return nil
}

// Close says goodbye and stops.
func (d *Directory) Close() {
	if d.stop == nil {
		return
	}
	d.stop()
	<-d.done
	h := d.hello()
	h.Leaving = true
	d.send(h)
	d.savePast(true)
}

func (d *Directory) run(ctx context.Context, heard <-chan struct{}) {
	defer close(d.done)
	first := time.Now().Add(helloFirst)
	joined := d.past.joined // others remember this start from the first hello after that
	for {
		select {
		case <-joined:
			joined = nil
		default:
		}
		d.decide()
		d.send(d.hello())
		d.age()
		d.look()
		d.savePast(false)
		pace := d.pace()
		if time.Now().Before(first) {
			pace = helloForming
		}
		if !d.waitHello(ctx, heard, joined, pace) {
			return
		}
	}
}

// waitHello returns when the next hello is due, and false when ctx is done.
func (d *Directory) waitHello(ctx context.Context, heard, joined <-chan struct{}, pace time.Duration) bool {
	pause := time.NewTimer(pace)
	defer pause.Stop()
	for {
		select {
		case <-heard:
			return true
		case <-joined:
			return true
		case <-pause.C:
			return true
		case <-d.reached:
			d.tell()
		case <-ctx.Done():
			return false
		}
	}
}

// pace is how long the next hello may wait.
func (d *Directory) pace() time.Duration {
	if !d.IsFormed() {
		return helloForming
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, id := range d.membersLocked() {
		if id != d.cfg.ServerID && !d.seen[id].up {
			return helloMissing
		}
	}
	return helloFormed
}

// hear reports whether the hello says something new that should be acted on at once.
func (d *Directory) hear(h Hello) bool {
	defer d.look() // at once: what a client asks for next may be refused
	d.mu.Lock()
	old, known := d.seen[h.ServerID]
	d.rememberLocked(h)
	another := processOf(h) != processOf(old.hello)
	if old.up && another && h.Apart { // a copy, perhaps; the process before it may live
		defer d.mu.Unlock()
		return !d.past.apart
	}
	if h.Leaving {
		d.mu.Unlock()
		if known && old.up && !another {
			d.setUp(h.ServerID, false, true)
		}
		return false
	}
	now := d.cfg.Now()
	if !old.up {
		old.ahead = nil
	}
	d.seen[h.ServerID] = seen{hello: h, at: now, up: old.up, told: old.told, ahead: compared(old.ahead, h, now)}
	// A node drops what it does not know of a roster above its own level.
	if h.State == Formed && h.Roster != nil && h.Plan.Cluster == d.disk.Plan.Cluster && h.Roster.Level <= max(h.Level, usualLevel) {
		d.adoptLocked(*h.Roster)
	}
	d.mu.Unlock()
	if d.cfg.OnHeard != nil && (!known || !old.up || another || old.hello.Apart && !h.Apart || old.hello.Raft != h.Raft) {
		d.cfg.OnHeard(h.ServerID)
	}
	if !known || !old.up {
		d.setUp(h.ServerID, true, false)
	}
	return !known || !old.up || h.Apart && !d.isApart() || old.hello.State != h.State || !old.hello.Plan.equal(h.Plan) || epochOf(old.hello) != epochOf(h)
}

// setUp notes that a node's hellos come, or do not any more; left says that it has said goodbye.
func (d *Directory) setUp(serverID string, up, left bool) {
	d.mu.Lock()
	s := d.seen[serverID]
	s.up, s.left = up, left
	d.seen[serverID] = s
	member := slices.Contains(d.membersLocked(), serverID)
	d.mu.Unlock()
	if !member {
		d.cfg.Logger.Info("node seen", "node", s.hello.Name, "server_id", serverID, "up", up)
	}
	d.tell()
}

// age marks nodes that have fallen silent.
func (d *Directory) age() {
	d.mu.Lock()
	var gone []string
	for id, s := range d.seen {
		if s.up && d.cfg.Now().Sub(s.at) > downAfter {
			gone = append(gone, id)
		}
	}
	d.mu.Unlock()
	for _, id := range gone {
		d.setUp(id, false, false)
	}
	d.tell()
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

func (d *Directory) hello() Hello {
	var short *ShortDisk
	var noRoom string
	if d.cfg.Disk != nil {
		short, noRoom = d.cfg.Disk() // before the lock: a disk may hang
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	h := Hello{
		Name: d.cfg.Name, ServerID: d.cfg.ServerID, Zone: d.cfg.Zone, Raft: d.cfg.Raft, Version: api.Version, Level: Level, ErasesStores: true,
		Commands: d.cfg.Commands, Prefix: d.cfg.Prefix, Admins: d.cfg.Admins, Expect: d.cfg.Expect, State: d.disk.State, Plan: d.disk.Plan,
	}
	if d.roster.Epoch > 0 {
		r := d.roster
		h.Roster = &r
	}
	if d.cfg.Guarded != nil {
		h.Guarded = d.cfg.Guarded()
	}
	if d.cfg.Holds != nil {
		h.Replicas, h.Copying = d.cfg.Holds()
	}
	if d.cfg.Patrol != nil {
		oldest, every := d.cfg.Patrol()
		h.Verified, h.VerifyEveryMS = oldest, every.Milliseconds()
	}
	if d.cfg.Lags != nil && d.roster.Level >= configsvc.ReadersLevel {
		h.Lags = d.cfg.Lags()
	}
	h.Short, h.NoRoom = short, noRoom
	return h
}

func (d *Directory) send(h Hello) {
	h.Clock = d.cfg.Now().UTC()
	d.tellPast(&h)
	raw, err := json.Marshal(h)
	if err == nil {
		err = d.peers.SendHello(raw)
	}
	if err != nil {
		d.cfg.Logger.Debug("hello was not sent", "error", err)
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
	return s.hello.Raft, nil
}

// Commands returns the highest kind of command that the server last said it can apply, and whether
// it has been heard since this node started.
func (d *Directory) Commands(serverID string) (kind int, heard bool) {
	if serverID == d.cfg.ServerID {
		return d.cfg.Commands, true
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	s, heard := d.seen[serverID]
	if sure := levelCommands[min(d.roster.Level, Level)]; s.hello.Commands < sure { // whoever is in a cluster of the level can do that
		return sure, true
	}
	return s.hello.Commands, heard
}

// CannotEraseStores names a member that last said that it runs a version that ignores the erasures of
// stores. One that has not been heard does not count: it misreads nothing, and erases once it can.
//
// Compat 0.3.0.
func (d *Directory) CannotEraseStores() (node string, found bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, id := range d.membersLocked() {
		if s, heard := d.seen[id]; heard && !s.hello.ErasesStores {
			return raftnode.ServerName(id), true
		}
	}
	return "", false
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
