package cluster

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"sort"
	"strings"
)

// trouble is a condition, learned from hellos, that makes a formed node unfit to serve even if its own
// cluster is healthy. It ends when the node that causes it has stopped, or has been silent for downAfter.
type trouble struct {
	reason string // why the node must not serve; empty if it may
	// foreign is set if another cluster is connected to this one. NATS treats both as one: a request goes to
	// a node of either, so each would carry out some of the clients' requests.
	foreign bool
	stray   bool // the other cluster is at least as strong as this one
	// warning describes a problem that does not keep this node from serving. It may be empty.
	warning string
	// admins is a warning that nodes were started with different --admin keys. It may be empty.
	admins string
}

// troubleOf is a pure function of this node's hello and the fresh ones of all others.
//
// When two clusters are connected, the weaker one refuses requests (see strength). The other keeps serving,
// so that one node started with a wrong --join does not stop a cluster of three. A node of the weaker cluster
// answers not_ready, and the client retries. If both are equally strong, there is no way to know which is
// meant, and both refuse.
func troubleOf(self Hello, others []Hello) trouble {
	if self.State != Formed {
		return trouble{} // formation reports its own reason for waiting
	}
	if self.Roster != nil && slices.Contains(self.Roster.Gone, self.ServerID) {
		return trouble{
			reason: fmt.Sprintf("the disk of this node, %s, was taken out of the cluster, which continues without it; "+
				"stop the node. To bring the machine back, move its data directory away, start it, and let it in: "+
				"quorate cluster add %s (or replace, if the node is a member with another disk)", self.Name, self.Name),
		}
	}
	t := trouble{admins: otherAdmins(self, others)}
	for _, h := range others {
		if h.State != Formed || h.Plan.Cluster == self.Plan.Cluster {
			continue
		}
		what := fmt.Sprintf("node %s (%s) of the cluster %s (%s) is connected to this one, %s (%s): a --join "+
			"of one names a node of the other; remove it and restart that node, or, if its disk is a left-over, "+
			"move its data directory away. Until then the cluster with fewer connected nodes refuses requests, "+
			"or both do if they have the same number; clusters that share a network should each have a --cluster-name",
			h.Name, h.Raft, h.Plan.Cluster, strings.Join(names(h.members()), ", "), self.Plan.Cluster,
			strings.Join(names(self.members()), ", "))
		if slices.Compare(strength(self, others), strength(h, append([]Hello{self}, others...))) <= 0 {
			return trouble{foreign: true, stray: true, reason: what, admins: t.admins}
		}
		if t.warning == "" {
			t.warning = what
		}
	}
	agree, voters, members := 1, self.voters(), self.members()
	if self.Roster != nil && slices.Contains(self.Roster.Readers(), self.ServerID) {
		agree = 0
	}
	for _, h := range others {
		if !otherPrefix(self, h) && slices.Contains(voters, h.ServerID) {
			agree++
		}
	}
	for _, h := range others {
		if otherPrefix(self, h) && slices.Contains(members, h.ServerID) {
			what := fmt.Sprintf("node %s uses --prefix %s and this node, %s, uses %s: writes to stores that "+
				"the other leads get no answer; restart the one that is wrong with the same --prefix as the others",
				h.Name, h.Prefix, self.Name, self.Prefix)
			if agree <= len(voters)/2 {
				return trouble{warning: t.warning, reason: what, admins: t.admins}
			}
			if t.warning == "" { // the other node is in the minority, and reports itself as not ready
				t.warning = what
			}
		}
	}
	return t
}

// strength returns the numbers by which two connected clusters are compared, most significant first: whether
// a majority of the members is up, whether any of them has served since its start, how many are up, and how
// many there should be. All nodes of both clusters receive the same hellos, so they agree on the result.
func strength(of Hello, heard []Hello) []int {
	members, up, majority, serves := of.Plan.Recovery.left(of.voters()), 0, 0, 0
	all := append([]Hello{of}, heard...)
	for _, id := range members {
		i := slices.IndexFunc(all, func(h Hello) bool { return h.ServerID == id && h.Plan.Cluster == of.Plan.Cluster })
		if i < 0 {
			continue
		}
		up++
		if !all[i].Waits {
			serves = 1
		}
	}
	if up > len(members)/2 {
		majority = 1
	}
	return []int{majority, serves, up, len(members)}
}

