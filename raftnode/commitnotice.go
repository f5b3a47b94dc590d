package raftnode

import (
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// notices tells followers what is committed. hashicorp/raft tells them with the next entry, or
// after Timing.Commit, which is long; until then followers could not apply what is acknowledged,
// and reads there would be old. A leader that has applied entries puts its group on a list, and at
// most every few milliseconds each peer gets one small message for all groups on it, but for those
// of which the next entry has told it meanwhile: a busy group needs no notices.
//
// A follower hands the notice to its own raft as what it is: an AppendEntries of the leader without
// entries, whose previous entry is the committed one. Raft checks that it has that very entry
// before it believes the commit index.
type notices struct {
	node     *Node
	wake     chan struct{}
	hookSend atomic.Pointer[func(peer string, list []commit) (lost bool)] // tests

	mu    sync.Mutex // guards what follows
	dirty groupsOf
}

// groupsOf is groups to speak of, by peer.
type groupsOf map[string]map[*Group]bool

func (m groupsOf) add(peer string, g *Group) {
	if m[peer] == nil {
		m[peer] = make(map[*Group]bool)
	}
	m[peer][g] = true
}

// commit is what a leader says: in its term, the entry at index is committed, and is of entryTerm.
type commit struct {
	key                    string
	term, index, entryTerm uint64
}

// noticeWindow lies between two messages, and gathers commits of many groups for the second. The
// first after a pause goes at once. Followers are at most about so much behind.
const noticeWindow = 8 * time.Millisecond

// echoAfter is how long after a notice it is given once more: a message can be lost, and when no
// entry follows nothing else would tell for minutes.
const echoAfter = time.Second

// maxCommits is how many groups one message names.
const maxCommits = 4096

func newNotices(n *Node) *notices {
	return &notices{node: n, wake: make(chan struct{}, 1), dirty: make(groupsOf)}
}

// committed puts a group that this node leads on the list.
func (s *notices) committed(g *Group) {
	s.add(g, g.Replicas()...)
}

// remind puts the group on one peer's list, whatever entries have told it: they may have been lost.
func (s *notices) remind(g *Group, peer string) {
	g.commits.forgetCarried(peer)
	s.add(g, peer)
}

// remindAll puts every group that this node leads and the peer is a member of on the peer's list:
// messages to it may have been lost.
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

// run ends when the node closes.
func (s *notices) run() {
	ctx := s.node.ctx
	timer := time.NewTimer(noticeWindow)
	defer timer.Stop()
	var last time.Time // when notices were sent
	echo := time.NewTimer(echoAfter)
	defer echo.Stop()
	roll := time.NewTimer(s.nextCheck())
	defer roll.Stop()
	said := make(groupsOf) // since the last echo; echo runs while there are any
	for {
		select {
		case <-s.wake:
		case <-echo.C:
			for peer, groups := range said {
				s.send(peer, groups, true)
			}
			said = make(groupsOf)
			continue
		case <-roll.C:
			s.node.wg.Go(s.node.askLeaders) // ends with the answers
			for _, g := range s.node.openGroups() {
				g.logs.forget() // what nobody wrote for as long as that need not be at hand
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
		if len(said) == 0 {
			echo.Reset(echoAfter)
		}
		for peer, groups := range dirty {
			s.send(peer, groups, false)
			for g := range groups {
				said.add(peer, g)
			}
		}
	}
}

// nextCheck spreads the questions of nodes that were started together.
func (s *notices) nextCheck() time.Duration {
	every := s.node.cfg.Timing.Check
	return every + rand.N(every)
}

// send tells the peer what is committed in the groups; unless it is an echo, without what entries
// have told it.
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
	for part := range slices.Chunk(list, maxCommits) { // a message holds 1 MiB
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
	s := scanner{rest: raw}
	n := s.count()
	list := make([]commit, 0, n)
	for range n {
		list = append(list, commit{key: s.text(), term: s.number(), index: s.number(), entryTerm: s.number()})
	}
	return list, s.end()
}

// onCommits takes a leader's message.
func (n *Node) onCommits(from string, body []byte) error {
	list, err := decodeCommits(body)
	if err != nil {
		return err
	}
	for _, c := range list {
		if g := n.group(c.key); g != nil && !g.Dozes() {
			g.commits.onCommit(from, c)
		}
	}
	return nil
}
