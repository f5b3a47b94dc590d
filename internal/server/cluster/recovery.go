package cluster

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/raftnode"
)

// Recovery is what has become of a cluster that lost the majority of its disks (see package recovery). It is
// part of the plan, so cluster.json keeps it, hellos carry it, and a node that adopts the plan of other nodes
// adopts it too.
type Recovery struct {
	Count int `json:"count"` // how often the cluster was recovered
	// Lost has the server ids of the disks that were declared lost, sorted. It also has a marker, which
	// equals no server id, for each store that was reset to an old replica: disks that disagree on such a
	// reset must not communicate either. See package recovery.
	Lost []string `json:"lost"`
	// NextID is the next store id of the configuration with which the cluster continued. Ids from there on are
	// given out again. It is 0 after a recovery by 0.4.0, so Equal ignores it.
	NextID uint64 `json:"next_id,omitempty"`
}

// Equal reports whether r and o describe the same recovery.
func (r Recovery) Equal(o Recovery) bool { return r.Count == o.Count && slices.Equal(r.Lost, o.Lost) }

// Recoveries returns how often the cluster was recovered.
func (d *Directory) Recoveries() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.disk.Plan.Recovery.Count
}

// RecoveriesInIDs is Recoveries for the ids of subscriptions.
// Compat 0.4.0: it is 0 after a recovery by that release, whose nodes would refuse the ids during an upgrade.
func (d *Directory) RecoveriesInIDs() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	if r := d.disk.Plan.Recovery; r.NextID != 0 {
		return r.Count
	}
	return 0
}

// PredatesRecovery reports whether the store with the id may have lost its last writes in a recovery.
func (d *Directory) PredatesRecovery(storeID uint64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	r := d.disk.Plan.Recovery
	return r.Count > 0 && (r.NextID == 0 || storeID < r.NextID)
}

// partedLocked reports whether a recovery has separated the configuration of the hello's sender from this node's.
func (d *Directory) partedLocked(h Hello) bool {
	own, its := d.disk.Plan.Recovery, h.Plan.Recovery
	return its.Count < own.Count || slices.Contains(own.Lost, h.ServerID) || slices.Contains(its.Lost, d.cfg.ServerID)
}

// left returns those of the members whose disks were not declared lost.
func (r Recovery) left(members []string) []string {
	return slices.DeleteFunc(slices.Clone(members), func(id string) bool { return slices.Contains(r.Lost, id) })
}

// IsLost reports whether the disk with the server id was declared lost.
func (d *Directory) IsLost(serverID string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Contains(d.disk.Plan.Recovery.Lost, serverID)
}

// note returns why a lost member is down. For any other member it returns the argument otherwise.
func (r Recovery) note(serverID, otherwise string) string {
	if !slices.Contains(r.Lost, serverID) {
		return otherwise
	}
	return "its disk was declared lost; quorate cluster replace lets a new one in"
}

// HandshakeID is what two nodes must agree on to exchange Raft messages: the cluster, and which disks it was
// recovered without. A majority of lost disks that comes back elects leaders of its own, and their followers
// would cut off what was written since.
func (d *Directory) HandshakeID() string {
	id := d.ClusterID()
	d.mu.Lock()
	defer d.mu.Unlock()
	lost := d.disk.Plan.Recovery.Lost
	if slices.Contains(lost, d.cfg.ServerID) {
		return id + "-" + d.cfg.ServerID // matches no other node, not even another lost disk
	}
	if d.past.apart { // a node that must not take part yet acts as if it were in no cluster
		return ""
	}
	if id != "" && len(lost) > 0 {
		sum := sha256.Sum256([]byte(strings.Join(lost, "\n")))
		id += "+" + hex.EncodeToString(sum[:4])
	}
	return id
}

// declares reports whether h declares this node's disk lost. If two nodes declare each other lost, the one
// that was recovered last is right.
func declares(h, self Hello) bool {
	theirs, ours := h.Plan.Recovery, self.Plan.Recovery
	return h.State == Formed && h.Plan.Cluster == self.Plan.Cluster && slices.Contains(theirs.Lost, self.ServerID) &&
		(theirs.Count > ours.Count || !slices.Contains(ours.Lost, h.ServerID))
}

// learnFor is the time after its start during which a node that learns that its disk was declared lost
// records this permanently, since the nodes that report it may be gone at its next start. A node that learns
// it later has been serving, and it may be the other node that was recovered by mistake. So it refuses
// requests only while it receives such hellos.
const learnFor = 10 * time.Second

