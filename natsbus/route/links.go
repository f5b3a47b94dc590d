package route

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/peer"
	"github.com/quorate/quorate/natsbus/server"
)

// links watches the connections to other nodes' servers. When a link comes or goes, subscriptions and their
// interest markers appear or disappear in any order, so for a moment a missing interest marker proves
// nothing.
type links struct {
	router *Router

	mu    sync.Mutex // guards what follows
	known map[server.Link]*link
}

type link struct {
	stage stage
	since time.Time
	lost  bool // a lost link is remembered until the copies of writes from its lifetime have been examined
}

// stage is the state of the node at the other end of a link. The numbers are part of the wire protocol.
type stage int

const (
	greeting stage = iota // the local server may not know all of the node's subscriptions yet
	greeted
	stopping // the node is about to remove write subscriptions that no other node has taken over
	stopped  // the node has no write subscriptions, and creates no more
)

// stageUpdate is the payload of askLinked.
type stageUpdate struct {
	Node  string `json:"node"`
	Stage stage  `json:"stage"`
}

// Questions that address a node by name, since it need not be a member.
const (
	askLinked = "linked" // are you there? May also announce the sender's stage
	askHost   = "host"   // have you replied to all that was diverted to you? Only a serving node answers
)

// greetWait is how long copies of writes wait for the node on a new link to answer.
const greetWait = time.Second

// trust says whether a copy of a write can safely be carried out when the store has no interest marker.
type trust int

const (
	trusted  trust = iota // no write subscription has received the original
	doubtful              // a node that has just come or gone may have received the original
)

// look records which links have come and gone. It returns how far to trust the copies of writes that found no
// interest marker before the call. soon reports that the doubt is about to be resolved.
func (l *links) look() (t trust, soon bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.router.cfg.Server.Links()
	for _, id := range now {
		if l.known[id] == nil {
			l.known[id] = &link{since: time.Now()}
			go l.greet(id) // ends with the answer, or with the link
		}
	}
	for id, k := range l.known {
		if !k.lost && !slices.Contains(now, id) {
			k.lost = true
			go l.forget(id) // exits once the pending copies of writes are examined
		}
		switch {
		case k.lost && k.stage != stopped:
			t = doubtful
		case k.stage == greeting:
			t, soon = doubtful, soon || time.Since(k.since) < greetWait
		}
	}
	return t, soon
}

// greet waits for any answer from the node, since the answer arrives after the node's subscriptions.
func (l *links) greet(id server.Link) {
	rr := l.router
	for pause := time.Millisecond; slices.Contains(rr.cfg.Server.Links(), id); pause = min(2*pause, greetWait) {
		ctx, cancel := context.WithTimeout(rr.ctx, roundWait)
		_, err := rr.cfg.Peers.Ask(ctx, id.Node, askLinked, stageUpdate{})
		cancel()
		if err == nil {
			l.advance(stageUpdate{id.Node, greeted})
			return
		}
		if watch.Pause(rr.ctx, pause) != nil {
			return
		}
	}
}

func (l *links) advance(n stageUpdate) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, k := range l.known {
		if !k.lost && id.Node == n.Node {
			k.stage = max(k.stage, n.Stage)
		}
	}
}

func (l *links) forget(id server.Link) {
	for rr := l.router; rr.gates.fence(rr.ctx) != nil && watch.Pause(rr.ctx, retryAfter) == nil; {
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.known, id)
}

// anyStopping reports whether any linked node is about to withdraw its write subscriptions.
func (l *links) anyStopping() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, k := range l.known {
		if k.stage == stopping {
			return true
		}
	}
	return false
}

// announceStage tells all nodes how far this node is with stopping. They answer when they have examined their
// pending copies of writes.
func (l *links) announceStage(s stage) {
	rr := l.router
	var nodes []string
	for _, id := range rr.cfg.Server.Links() {
		nodes = append(nodes, id.Node)
	}
	peer.Each(rr.ctx, nodes, roundWait/2, func(ctx context.Context, node string) error {
		_, err := rr.cfg.Peers.Ask(ctx, node, askLinked, stageUpdate{rr.cfg.Server.Name(), s})
		return err
	})
}

func (l *links) onLinked(raw []byte) (any, error) {
	var n stageUpdate
	if err := json.Unmarshal(raw, &n); err != nil || n.Node == "" {
		return true, err
	}
	g := &l.router.gates
	g.chooseHost()
	l.look()
	if n.Stage == stopping {
		l.advance(n)
		g.divertAll(becauseNeighbour)
	}
	err := g.fence(l.router.ctx)
	if err == nil {
		l.advance(n)
	}
	return true, err
}
