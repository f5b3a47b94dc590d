package natsbus

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/form"
	"github.com/quorate/quorate/natsbus/peer"
	"github.com/quorate/quorate/natsbus/route"
	"github.com/quorate/quorate/natsbus/server"
	"github.com/quorate/quorate/stores"
)

// forwardRead has another member reply to a read that this node's replica cannot serve, and reports whether
// one did. A node that has just started may not know the others yet, so it keeps trying briefly. A
// forwarded read is not forwarded again: the node that sent it asks the next member.
func (n *node) forwardRead(r *request, limit time.Duration) bool {
	return !r.forwarded && n.askForAMoment(func() bool { return n.forwardToMembers(r, askRead, limit) })
}

// askForAMoment calls ask until it succeeds or route.ForwardWait has passed, and reports which.
func (n *node) askForAMoment(ask func() bool) bool {
	ctx, cancel := context.WithTimeout(n.ctx, route.ForwardWait)
	defer cancel()
	return watch.Poll(ctx, askAgain, ask) == nil
}

// forwardToMembers asks the other nodes, and relays an answer to the client. Use it only for requests that
// are safe to repeat.
func (n *node) forwardToMembers(r *request, what string, limit time.Duration) (answered bool) {
	store := r.subject.Store
	if store == api.ClusterStore {
		store = r.subject.Name
	}
	return n.forwardToAny(r, n.candidates(store), what, limit)
}

// forwardFromFullDisk has the leader or a node with more room reply to a read, and reports whether one did.
// Followers on a full disk may lag until the disk has room. A local read stays here, unless it asks for a
// position or waits for events.
func (n *node) forwardFromFullDisk(r *request, limit time.Duration) bool {
	own := shortageOf(n.backend.Load().Stores.DataDisk.Now())
	if own == noShortage || r.forwarded || r.subject.Store == api.ConfigStore {
		return false
	}
	if o := r.readOptions(); o.Consistency == api.Local && o.MinPosition == 0 && !r.waits {
		return false
	}
	leader := ""
	if s, open := n.backend.Load().Stores.Get(r.subject.Store); open {
		leader = s.Seen().Leader
	}
	better := slices.DeleteFunc(n.candidates(r.subject.Store), func(c candidate) bool {
		return c.down || c.elsewhere || c.shortage >= own && c.serverID != leader
	})
	return n.forwardToAny(r, better, askRead, limit)
}

// forwardToAny asks the nodes one after the other, until one can answer.
func (n *node) forwardToAny(r *request, nodes []candidate, what string, limit time.Duration) (answered bool) {
	for _, node := range nodes {
		answer, failed, err := n.forwardTo(r, node.serverID, what, limit)
		if err != nil ||
			failed != nil && (errors.Is(failed, api.ErrReplicaDamaged) || errors.Is(failed, api.ErrShuttingDown)) {
			continue // a read changes nothing: the next member may be asked
		}
		r.passOn(answer, failed)
		return true
	}
	return false
}

// replyTravels is added to a forwarded request's limit, so that a refusal at that limit still arrives.
const replyTravels = 500 * time.Millisecond

// forwardTo sends the request to the member. failed is the member's refusal.
func (n *node) forwardTo(
	r *request, serverID, what string, limit time.Duration,
) (answer *nats.Msg, failed *api.Error, err error) {
	ctx, cancel := context.WithTimeout(n.ctx, limit+replyTravels)
	defer cancel()
	header := nats.Header{peer.HeaderSubject: {r.asked}}
	if r.waiter.id != "" {
		header.Set(server.HeaderWaiter, r.waiter.id)
	}
	if r.hidesFollowers() {
		header.Set(headerNoFollowers, "yes")
	}
	if answer, err = n.peers.AskMsg(ctx, serverID, what, r.msg.Data, header); err == nil {
		failed = form.RefusalIn(answer)
	}
	return answer, failed, err
}

// passOn replies with another node's answer. Answers may come faster than they can be sent on, so each
// counts against the request's share of memory until it is sent.
func (r *request) passOn(answer *nats.Msg, failed *api.Error) {
	if size := len(answer.Data); size >= largeReply {
		if _, ok := r.at.memory.Acquire(r.share, size); !ok {
			r.fail(api.ErrOverloaded.With("node %s has too many replies from store %s to pass on; slow down and retry",
				r.at.name, r.subject.Store))
			return
		}
		defer r.at.memory.Release(r.share, size)
	}
	r.send(answer.Data, answer.Header, failed)
}

const (
	headerLast = "Quorate-Last" // marks a read that must not be forwarded again
	leaderWait = time.Second    // after this, the node replies with what it knows
)

// forwardToLeader has the store's leader reply to a read whose verb is marked atLeader, and reports whether
// it did. A read with local consistency is not forwarded.
func (n *node) forwardToLeader(r *request, s *stores.Store) bool {
	if !r.verb.has(atLeader) || r.msg.Header.Get(headerLast) != "" {
		return false
	}
	leader := s.Seen().Leader
	if r.readOptions().Consistency == api.Local || leader == "" || leader == n.cfg.ServerID {
		return false
	}
	ctx, cancel := context.WithTimeout(n.ctx, leaderWait)
	defer cancel()
	answer, err := n.peers.AskMsg(ctx, leader, askRead, r.msg.Data,
		nats.Header{peer.HeaderSubject: {r.asked}, headerLast: {"yes"}})
	if err != nil || answer.Header.Get(api.HeaderError) != "" {
		return false
	}
	r.passOn(answer, nil)
	return true
}

// readOptions returns the options of a read that has already been decoded.
func (r *request) readOptions() (o api.ReadOptions) {
	json.Unmarshal(r.msg.Data, &o) // an empty payload fails to decode, and leaves the defaults
	return o
}
