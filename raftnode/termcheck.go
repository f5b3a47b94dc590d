package raftnode

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/raftnode/wal"
)

// termChecks asks peers whether they are still in the term in which a local replica leads. One call covers
// all groups that read at the same time: each peer has at most one call in flight, and checks that arrive in
// the meantime go with the next call.
//
// This is the heartbeat exchange of the read index (Ongaro 2014, §6.4). Each yes is given after the question
// was asked, and a leader of a later term moves a majority of the members into that term before it commits
// anything. So if a majority answers yes, nothing had been acknowledged in a later term when the question was
// asked.
type termChecks struct {
	node *Node

	mu    sync.Mutex // guards peers
	peers map[string]*termQueue
}

// termCheckTimeout bounds one call; a peer that needs longer counts as no answer.
const termCheckTimeout = 2 * time.Second

// maxTermChecks is the most checks in one call, whose request is limited to 1 MiB.
const maxTermChecks = 8192

type termQueue struct {
	waiting []*termCheck
	running bool
}

type termCheck struct {
	key    string
	term   uint64
	answer func(yes bool, err error) // called once
}

func newTermChecks(n *Node) *termChecks {
	return &termChecks{node: n, peers: make(map[string]*termQueue)}
}

// ask queues a check for the peer. c.answer is called with the result.
func (t *termChecks) ask(peer string, c *termCheck) {
	t.mu.Lock()
	defer t.mu.Unlock()
	q := t.peers[peer]
	if q == nil {
		q = &termQueue{}
		t.peers[peer] = q
	}
	q.waiting = append(q.waiting, c)
	if !q.running {
		q.running = true
		t.node.wg.Add(1)
		go t.run(peer, q) // ends when the peer's queue is empty
	}
}

func (t *termChecks) run(peer string, q *termQueue) {
	defer t.node.wg.Done()
	for {
		t.mu.Lock()
		batch := q.waiting
		q.waiting = nil
		if len(batch) == 0 {
			q.running = false
			t.mu.Unlock()
			return
		}
		t.mu.Unlock()
		for part := range slices.Chunk(batch, maxTermChecks) {
			yes, err := t.call(peer, part)
			for i, c := range part {
				c.answer(err == nil && yes[i], err)
			}
		}
	}
}

// The question: number of groups · for each: key (text) · term (number). The answer: for each a
// byte, 1 for yes.
func (t *termChecks) call(peer string, batch []*termCheck) ([]bool, error) {
	b := binary.AppendUvarint(nil, uint64(len(batch)))
	for _, c := range batch {
		b = appendText(b, c.key)
		b = binary.AppendUvarint(b, c.term)
	}
	ctx, cancel := context.WithTimeout(t.node.ctx, termCheckTimeout)
	defer cancel()
	raw, err := t.node.transport.Call(ctx, peer, methodTerms, b)
	if err != nil {
		return nil, err
	}
	if len(raw) != len(batch) {
		return nil, fmt.Errorf("%s answers %d of %d checks", peer, len(raw), len(batch))
	}
	yes := make([]bool, len(raw))
	for i, v := range raw {
		yes[i] = v == 1
	}
	return yes, nil
}

// answerTerms is the handler of methodTerms.
func (n *Node) answerTerms(body []byte) ([]byte, error) {
	d := newDecoder(body)
	count := d.Count(1)
	out := make([]byte, 0, count)
	for range count {
		key, term := d.Text(), d.Uvarint()
		yes := byte(0)
		if n.termOf(key) == term {
			yes = 1
		}
		out = append(out, yes)
	}
	return out, d.End()
}

// termOf returns the term of a replica that is open or sleeps, and otherwise 0. A term is on the
// disk before the replica votes or takes entries in it.
func (n *Node) termOf(key string) uint64 {
	if g := n.group(key); g != nil {
		return g.raft.CurrentTerm()
	}
	var id wal.GroupID
	if id.UnmarshalText([]byte(key)) == nil {
		if note := n.SleepRecord(id); note != nil {
			return note.Term
		}
	}
	n.wake(key) // just after a start, a leader may need this replica before the node would have opened it
	return 0
}

// confirm returns nil when this replica, which serves in the view's term, was still its group's
// leader at some time after the call.
func (g *Group) confirm(ctx context.Context, view Leadership) error {
	if err := g.node.terms.confirm(ctx, g.key, view.Term, g.Members()); err != nil {
		return err
	}
	if g.raft.State() != raft.Leader || g.raft.CurrentTerm() != view.Term {
		return ErrNotLeader
	}
	return nil
}

// confirm returns nil when a majority of the members was in the term at some time after the call.
func (t *termChecks) confirm(ctx context.Context, key string, term uint64, members []string) error {
	need, asked := majority(len(members)), len(members)
	answers := make(chan error, asked)
	answer := func(yes bool, err error) {
		if err == nil && !yes {
			err = fmt.Errorf("%w: a member is not in term %d", ErrNotLeader, term)
		}
		answers <- err
	}
	for _, id := range members {
		if id == t.node.ServerID() {
			answer(t.node.termOf(key) == term, nil)
		} else {
			t.ask(id, &termCheck{key: key, term: term, answer: answer})
		}
	}
	last := ErrNotLeader
	for i := 0; need > 0; i++ {
		if i == asked {
			return last
		}
		select {
		case err := <-answers:
			if err == nil {
				need--
			} else {
				last = err
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
