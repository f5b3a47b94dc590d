package raftnode

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/raftnode/transport"
)

const (
	transferWait   = 3 * time.Second       // for the successor to catch up and win, or for the leader's reelection
	successorWait  = time.Second           // bounds how long members are asked whether they can take over
	successorAgain = 20 * time.Millisecond // between two such questions
)

// Transfer moves leadership to the member with the given id or, if to is empty, to the member that has
// applied the most. It returns when the old leader has stepped down or the attempt has failed. Use
// WaitLeadership to learn the new leader.
//
// Only a member that answers and is in touch with a majority is asked to take over. hashicorp/raft waits for
// the target to catch up and win, for up to Timing.Election, and the leader refuses all writes meanwhile. So
// after transferWait this replica steps down anyway, and the members hold an election.
func (g *Group) Transfer(to string) error {
	if !g.enter() {
		return ErrClosed
	}
	defer g.inflight.Done()
	target, err := g.awaitSuccessor(to, successor.couldStay)
	if err == nil && g.cfg.Quiesce != nil {
		resume := g.cfg.Quiesce()
		defer resume()
	}
	if err == nil && target.candidate {
		if err = g.renew(); err == nil {
			target, err = g.awaitSuccessor(to, successor.wouldCampaign)
		}
	}
	if err != nil {
		return err
	}
	g.leadership.expect(handOver)
	future := g.raft.LeadershipTransferToServer(raft.ServerID(target.id), raft.ServerAddress(target.id))
	late := time.AfterFunc(transferWait, func() { g.stepDown(handOver) })
	err = future.Error()
	late.Stop()
	if err == nil {
		return nil
	}
	g.leadership.expect("")
	if errors.Is(err, raft.ErrNotLeader) {
		return fmt.Errorf("%w: %w", ErrNotLeader, err)
	}
	return err
}

// renew has this leader reelected in the next term. A member that lost this term's election may still be a
// candidate: once raft 1.8.0 is told to campaign, it stays in that state until it sees a later term or
// Timing.Election expires. Meanwhile it accepts the leader's entries, but ignores requests to take over.
func (g *Group) renew() error {
	before := g.Leadership()
	if before.Role != Serving {
		return ErrNotLeader
	}
	g.leadership.expect(handOver)
	if err := g.timeoutNow(); err != nil {
		g.leadership.expect("")
		return err
	}
	ctx, cancel := context.WithTimeout(g.ctx, transferWait)
	defer cancel()
	now, err := g.WaitLeadership(ctx, func(l Leadership) bool {
		return l.Term > before.Term && (l.Role == Serving || l.Role == Follower && l.Leader != "")
	})
	switch {
	case err != nil:
		return fmt.Errorf("this node stood once more, for the successor is a candidate, and was not elected: %w", err)
	case now.Role != Serving:
		return fmt.Errorf("%w: %s was elected meanwhile", ErrNotLeader, ServerName(now.Leader))
	}
	return nil
}

// awaitSuccessor asks for a successor until ready accepts it, for successorWait at most.
func (g *Group) awaitSuccessor(to string, ready func(successor) error) (successor, error) {
	again := time.NewTicker(successorAgain)
	defer again.Stop()
	for latest := time.Now().Add(successorWait); ; {
		target, err := g.successor(to)
		if err != nil {
			return target, err
		}
		if err := ready(target); err == nil || time.Now().After(latest) {
			return target, err
		}
		select {
		case <-again.C:
		case <-g.ctx.Done():
			return target, ErrClosed
		}
	}
}

// nearEntries is how far a successor may lag without noticeably delaying writes. raft accepts no writes until
// the successor has caught up.
const nearEntries = 1024

// Near returns nil when the member answers and is close behind this replica, which leads.
func (g *Group) Near(member string) error {
	s, err := g.successor(member)
	if err != nil {
		return err
	}
	if own, _ := g.machine.Applied(); own > s.applied+nearEntries {
		return fmt.Errorf("%s is %d entries behind", ServerName(member), own-s.applied)
	}
	return nil
}

// successor is a member that could take over.
type successor struct {
	id        string
	applied   uint64
	candidate bool // its raft is a candidate, and would ignore a request to take over
	inTouch   bool // see peerView.inTouch
}

// couldStay returns an error if the member would lose leadership as soon as it has won it.
func (s successor) couldStay() error {
	if !s.inTouch {
		return fmt.Errorf("%s is not in touch with a majority of the members", ServerName(s.id))
	}
	return nil
}

// wouldCampaign returns an error until the next term has reached the member; see renew.
func (s successor) wouldCampaign() error {
	if s.candidate {
		return fmt.Errorf("%s does not know the leader yet; try again", ServerName(s.id))
	}
	return s.couldStay()
}

// better reports whether s should take over rather than the other.
func (s successor) better(other successor) bool {
	if s.inTouch != other.inTouch {
		return s.inTouch
	}
	if s.candidate != other.candidate {
		return other.candidate
	}
	return s.applied > other.applied
}

// successor returns the member with the id if it answers, or the best of all others that answer.
func (g *Group) successor(to string) (successor, error) {
	ctx, cancel := context.WithTimeout(g.ctx, successorWait)
	defer cancel()
	type answer struct {
		successor
		err error
	}
	var asked int
	members, peers := g.Members(), g.node.detector.view()
	answers := make(chan answer, len(members))
	for _, id := range members {
		if id == g.node.ServerID() || to != "" && id != to {
			continue
		}
		asked++
		go func() { // ends with the answer, or with ctx
			raw, err := g.node.transport.Call(ctx, id, methodIsOpen, []byte(g.key))
			a := answer{successor{id: id, inTouch: peers.inTouch(id, members)}, err}
			if err == nil {
				a.applied, a.candidate, a.err = decodeIsOpen(raw)
			}
			answers <- a
		}()
	}
	if asked == 0 && to != "" {
		return successor{}, fmt.Errorf("%w: %s", ErrNotMember, to)
	}
	best := answer{err: errors.New("there is no other member")}
	stops := false
	var why []error
	for range asked {
		a := <-answers
		if errors.Is(a.err, errStops) {
			stops = true
		}
		if a.err != nil {
			why = append(why, fmt.Errorf("%s: %w", ServerName(a.id), a.err))
		}
		if best.err != nil || a.err == nil && a.better(best.successor) {
			best = a
		}
	}
	if best.err != nil && stops {
		return successor{}, fmt.Errorf("%w: %w", ErrAllStop, errors.Join(why...))
	}
	if best.err != nil {
		return successor{}, fmt.Errorf("no member that could take over answers: %w", best.err)
	}
	return best.successor, nil
}

// errStops is the answer of a node that is about to stop.
const errStops = transport.Refusal("this node stops, and takes over no leadership")

// answerIsOpen is the handler of methodIsOpen. It returns the applied index as 8 bytes, plus one byte if this
// replica is a candidate.
func (g *Group) answerIsOpen() []byte {
	applied, _ := g.machine.Applied()
	b := binary.BigEndian.AppendUint64(nil, applied)
	if g.raft.State() == raft.Candidate {
		b = append(b, 1)
	}
	return b
}

func decodeIsOpen(raw []byte) (applied uint64, candidate bool, err error) {
	if len(raw) != 8 && len(raw) != 9 {
		return 0, false, fmt.Errorf("answer has %d bytes, wanted 8 or 9", len(raw))
	}
	return binary.BigEndian.Uint64(raw), len(raw) == 9, nil
}
