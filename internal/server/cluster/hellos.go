package cluster

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
)

// Peers carries hellos between nodes.
type Peers interface {
	// SendHello sends the encoded hello to every other node that is reachable.
	SendHello(hello []byte) error
	// OnHello calls fn, from one goroutine, with what other nodes send.
	OnHello(fn func(hello []byte)) error
}

// Intervals between hellos, and related timeouts.
const (
	helloForming = 100 * time.Millisecond
	helloMissing = 500 * time.Millisecond // while a member is missing, since a starting node waits for our hello
	helloFormed  = time.Second
	// For helloFirst after its start, a node sends hellos as often as during formation. If it is connected to
	// another cluster, both must find out soon.
	helloFirst = 3 * time.Second
	downAfter  = 3 * time.Second // after this long without a hello, a node counts as down
)

// Start begins to send and receive hellos, until Close.
func (d *Directory) Start(peers Peers) error {
	d.peers, d.past.began = peers, d.logEnd()
	ctx, cancel := context.WithCancel(context.Background())
	answer := func(news bool) {
		if news {
			d.Announce()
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
		d.passOn(h)
		if h.ServerID == "" || d.refuse(h) {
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
	go d.run(ctx) // ends when ctx is cancelled
	return nil
}

// Close sends a last hello with Leaving set, and stops.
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

// Announce triggers the next hello at once. It does not block.
func (d *Directory) Announce() {
	select {
	case d.news <- struct{}{}:
	default:
	}
}

func (d *Directory) run(ctx context.Context) {
	defer close(d.done)
	first := time.Now().Add(helloFirst)
	joined := d.past.joined // closed when the node joins Raft; the next hello lets other nodes record this start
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
		if !d.waitHello(ctx, joined, pace) {
			return
		}
	}
}

// waitHello returns when the next hello is due, and false when ctx is done.
func (d *Directory) waitHello(ctx context.Context, joined <-chan struct{}, pace time.Duration) bool {
	pause := time.NewTimer(pace)
	defer pause.Stop()
	for {
		select {
		case <-d.news:
			return true
		case <-joined:
			return true
		case <-pause.C:
			return true
		case <-d.reached:
			d.reportChanges()
		case <-ctx.Done():
			return false
		}
	}
}

// pace returns the longest pause before the next hello.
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

// mayBeCopiedBy reports whether the hello may come from a copy of the node's disk: another process is
// starting, and the earlier one may still be running.
func (s seen) mayBeCopiedBy(h Hello) bool {
	return s.up && h.Apart && processOf(h) != processOf(s.hello)
}

// hear records another node's hello, and reports whether it has news that should be answered at once.
func (d *Directory) hear(h Hello) bool {
	defer d.look() // at once, since the next client request may have to be refused
	d.mu.Lock()
	old, known := d.seen[h.ServerID]
	d.rememberLocked(h)
	another := processOf(h) != processOf(old.hello)
	if old.mayBeCopiedBy(h) {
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
	d.seen[h.ServerID] = seen{
		hello: h, at: now, up: old.up, reported: old.reported, ahead: compared(old.ahead, h, now),
		users: old.users.after(h.Users, now),
	}
	// Compat 0.4.0: its nodes pass on any roster that they hear of, even one of a level that they do not support.
	if h.State == Formed && h.Roster != nil && h.Plan.Cluster == d.disk.Plan.Cluster && !d.partedLocked(h) &&
		h.Roster.Level <= h.Level {
		d.adoptLocked(*h.Roster)
	}
	d.mu.Unlock()
	if d.cfg.OnHeard != nil &&
		(!known || !old.up || another || old.hello.Apart && !h.Apart || old.hello.Raft != h.Raft) {
		d.cfg.OnHeard(h.ServerID)
	}
	if !known || !old.up {
		d.setUp(h.ServerID, true, false)
	}
	return !known || !old.up || h.Apart && !d.isApart() || old.hello.State != h.State ||
		!old.hello.Plan.equal(h.Plan) || epochOf(old.hello) != epochOf(h)
}

// setUp records whether a node's hellos are arriving. left is set if the node has announced that it stops.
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
	d.reportChanges()
}

// age marks nodes as down if they have sent no hello for downAfter.
func (d *Directory) age() {
	d.mu.Lock()
	d.noteUsersLocked()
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
	d.reportChanges()
}

func (d *Directory) hello() Hello {
	var short *ShortDisk
	var noRoom string
	var used float64
	if d.cfg.Disk != nil {
		short, noRoom, used = d.cfg.Disk() // before taking the lock, since a disk may hang
	}
	var config uint64
	if d.cfg.Config != nil {
		config = d.cfg.Config()
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	h := Hello{
		Name: d.cfg.Name, ServerID: d.cfg.ServerID, Raft: d.cfg.Raft, Version: api.Version, Level: configsvc.Level,
		ErasesStores: true, Commands: commandsOf040, Config: config,
		Prefix: d.cfg.Prefix, Admins: d.cfg.Admins, Expect: d.cfg.Expect, State: d.disk.State, Plan: d.disk.Plan,
	}
	h.setZone(d.cfg.Zone)
	if d.roster.Epoch > 0 {
		r := d.roster
		h.Roster = &r
	}
	if d.cfg.Guarded != nil {
		h.Guarded = d.cfg.Guarded()
	}
	if d.cfg.Schemas != nil {
		h.Schemas = d.cfg.Schemas()
	}
	if d.cfg.Users != nil {
		h.Users = d.cfg.Users()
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
	h.Short, h.NoRoom, h.Used = short, noRoom, used
	return h
}

func (d *Directory) send(h Hello) {
	h.Clock = d.cfg.Now().UTC()
	d.addPast(&h)
	raw, err := json.Marshal(h)
	if err == nil {
		err = d.peers.SendHello(raw)
	}
	if err != nil {
		d.cfg.Logger.Debug("hello was not sent", "error", err)
		return
	}
	use := h.diskUse()
	d.sent.Store(&use)
}
