package cluster

import (
	"errors"
	"fmt"
	"slices"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/raftnode"
)

// Two neighbouring releases run side by side until an operator finishes the upgrade. This file decides which
// peers are too old, and keeps new features off until the upgrade is finished.

// ErrOldRelease means that a peer's release is older than the previous one, or than a finished upgrade.
var ErrOldRelease = errors.New("its release is too old to run beside " + api.Version)

// levelLocked returns the cluster's level; see configsvc.Level.
func (d *Directory) levelLocked() int { return max(d.roster.Level, d.disk.Plan.Level) }

// IsUpgraded reports whether the cluster has no unfinished upgrade.
func (d *Directory) IsUpgraded() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.levelLocked() >= configsvc.Level
}

// CheckUpgraded guards every feature that the previous release lacks. A request must pass this check before
// it writes anything that the previous release cannot read.
func (d *Directory) CheckUpgraded(feature string) *api.Error {
	if u := d.Upgrade(); u != nil {
		return api.ErrFeature.With("%s is unavailable until the upgrade is finished; %s; nothing was written",
			feature, u.Advice())
	}
	return nil
}

// Upgrade describes the unfinished upgrade, or returns nil if there is none.
func (d *Directory) Upgrade() *api.Upgrade {
	if d.IsUpgraded() {
		return nil
	}
	return d.UpgradeOf(d.Members())
}

// HasOldPeers reports whether a member runs the previous release, or may: this process has not heard of it, and the
// upgrade is unfinished.
func (d *Directory) HasOldPeers() bool {
	if d.IsUpgraded() {
		return false
	}
	members := d.Members()
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.ContainsFunc(d.disk.Plan.Recovery.left(members), func(id string) bool {
		return id != d.cfg.ServerID && d.seen[id].hello.Level < configsvc.Level
	})
}

// UpgradeOf returns the members that keep an upgrade from being finished. That includes members that are
// down, since they could return with any release.
func (d *Directory) UpgradeOf(members []string) *api.Upgrade {
	d.mu.Lock()
	defer d.mu.Unlock()
	u := new(api.Upgrade)
	for _, id := range d.disk.Plan.Recovery.left(members) {
		s, heard := d.seen[id]
		switch up, _, _ := d.presence(id, s); {
		case id == d.cfg.ServerID:
		case heard && s.hello.Level < configsvc.Level:
			u.Old = append(u.Old, raftnode.ServerName(id))
		case !up:
			u.Down = append(u.Down, raftnode.ServerName(id))
		}
	}
	return u
}

// refusalLocked returns why the node that has sent the hello cannot take part, or nil. A node that waits to
// be added is not refused for its level, so that Decide can explain that to the operator.
func (d *Directory) refusalLocked(h Hello) error {
	var major, minor int
	if _, err := fmt.Sscanf(h.Version, "%d.%d", &major, &minor); err == nil && major == 0 && minor < 4 {
		return fmt.Errorf("node %s runs %s, and %w; upgrade every node to 0.4.0 first, "+
			"or stop all older nodes before you start this release", h.Name, h.Version, ErrOldRelease)
	}
	if h.Level < d.levelLocked() && slices.Contains(d.membersLocked(), h.ServerID) {
		return fmt.Errorf("node %s runs %s, and %w once the upgrade is finished; start that node with %s",
			h.Name, h.Version, ErrOldRelease, api.Version)
	}
	return nil
}

// Refusal returns why the server must not take part in Raft groups, or nil if no reason is known.
func (d *Directory) Refusal(serverID string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.seen[serverID].refusal
}

// refuse reports whether the hello is that of a node that is too old. Such a node counts as down.
//
// Its NATS routes cannot be refused. An old member that Raft leaves out would keep serving stores that have
// since been deleted, to the clients of all nodes, so this node exits. That is not needed for a disk that was
// declared lost, or one that stays apart because it has gone back in time: those refuse requests.
func (d *Directory) refuse(h Hello) bool {
	d.mu.Lock()
	refusal, old := d.refusalLocked(h), d.seen[h.ServerID]
	if refusal == nil || old.mayBeCopiedBy(h) {
		d.mu.Unlock()
		return refusal != nil
	}
	d.seen[h.ServerID] = seen{hello: h, at: d.cfg.Now(), left: h.Leaving, reported: old.reported, refusal: refusal}
	fatal := d.configured && !h.Apart &&
		slices.Contains(d.disk.Plan.Recovery.left(d.membersLocked()), h.ServerID)
	d.mu.Unlock()
	switch {
	case h.Leaving:
	case fatal && d.cfg.OnFatal != nil:
		d.cfg.OnFatal(refusal)
	case old.refusal == nil || processOf(h) != processOf(old.hello):
		d.cfg.Logger.Error("an older node is refused; stop or upgrade it", "error", refusal)
	}
	if d.cfg.OnRefused != nil {
		d.cfg.OnRefused(h.ServerID)
	}
	d.reportChanges()
	return true
}
