package raftnode

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// This file inspects requests from peers before raft receives them; see transport.Inspect. That is needed for
// two reasons: raft 1.8.0 stores what a leader sends before validating it, and it rejects requests that refer
// to entries it has compacted, although it could know that it has them.

// errForeign means that a peer sent something that no leader sends.
var errForeign = errors.New("no leader sends this")

// arrives checks a peer's request. It may change the request, or answer it in raft's place.
func (l *parallelLog) arrives(req any) (answer any, err error) {
	if g := l.group; g.IsReadOnly() {
		g.node.wake(g.key)
	}
	switch req := req.(type) {
	case *raft.AppendEntriesRequest:
		if err := l.group.newcomer.admits(l.raft.Load(), req.RPCHeader); err != nil {
			return nil, err
		}
		l.group.election.recordRival(req.Term)
		if len(req.Entries) == 0 {
			return nil, nil
		}
		if err := checkEntries(req); err != nil {
			return nil, err
		}
		if at := l.contradicts(req.Entries); at > 0 {
			return nil, l.onContradiction(req.Term, at)
		}
		if err := l.skipKnown(req); err != nil {
			return nil, err
		}
		return nil, l.group.hasRoom(req)
	case *raft.RequestVoteRequest:
		if l.group.newcomer.partial.Load() {
			return nil, errNewcomer
		}
		return nil, l.judgeByLog(req)
	case *raft.InstallSnapshotRequest:
		if err := cmp.Or(l.group.newcomer.admits(l.raft.Load(), req.RPCHeader), checkSnapshot(req)); err != nil {
			return nil, err
		}
		return l.knownSnapshot(req)
	case *raft.TimeoutNowRequest:
		if l.group.newcomer.partial.Load() {
			return nil, errNewcomer
		}
		if r := l.raft.Load(); r != nil {
			// Only a TimeoutNow from the current leader counts as a leadership transfer.
			if _, leader := r.LeaderWithID(); leader != "" && string(leader) == string(req.ID) {
				l.group.leadership.handedOver.Store(r.CurrentTerm())
			}
		}
	}
	return nil, nil
}

// checkEntries refuses entries that would make raft panic when it applies them or reads them at its next
// start. raft has stored them by then, so the process would crash at every start.
func checkEntries(req *raft.AppendEntriesRequest) error {
	if req.PrevLogEntry+uint64(len(req.Entries)) < req.PrevLogEntry {
		return fmt.Errorf("%w: entries that follow entry %d", errForeign, req.PrevLogEntry)
	}
	term := uint64(0)
	for i, e := range req.Entries {
		if e.Term < term || e.Term > req.Term {
			return fmt.Errorf("%w: entry %d of term %d in term %d, behind one of term %d",
				errForeign, e.Index, e.Term, req.Term, term)
		}
		term = e.Term
		if want := req.PrevLogEntry + uint64(i) + 1; e.Index != want {
			return fmt.Errorf("%w: entry %d where entry %d is to be", errForeign, e.Index, want)
		}
		switch e.Type {
		case raft.LogCommand, raft.LogNoop, raft.LogBarrier:
		case raft.LogConfiguration:
			if err := checkConfiguration(e.Data); err != nil {
				return fmt.Errorf("entry %d: %w", e.Index, err)
			}
		default: // includes the deprecated types, which no cluster of this program uses
			return fmt.Errorf("%w: entry %d of type %d", errForeign, e.Index, e.Type)
		}
	}
	return nil
}

// checkConfiguration refuses a configuration that raft would panic on when decoding it, or that has no members.
func checkConfiguration(encoded []byte) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%w: a configuration that cannot be read: %v", errForeign, p)
		}
	}()
	if c := raft.DecodeConfiguration(encoded); len(c.Servers) == 0 {
		return fmt.Errorf("%w: a configuration without members", errForeign)
	}
	return nil
}

// checkSnapshot validates a snapshot request. It also refuses an empty state, because a sink to which nothing
// is written creates a snapshot marker for this replica's own state (see sink).
func checkSnapshot(req *raft.InstallSnapshotRequest) error {
	if req.Size <= 0 {
		return fmt.Errorf("%w: a state of %d bytes", errForeign, req.Size)
	}
	if req.SnapshotVersion < 1 {
		return fmt.Errorf("%w: a snapshot of version %d, whose members are not in its configuration",
			errForeign, req.SnapshotVersion)
	}
	return checkConfiguration(req.Configuration)
}

// judgeByLog has raft judge a candidate whose log is ahead of this replica's by its log alone. raft
// 1.8.0 refuses one that has no vote in the newest configuration that the voter knows. The candidate
// may have one in a newer configuration, and may need this vote for a majority of that (Ongaro 2014,
// §4.2.2: servers process requests without consulting their configuration).
//
// A candidate whose log is no worse is recorded as a rival; see campaignOn.
func (l *parallelLog) judgeByLog(req *raft.RequestVoteRequest) error {
	last, err := l.LastIndex()
	if err != nil {
		return err
	}
	term := uint64(0)
	switch m := l.group.snapshots.current(); {
	case last > 0 && (m == nil || last >= m.Index):
		var e raft.Log
		if l.Store.GetLog(last, &e) != nil {
			return nil // leave the decision to raft
		}
		term = e.Term
	case m != nil:
		last, term = m.Index, m.Term
	}
	ahead := cmp.Or(cmp.Compare(req.LastLogTerm, term), cmp.Compare(req.LastLogIndex, last))
	if ahead >= 0 {
		l.group.election.recordRival(req.Term)
	}
	if ahead > 0 {
		req.ID = nil // without an id, raft skips its membership check
	}
	return nil
}

