package cluster

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/raftnode"
)

// State is how far a disk has come in forming its cluster.
type State string

// A disk is blank, has promised to be in a plan (prepared), or belongs to a cluster forever
// (formed).
const (
	Blank    State = "blank"
	Prepared State = "prepared"
	Formed   State = "formed"
)

// Plan is a cluster's id and first members. The id is a digest of the members' server ids, so the
// same blank disks always agree on the same plan, however often formation is interrupted.
type Plan struct {
	Cluster string   `json:"cluster"`
	Members []string `json:"members"` // server ids, sorted
	// Level is configsvc.Level if all first members supported it, so that the cluster has no upgrade to finish.
	// Otherwise it is 0.
	Level int `json:"level,omitempty"`

	Recovery Recovery `json:"recovery,omitzero"`
}

func planOf(members []string) Plan {
	members = slices.Clone(members)
	sort.Strings(members)
	sum := sha256.Sum256([]byte(strings.Join(members, "\n")))
	return Plan{Cluster: hex.EncodeToString(sum[:8]), Members: members}
}

func (p Plan) equal(q Plan) bool { return p.Cluster == q.Cluster && slices.Equal(p.Members, q.Members) }

// commandsOf040 is the highest kind of command in a store's log that release 0.4.0 can apply.
const commandsOf040 = 8

// Hello is the message in which a node periodically describes itself to all other nodes.
type Hello struct {
	Name     string `json:"name"`
	ServerID string `json:"server_id"`
	Raft     string `json:"raft"` // address of its Raft listener
	Version  string `json:"version"`
	Zone     string `json:"zone,omitempty"`
	// NoZone is set if the node is deliberately in no zone. An empty Zone alone keeps the node's recorded
	// zone.
	NoZone  bool   `json:"no_zone,omitempty"`
	Prefix  string `json:"prefix,omitempty"` // the prefix of the subjects on which the node answers
	Expect  int    `json:"expect"`           // how many nodes form the cluster
	State   State  `json:"state"`
	Plan    Plan   `json:"plan"`
	Leaving bool   `json:"leaving,omitempty"` // the node is stopping on purpose
	// Level is the highest level of a roster that the node supports; see configsvc.Level.
	Level int `json:"level,omitempty"`
	// Compat 0.4.0: nodes of that release turn features off unless every member sends these two fields.
	Commands     int  `json:"commands,omitempty"`
	ErasesStores bool `json:"erases_stores,omitempty"`
	// Roster lists the cluster's nodes. It is omitted as long as they are the nodes that formed the cluster.
	Roster *configsvc.Roster `json:"roster,omitempty"`
	// Guarded is set if clients of the cluster must log in as a user.
	Guarded bool `json:"guarded,omitempty"`
	// Users is the position of the last change of the users that the node knows.
	Users uint64 `json:"users,omitempty"`
	// Schemas is the same for schemas.
	Schemas uint64 `json:"schemas,omitempty"`
	// Config is the last index that the node has applied of the config store's log.
	Config uint64 `json:"config,omitempty"`
	// Admins is a digest of the public keys of --admin; see AdminsMark.
	Admins string `json:"admins,omitempty"`
	// How many replicas of stores the node has, and how many are on their way to it.
	Replicas int `json:"replicas,omitempty"`
	Copying  int `json:"copying,omitempty"`
	// The time of the node's least recent replica verification, and how often it verifies each replica.
	Verified      time.Time `json:"verified,omitzero"`
	VerifyEveryMS int64     `json:"verify_every_ms,omitempty"`
	// Lags is how far readers lag in the stores that the node leads, by server id.
	Lags map[string]time.Duration `json:"lags,omitempty"`
	// Short is nil unless the node's data disk is below its reserve. NoRoom explains why a replica cannot be
	// copied to the node.
	Short  *ShortDisk `json:"short_disk,omitempty"`
	NoRoom string     `json:"no_room,omitempty"`
	// Used is how full the data disk is, in per cent. Compat 0.4.0: its nodes do not send it.
	Used float64 `json:"disk_used,omitempty"`
	// Clock is what the node's clock showed when it sent this.
	Clock time.Time `json:"clock,omitzero"`

	// These fields detect a disk that has gone back in time, and two processes with the same disk (past.go).
	Disk  *LogEnd `json:"disk,omitempty"`  // the end of the node's log
	Apart bool    `json:"apart,omitempty"` // the node has started, and does not take part in Raft yet
	// The node is a member, but has not served since it started.
	Waits bool `json:"waits,omitempty"`
	// The node will not serve, since its disk was reset to an older state.
	Back      bool              `json:"back,omitempty"`
	Remembers map[string]LogEnd `json:"remembers,omitempty"` // the last known log ends of other nodes, by server id
	Twin      int64             `json:"twin,omitempty"`      // identifies another process with this node's disk
	SameDisk  string            `json:"same_disk,omitempty"` // replaces ServerID in the hellos of a second process
	Relayed   bool              `json:"relayed,omitempty"`   // the hello was forwarded by another node
}

