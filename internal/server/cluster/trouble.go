package cluster

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"sort"
	"strings"
)

// trouble is what a formed node hears that makes it unfit to serve, however well its own cluster
// is. It ends when the node that causes it has said goodbye, or has not been heard for downAfter.
type trouble struct {
	reason string // empty: none
	// foreign says that another cluster is connected to this one. At NATS both are one: a request
	// goes to a node of either, and each would carry out a part of what clients ask for.
	foreign bool
	stray   bool // and that one is as strong as this one, or stronger
	// warning is about what does not keep this node from serving; empty: nothing.
	warning string
	// admins says that nodes were started with other keys of --admin; empty: nothing.
	admins string
}

// troubleOf is a pure function of this node's hello and the fresh ones of all others.
//
// Of two clusters that are connected the weaker one refuses requests (see strength); the other goes
// on, so that one node that was started with a wrong --join does not end the service of three. What
// comes to a node of the weaker one is answered not_ready, and a client tries again. When they are as
// strong, nobody can tell which is meant, and both refuse.
func troubleOf(self Hello, others []Hello) trouble {
	if self.State != Formed {
		return trouble{} // formation waits, and says why
	}
	if self.Roster != nil && slices.Contains(self.Roster.Gone, self.ServerID) {
		return trouble{reason: fmt.Sprintf("the disk of this node, %s, was taken out of the cluster, which continues without it; stop the node. To bring the machine back, move its data directory away, start it, and let it in: quorate cluster add %s (or replace, if the node is a member with another disk)", self.Name, self.Name)}
	}
	t := trouble{admins: otherAdmins(self, others)}
	for _, h := range others {
		if h.State != Formed || h.Plan.Cluster == self.Plan.Cluster {
			continue
		}
		what := fmt.Sprintf("node %s (%s) of the cluster %s (%s) is connected to this one, %s (%s): a --join of one names a node of the other; remove it and restart that node, or, if its disk is a left-over, move its data directory away. Until then the cluster with fewer connected nodes refuses requests, or both do if they have the same number; clusters that share a network should each have a --cluster-name",
			h.Name, h.Raft, h.Plan.Cluster, strings.Join(names(h.members()), ", "), self.Plan.Cluster, strings.Join(names(self.members()), ", "))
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
			what := fmt.Sprintf("node %s uses --prefix %s and this node, %s, uses %s: writes to stores that the other leads get no answer; restart the one that is wrong with the same --prefix as the others", h.Name, h.Prefix, self.Name, self.Prefix)
			if agree <= len(voters)/2 {
				return trouble{warning: t.warning, reason: what, admins: t.admins}
			}
			if t.warning == "" { // the other one is the odd one, and says so: it is not ready
				t.warning = what
			}
		}
	}
	return t
}

// strength is what two connected clusters are compared by, the first number first: whether a majority of
// the members is there, whether any of them served before they were connected, how many are there, and
// how many there should be. All nodes of both hear the same.
func strength(of Hello, heard []Hello) []int {
	members, up, majority, serves := of.Plan.Recovery.left(of.voters()), 0, 0, 0
	all := append([]Hello{of}, heard...)
	for _, id := range members {
		i := slices.IndexFunc(all, func(h Hello) bool { return h.ServerID == id && h.Plan.Cluster == of.Plan.Cluster })
		if i < 0 {
			continue
		}
		if up++; !all[i].Waits {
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

// AdminsMark stands for a set of public keys: the same for the same keys, in whatever order.
func AdminsMark(keys []string) string {
	if len(keys) == 0 {
		return "none"
	}
	keys = slices.Compact(slices.Sorted(slices.Values(keys)))
	sum := sha256.Sum256([]byte(strings.Join(keys, "\n")))
	return hex.EncodeToString(sum[:8])
}

// otherAdmins names the members that were started with other keys of --admin than this node. There
// an admin of this node may be nobody.
func otherAdmins(self Hello, others []Hello) string {
	var nodes []string
	for _, h := range others {
		if h.Admins != "" && self.Admins != "" && h.Admins != self.Admins && slices.Contains(self.members(), h.ServerID) {
			nodes = append(nodes, h.Name)
		}
	}
	if len(nodes) == 0 {
		return ""
	}
	return fmt.Sprintf("the --admin keys of %s are not those of %s, so an admin can be refused there; start all nodes with the same", strings.Join(nodes, ", "), self.Name)
}

// look notes whether there is trouble, and says so when that has changed.
func (d *Directory) look() {
	self, joins := d.hello(), false
	var others []Hello
	defer func() {
		if joins && d.cfg.OnHeard != nil { // until then nothing was to be had of them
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
	sort.Slice(others, func(i, j int) bool { return others[i].ServerID < others[j].ServerID }) // the same is said as long as it holds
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
		d.cfg.Logger.Error("a node does not fit in, and what it should answer is refused or not answered", "node", self.Name, "reason", now.warning)
	default:
		d.cfg.Logger.Info("the trouble is over", "node", self.Name, "reason", before.reason+before.warning+before.admins)
	}
}

// Trouble says why this node should not serve though its cluster is formed; empty when nothing is
// known.
func (d *Directory) Trouble() string {
	if t := d.trouble.Load(); t != nil {
		return t.reason
	}
	return ""
}

// Warnings say what does not fit though it does not keep this node from serving.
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

// Foreign says which other cluster, with at least as many members, is connected to this one, and
// what to do; empty when there is none. While there is one, whatever a client asks for may go to
// either.
func (d *Directory) Foreign() string {
	if t := d.trouble.Load(); t != nil && t.foreign {
		return t.reason
	}
	return ""
}
