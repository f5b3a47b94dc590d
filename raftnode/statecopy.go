package raftnode

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/raftnode/transport"
	"github.com/quorate/quorate/raftnode/wal"
)

// A replica whose state is damaged copies another member's state, and keeps its own log and votes. To Raft
// this is just like a snapshot from a leader, so any member can send it, and the group needs neither a leader
// nor a membership change. Until the state has arrived, the replica is closed and does not vote.
//
// Entries that this replica has acknowledged must not be lost, so the state must reach at least to where the
// readable part of the log begins. DESIGN.md has the argument.

// ErrVotesLost means that the log has no record of how this replica voted. The replica must give up its vote
// (Resign) before it may start over.
var ErrVotesLost = errors.New("this replica has forgotten its votes")

// stateWait is how long a member that has agreed to send its state may take to begin.
const stateWait = 20 * time.Second

// FetchState copies another member's state of a group that is closed here. dir must be empty, and is the
// directory to pass to OpenGroup next. The servers are tried one after the other, best first, until a state
// passes the verifier.
func (n *Node) FetchState(ctx context.Context, id wal.GroupID, dir string, servers []string, v Verifier) error {
	key := id.String()
	if err := n.register(&Group{key: key}); err != nil {
		return err
	}
	defer n.unregister(&Group{key: key})
	atLeast, err := n.minStateIndex(id)
	if err != nil {
		return err
	}
	snapshots, err := openSnapshots(dir, nil)
	if err != nil {
		return err
	}
	trans, err := n.transport.InspectedGroup(key, func(req any) (any, error) {
		if s, ok := req.(*raft.InstallSnapshotRequest); ok {
			return nil, checkSnapshot(s)
		}
		return nil, errRepairing
	})
	if err != nil {
		return err
	}
	defer trans.Close()
	ctx, cancel := context.WithCancel(ctx)
	snapshots.verifyWith(ctx, v)
	r := &stateReceiver{
		snapshots: snapshots, atLeast: atLeast, begun: make(chan struct{}, 1), ended: make(chan error, 1),
	}
	var wg sync.WaitGroup
	defer func() { cancel(); trans.EndSnapshots(); wg.Wait() }()
	wg.Go(func() { r.run(ctx, trans) }) // ends with ctx
	last := fmt.Errorf("no other member has its replica open")
	for _, server := range n.bestFirst(ctx, key, servers) {
		question := binary.AppendUvarint(appendText(nil, key), atLeast)
		if _, err := n.transport.Call(ctx, server, methodState, question); err != nil {
			last = err
			continue
		}
		last = r.await(ctx)
		if last == nil {
			return nil
		}
	}
	return fmt.Errorf("the state of group %s is not copied: %w", key, last)
}

// errRepairing is the answer to requests that need raft: a replica without a state takes part in nothing.
var errRepairing = errors.New("this replica is damaged, and is being copied from another one")

// stateReceiver receives one state.
type stateReceiver struct {
	snapshots *snapshotStore
	atLeast   uint64
	begun     chan struct{}
	ended     chan error
}

func (r *stateReceiver) run(ctx context.Context, trans *transport.Group) {
	for {
		select {
		case rpc := <-trans.Consumer():
			req, ok := rpc.Command.(*raft.InstallSnapshotRequest)
			if !ok {
				rpc.Respond(nil, errRepairing)
				continue
			}
			select {
			case r.begun <- struct{}{}:
			default:
			}
			err := r.receive(req, rpc.Reader)
			rpc.Respond(&raft.InstallSnapshotResponse{Term: req.Term, Success: err == nil}, err)
			select {
			case r.ended <- err:
			default:
			}
			if err == nil {
				return
			}
		case <-ctx.Done():
			return
		}
	}
}