// members returns the server ids of the cluster that the node is in, or has promised to be in.
func (h *Hello) members() []string {
	if h.Roster != nil {
		return h.Roster.ServerIDs()
	}
	return h.Plan.Members
}

// step is what a node does next: move to a state with a plan, or wait for a reason that it can show to its
// operator.
type step struct {
	state  State
	plan   Plan
	roster *configsvc.Roster // the roster of the cluster that has admitted this node
	wait   string
}

// next is formation's rule, a pure function of this node's hello and the fresh ones of all others.
//
//	coordinator (lowest name)              the others
//	blank, sees all blank or prepared
//	  └─► prepared(plan) ─────hello─────►  same plan from what I see? └─► prepared(plan)
//	sees all prepared(plan)
//	  └─► formed(plan)   ─────hello─────►  prepared(plan)? └─► formed(plan)
//
// A crash at any point leaves promises on disk, not clusters: no node forms before every member has promised
// the same plan, and the coordinator records the state formed before any other node does. A promise may be
// replaced (if a disk was swapped during formation) only while all expected nodes are present and none has
// formed; a majority of the old plan then cannot exist.
func next(self Hello, others []Hello) step {
	if self.State == Formed {
		return step{state: Formed, plan: self.Plan}
	}
	if s, is := besideFormed(self, others); is {
		return s
	}
	if self.Expect == 0 {
		return step{
			wait: fmt.Sprintf("has not reached a node of a cluster yet; once it has, quorate cluster add %s lets it "+
				"in; if this lasts, %s; to form a new cluster, start the nodes with --expect", self.Name, checkJoin),
		}
	}
	all, aside := []Hello{self}, ""
	for _, h := range others {
		if h.Expect > 0 {
			all = append(all, h)
		} else if aside == "" { // this node waits to be added once the cluster is formed
			aside = fmt.Sprintf("; %s was started without --expect and does not count", h.Name)
		}
	}
	sort.Slice(all, func(i, j int) bool { return all[i].Name < all[j].Name })
	ids := make([]string, len(all))
	for i, h := range all {
		ids[i] = h.ServerID
		if i > 0 && all[i-1].Name == h.Name {
			return step{
				wait: fmt.Sprintf("two nodes are named %s (%s and %s); every node needs its own --name",
					h.Name, all[i-1].ServerID, h.ServerID),
			}
		}
		if h.Expect != self.Expect {
			return step{
				wait: fmt.Sprintf("%s expects %d nodes and %s expects %d; start all with the same --expect",
					h.Name, h.Expect, self.Name, self.Expect),
			}
		}
		if otherPrefix(h, self) {
			return step{
				wait: fmt.Sprintf("%s uses --prefix %s and %s uses %s; start all with the same --prefix",
					h.Name, h.Prefix, self.Name, self.Prefix),
			}
		}
	}
	switch {
	case len(all) < self.Expect:
		return step{
			wait: fmt.Sprintf("sees %d of %d nodes: %s%s", len(all), self.Expect, strings.Join(names(ids), ", "),
				cmp.Or(aside, "; if the others are running, "+checkJoin)),
		}
	case len(all) > self.Expect:
		return step{
			wait: fmt.Sprintf("sees %d nodes (%s) where --expect says %d",
				len(all), strings.Join(names(ids), ", "), self.Expect),
		}
	}
	plan := planOf(ids)
	coordinator := all[0]
	prepared := self.State == Prepared && self.Plan.equal(plan)
	if self.Name != coordinator.Name {
		if !prepared && coordinator.State == Prepared && coordinator.Plan.equal(plan) {
			return step{state: Prepared, plan: plan}
		}
		return step{wait: "waits for the coordinator " + coordinator.Name}
	}
	if !prepared {
		return step{state: Prepared, plan: plan}
	}
	for _, h := range all {
		if h.State != Prepared || !h.Plan.equal(plan) {
			return step{wait: "waits for the promise of " + h.Name}
		}
	}
	if !slices.ContainsFunc(all, func(h Hello) bool { return h.Level < configsvc.Level }) {
		plan.Level = configsvc.Level // the other nodes copy the level along with the plan
	}
	return step{state: Formed, plan: plan}
}