// otherPrefix reports whether the two nodes use different subject prefixes.
func otherPrefix(a, b Hello) bool { return a.Prefix != "" && b.Prefix != "" && a.Prefix != b.Prefix }

// AdminsMark returns a digest of a set of public keys that does not depend on their order.
func AdminsMark(keys []string) string {
	if len(keys) == 0 {
		return "none"
	}
	keys = slices.Compact(slices.Sorted(slices.Values(keys)))
	sum := sha256.Sum256([]byte(strings.Join(keys, "\n")))
	return hex.EncodeToString(sum[:8])
}

// otherAdmins returns a warning that names the members whose --admin keys differ from this node's, or "".
// Those members may refuse an admin of this node.
func otherAdmins(self Hello, others []Hello) string {
	var nodes []string
	for _, h := range others {
		if h.Admins != "" && self.Admins != "" && h.Admins != self.Admins &&
			slices.Contains(self.members(), h.ServerID) {
			nodes = append(nodes, h.Name)
		}
	}
	if len(nodes) == 0 {
		return ""
	}
	return fmt.Sprintf("the --admin keys of %s are not those of %s, so an admin can be refused there; "+
		"start all nodes with the same", strings.Join(nodes, ", "), self.Name)
}

// look re-evaluates whether there is trouble, and logs any change.
func (d *Directory) look() {
	self, joins := d.hello(), false
	var others []Hello
	defer func() {
		if joins && d.cfg.OnHeard != nil { // connections to the other nodes failed while this node stayed out of Raft
			for _, h := range others {
				d.cfg.OnHeard(h.ServerID)
			}
		}
	}()
	d.mu.Lock()
	defer d.mu.Unlock()
	others = make([]Hello, 0, len(d.seen))
	for _, s := range d.seen {
		if s.up {
			others = append(others, s.hello)
		}
	}
	// A fixed order keeps the message the same as long as the trouble lasts.
	sort.Slice(others, func(i, j int) bool { return others[i].ServerID < others[j].ServerID })
	joins = d.joinLocked(self, others)
	now := d.recoveredLocked(self, others)
	before := d.trouble.Swap(&now)
	switch {
	case before != nil && *before == now, before == nil && now == trouble{}:
	case now.reason+now.warning == "" && now.admins != "":
		d.cfg.Logger.Warn("nodes differ", "node", self.Name, "reason", now.admins)
	case now.reason != "":
		d.cfg.Logger.Error("the node is not ready", "node", self.Name, "reason", now.reason)
	case now.warning != "":
		d.cfg.Logger.Error("a node does not fit in, and what it should answer is refused or not answered",
			"node", self.Name, "reason", now.warning)
	default:
		d.cfg.Logger.Info("the trouble is over",
			"node", self.Name, "reason", before.reason+before.warning+before.admins)
	}
}

// Trouble returns why this node should not serve although its cluster is formed, or "" if no reason is known.
func (d *Directory) Trouble() string {
	if t := d.trouble.Load(); t != nil {
		return t.reason
	}
	return ""
}

// Warnings returns the problems that do not keep this node from serving.
func (d *Directory) Warnings() (texts []string) {
	d.mu.Lock()
	if text := d.catchingUpLocked(); text != "" {
		texts = append(texts, text)
	}
	d.mu.Unlock()
	if t := d.trouble.Load(); t != nil {
		for _, text := range []string{t.warning, t.admins} {
			if text != "" {
				texts = append(texts, text)
			}
		}
	}
	return texts
}

// Foreign returns the reason, with advice, why this node must refuse all requests, or "" if there is none.
// Either another cluster that is at least as strong is connected, so that a request may go to either, or this
// node's disk must not take part: it has gone back in time, runs twice, or was left out of a recovery.
func (d *Directory) Foreign() string {
	if t := d.trouble.Load(); t != nil && t.foreign {
		return t.reason
	}
	return ""
}
