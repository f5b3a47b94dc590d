package raftnode

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/raftnode/wal"
)

// OpenGroup starts the replica. When this disk has no data of the group and Bootstrap names this server, the
// group is bootstrapped: the first members are written as entry 1 of term 1, which is identical on all of
// them.
//
// It returns ErrDamaged if the log, the snapshot marker and the machine contradict each other, since guessing
// could lose acknowledged entries.
func (n *Node) OpenGroup(cfg GroupConfig) (*Group, error) {
	g := newGroup(n, cfg)
	if err := n.register(g); err != nil {
		return nil, fmt.Errorf("open group %s: %w", cfg.Name, err)
	}
	if err := g.open(); err != nil {
		n.unregister(g)
		return nil, fmt.Errorf("open group %s: %w", cfg.Name, err)
	}
	n.opened(g)
	g.watch()
	n.elections.lookAt(g)
	return g, nil
}

// newGroup creates all parts of a group that need no disk. raft calls them as soon as it is created.
func newGroup(n *Node, cfg GroupConfig) *Group {
	g := &Group{
		node: n, cfg: cfg, key: cfg.ID.String(), machine: cfg.Machine, log: n.cfg.Logger.With("store", cfg.Name),
	}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	g.leadership = newLeadership(g)
	g.commits.group, g.comparison.group = g, g
	g.wishes.all = make(map[string]wished)
	g.retention.written, g.retention.log = g.growth.all, g.log
	g.reads.group, g.reads.ask = g, g.askLeader
	g.answers.group, g.answers.ask = g, g.confirmedIndex
	g.growth.snapshotDue.Store(never) // until raft runs
	return g
}

func (g *Group) open() (err error) {
	if g.store, err = g.node.log.Open(g.cfg.ID); err != nil {
		return err
	}
	if err = g.readDisk(); err == nil {
		err = g.startRaft()
	}
	if err != nil {
		if g.trans != nil {
			g.trans.Close()
		}
		g.store.Close()
		return err
	}
	g.armSnapshot()
	g.growth.start()
	g.wg.Add(1)
	go g.leadership.run() // ends when the group closes
	return nil
}

// readDisk reads and checks the group's persistent state other than its entries.
func (g *Group) readDisk() (err error) {
	if g.snapshots, err = openSnapshots(g.cfg.Dir, g.machine); err != nil {
		return err
	}
	g.snapshots.verifyWith(g.ctx, g.cfg.Verifier)
	if m := g.snapshots.current(); m != nil {
		g.members.snapshot(m)
	}
	g.comparison.compared.load(g.store)
	if g.cfg.Join {
		if err := g.newcomer.load(g.store, g.snapshots.current()); err != nil {
			return err
		}
	}
	g.sleep.last = g.node.SleepRecord(g.cfg.ID)
	if g.sleep.last != nil && g.cfg.ReadOnly {
		applied, _ := g.machine.Applied()
		g.sleep.readOnly.Store(applied == g.sleep.last.Applied)
	}
	return g.checkDisk()
}

// startRaft wraps the log, the transport and the machine for raft, and starts raft.
func (g *Group) startRaft() (err error) {
	logs := &parallelLog{Store: g.store, group: g}
	g.logs = newLogCache(logs)
	g.logs.leads = logs.leads
	g.logs.reading.Store(true)
	// A crash right after a restore may have left entries that conflict with the snapshot.
	if err := discardForeign(g.logs, g.snapshots.current()); err != nil {
		return err
	}
	if g.trans, err = g.node.transport.InspectedGroup(g.key, logs.arrives); err != nil {
		return err
	}
	g.trans.Acknowledged = g.retention.acknowledged
	g.sender = &boundedTransport{Group: g.trans, group: g, logs: logs}
	g.applying = &groupMachine{
		Machine: g.machine, log: g.store, logs: g.logs, snapshots: g.snapshots,
		restored: g.restored, applied: g.commits.applied, grew: g.grew, closing: g.ctx.Done(),
	}
	conf := g.raftConfig()
	if err := g.bootstrap(conf); err != nil {
		return err
	}
	g.raft, err = newRaft(conf, g.applying, g.logs, &votes{StableStore: g.store},
		sentSnapshots{g.snapshots, g.sender}, g.sender)
	logs.raft.Store(g.raft)
	if err == nil && g.cfg.Join { // the log may have become complete before logs.raft was set
		err = g.reload(g.raft, nil)
	}
	return err
}

// maxAppendEntries is the most entries in one request. It is small because entries are batches, and because
// raft allocates channels of this size for every group.
const maxAppendEntries = 64

// trailingLogs is the most entries kept before a snapshot's end, so that a follower that was briefly away
// needs no copy of the state. See compact for large entries.
const (
	trailingLogs      = 8192
	snapshotThreshold = 1024 // entries between snapshots; kept small because a start reads those after the snapshot
	snapshotInterval  = 30 * time.Second
	applyEnqueue      = 2 * time.Second
)