// recoveredLocked is troubleOf for a cluster that may have been recovered.
func (d *Directory) recoveredLocked(self Hello, others []Hello) trouble {
	d.learnLocked(&self, others)
	t := recoveryTrouble(self, others)
	if t.reason != "" {
		return t
	}
	past := d.pastLocked()
	if past.reason != "" {
		return past
	}
	other := troubleOf(self, others)
	if other == (trouble{}) {
		other = t
	}
	if other.warning == "" {
		other.warning = past.warning
	}
	return other
}

// learnLocked records in self and on disk that other nodes have declared this disk lost.
func (d *Directory) learnLocked(self *Hello, others []Hello) {
	now := d.cfg.Now()
	if d.looked.IsZero() {
		d.looked = now
	}
	i := slices.IndexFunc(others, func(h Hello) bool { return declares(h, *self) })
	if i < 0 || self.State != Formed || now.Sub(d.looked) > learnFor ||
		slices.Contains(self.Plan.Recovery.Lost, self.ServerID) {
		return
	}
	self.Plan.Recovery = others[i].Plan.Recovery
	d.disk.Plan.Recovery = self.Plan.Recovery
	if err := disk.WriteJSON(filepath.Join(d.cfg.Dir, clusterFile), d.disk); err != nil {
		d.cfg.Logger.Error("that this disk was declared lost is not written down", "error", err)
	}
}

// replaceDisk is the advice for a disk that must not rejoin. It is a format string that takes the node's
// name.
const replaceDisk = "its data is outdated. Stop this node, move its data directory away, start it with an empty one, " +
	"and let the new disk in with quorate cluster replace %s"

// recoveryTrouble is like troubleOf, for a cluster that was recovered. A node that was declared lost, or was
// not recovered with the others, must not serve: it has an old state, or waits for a majority that is gone.
func recoveryTrouble(self Hello, others []Hello) (t trouble) {
	if self.State != Formed {
		return trouble{}
	}
	ours, name := self.Plan.Recovery, raftnode.ServerName(self.ServerID)
	refuse := func(format string, args ...any) trouble {
		return trouble{foreign: true, reason: fmt.Sprintf(format, args...)}
	}
	if slices.Contains(ours.Lost, self.ServerID) {
		return refuse("the cluster was recovered without the disk of this node, %s, which was declared lost: "+
			replaceDisk, self.ServerID, name)
	}
	for _, h := range others {
		if h.State != Formed || h.Plan.Cluster != self.Plan.Cluster {
			continue
		}
		theirs, lost := h.Plan.Recovery, slices.Contains(ours.Lost, h.ServerID)
		switch {
		case declares(h, self):
			return refuse("the cluster was recovered without the disk of this node, %s, which "+
				"was declared lost, says %s: "+replaceDisk+". If that was a mistake, stop %s, and this node continues",
				self.ServerID, h.Name, name, h.Name)
		case slices.Contains(theirs.Lost, self.ServerID) && theirs.Count == ours.Count:
			return refuse("%s and %s were each recovered without the other, and both have continued: "+
				"stop the one that should not", name, h.Name)
		case theirs.Count > ours.Count:
			return refuse("the cluster was recovered from the loss of most disks, "+
				"says %s, and the disk of this node, %s, was not recovered with it: stop this node, "+
				"and run the same quorate recover … --accept-loss on its data directory", h.Name, self.ServerID)
		case t.warning != "":
		case lost:
			t.warning = fmt.Sprintf("node %s runs with the disk %s, which was declared lost "+
				"when the cluster was recovered: stop it, move its data directory away, start it with an empty one, "+
				"and let the new disk in with quorate cluster replace %s", h.Name, h.ServerID, h.Name)
		case theirs.Count < ours.Count:
			t.warning = fmt.Sprintf(
				"node %s does not know that the cluster was recovered from the loss of most disks: stop it, "+
					"and run the same quorate recover … --accept-loss on its data directory, with this release", h.Name,
			)
		}
	}
	return t
}

// PlanOnDisk returns the plan in the cluster.json of a stopped node.
func PlanOnDisk(dir, serverID string) (Plan, error) {
	d, err := loadFormed(dir, serverID)
	if err != nil {
		return Plan{}, err
	}
	return d.disk.Plan, nil
}

// RecoverOnDisk records in the cluster.json of a stopped node that the cluster was recovered.
func RecoverOnDisk(dir, serverID string, r Recovery) error {
	d, err := loadFormed(dir, serverID)
	if err != nil {
		return err
	}
	d.disk.Plan.Recovery = r
	return disk.WriteJSON(filepath.Join(dir, clusterFile), d.disk)
}

func loadFormed(dir, serverID string) (*Directory, error) {
	d, err := Load(Config{Dir: dir, ServerID: serverID})
	if err == nil && !d.IsFormed() {
		err = fmt.Errorf("%s belongs to no cluster yet, so nothing was written to it: start its node", dir)
	}
	return d, err
}
