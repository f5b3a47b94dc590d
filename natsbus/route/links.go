package route

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/watch"
	"github.com/quorate/quorate/natsbus/peer"
	"github.com/quorate/quorate/natsbus/server"
)

// links watches the connections to other nodes' servers. Subscriptions and their markers come and go
// with them in any order, so for a moment a missing marker proves nothing.
type links struct {
	router *Router

	mu      sync.Mutex // guards what follows
	known   map[server.Link]*link
	earlier map[string]bool // nodes, by name, whose last link was server.Link.Earlier
}

type link struct {
	greeted chan struct{} // closed when the server knows the subscriptions that the node had
	parted  bool          // the node has withdrawn them all, and makes no more
	lost    bool          // it stays known until the copies from its time are looked at
}

// Questions to a node by its name, since it need not be a member.
const (
	askLinked = "linked" // are you there? With a name: that node has parted
	askHost   = "host"   // have you replied to all that was diverted to you? Only a node that serves answers
)

const greetWait = time.Second

// trust says what a missing marker means for a copy.
type trust int

const (
	trusted  trust = iota // no write subscription has the request
	doubtful              // one may have had it, at a node that is gone
	foreign               // a node of an earlier build sees to it
)

// look notes which links have come and gone.
func (l *links) look() (t trust, greeted []chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.router.cfg.Server.Links()
	for _, id := range now {
		if l.known[id] == nil {
			k := &link{greeted: make(chan struct{})}
			l.known[id], l.earlier[id.Node] = k, id.Earlier
			go l.greet(id, k) // ends after greetWait
		}
	}
	for id, k := range l.known {
		if !k.lost && !slices.Contains(now, id) {
			k.lost = true
			go l.forget(id) // ends with the fence
		}
		if greeted = append(greeted, k.greeted); id.Earlier {
			t = foreign
		} else if k.lost && !k.parted {
			t = max(t, doubtful)
		}
	}
	return t, greeted
}

// greet waits for any answer of the node, which comes behind its subscriptions.
func (l *links) greet(id server.Link, k *link) {
	defer close(k.greeted)
	ctx, cancel := context.WithTimeout(l.router.ctx, greetWait)
	defer cancel()
	watch.Poll(ctx, time.Millisecond, func() bool {
		_, err := l.router.cfg.Peers.Ask(ctx, id.Node, askLinked, []byte{})
		return err == nil || id.Earlier || !slices.Contains(l.router.cfg.Server.Links(), id)
	})
}

func (l *links) forget(id server.Link) {
	for rr := l.router; rr.gates.fence(rr.ctx) != nil && watch.Pause(rr.ctx, retryAfter) == nil; {
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.known, id)
}

// vet judges a copy for whose store the server has no marker.
func (l *links) vet(store string) trust {
	t, greeted := l.look()
	for _, done := range greeted {
		<-done
	}
	if l.router.Reaches(store) {
		return max(t, doubtful)
	}
	return t
}

// mixed reports whether a node of an earlier build is linked, or a member was when it was last.
func (l *links) mixed() bool {
	t, _ := l.look()
	members, _ := l.router.members.Nodes()
	l.mu.Lock()
	defer l.mu.Unlock()
	return t == foreign || slices.ContainsFunc(members, func(m api.NodeInfo) bool { return l.earlier[m.Name] })
}

// part tells all nodes that this one has no write subscription any more. They answer when they have
// looked at their copies, so the markers may go then.
func (l *links) part() {
	rr := l.router
	var nodes []string
	for _, id := range rr.cfg.Server.Links() {
		nodes = append(nodes, id.Node)
	}
	peer.Each(rr.ctx, nodes, roundWait/2, func(ctx context.Context, node string) error {
		_, err := rr.cfg.Peers.Ask(ctx, node, askLinked, []byte(rr.cfg.Server.Name()))
		return err
	})
}

func (l *links) onLinked(parted []byte) (any, error) {
	if len(parted) == 0 {
		return true, nil
	}
	l.router.gates.chooseHost()
	l.look()
	err := l.router.gates.fence(l.router.ctx)
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, k := range l.known {
		k.parted = k.parted || err == nil && !k.lost && id.Node == string(parted)
	}
	return true, err
}