func (g *Group) raftConfig() *raft.Config {
	t := g.node.cfg.Timing
	conf := raft.DefaultConfig()
	conf.LocalID = raft.ServerID(g.node.ServerID())
	conf.HeartbeatTimeout, conf.ElectionTimeout = g.timeouts()
	conf.LeaderLeaseTimeout = t.Lease
	conf.CommitTimeout = t.Commit
	conf.NotifyCh = g.leadership.notify
	conf.BatchApplyCh = true
	conf.MaxAppendEntries = maxAppendEntries
	conf.TrailingLogs = trailingLogs
	conf.SnapshotThreshold = snapshotThreshold
	conf.SnapshotInterval = lookAtLog    // see compact.go
	conf.NoSnapshotRestoreOnStart = true // the machine is already on disk; raft has only a snapshot marker
	conf.ShutdownOnRemove = false        // an outgoing voter that had to lead continues as a follower
	conf.NoLegacyTelemetry = true
	conf.Logger = newRaftLogger(g.log)
	return conf
}

// checkDisk checks the log, the snapshot marker and the machine against each other. If one of them is lost
// (its file was deleted, or restored from a backup), the other two reveal it.
func (g *Group) checkDisk() error {
	first, err := g.store.FirstIndex()
	if err != nil {
		return err
	}
	applied, _ := g.machine.Applied()
	marker := g.snapshots.current()
	term, err := g.store.GetUint64([]byte("CurrentTerm")) // raft writes it before the first entry
	if err != nil && !errors.Is(err, wal.ErrKeyNotFound) {
		return err
	}
	switch {
	case term == 0 && (marker != nil || applied > 0):
		return fmt.Errorf("%w: there is a state (applied entry %d) but the log is empty: "+
			"the log was lost, and with it this replica's votes", ErrDamaged, applied)
	case first == 0 && marker == nil && applied > 0:
		return fmt.Errorf("%w: the state has applied entry %d but the log is empty: "+
			"the log was lost, and with it this replica's votes", ErrDamaged, applied)
	case marker != nil && applied < marker.Machine:
		return fmt.Errorf("%w: the state has applied entry %d, the snapshot marker says %d: "+
			"the state file was lost or is older", ErrDamaged, applied, marker.Machine)
	case first > 1 && marker == nil:
		return fmt.Errorf("%w: the log begins at entry %d and there is no snapshot marker", ErrDamaged, first)
	case first > 1 && first > marker.Index+1:
		return fmt.Errorf("%w: the log begins at entry %d, the snapshot marker ends at %d",
			ErrDamaged, first, marker.Index)
	}
	return nil
}

// bootstrap writes the initial members if this disk has nothing of the group yet. raft writes the term before
// the first entry, each with its own sync. A node that crashed between the two has a term, possibly from an
// election it has voted in since, but no entry. It would never learn of any member, so bootstrap writes the
// entry in that case too.
func (g *Group) bootstrap(conf *raft.Config) error {
	has, err := raft.HasExistingState(g.store, g.store, g.snapshots)
	if err != nil {
		return err
	}
	if has {
		last, err := g.store.LastIndex()
		if err != nil || last > 0 || g.snapshots.current() != nil { // checkDisk knows that nothing was applied
			return err
		}
	}
	if g.cfg.Join {
		return nil
	}
	var members raft.Configuration
	listed := false
	for _, id := range g.cfg.Bootstrap {
		members.Servers = append(members.Servers, raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(id)})
		listed = listed || id == g.node.ServerID()
	}
	if !listed {
		return fmt.Errorf("%w: %s is not among the group's members %v",
			ErrNotMember, g.node.ServerID(), g.cfg.Bootstrap)
	}
	if has {
		return g.store.StoreLog(&raft.Log{
			Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(members),
		})
	}
	return raft.BootstrapCluster(conf, g.store, g.store, g.snapshots, g.trans, members)
}

// newRaft wraps raft.NewRaft, which panics on an unreadable or missing entry or an invalid configuration, and
// does not report why it cannot read the last entry. newRaft returns ErrDamaged in these cases, because only
// this replica is damaged, not the node's others.
func newRaft(
	conf *raft.Config, machine raft.FSM, logs raft.LogStore, stable raft.StableStore,
	snapshots raft.SnapshotStore, trans raft.Transport,
) (r *raft.Raft, err error) {
	defer func() {
		p := recover()
		if p == nil {
			return
		}
		cause, ok := p.(error)
		if !ok {
			cause = fmt.Errorf("%v", p)
		}
		r, err = nil, fmt.Errorf("%w: raft does not start with it: %w", ErrDamaged, cause)
	}()
	r, err = raft.NewRaft(conf, machine, logs, stable, snapshots, trans) // starts nothing before it has read the log
	if err == nil {
		return r, nil
	}
	if last, lerr := logs.LastIndex(); lerr == nil {
		if lerr = logs.GetLog(last, new(raft.Log)); errors.Is(lerr, wal.ErrCorrupt) {
			err = fmt.Errorf("%w: %w", ErrDamaged, lerr)
		}
	}
	return nil, err
}
