package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
)

// Change reports that a member has come up or gone down.
type Change struct {
	Name  string
	Up    bool
	First bool          // the member is up for the first time since this node started
	Left  bool          // the member is down, and had announced its shutdown
	Last  time.Time     // its last sign of life
	After time.Duration // how long it was in its previous state
	Note  string        // further detail, for display
}

// reported is the last state of a member that was reported to OnMember.
type reported struct {
	up   bool
	when time.Time // zero if nothing was reported yet
}

// Look triggers a new check of the members, since the result of Config.Reach may have changed. It does not
// block.
func (d *Directory) Look() {
	select {
	case d.reached <- struct{}{}:
	default:
	}
}

// firstAnswerTime is how long members have to answer a node that has just begun to take part in Raft. Its
// earlier probes have failed, whether they were up or not.
const firstAnswerTime = time.Second

// presence returns whether a member is up, the time of its last sign of life, and further detail for display.
// d.mu must be held.
func (d *Directory) presence(id string, s seen) (up bool, last time.Time, note string) {
	note = d.disk.Plan.Recovery.note(id, "")
	if note != "" {
		return false, s.at, note
	}
	if s.refusal != nil {
		return false, s.at, s.refusal.Error()
	}
	if s.hello.Back {
		return false, s.at, "its disk has gone back in time; quorate cluster replace lets a new one in"
	}
	if d.cfg.Reach == nil || s.left || d.past.apart { // a node that has not joined Raft yet sends no probes
		return s.up, s.at, ""
	}
	r := d.cfg.Reach(id)
	if r.Last.IsZero() && d.cfg.Now().Sub(d.past.since) < firstAnswerTime {
		return s.up, s.at, ""
	}
	last = s.at
	if r.Last.After(last) {
		last = r.Last
	}
	r.Missed = slices.DeleteFunc(slices.Clone(r.Missed), func(by string) bool {
		return by != d.cfg.ServerID && d.isReaderLocked(by)
	})
	up, note = presenceOf(s.up, r, d.cfg.ServerID, len(d.membersLocked())-len(d.roster.Readers()))
	return up, last, note
}

// presenceOf combines hellos, which arrive over NATS routes, with Raft's probes, which detect a dead node as
// soon as other nodes take over its stores. A member is down when its hellos stop, when a majority misses it,
// or when no node that can be asked reaches it. The note mentions it if other nodes still reach the member,
// or if only this node reports it as down.
func presenceOf(hellos bool, r raftnode.Reach, self string, members int) (up bool, note string) {
	missed, heard := strings.Join(names(r.Missed), ", "), strings.Join(names(r.Heard), ", ")
	switch {
	case !r.Known:
		return hellos, ""
	case r.Hangs:
		return hellos, "its disk hangs; others lead its stores"
	case len(r.Missed) == 0 && hellos:
		return true, ""
	case len(r.Missed) == 0:
		return false, fmt.Sprintf("its NATS route is silent; its Raft port answers %s", heard)
	case len(r.Heard) > 0:
		return hellos && len(r.Missed) <= members/2, fmt.Sprintf("its Raft port does not answer %s; it answers %s",
			missed, heard)
	case len(r.Missed) == 1 && members > 2:
		return false, fmt.Sprintf("reported only by %s, which reaches no other node", raftnode.ServerName(self))
	}
	return false, ""
}

// reportChanges calls OnMember for the members that have come up or gone down since the last call.
func (d *Directory) reportChanges() {
	d.reporting.Lock()
	defer d.reporting.Unlock()
	d.mu.Lock()
	var changes []Change
	for _, id := range slices.Sorted(slices.Values(d.membersLocked())) {
		s, known := d.seen[id]
		if !known {
			continue
		}
		up, last, note := d.presence(id, s)
		if up == s.reported.up {
			continue
		}
		now := d.cfg.Now()
		c := Change{Name: s.hello.Name, Up: up, First: s.reported.when.IsZero(), Left: s.left, Last: last, Note: note}
		if !c.First {
			c.After = now.Sub(s.reported.when)
		}
		changes = append(changes, c)
		s.reported = reported{up: up, when: now}
		d.seen[id] = s
	}
	d.mu.Unlock()
	for _, c := range changes {
		d.cfg.Logger.Debug("member seen", "node", c.Name, "up", c.Up, "note", c.Note)
		if d.cfg.OnMember != nil {
			d.cfg.OnMember(c)
		}
	}
}

// Nodes returns the members, and the other nodes that send hellos, in name order.
func (d *Directory) Nodes() (members, unlisted []api.NodeInfo) {
	self := d.hello()
	now := d.cfg.Now().UTC()
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, id := range d.membersLocked() {
		info := api.NodeInfo{Name: raftnode.ServerName(id), ServerID: id, State: d.stateLocked(id)}
		zone, named := d.zoneLocked(id)
		_, heard := d.seen[id]
		info.Zone, info.ZoneMissing = zone, zone != "" && !named && (heard || id == self.ServerID)
		if id == self.ServerID {
			info.Raft, info.Version, info.Up, info.Seen = self.Raft, self.Version, true, now
			info.Replicas, info.Copying, info.Note = self.Replicas, self.Copying, self.NoRoom
			info.Verified, info.VerifyEveryMS = self.Verified, self.VerifyEveryMS
		} else if s, ok := d.seen[id]; ok {
			info.Replicas, info.Copying = s.hello.Replicas, s.hello.Copying
			info.Verified, info.VerifyEveryMS = s.hello.Verified, s.hello.VerifyEveryMS
			info.Raft, info.Version = s.hello.Raft, s.hello.Version
			info.Up, info.Seen, info.Note = d.presence(id, s)
			info.Seen, info.Note = info.Seen.UTC(), cmp.Or(info.Note, s.hello.NoRoom)
		} else {
			info.Note = d.disk.Plan.Recovery.note(id, "not heard since "+self.Name+" was started")
		}
		info.Reader = d.isReaderLocked(id)
		if info.Reader {
			info.LagMS = d.lagLocked(id, self).Milliseconds()
		}
		members = append(members, info)
	}
	for id, s := range d.seen {
		if !slices.Contains(d.membersLocked(), id) && s.up {
			unlisted = append(unlisted, api.NodeInfo{
				Name: s.hello.Name, ServerID: id, Zone: s.hello.Zone, Raft: s.hello.Raft,
				Version: s.hello.Version, Up: s.up, Seen: s.at.UTC(),
			})
		}
	}
	sort.Slice(unlisted, func(i, j int) bool { return unlisted[i].ServerID < unlisted[j].ServerID })
	return members, unlisted
}