// skipKnown strips from a request the entries that this replica's state contains but its log has compacted.
// If responses were lost, a leader may name a previous entry that this replica has compacted since. raft
// 1.8.0 rejects that request, and then rejects the leader's snapshot too, because this replica's own is
// newer. If this replica were needed for a majority, the store would accept no writes.
//
// Everything up to the snapshot's end is committed, so every leader has the same entries there (Raft §5.4.3,
// leader completeness), and the remaining request is one that a leader could send to a follower that has
// them. A concurrent change of the log does no harm, because raft still checks the remaining request.
func (l *parallelLog) skipKnown(req *raft.AppendEntriesRequest) error {
	r, m := l.raft.Load(), l.group.snapshots.current()
	// The usual case: there is nothing to skip.
	if r == nil || m == nil || m.Incoming != "" || req.PrevLogEntry > m.Index {
		return nil
	}
	first, err := l.FirstIndex()
	if err != nil || first != 0 && req.PrevLogEntry >= first {
		return err
	}
	last, err := l.LastIndex()
	// raft still counts entries that discardForeign deleted, and needs a newer snapshot.
	if err != nil || r.LastIndex() != max(last, m.Index) {
		return err
	}
	skipTo(req, m, first, last, func(index uint64) (uint64, error) {
		var e raft.Log
		err := l.Store.GetLog(index, &e)
		return e.Term, err
	})
	return nil
}

// skipTo trims a request that starts before the log, so that its previous entry is one that raft knows. The
// log holds the entries from first to last; both are 0 if it is empty.
func skipTo(req *raft.AppendEntriesRequest, m *marker, first, last uint64, termOf func(index uint64) (uint64, error)) {
	known, term := m.Index, m.Term // raft's last entry, if the log has none after the snapshot
	if last > m.Index || last == m.Index && first > 0 {
		known = first
	}
	end := req.PrevLogEntry + uint64(len(req.Entries))
	switch {
	// A log that starts after the snapshot may conflict with the leader's there.
	case known > m.Index+1 || req.PrevLogEntry >= known, end < known && known > m.Index:
		return
	// Nothing is new, so send raft a heartbeat. The leader will take success to mean that this replica has
	// the entries, which is true.
	case end < known:
		req.PrevLogEntry, req.PrevLogTerm, req.Entries, req.LeaderCommitIndex = 0, 0, nil, 0
		return
	}
	if known == first && first > 0 {
		var err error
		if term, err = termOf(known); err != nil {
			return
		}
	}
	at := known - req.PrevLogEntry - 1
	if req.Entries[at].Term != term { // the entry is after the snapshot, and not committed
		return
	}
	req.PrevLogEntry, req.PrevLogTerm, req.Entries = known, term, req.Entries[at+1:]
}

// knownAgain is the minimum time between two snapshots that knownSnapshot accepts. If a leader resends
// sooner, raft must have rejected the entries after the snapshot, and without a pause the two nodes would
// loop.
const knownAgain = time.Second

// knownSnapshot acknowledges, without receiving it, a snapshot that ends before this replica's own. This
// replica already has its contents, as in skipKnown, and the snapshot store would refuse it once it had
// arrived. The same applies to a snapshot that ends before the local commit index, such as a second copy for
// a damaged replica: raft would roll the machine back and apply nothing until the next commit.
func (l *parallelLog) knownSnapshot(req *raft.InstallSnapshotRequest) (answer any, err error) {
	r, m := l.raft.Load(), l.group.snapshots.current()
	if r == nil || m == nil || m.Incoming != "" || req.LastLogIndex >= max(m.Index, r.CommitIndex()) ||
		req.Term < r.CurrentTerm() {
		return nil, nil
	}
	last, err := l.LastIndex()
	if err != nil {
		return nil, err
	}
	if r.LastIndex() != max(last, m.Index) { // as in skipKnown
		return nil, nil
	}
	now := time.Now().UnixNano()
	if at := l.knownAccepted.Load(); now-at < int64(knownAgain) || !l.knownAccepted.CompareAndSwap(at, now) {
		return nil, nil
	}
	return &raft.InstallSnapshotResponse{Term: req.Term, Success: true}, nil
}

// contradicts returns the index of the first entry that differs from the one this replica has applied at that
// index, or 0 if there is none.
func (l *parallelLog) contradicts(entries []*raft.Log) uint64 {
	applied, _ := l.group.machine.Applied()
	for _, e := range entries {
		if e.Index > applied { // usually true for the first entry already
			return 0
		}
		var own raft.Log
		if l.Store.GetLog(e.Index, &own) == nil &&
			(own.Term != e.Term || own.Type != e.Type || !bytes.Equal(own.Data, e.Data)) {
			return e.Index
		}
	}
	return 0
}

// onContradiction handles a request of the given term that conflicts with an applied entry. Applied entries
// are committed, so a leader of this replica's term or a later one has them (Raft §5.4.3), unless a disk has
// lost acknowledged data. A deposed leader need not have them; raft rejects its request and returns the newer
// term.
func (l *parallelLog) onContradiction(term, index uint64) error {
	r := l.raft.Load()
	if r == nil {
		return errors.New("the replica is opening") // the leader will retry
	}
	if term < r.CurrentTerm() {
		return nil
	}
	l.group.comparison.doubt(Place{Entry: true, At: index})
	return fmt.Errorf("%w: entry %d, which this replica has applied, is to be another one", errForeign, index)
}