// besideFormed returns the next step for a disk that belongs to no cluster while other nodes report that they
// do. It returns false if no other node is formed.
//
// A plan is formed only when every member has promised it, so a disk normally joins the plan that it has
// promised. But a disk may have promised one plan and then another, and records only the latter. Either plan
// may have been formed, each by a disk that was lost for a while. So a disk joins a plan other than its own
// only when that plan has a majority without it; if its own plan had been formed, this disk could then not
// give it a majority. That holds as long as no second disk was swapped meanwhile: promises can be replaced,
// so two nodes that each return with another disk can still end up in two plans.
func besideFormed(self Hello, others []Hello) (s step, is bool) {
	var reason string
	for _, h := range others {
		if h.State != Formed {
			continue
		}
		if slices.Contains(h.members(), self.ServerID) && h.Roster != nil { // this node was added to that cluster
			return step{state: Formed, plan: h.Plan, roster: h.Roster}, true
		}
		promised := self.State == Prepared && slices.Contains(h.Plan.Members, self.ServerID)
		if promised && (h.Plan.equal(self.Plan) || 2*formedIn(h.Plan, others) > len(h.Plan.Members)) {
			return step{state: Formed, plan: h.Plan}, true
		}
		if reason != "" {
			continue
		}
		of := fmt.Sprintf("cluster %s is formed already, of %s; the disk of this node (%s)",
			h.Plan.Cluster, strings.Join(names(h.members()), ", "), self.ServerID)
		let := "add"
		if slices.Contains(names(h.members()), self.Name) {
			let = "replace"
		}
		reason = of + fmt.Sprintf(" is new to it, and waits; let it in: quorate cluster %s %s", let, self.Name)
		if promised {
			reason = fmt.Sprintf("%s has promised since to be in cluster %s, which may be formed too, and joins this "+
				"one when a majority is in it without it; if that other one has no node, nothing has been written: "+
				"move the data directories of all nodes away and start over", of, self.Plan.Cluster)
		}
	}
	return step{wait: reason}, reason != ""
}

// formedIn counts the plan's members that report being formed in it.
func formedIn(p Plan, hellos []Hello) (n int) {
	for _, h := range hellos {
		if h.State == Formed && h.Plan.equal(p) && slices.Contains(p.Members, h.ServerID) {
			n++
		}
	}
	return n
}

func names(ids []string) []string {
	out := make([]string, len(ids))
	for i, id := range ids {
		out[i] = raftnode.ServerName(id)
	}
	return out
}

// checkJoin has the usual reasons why running nodes do not receive each other's hellos. NATS refuses a route
// between two servers of the same name.
const checkJoin = "check that --join has another node's --cluster-listen address, " +
	"and that no two nodes have the same --name"