func (r *stateReceiver) receive(req *raft.InstallSnapshotRequest, data io.Reader) error {
	if req.LastLogIndex < r.atLeast {
		return fmt.Errorf("the state ends with entry %d; this replica needs entry %d", req.LastLogIndex, r.atLeast)
	}
	sink, err := r.snapshots.Create(req.SnapshotVersion, req.LastLogIndex, req.LastLogTerm,
		raft.DecodeConfiguration(req.Configuration), req.ConfigurationIndex, nil)
	if err != nil {
		return err
	}
	if _, err := io.Copy(sink, data); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// await returns nil when a state has arrived, or else the reason why it has not.
func (r *stateReceiver) await(ctx context.Context) error {
	late := time.NewTimer(stateWait)
	defer late.Stop()
	for {
		select {
		case <-r.begun:
			late.Stop()
		case err := <-r.ended:
			return err
		case <-late.C:
			return errors.New("a member that had agreed to send its state did not begin")
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// minStateIndex returns the index that a copied state must reach, so that the readable log continues from there.
func (n *Node) minStateIndex(id wal.GroupID) (uint64, error) {
	log, err := n.log.Open(id)
	if err != nil {
		return 0, err
	}
	defer log.Close()
	term, err := log.GetUint64([]byte("CurrentTerm"))
	if err != nil || term == 0 {
		return 0, fmt.Errorf("%w: %v", ErrVotesLost, err)
	}
	for _, key := range []string{lastVoteTerm, lastVoteCand} {
		if _, err := log.Get([]byte(key)); errors.Is(err, wal.ErrCorrupt) {
			return 0, fmt.Errorf("%w: %w", ErrVotesLost, err)
		}
	}
	first, err := log.FirstIndex()
	if err != nil {
		return 0, err
	}
	last, err := log.LastIndex()
	if err != nil {
		return 0, err
	}
	if first == 0 { // how far the lost state reached is not known
		return 0, fmt.Errorf("%w: the log is empty", ErrVotesLost)
	}
	for i := last; i >= first; i-- {
		if err := log.GetLog(i, new(raft.Log)); err != nil {
			return i, nil // this entry is unreadable, so the state must cover it and all earlier ones
		}
	}
	return first - 1, nil
}

// bestFirst orders the servers that have the group open: the leader first, then by how up to date their logs
// are.
func (n *Node) bestFirst(ctx context.Context, key string, servers []string) []string {
	ctx, cancel := context.WithTimeout(ctx, askStatusWithin)
	defer cancel()
	question := appendStatus(binary.AppendUvarint(nil, 1), key, replicaStatus{})
	var (
		wg  sync.WaitGroup
		mu  sync.Mutex // guards all
		all []replicaStatus
	)
	for _, server := range servers {
		if server == n.ServerID() {
			continue
		}
		wg.Go(func() { // ends with ctx
			raw, err := n.transport.Call(ctx, server, methodStatus, question)
			if err != nil {
				return
			}
			got, err := decodeStatuses(raw)
			if err != nil || len(got) != 1 || !got[0].s.open {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			got[0].s.member = server
			all = append(all, got[0].s)
		})
	}
	wg.Wait()
	slices.SortFunc(all, func(a, b replicaStatus) int {
		if a.leads != b.leads {
			if a.leads {
				return -1
			}
			return 1
		}
		return cmp.Or(b.compareLog(a), cmp.Compare(a.member, b.member))
	})
	out := make([]string, len(all))
	for i, s := range all {
		out[i] = s.member
	}
	return out
}

// answerState is the handler of methodState: key (text) · the entry that the state must reach to
// (number). The state then comes as a snapshot.
func (n *Node) answerState(from string, body []byte) ([]byte, error) {
	d := newDecoder(body)
	key, atLeast := d.Text(), d.Uvarint()
	if err := d.End(); err != nil {
		return nil, err
	}
	g := n.group(key)
	if g == nil {
		return nil, fmt.Errorf("group %q is not open here", key)
	}
	if err := g.canSend(atLeast); err != nil {
		return nil, err
	}
	if !g.enter() {
		return nil, ErrClosed
	}
	go func() { // ends with the transfer, which Close cuts off
		defer g.inflight.Done()
		if err := g.sendState(from, atLeast); err != nil && g.ctx.Err() == nil {
			g.log.Warn("the state was not copied to a damaged replica", "server", from, "error", err)
		}
	}()
	return nil, nil
}

// canSend returns nil if this replica's state reaches to the entry, and is not known to be damaged.
func (g *Group) canSend(atLeast uint64) error {
	snapshot := g.snapshots.current()
	applied, _ := g.machine.Applied()
	applied, _ = g.stateReaches(snapshot, applied, 0, atLeast)
	if applied < atLeast {
		return fmt.Errorf("%s has applied entry %d, and entry %d is needed",
			ServerName(g.node.ServerID()), applied, atLeast)
	}
	return g.verified.damage()
}

// stateReaches returns the index and term up to which a state is complete, given the last entry it has
// applied. It looks no further than needed. The two can differ because the machine does not see barriers and
// no-ops, and the log of an idle store may be cut in the middle of those. The snapshot must be older than the
// state, and may be nil.
func (g *Group) stateReaches(snapshot *marker, index, term, needed uint64) (uint64, uint64) {
	if index < needed && snapshot != nil && snapshot.Incoming == "" && snapshot.Index > index {
		index, term = snapshot.Index, snapshot.Term
	}
	for last := min(needed, g.raft.CommitIndex()); index < last; {
		var e raft.Log
		if g.store.GetLog(index+1, &e) != nil || e.Type != raft.LogBarrier && e.Type != raft.LogNoop {
			break
		}
		index, term = e.Index, e.Term
	}
	return index, term
}

// sendState sends this replica's current state as a snapshot, as a leader's raft does. Without a leader, the
// state may contain more than raft knows to be committed. That is safe, because it was committed earlier.
func (g *Group) sendState(to string, atLeast uint64) error {
	snapshot := g.snapshots.current()
	index, term, size, data, err := g.machine.OpenSnapshot()
	if err != nil {
		return err
	}
	defer data.Close()
	index, term = g.stateReaches(snapshot, index, term, atLeast)
	members, known := g.members.asOf(index)
	if index < atLeast || !known {
		return fmt.Errorf("the state reaches to entry %d, and entry %d is needed", index, atLeast)
	}
	req := &raft.InstallSnapshotRequest{
		RPCHeader: g.header(), SnapshotVersion: raft.SnapshotVersionMax, Term: max(g.raft.CurrentTerm(), 1),
		Leader: []byte(g.node.ServerID()), LastLogIndex: index, LastLogTerm: term, Configuration: members.encode(),
		ConfigurationIndex: members.index, Size: size,
	}
	g.log.Info("a damaged replica is sent this one's state", "server", ServerName(to), "bytes", size)
	return g.sender.InstallSnapshot(raft.ServerID(to), raft.ServerAddress(to), req,
		&raft.InstallSnapshotResponse{}, data)
}
