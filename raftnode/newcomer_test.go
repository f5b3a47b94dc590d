package raftnode

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
)

// returning is a store that has moved from three members to the single member r.home, while its leader was
// cut off. The third member has discarded its replica, and has opened an empty one.
type returning struct {
	*testCluster
	t                     *testing.T
	stale, home, newcomer *member
	staleID               string
	staleTerm             uint64
}

func newReturning(t *testing.T) *returning {
	c := newCluster(t, 3).start()
	r := &returning{testCluster: c, t: t, stale: c.leader(t)}
	for i := range 2 * maxAppendEntries {
		r.stale.mustWrite(fmt.Sprint("line ", i))
	}
	r.stale = c.allTake(t, "the last line of all three")
	r.staleID, r.staleTerm = r.stale.identity.ServerID(), r.stale.group.raft.CurrentTerm()
	r.home, r.newcomer = c.followers(r.stale)[0], c.followers(r.stale)[1]
	r.stale.stop()
	c.members = []*member{r.home, r.newcomer}
	c.leader(t)
	c.want(t, r.home)
	c.mustTake(t, "a line that only home has")
	m := r.newcomer
	m.join = true
	err := errors.Join(m.group.Close(), m.node.RemoveLog(testGroup),
		os.RemoveAll(filepath.Join(m.dir, "group")), m.open())
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// join makes the newcomer send a join request to r.home, which does not want it as a member, and so sends it
// no entries.
func (r *returning) join() {
	r.t.Helper()
	eventually(r.t, "home answers the newcomer", func() bool {
		_, err := r.newcomer.node.Ask(testContext(r.t), testGroup, serverIDs(r.home), Join)
		return err == nil
	})
}

// copyStart gives the newcomer the log's first entries in the sender's name, and reports whether it accepts them.
func (r *returning) copyStart(sender string, term uint64) bool {
	r.t.Helper()
	req := &raft.AppendEntriesRequest{RPCHeader: r.home.group.header(), Term: term}
	req.ID = []byte(sender)
	for i := range uint64(maxAppendEntries) {
		req.Entries = append(req.Entries, new(raft.Log))
		if err := r.home.group.logs.GetLog(i+1, req.Entries[i]); err != nil {
			r.t.Fatal(err)
		}
	}
	to, res := r.newcomer.identity.ServerID(), new(raft.AppendEntriesResponse)
	return r.home.group.trans.AppendEntries(raft.ServerID(to), raft.ServerAddress(to), req, res) == nil && res.Success
}

func (r *returning) copyStartOfHome() {
	r.t.Helper()
	if !r.copyStart(r.home.identity.ServerID(), r.home.group.raft.CurrentTerm()) {
		r.t.Fatal("the newcomer refuses the leader that has answered it")
	}
}

// promote waits until r.home has made the newcomer a voter.
func (r *returning) promote() {
	r.t.Helper()
	r.home.group.Want(serverIDs(r.home, r.newcomer))
	eventually(r.t, "the newcomer has a vote", func() bool {
		r.join()
		return len(r.home.group.Members()) == 2
	})
}

// restart stops and starts the newcomer.
func (r *returning) restart() {
	r.newcomer.stop()
	r.newcomer.start()
}

// A paused leader still counts the newcomer's vote, and would commit with its acknowledgement.
func TestANewcomerFollowsNoDeposedLeader(t *testing.T) {
	r := newReturning(t)
	refuses := func(when string) {
		t.Helper()
		if r.copyStart(r.staleID, r.staleTerm) {
			t.Fatalf("%s, the newcomer accepts the entries of a deposed leader", when)
		}
	}
	r.newcomer.group.commits.deliver(notice{from: r.staleID, c: commit{term: r.staleTerm, index: 1, entryTerm: 1}})
	refuses("without an answer")
	if r.copyStart(r.home.identity.ServerID(), r.home.group.raft.CurrentTerm()) {
		t.Fatal("the newcomer accepts entries before it knows how many it needs")
	}
	r.join()
	refuses("after the answer")
	r.copyStartOfHome()
	refuses("during the copy")
}

// A leader that has lost its majority does not know that for a moment, and answers join requests.
func TestANewcomerBelievesNoLeaderWithoutAMajority(t *testing.T) {
	c := newCluster(t, 3).start()
	leader := c.allTake(t, "line")
	followers := c.followers(leader)
	m := c.blank(t, "new")
	for _, f := range followers {
		f.stop()
	}
	id := leader.identity.ServerID()
	if err := m.group.joined(testContext(t), id, Standing{Committed: 1}); !errors.Is(err, ErrNoLeader) {
		t.Errorf("its answer: %v", err)
	}
	if m.group.newcomer.admits(m.group.raft, leader.group.header()) == nil {
		t.Error("the newcomer accepts its entries")
	}
}

// A partial copy must not vote, because a deposed leader's log can be longer than what was committed since,
// and would win that vote.
func TestAPartialCopyDoesNotVote(t *testing.T) {
	r := newReturning(t)
	r.join()
	r.copyStartOfHome()
	for _, when := range []string{"at first", "after a restart"} {
		req := &raft.RequestVoteRequest{
			RPCHeader: r.home.group.header(), Term: 100, LastLogTerm: r.staleTerm, LastLogIndex: 1e6,
		}
		logs := &parallelLog{Store: r.newcomer.group.store, group: r.newcomer.group}
		if _, err := logs.arrives(req); !errors.Is(err, errNewcomer) {
			t.Errorf("%s, a request for its vote: %v", when, err)
		}
		status := r.newcomer.group.status()
		if soundOf("leader", r.newcomer.group.entryTerm(status.lastIndex), 0, []replicaStatus{status})(status.member) {
			t.Errorf("%s, a leader would promote it", when)
		}
		r.restart()
	}
	r.promote()
	r.moveTo(t, r.newcomer)
}

// A copy completes even if a recovery has discarded the entries for which it was waiting.
func TestACopyEndsAfterItsStoreHasGoneBack(t *testing.T) {
	r := newReturning(t)
	r.join()
	r.copyStartOfHome()
	if err := r.newcomer.group.store.SetUint64(newcomerKey, 1e6); err != nil {
		t.Fatal(err)
	}
	r.restart()
	r.promote()
	r.moveTo(t, r.newcomer)
}

// Release 0.4.0 copied a store's only replica, and was stopped before it recorded the end of the copy. The
// copy must still become leader.
func TestACopyOfTheLastReleaseLeads(t *testing.T) {
	r := newReturning(t)
	r.promote()
	r.want(t, r.newcomer)
	r.home.stop()
	if err := r.newcomer.group.store.SetUint64(newcomerKey, 0); err != nil {
		t.Fatal(err)
	}
	r.restart()
	r.mustTake(t, "after the upgrade")
}
