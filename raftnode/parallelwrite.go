package raftnode

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/raftnode/transport"
	"github.com/quorate/quorate/raftnode/wal"
)

// A leader writes its entries to its own disk while followers write them to theirs (Ongaro 2014, §10.2.1), so
// a lone append waits for one fsync instead of two in a row. raft is unaware of this: it is told that entries
// are stored when their write has only begun, and so may count this disk too early. Three things in this file
// compensate, and DESIGN.md explains why they are enough:
//
//   - [parallelLog] writes only a leader's commands asynchronously;
//   - [boundedTransport] reports no command as committed before it is applied here;
//   - [groupMachine] applies no entry that is not on this disk.

// parallelLog is the log as raft sees it. raft and peers call it while the group opens, so it reads
// its own field raft, never the group's.
type parallelLog struct {
	wal.Store
	group *Group
	raft  atomic.Pointer[raft.Raft] // nil until raft runs
	// Index of the last command stored in the term that this replica leads or led, or 0.
	command       atomic.Uint64
	damageLogged  atomic.Int64 // when a damaged entry was last logged, in Unix nanoseconds, or 0
	knownAccepted atomic.Int64 // when knownSnapshot last accepted a snapshot, in Unix nanoseconds
}

// leads reports whether this replica leads, and is not just being opened.
func (l *parallelLog) leads() bool {
	r := l.raft.Load()
	return r != nil && r.State() == raft.Leader
}

// StoreLogs returns before the entries are on disk if this replica leads and all of them are commands. As a
// leader, raft 1.8.0 stores entries only in dispatchLogs, on its main goroutine, which is also the goroutine
// that gives up leadership. A term's first entry is not a command, so it is on disk before any entry that is
// written asynchronously.
//
// While earlier entries are waiting for their majority, StoreLogs waits for the disk as usual. Entries that
// arrive in the meantime then form one batch, which saves processor time when many clients write to one
// store.
func (l *parallelLog) StoreLogs(logs []*raft.Log) error {
	err := l.storeLogs(logs)
	if err != nil {
		return err
	}
	for _, e := range logs {
		if e.Type == raft.LogConfiguration && l.group.members.found(e.Index, raft.DecodeConfiguration(e.Data)) {
			l.group.reconfigured()
		}
	}
	if len(logs) > 0 && l.group.newcomer.completes(logs[len(logs)-1].Index) {
		if r := l.raft.Load(); r != nil {
			return l.group.reload(r, nil)
		}
	}
	return nil
}

func (l *parallelLog) storeLogs(logs []*raft.Log) error {
	r := l.raft.Load()
	if r == nil || r.State() != raft.Leader || len(logs) == 0 {
		return l.Store.StoreLogs(logs)
	}
	for _, e := range logs {
		switch e.Type {
		case raft.LogNoop: // a term begins
			l.command.Store(0)
		case raft.LogCommand:
			l.command.Store(e.Index)
		}
	}
	if r.AppliedIndex()+1 < logs[0].Index ||
		slices.ContainsFunc(logs, func(e *raft.Log) bool { return e.Type != raft.LogCommand }) {
		return l.Store.StoreLogs(logs)
	}
	return l.Store.Begin(logs)
}

