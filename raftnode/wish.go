package raftnode

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/raftnode/wal"
)

// Wish is a request that a server sends to a group's leader about the server's own replica.
type Wish byte

const (
	Join   Wish = 1 // to be added to the group, with an empty replica
	Resign Wish = 2 // to lose its vote, since its replica is damaged
	Leave  Wish = 3 // to learn whether it has been removed
)

// Standing is the leader's answer about the server that asks. If it reports that the server has no vote, that
// configuration is committed and the leader has proved its leadership, so the server may discard its replica.
type Standing struct {
	Member    bool   // a voter or a learner
	Votes     bool   // the server is a voter, or the leader cannot confirm yet that it is not
	Committed uint64 // a log index that covers every write acknowledged before this answer
}

// wishFor is how long a wish stays valid. A server that still has the wish asks again.
const wishFor = 15 * time.Second

// wishes holds the membership changes that the group's owner and other servers have requested.
type wishes struct {
	mu      sync.Mutex // guards what follows
	wanted  []string   // server ids, see Group.Want; nil if unknown
	readers []string
	all     map[string]wished
}

type wished struct {
	wish Wish
	at   time.Time
}

func (w *wishes) has(id string, wish Wish) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	known, ok := w.all[id]
	return ok && known.wish == wish && time.Since(known.at) < wishFor
}

func (w *wishes) note(id string, wish Wish) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.all[id] = wished{wish, time.Now()}
}

// A wish and its answer:
//
//	key (text) · wish · index of the last entry that the replica has (numbers)
//	1 · flags (1: member, 2: votes) · committed index (numbers)
//	0 · the leader, as far as the asked server knows (text)

// Ask tells the leader of a group, which need not be open here, what this server wants. It asks the
// servers in turn until one leads. It returns ErrNoLeader when none does.
func (n *Node) Ask(ctx context.Context, id wal.GroupID, servers []string, wish Wish) (Standing, error) {
	key, has := id.String(), uint64(0)
	g := n.group(key)
	if g != nil {
		has = g.raft.LastIndex()
	}
	body := appendText(nil, key)
	body = binary.AppendUvarint(body, uint64(wish))
	body = binary.AppendUvarint(body, has)
	queue := slices.Clone(servers)
	asked := map[string]bool{n.ServerID(): true}
	last := errors.New("no other server is named")
	for len(queue) > 0 {
		to := queue[0]
		queue = queue[1:]
		if asked[to] {
			continue
		}
		asked[to] = true
		try, cancel := context.WithTimeout(ctx, askStatusWithin+proveWithin)
		raw, err := n.transport.Call(try, to, methodWish, body)
		cancel()
		if err == nil {
			var st Standing
			var leader string
			if st, leader, err = decodeStanding(raw); err == nil && leader == "" {
				if g != nil && wish == Join {
					err = g.joined(ctx, to, st)
				}
				return st, err
			}
			if err == nil {
				err = fmt.Errorf("%s does not lead", ServerName(to))
				if leader != noServer {
					queue = append([]string{leader}, queue...)
				}
			}
		}
		if ctx.Err() != nil {
			return Standing{}, ctx.Err()
		}
		last = err
	}
	return Standing{}, fmt.Errorf("%w: %w", ErrNoLeader, last)
}

const (
	noServer    = "-"                    // stands in for the leader's id when none is known
	proveWithin = 500 * time.Millisecond // time limit for a leader to confirm its leadership
)

func decodeStanding(raw []byte) (st Standing, leader string, err error) {
	d := newDecoder(raw)
	if d.Uvarint() == 0 {
		leader = d.Text()
		if leader == "" {
			leader = noServer
		}
		return st, leader, d.End()
	}
	flags := d.Uvarint()
	st = Standing{Member: flags&1 != 0, Votes: flags&2 != 0, Committed: d.Uvarint()}
	return st, "", d.End()
}

// answerWish is the handler of methodWish.
func (n *Node) answerWish(ctx context.Context, from string, body []byte) ([]byte, error) {
	d := newDecoder(body)
	key, wish, has := d.Text(), Wish(d.Uvarint()), d.Uvarint()
	if err := d.End(); err != nil {
		return nil, err
	}
	g := n.awaitAwake(ctx, key)
	if g == nil {
		return nil, fmt.Errorf("group %q is not open here", key)
	}
	view := g.Leadership()
	if view.Role != Serving {
		leader := view.Leader
		if leader == n.ServerID() {
			leader = ""
		}
		return appendText([]byte{0}, leader), nil
	}
	g.sleep.ready.Store(false)
	g.wishes.note(from, wish)
	n.changes.look(g)
	committed := g.raft.CommitIndex()
	now := g.members.current()
	member, votes := slices.Contains(now.all, from), slices.Contains(now.voters, from)
	if wish == Join && member {
		g.remind(from, has < g.raft.LastIndex()) // the leader's first message to the joining server may have been lost
	}
	if !votes && wish != Join {
		votes = !g.surelyVoteless(ctx, view, now)
	}
	flags := uint64(0)
	if member || votes {
		flags |= 1
	}
	if votes {
		flags |= 2
	}
	return binary.AppendUvarint(binary.AppendUvarint([]byte{1}, flags), committed), nil
}

// surelyVoteless reports whether c, in which a server has no vote, is the newest configuration and is
// committed, and this replica still leads. Only then may the server discard its replica.
func (g *Group) surelyVoteless(ctx context.Context, view Leadership, c *configuration) bool {
	if g.raft.CommitIndex() < c.index {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, proveWithin)
	defer cancel()
	return g.ProveLeadership(ctx, view.Term) == nil && g.members.current() == c
}
