package natsbus

import (
	"context"
	"encoding/json"
	"errors"
	"slices"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/form"
	"github.com/quorate/quorate/natsbus/route"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores"
)

func (ls *Leaderships) replyTransfer(r *request) {
	var t api.TransferRequest
	if !r.decode(&t) {
		return
	}
	if t.To == "" && form.IdempotencyKey(r.msg) != "" {
		r.warning = form.WarnKeyIgnored
	}
	// This node may not have applied a drain or an undrain that was acknowledged. Without a majority for the
	// configuration, it goes by what it knows.
	fresh, cancel := context.WithTimeout(ls.ctx, configWait)
	_ = ls.backend.Load().Config.Refresh(fresh)
	cancel()
	v, err := ls.transferTo(ls.ctx, r.subject.Name, t.To, false)
	if errors.Is(err, api.ErrReplicaDamaged) && !r.forwarded && ls.forwardToMembers(r, route.AskWrite, writeTimeout) {
		return
	}
	r.reply(v, err)
}

// transferMessage is a request to transfer a store's leadership, sent to the node that leads.
type transferMessage struct {
	Store string `json:"store"`
	To    string `json:"to"` // server id; empty for the best follower
	// Near refuses a follower that would delay the store's writes because it has to catch up first.
	Near bool `json:"near,omitempty"`
}

// Move transfers a store's leadership to spread leaderships over the nodes. It refuses a target that lags.
func (ls *Leaderships) Move(ctx context.Context, m api.Move) error {
	_, err := ls.transferTo(ctx, m.Store, m.To, true)
	if err != nil && errors.Is(err, api.ErrReplicaDamaged) {
		err = ls.moveElsewhere(ctx, m)
	}
	if err != nil {
		return err
	}
	return nil
}

// moveElsewhere is Move for a store of which this node has no sound replica.
func (ls *Leaderships) moveElsewhere(ctx context.Context, m api.Move) *api.Error {
	be := ls.backend.Load()
	roster := be.Config.Roster()
	ids := roster.IDsOf([]string{m.From, m.To})
	if len(ids) < 2 {
		return api.ErrUnknownNode.With("node %s or %s has left the cluster", m.From, m.To)
	}
	err := ls.askLeader(ctx, ids[0], transferMessage{Store: m.Store, To: ids[1], Near: true})
	if err == nil {
		be.Overview.Homes.Assign(ctx, m.Store, m.To)
	}
	return err
}

// transferTo moves a leadership, and returns once the new leader owns the write subscription.
func (ls *Leaderships) transferTo(
	ctx context.Context, store, to string, near bool,
) (*api.TransferResponse, *api.Error) {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	if err := ls.checkStoreOf("transfer", store); err != nil {
		return nil, err
	}
	if err := ls.checkMayLead(to); err != nil {
		return nil, err
	}
	s, aerr := ls.store(ctx, store)
	if aerr != nil {
		return nil, aerr
	}
	if near && s.Asleep() {
		return nil, api.ErrTransferFailed.With("store %s has fallen asleep", store)
	}
	defer s.KeepAwake()()
	ls.backend.Load().Stores.Wake(ctx, store)
	target := ""
	if to != "" {
		i := slices.IndexFunc(s.Members(), func(id string) bool { return raftnode.ServerName(id) == to })
		if i < 0 {
			return nil, api.ErrUnknownNode.With("node %q has no voting replica of store %s, and cannot lead it; "+
				"its members are %v", to, store, names(s.Members()))
		}
		target = s.Members()[i]
	}
	hold, stop := context.WithTimeout(ctx, route.LeaderWait) // no longer than a write waits
	defer stop()
	leadership, err := s.WaitLeadership(hold, route.Known)
	for err == nil && leadership.Leader == target && !stillLeads(hold, s, leadership) { // the target only seems to lead
		err = hold.Err()
		if s.IsClosing() { // the leadership will not change, and each read fails at once
			err = raftnode.ErrClosed
		} else if err == nil {
			leadership, err = s.WaitLeadership(hold, route.Known)
		}
	}
	if err != nil {
		return nil, api.ErrNoLeader.With("store %s has no leader to move; retry shortly", store)
	}
	from := leadership.Leader
	if target != from {
		if aerr := ls.transferToFit(ctx, s, leadership,
			transferMessage{Store: store, To: target, Near: near}); aerr != nil {
			return nil, aerr
		}
	}
	for {
		leadership, err = s.WaitLeadership(ctx, func(l raftnode.Leadership) bool {
			return l.Leader != "" && (l.Leader != from || target == from)
		})
		if err != nil {
			return nil, api.ErrOutcomeUnknown.With("%s gave up store %s, but no new leader is known yet; "+
				"it will be shortly; check cluster.read.leaders before you transfer again",
				raftnode.ServerName(from), store)
		}
		// The store was falling asleep, and has woken with another leader.
		if target == from && leadership.Leader != target {
			return ls.transferTo(ctx, store, to, near)
		}
		if ls.routes.Owns(ctx, leadership.Leader, storeOf(s)) && stillLeads(ctx, s, leadership) {
			break
		}
		again, stop := context.WithTimeout(ctx, askAgain)
		s.WaitLeadership(again, func(l raftnode.Leadership) bool { return l != leadership })
		stop()
		if ctx.Err() != nil || s.IsClosing() {
			return nil, api.ErrOutcomeUnknown.With("store %s is led by %s now, which does not take its requests yet; "+
				"check cluster.read.leaders before you transfer again", store, raftnode.ServerName(leadership.Leader))
		}
	}
	ls.backend.Load().Overview.Homes.Assign(ctx, store, raftnode.ServerName(leadership.Leader))
	return &api.TransferResponse{
		Type: api.TypeTransfer, Store: store, From: raftnode.ServerName(from),
		Leader: raftnode.ServerName(leadership.Leader), Term: leadership.Term,
	}, nil
}

