package raftnode

import (
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// notices notifies followers of commits. hashicorp/raft does so only with the next entry or after
// Timing.Commit, which is long. Until then followers could not apply acknowledged entries, and would serve
// stale reads. A leader that has applied entries puts its group on a list. At most every few milliseconds,
// each peer gets one small message for all groups on the list. A group is left out if a later entry has
// carried the commit index to that peer in the meantime, so a busy group needs no notices.
//
// A follower passes the notice to its own raft as an empty AppendEntries from the leader, whose previous
// entry is the committed one. Raft checks that it has exactly that entry before it accepts the commit index.
type notices struct {
	node     *Node
	wake     chan struct{}
	hookSend atomic.Pointer[func(peer string, list []commit) (lost bool)] // tests

	mu    sync.Mutex // guards what follows
	dirty groupsOf
}

// groupsOf maps each peer to the groups for which it is due a notice.
type groupsOf map[string]map[*Group]bool

func (m groupsOf) add(peer string, g *Group) {
	if m[peer] == nil {
		m[peer] = make(map[*Group]bool)
	}
	m[peer][g] = true
}

// commit is a notice from the leader of term: the entry at index, whose term is entryTerm, is committed.
type commit struct {
	key                    string
	term, index, entryTerm uint64
}

// noticeWindow is the minimum time between two messages, during which the commits of many groups are
// collected. The first message after a pause is sent at once. Followers lag by about this much at most.
const noticeWindow = 8 * time.Millisecond

// echoAfter is the delay after which a notice is repeated. A message can be lost, and if no entry follows,
// the follower would not learn of the commit for minutes.
const echoAfter = time.Second

// maxCommits is how many groups one message names.
const maxCommits = 4096

func newNotices(n *Node) *notices {
	return &notices{node: n, wake: make(chan struct{}, 1), dirty: make(groupsOf)}
}

// committed schedules a commit notice for a group that this node leads.
func (s *notices) committed(g *Group) {
	s.add(g, g.Replicas()...)
}

// remind schedules a commit notice of the group for one peer, even if entries have already carried the commit
// index to that peer. Those entries may have been lost.
func (s *notices) remind(g *Group, peer string) {
	g.commits.forgetCarried(peer)
	s.add(g, peer)
}

// remindAll schedules a commit notice to the peer for every group that this node leads and the peer is a
// member of. Earlier messages to the peer may have been lost.
func (s *notices) remindAll(peer string) {
	for _, g := range s.node.openGroups() {
		if g.Leadership().Role == Serving && slices.Contains(g.Replicas(), peer) {
			s.remind(g, peer)
		}
	}
}

func (s *notices) add(g *Group, peers ...string) {
	s.mu.Lock()
	for _, id := range peers {
		if id == s.node.ServerID() {
			continue
		}
		s.dirty.add(id, g)
	}
	s.mu.Unlock()
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// run sends the scheduled notices until the node closes.
func (s *notices) run() {
	ctx := s.node.ctx
	timer := time.NewTimer(noticeWindow)
	defer timer.Stop()
	var last time.Time // when notices were sent
	echo := time.NewTimer(echoAfter)
	defer echo.Stop()
	roll := time.NewTimer(s.nextCheck())
	defer roll.Stop()
	sent := make(groupsOf) // notices to repeat after echoAfter; the echo timer runs while there are any
	for {
		select {
		case <-s.wake:
		case <-echo.C:
			for peer, groups := range sent {
				s.send(peer, groups, true)
			}
			sent = make(groupsOf)
			continue
		case <-roll.C:
			s.node.wg.Go(s.node.askLeaders) // ends when the leaders have answered
			for _, g := range s.node.openGroups() {
				g.logs.forget() // a group without writes for this long needs no cached entries
				g.cutLate()
			}
			roll.Reset(s.nextCheck())
			continue
		case <-ctx.Done():
			return
		}
		timer.Reset(noticeWindow - time.Since(last))
		select {
		case <-timer.C:
		case <-ctx.Done():
			return
		}
		last = time.Now()
		s.mu.Lock()
		dirty := s.dirty
		s.dirty = make(groupsOf)
		s.mu.Unlock()
		if len(sent) == 0 {
			echo.Reset(echoAfter)
		}
		for peer, groups := range dirty {
			s.send(peer, groups, false)
			for g := range groups {
				sent.add(peer, g)
			}
		}
	}
}

// nextCheck returns a randomized delay, so that nodes that started together do not query leaders in step.
func (s *notices) nextCheck() time.Duration {
	every := s.node.cfg.Timing.Check
	return every + rand.N(every)
}

// send notifies the peer of the groups' commits. Unless echo is set, it omits commits that entries have
// already carried to the peer.
func (s *notices) send(peer string, groups map[*Group]bool, echo bool) {
	var list []commit
	for g := range groups {
		if c, ok := g.commits.lastCommit(); ok && (echo || c.index > g.commits.carriedTo(peer)) {
			list = append(list, c)
		}
	}
	if len(list) == 0 {
		return
	}
	if hook := s.hookSend.Load(); hook != nil && (*hook)(peer, list) {
		return
	}
	for part := range slices.Chunk(list, maxCommits) { // a message is limited to 1 MiB
		s.node.send(peer, methodCommits, encodeCommits(part))
	}
}

// The message: number of groups · for each: key (text) · term · index · term of that entry
// (numbers).
func encodeCommits(list []commit) []byte {
	b := binary.AppendUvarint(nil, uint64(len(list)))
	for _, c := range list {
		b = appendText(b, c.key)
		b = binary.AppendUvarint(b, c.term)
		b = binary.AppendUvarint(b, c.index)
		b = binary.AppendUvarint(b, c.entryTerm)
	}
	return b
}

func decodeCommits(raw []byte) ([]commit, error) {
	d := newDecoder(raw)
	n := d.Count(1)
	list := make([]commit, 0, n)
	for range n {
		list = append(list, commit{key: d.Text(), term: d.Uvarint(), index: d.Uvarint(), entryTerm: d.Uvarint()})
	}
	return list, d.End()
}

// onCommits handles a message with commit notices from a leader.
func (n *Node) onCommits(from string, body []byte) error {
	list, err := decodeCommits(body)
	if err != nil {
		return err
	}
	for _, c := range list {
		if g := n.group(c.key); g != nil && !g.IsReadOnly() {
			g.commits.onCommit(from, c)
		}
	}
	return nil
}
