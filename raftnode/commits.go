package raftnode

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// commits is what one replica knows to be committed.
type commits struct {
	group *Group

	mu           sync.Mutex // guards what follows
	appliedIndex uint64     // of the last command that raft has applied
	appliedTerm  uint64

	// Fields used while this replica leads.
	barrierIndex uint64 // of the entry after which this replica began to serve in barrierTerm
	barrierTerm  uint64
	carried      map[string]uint64 // by peer, the commit index that requests have carried to it; see carry

	// Fields used while this replica follows.
	noticed      notice // the newest notice that raft has not accepted yet
	injecting    bool
	missing      uint64 // index that the leader reported as committed and this replica did not have then
	missingSince time.Time
	missedAt     uint64 // the local commit index at missingSince
	awaited      uint64 // the index that a read is waiting to see applied
}

// lastCommit returns the notice that this replica can send as leader: the newest entry of its own term that
// it knows to be committed. The notice stays true after the replica loses leadership, because the replica was
// the leader of that term and the entry was committed.
func (k *commits) lastCommit() (commit, bool) {
	view := k.group.Leadership()
	if view.Role != Serving {
		return commit{}, false
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	c := commit{key: k.group.key, term: view.Term, entryTerm: view.Term}
	switch view.Term {
	case k.appliedTerm:
		c.index = k.appliedIndex
	case k.barrierTerm:
		c.index = k.barrierIndex
	default:
		return commit{}, false
	}
	return c, true
}

// carry records that a request to the peer carries index as its commit index. If the request is lost, raft
// sends another, and the repeated notice (see echoAfter) also reports the commit.
func (k *commits) carry(peer string, index uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.carried == nil {
		k.carried = make(map[string]uint64)
	}
	k.carried[peer] = index
}

// carriedTo returns the index that carry last recorded for the peer.
func (k *commits) carriedTo(peer string) uint64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.carried[peer]
}

// forgetCarried undoes carry: the requests to the peer may have been lost.
func (k *commits) forgetCarried(peer string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.carried, peer)
}

// serves records the barrier with which this replica began to serve, and notifies followers, because the
// barrier commits the entries that earlier leaders left.
func (k *commits) serves(term, barrier uint64) {
	k.mu.Lock()
	k.barrierTerm, k.barrierIndex = term, barrier
	k.mu.Unlock()
	k.group.node.lags.committed(k.group, term, barrier)
	k.group.node.notices.committed(k.group)
}

// applied is called by raft's goroutine after entries were applied.
func (k *commits) applied(last *raft.Log) {
	k.mu.Lock()
	k.appliedIndex, k.appliedTerm = last.Index, last.Term
	k.mu.Unlock()
	if last.Index >= k.group.growth.snapshotDue.Load() {
		k.group.grown()
	}
	if view := k.group.Leadership(); view.Role == Serving && view.Term == last.Term {
		k.group.node.lags.committed(k.group, last.Term, last.Index)
		k.group.node.notices.committed(k.group)
	}
}

// onCommit passes a leader's commit notice to raft. Only the newest is kept, and one is passed at a time,
// because raft may be busy with its disk.
func (k *commits) onCommit(from string, c commit) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if c.index > 0 && c.index <= k.appliedIndex && k.group.Leadership().Leader == from {
		return // the commit is already known
	}
	if n := k.noticed; n.from != "" && (n.c.term > c.term || n.c.term == c.term && n.c.index > c.index) {
		return
	}
	k.noticed = notice{from: from, c: c}
	if k.injecting || !k.group.enter() {
		return
	}
	k.injecting = true
	go k.inject() // ends when no notice is left
}

type notice struct {
	from string // the leader's server id
	c    commit
}

// A notice often overtakes its entry, which travels over another connection and must be written to disk. The
// notice is retried until raft accepts it, the leader changes, or the pause has reached lastRetry. After that
// the follower asks the leader to send the entry (see elections.findLeaderless), and the leader repeats the
// notice.
const (
	firstRetry = time.Millisecond
	lastRetry  = 256 * time.Millisecond
)

func (k *commits) inject() {
	defer k.group.inflight.Done()
	pause := firstRetry
	for {
		k.mu.Lock()
		n := k.noticed
		k.mu.Unlock()
		done := k.deliver(n)
		k.mu.Lock()
		switch newer := k.noticed != n; {
		case newer:
			pause = firstRetry
		case done || pause > lastRetry:
			k.noticed, k.injecting = notice{}, false
			k.mu.Unlock()
			return
		}
		k.mu.Unlock()
		if done {
			continue
		}
		timer := time.NewTimer(pause)
		select {
		case <-timer.C:
		case <-k.group.ctx.Done():
		}
		timer.Stop()
		if k.group.ctx.Err() != nil {
			return
		}
		pause *= 2
	}
}

// deliver hands a notice to raft. done is false if the entry has not arrived yet.
func (k *commits) deliver(n notice) (done bool) {
	id, from := raft.ServerID(k.group.trans.LocalAddr()), []byte(n.from)
	req := &raft.AppendEntriesRequest{
		ProtocolVersion: raft.ProtocolVersionMax, ID: from, Addr: from,
		Term: n.c.term, PrevLogEntry: n.c.index, PrevLogTerm: n.c.entryTerm, LeaderCommitIndex: n.c.index,
	}
	// Checked here, because the transport does not inspect a request to this server itself.
	if k.group.newcomer.admits(k.group.raft, req.RPCHeader) != nil {
		return true
	}
	var res raft.AppendEntriesResponse
	err := k.group.trans.AppendEntries(id, raft.ServerAddress(id), req, &res)
	if err == nil && (res.Success || res.Term != n.c.term) {
		return true
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if n.c.index > k.missing {
		// A distant reader of a busy store always lacks some entry. It needs no help while it makes progress.
		has := k.group.raft.CommitIndex()
		if k.missing == 0 || has >= k.missing || has > k.missedAt && k.group.isReader(string(id)) {
			k.missingSince, k.missedAt = time.Now(), has
		}
		k.missing = n.c.index
	}
	k.group.node.elections.lookAgain()
	return false
}

// lagging reports whether this replica lacks an entry that the leader has committed, and whether to ask the
// leader for it, because it has been missing for a while or a read is waiting for it.
func (k *commits) lagging(now time.Time) (misses, ask bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.awaited == 0 && k.missing == 0 {
		return false, false
	}
	if applied, _ := k.group.machine.Applied(); applied >= k.awaited {
		k.awaited = 0
	}
	if k.awaited > 0 {
		return true, true
	}
	misses = k.missesLocked()
	return misses, misses && now.Sub(k.missingSince) > laggingFor
}

// missesLocked reports whether an entry is still missing. Having the entry is not enough: raft must also know
// that it is committed, and the notice came before the entry did. mu must be held.
func (k *commits) missesLocked() bool {
	if k.missing != 0 && k.group.raft.CommitIndex() >= k.missing {
		k.missing = 0
	}
	return k.missing != 0
}

// MissesSince returns the time since which this replica has lacked an entry that its leader reported as
// committed, or the zero time if it lacks none.
func (g *Group) MissesSince() time.Time {
	g.commits.mu.Lock()
	defer g.commits.mu.Unlock()
	if !g.commits.missesLocked() { // recheck here: elections does not check a replica that has become leader
		return time.Time{}
	}
	return g.commits.missingSince
}

// miss records that a read is waiting for an entry that the leader has applied.
func (k *commits) miss(index uint64) {
	if applied, _ := k.group.machine.Applied(); applied >= index {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.awaited = max(k.awaited, index)
	k.group.node.elections.lookAgain()
}