// checkMayLead refuses a node that must not lead any store. Such a node would give up the leadership again
// within seconds.
func (ls *Leaderships) checkMayLead(node string) *api.Error {
	roster := ls.backend.Load().Config.Roster()
	switch n := roster.Find(node); {
	case n == nil:
	case n.Reader:
		return api.ErrUnknownNode.With("node %s is a reader, which neither votes nor leads; "+
			"name another node, or give it a vote: quorate cluster add %[1]s --voter", node)
	case n.Leaving:
		return api.ErrBadRequest.With("node %s is being removed, and leads no stores; "+
			"name another node, or keep it: quorate cluster add %[1]s", node)
	case n.Drained:
		return api.ErrBadRequest.With("node %s is drained, and leads no stores; "+
			"name another node, or undrain it first: quorate cluster undrain %[1]s", node)
	}
	return nil
}

// transferToFit is transferFrom, but does not leave the choice to the leader if that might pick a node
// that is drained or leaving.
func (ls *Leaderships) transferToFit(
	ctx context.Context, s *stores.Store, leadership raftnode.Leadership, t transferMessage,
) *api.Error {
	followers := slices.DeleteFunc(slices.Clone(s.Members()), func(id string) bool { return id == leadership.Leader })
	drained := ls.backend.Load().Directory.IsDrained
	if t.To != "" || !slices.ContainsFunc(followers, drained) {
		return ls.transferFrom(ctx, s, leadership, t)
	}
	err := api.ErrBadRequest.With("store %s stays where it is: its other replicas are on nodes that are drained "+
		"or being removed; undrain one first: quorate cluster undrain NODE", t.Store)
	for _, id := range slices.DeleteFunc(followers, drained) {
		t.To = id
		if err = ls.transferFrom(ctx, s, leadership, t); err == nil || !errors.Is(err, api.ErrTransferFailed) {
			break
		}
	}
	return err
}

// stillLeads confirms that the given leadership is current. A leader that was paused reports that it is
// serving until it learns of its successor.
func stillLeads(ctx context.Context, s *stores.Store, leadership raftnode.Leadership) bool {
	if s.Catchup(ctx, api.ReadOptions{}) != nil {
		return false
	}
	now := s.Leadership()
	return now.Leader == leadership.Leader && now.Term == leadership.Term
}

// transferFrom makes the leader, which may be this node or another, transfer the leadership.
func (ls *Leaderships) transferFrom(
	ctx context.Context, s *stores.Store, leadership raftnode.Leadership, t transferMessage,
) *api.Error {
	if leadership.Leader == ls.cfg.ServerID {
		return transferHere(s, t)
	}
	return ls.askLeader(ctx, leadership.Leader, t)
}

func (ls *Leaderships) askLeader(ctx context.Context, leader string, t transferMessage) *api.Error {
	raw, err := ls.peers.Ask(ctx, leader, askTransfer, t)
	if err != nil {
		return api.ErrTransferFailed.With("%s, which leads store %s, did not answer: %v",
			raftnode.ServerName(leader), t.Store, err)
	}
	return form.ErrorOf(raw)
}

func transferHere(s *stores.Store, t transferMessage) *api.Error {
	if t.Near {
		if err := s.Near(t.To); err != nil {
			return api.ErrTransferFailed.With("store %s stays where it is: %v", t.Store, err)
		}
	}
	err := s.Transfer(t.To)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raftnode.ErrNotLeader):
		return api.ErrNotLeader.With("leadership of store %s moved by itself meanwhile; "+
			"check cluster.read.leaders and try again", t.Store)
	}
	return api.ErrTransferFailed.With("store %s stays where it is: %v; is the new leader up and in touch?",
		t.Store, err)
}

func (ls *Leaderships) onTransfer(raw []byte) (any, error) {
	var t transferMessage
	reply := api.Reply{Type: api.TypeTransfer}
	if err := json.Unmarshal(raw, &t); err != nil {
		reply.Error = api.ErrBadRequest.With("%v", err)
	} else if s, ok := ls.backend.Load().Stores.Get(t.Store); !ok {
		reply.Error = api.ErrNotLeader.With("node %s has not opened store %s", ls.name, t.Store)
	} else {
		reply.Error = transferHere(s, t)
	}
	return api.Marshal(reply)
}