// StoreLog implements raft.LogStore.
func (l *parallelLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

// GetLog implements raft.LogStore. On a leader, a damaged entry that the snapshot covers is reported as not
// found. raft 1.8.0 then sends the state instead, whereas after any other error it sends nothing, and the
// follower would lag forever. A replica that does not lead gets the real error, because otherwise
// discardForeign could delete more than it should.
func (l *parallelLog) GetLog(index uint64, out *raft.Log) error {
	err := l.Store.GetLog(index, out)
	if err == nil && out.Type == raft.LogConfiguration && l.raft.Load() == nil { // raft reads the log before it runs
		l.group.members.found(out.Index, raft.DecodeConfiguration(out.Data))
	}
	if err != nil && !errors.Is(err, raft.ErrLogNotFound) && l.leads() {
		l.group.sender.resendState()
	}
	if !errors.Is(err, wal.ErrCorrupt) {
		return err
	}
	r, m := l.raft.Load(), l.group.snapshots.current()
	if r == nil || r.State() != raft.Leader || m == nil || index > m.Index {
		return err
	}
	now := time.Now().UnixNano()
	if last := l.damageLogged.Load(); (last == 0 || now-last >= int64(damageAgain)) &&
		l.damageLogged.CompareAndSwap(last, now) {
		l.group.log.Warn("an entry of the log is damaged; followers that miss it are sent the state, which contains it",
			"index", index, "error", err)
	}
	return raft.ErrLogNotFound
}

// damageAgain is the minimum time between a replica's warnings about damaged entries. A damaged entry is read
// whenever a follower needs it, until it is compacted.
const damageAgain = 10 * time.Minute

// DeleteRange spares the entries that are retained for peers if this replica leads, since raft 1.8.0 then
// deletes only to compact what its newest snapshot covers. Entries that conflict with a leader
// (appendEntries) or a snapshot (discardForeign) must always be deleted. That happens only after raft has
// stopped leading, and either on its main goroutine or while that goroutine waits.
//
// The snapshot's last entry is kept too. raft would delete it if many entries are written while the snapshot
// is taken, but a peer that is sent the state continues from that entry, and so does a follower whose leader
// names an older one (see skipTo).
func (l *parallelLog) DeleteRange(first, last uint64) error {
	if r := l.raft.Load(); r != nil && r.State() == raft.Leader {
		end, err := l.LastIndex()
		if err != nil {
			return err
		}
		if m := l.group.snapshots.current(); m != nil {
			last = min(last, m.Index-1)
		}
		last = l.group.retention.cut(last, end, time.Now())
		if last < first {
			return nil
		}
	} else if m := l.group.snapshots.current(); m != nil && first <= m.Index && m.Index <= last {
		end, err := l.LastIndex()
		if err != nil {
			return err
		}
		var e raft.Log
		// A compaction: it deletes only a prefix of the log, and nothing that conflicts with the snapshot.
		if last < end && l.Store.GetLog(m.Index, &e) == nil && e.Term == m.Term {
			last = m.Index - 1
			if last < first {
				return nil
			}
		}
	}
	end, err := l.LastIndex()
	if err != nil {
		return err
	}
	if err := l.Store.DeleteRange(first, last); err != nil {
		return err
	}
	if last >= end {
		if m := l.group.snapshots.current(); m != nil {
			first = max(first, m.Index+1)
		}
		l.group.members.cutOff(first)
	}
	return nil
}

// boundedTransport is the transport as raft sees it.
type boundedTransport struct {
	*transport.Group
	group *Group
	logs  *parallelLog

	stalled atomic.Uint64 // resendState keeps retrying until this entry is committed; 0 if it is not running
	nudged  atomic.Int64  // when a follower's query last caused a barrier, in Unix nanoseconds
}

// bound lowers a request's commit index so that it covers no command of this term that has not been applied
// here. Until then the command may not be on this disk. Also, a follower that applied it first would show
// clients a write that the leader's reads and refusals do not reflect yet.
func (t *boundedTransport) bound(to raft.ServerAddress, req *raft.AppendEntriesRequest) {
	if req.LeaderCommitIndex == 0 { // a heartbeat, which must not wait for the machine
		return
	}
	if applied, _ := t.group.machine.Applied(); applied < t.logs.command.Load() {
		req.LeaderCommitIndex = min(req.LeaderCommitIndex, applied)
	}
	// The commit index must also not exceed the request's last entry, because raft 1.8.0 commits up to the
	// end of the follower's log, which may hold entries of another term. raft itself can build such a
	// request: it reads the log's end before the commit index, and a term's first entry may be committed in
	// between.
	if shown := req.PrevLogEntry + uint64(len(req.Entries)); req.LeaderCommitIndex > shown {
		req.LeaderCommitIndex = shown
	}
	t.group.commits.carry(string(to), req.LeaderCommitIndex)
}

// AppendEntries implements raft.Transport.
func (t *boundedTransport) AppendEntries(
	id raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	t.extend(string(to), req)
	t.bound(to, req)
	send := func() error { return t.Group.AppendEntries(id, to, req, resp) }
	err := send()
	if len(req.Entries) == 0 && req.PrevLogEntry == 0 { // a heartbeat
		return err
	}
	if err = t.insist(string(to), req.Term, err, send); err == nil && resp.Success {
		t.group.node.lags.acknowledged(t.group, string(to), req.Term, req.PrevLogEntry+uint64(len(req.Entries)))
		t.sendRemoval(id, to, req)
	}
	return err
}

// InstallSnapshot implements raft.Transport.
func (t *boundedTransport) InstallSnapshot(
	id raft.ServerID, to raft.ServerAddress, req *raft.InstallSnapshotRequest,
	resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	h := t.group.retention.begin(string(to), req.LastLogIndex, req.Size)
	state := &sentState{Reader: data}
	err := t.Group.InstallSnapshot(id, to, req, resp, state)
	if errors.As(err, new(*transport.RemoteError)) && state.complete.Load() {
		t.group.suspect()
	}
	if err == nil && resp.Success {
		t.group.retention.arrived(h)
		t.group.node.lags.acknowledged(t.group, string(to), req.Term, req.LastLogIndex)
	} else {
		t.group.retention.failed(string(to), h)
		t.resendState()
	}
	return err
}

// notDurable is the result of an entry whose write to this disk will never be confirmed. See Proposal.Wait.
type notDurable struct{ err error }

// awaitDurable waits until the entries are on this disk, before they are applied. If that fails, the log is
// unusable, which ends this process or at least this replica.
func (m *groupMachine) awaitDurable(logs []*raft.Log) (lost []any) {
	err := m.log.AwaitDurable(context.Background(), logs[len(logs)-1].Index)
	if err == nil {
		return nil
	}
	lost = make([]any, len(logs))
	for i := range lost {
		lost[i] = notDurable{err}
	}
	return lost
}
