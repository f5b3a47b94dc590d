package cluster

import (
	"time"

	"github.com/nats-io/nuid"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
)

// Led is the part of a store that describes its leadership.
type Led interface {
	Name() string
	Seen() raftnode.Leadership
	Members() []string // server ids
	Elections(raftnode.Leadership) uint64
}

// LeaderOf describes a store's leader, as this node sees it.
func LeaderOf(s Led) api.StoreLeader {
	l := s.Seen()
	return api.StoreLeader{
		Store: s.Name(), Leader: raftnode.ServerName(l.Leader), Term: l.Term, Since: l.Since.UTC(),
		Members: names(s.Members()), Elections: s.Elections(l),
	}
}

// Leaders counts the stores that each node leads.
func (d *Directory) Leaders(stores []api.StoreLeader) *api.LeadersResponse {
	res := &api.LeadersResponse{Type: api.TypeLeaders, Stores: stores, Nodes: []api.NodeLeads{}}
	leads := map[string]int{}
	for _, s := range stores {
		if s.Leader != "" {
			leads[s.Leader]++
		}
	}
	members, _ := d.Nodes()
	for _, m := range members {
		res.Nodes = append(res.Nodes, api.NodeLeads{Node: m.Name, Leads: leads[m.Name], Up: m.Up})
	}
	return res
}

// NewLeaderEvent describes a gain or loss of leadership by the node concerned.
func NewLeaderEvent(kind, store, node string, l raftnode.Leadership, now time.Time) *api.LeaderEvent {
	e := &api.LeaderEvent{
		Type: api.TypeLeaderEvent, ID: nuid.Next(), Time: now.UTC(), Kind: kind,
		Store: store, Node: node, Term: l.Term, Reason: l.Reason,
	}
	if kind == api.LeaderElected && l.Reason != raftnode.ReasonWake {
		e.Reason = "election" // also after a transfer, which only the leadership table can distinguish
	}
	if kind == api.LeaderElected && raftnode.ServerName(l.Previous) != node {
		e.Previous = raftnode.ServerName(l.Previous)
	}
	return e
}

// NewMemberEvent returns the event which reports that a node has come up or gone down.
func NewMemberEvent(node, by string, up bool, now time.Time) *api.MemberEvent {
	kind := "down"
	if up {
		kind = "up"
	}
	return &api.MemberEvent{Type: api.TypeMemberEvent, ID: nuid.Next(), Time: now.UTC(), Kind: kind, Node: node, By: by}
}
