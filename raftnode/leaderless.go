package raftnode

import (
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// groupFacts is what a round of elections knows of one replica.
type groupFacts struct {
	leads  bool // this replica leads, as reported to OnLeadership
	gaveUp bool // raft leads, but this replica reports itself as a follower; see giveUp
	leader leaderFact

	isolated    bool // this node reaches no majority, and the group has to react; see Group.spared
	alone       bool // this node reaches no other member
	hangs       bool // this node's disk hangs
	replaceable bool // the other members that this node reaches are a majority
}

// leaderFact classifies the leader that raft knows.
type leaderFact int

const (
	leaderNone leaderFact = iota
	leaderSelf            // this replica, which was elected a moment ago
	leaderOther
	leaderGone // a majority considers the leader gone, or it has resigned, or its process has restarted
)

// duty is the action that a round of elections takes for one replica.
type duty string

const (
	dutyLead         duty = "lead on"
	dutyStepDown     duty = "step down without a majority"
	dutyGiveUp       duty = "give up for the owner"
	dutyAwaitDisk    duty = "await the disk"
	dutyStepDownLate duty = "step down after giving up"
	dutyFollow       duty = "follow"
	dutyAwaitChange  duty = "await the disk or a peer"
	dutyElect        duty = "ask the members, and elect"
)

// lost reports whether the leader that raft knows is of no use to this replica.
func (f groupFacts) lost() bool {
	return f.leader == leaderGone || f.leader == leaderOther && f.isolated
}

// duty decides which action the replica needs. The first case that holds decides.
func (f groupFacts) duty() duty {
	switch {
	case f.leads && f.isolated:
		return dutyStepDown
	case f.leads && f.hangs && f.replaceable: // raft may be blocked on the disk and process no messages
		return dutyGiveUp
	case f.leads:
		return dutyLead
	case f.gaveUp && f.hangs:
		return dutyAwaitDisk
	case f.gaveUp: // no other node leads yet, or raft has not heard of it
		return dutyStepDownLate
	case f.leader != leaderNone && !f.lost():
		return dutyFollow
	case f.hangs || f.alone: // an election cannot succeed; a new round starts when either condition ends
		return dutyAwaitChange
	}
	return dutyElect
}

func (g *Group) facts(peers peerView, members []string) groupFacts {
	f := groupFacts{
		leads:       g.Leadership().Role != Follower,
		gaveUp:      g.leadership.gaveUp.Load() && g.raft.State() == raft.Leader,
		isolated:    peers.isolated(members) && !g.spared(),
		alone:       peers.alone(members),
		hangs:       peers.hangs,
		replaceable: peers.replaceable(members),
	}
	switch _, id := g.raft.LeaderWithID(); {
	case id == "":
	case string(id) == peers.self:
		f.leader = leaderSelf
	case peers.agreed(string(id), members) || g.leaderRestarted(string(id)):
		f.leader = leaderGone
	default:
		f.leader = leaderOther
	}
	return f
}

// findLeaderless carries out each group's duty, and returns the groups whose members must be asked.
func (e *elections) findLeaderless(now time.Time, groups []*Group) (asking []*Group) {
	peers := e.node.detector.view()
	for _, g := range groups {
		members := g.Members()
		if len(members) == 0 || g.IsReadOnly() { // the replica has not been added to the group yet, or the group sleeps
			continue
		}
		// The outage may have begun since the view was copied.
		if g.election.needed.Load() && !e.node.CutOff(members) {
			g.election.needed.Store(false)
		}
		if e.carryOut(now, g, g.facts(peers, members)) {
			asking = append(asking, g)
		}
	}
	// Closed groups are forgotten.
	maps.DeleteFunc(e.leaderless, func(g *Group, _ *leaderlessGroup) bool { return g.ctx.Err() != nil })
	return asking
}

// carryOut does the group's duty, and reports whether its members must be asked.
func (e *elections) carryOut(now time.Time, g *Group, f groupFacts) (ask bool) {
	if !f.leads && !f.gaveUp {
		g.leadership.loseLeader(f.lost())
	}
	switch f.duty() {
	case dutyElect:
		return e.markLeaderless(now, g, f.leader == leaderNone)
	case dutyStepDown:
		g.aside(func() { g.stepDown("isolated") })
	case dutyGiveUp:
		g.leadership.giveUp()
	case dutyStepDownLate:
		g.aside(func() { g.stepDown(diskHangs) })
		fallthrough
	case dutyAwaitDisk:
		e.lagging = true // so that the group is checked again soon
	case dutyFollow:
		misses, long := g.commits.lagging(now)
		e.lagging = e.lagging || misses
		ask = long && !g.lacksRoom(now)
	}
	e.unmarkLeaderless(g)
	return ask
}

// unmarkLeaderless removes a group from the leaderless groups.
func (e *elections) unmarkLeaderless(g *Group) {
	delete(e.leaderless, g)
	g.election.queued.Store(false)
}

// markLeaderless records the group as leaderless, and reports whether it is time to ask its members.
func (e *elections) markLeaderless(now time.Time, g *Group, noLeader bool) (ask bool) {
	if e.leaderless[g] == nil {
		e.leaderless[g] = &leaderlessGroup{
			since:     now,
			rival:     g.election.rival.Load(),
			restarted: g.Leadership().Changes == 0 && g.raft.CurrentTerm() > 1,
		}
		if noLeader && g.raft.State() == raft.Candidate { // raft was told to campaign, and has just begun
			e.leaderless[g].begin(now)
		}
	}
	view := g.Leadership()
	return !noLeader || view.Changes == 0 || now.Sub(view.Since) >= electionGrace
}

// resigned, as the value of followed, means that the process that raft considers the leader has stopped
// leading this group.
const resigned = 1 << 1 // cannot collide with a process number, which is odd

// leaderRestarted reports whether the leader's process has restarted since this replica began to follow it,
// or the leader has closed its replica.
func (g *Group) leaderRestarted(leader string) bool {
	now := g.node.detector.processOf(leader)
	if g.election.followed.Load() == resigned || g.sleep.last != nil && g.sleep.last.Term == g.raft.CurrentTerm() {
		return true
	}
	if now == 0 || g.election.followed.CompareAndSwap(0, now) {
		return false
	}
	return g.election.followed.Load() != now
}

// leaderResigned records that the server has stopped leading, if raft considers it the leader.
func (g *Group) leaderResigned(server string) {
	if _, id := g.raft.LeaderWithID(); string(id) == server {
		g.election.followed.Store(resigned)
		g.node.elections.lookAt(g)
	}
}

// askLeaders is the safety net for lost messages. Followers that have received no entry since the last call
// query their leader. If it still leads, it repeats its commit notice. If it is asleep, it wakes.
func (n *Node) askLeaders() {
	asked := make(map[*Group]Leadership)
	for _, g := range n.openGroups() {
		view, last := g.Leadership(), g.raft.LastIndex()
		if g.election.checked.Swap(last) == last && view.Role == Follower && view.Leader != "" {
			asked[g] = view
		}
	}
	answers, _ := n.askStatusOf(n.ctx, slices.Collect(maps.Keys(asked)), func(g *Group) []string {
		return []string{asked[g].Leader}
	}, askAtMost)
	for g, all := range answers {
		for _, a := range all {
			if !a.leads && g.Leadership() == asked[g] {
				g.leaderResigned(a.member)
			}
		}
	}
}
