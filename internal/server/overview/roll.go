package overview

import (
	"fmt"
	"slices"
	"strings"

	"github.com/quorate/quorate/api"
)

// roll is an immutable snapshot of what is known about the cluster's disks. It is the one place that counts
// the majority of a store that is not open, and it counts as Raft does: the voters are those that the
// replicas name, not those of the record, and a voter counts only if its replica is sound.
type roll struct {
	disks    []disk   // of the cluster's nodes, except those that a recovery has declared lost
	stranded []string // the stores that had no majority at the last count, in name order
}

type disk struct {
	id  string // the server id
	up  bool
	fit bool // fit to lead: it serves, is not drained, and has room
	*inventory
	voters  []votersOf
	behind  bool     // any record may have changed since the inventory was taken
	changed []string // otherwise, the records that have changed, in name order
}

// votersOf is an entry of Holdings.Voters.
type votersOf struct {
	ids    []string
	stores []uint64
}

// replica is the state of a store's replica on one disk.
type replica int

const (
	absent replica = iota
	joining
	failed
	sound
	outdated // the disk's inventory is older than the store's record
)

func includes[T string | uint64](sorted []T, v T) bool {
	_, found := slices.BinarySearch(sorted, v)
	return found
}

// replicaOf returns the state of the store's replica on the disk and, if the replica is sound, its voters.
func (d *disk) replicaOf(r *api.StoreRecord) (replica, []string) {
	for _, v := range d.voters {
		if includes(v.stores, r.ID) {
			return sound, v.ids
		}
	}
	switch {
	case includes(d.Failed, r.ID):
		return failed, nil
	case includes(d.Joining, r.ID):
		return joining, nil
	case d.behind || includes(d.changed, r.Store):
		return outdated, nil
	case slices.Contains(r.Members, d.id) || slices.Contains(r.Readers, d.id):
		return sound, r.Members
	}
	return absent, nil
}

// suspects reports whether the disk's replica of a store may be damaged, though it votes.
func (d *disk) suspects(r *api.StoreRecord) bool { return includes(d.Suspect, r.ID) }

// voters returns the voters of a store according to its replicas on the disks that asked accepts. Replicas
// move towards the record, so of several answers the one closest to it is the newest. Without an answer it
// returns the members of the record.
func (c *roll) voters(r *api.StoreRecord, asked func(*disk) bool) (ids []string, named bool) {
	ids, closest := r.Members, 0
	for i := range c.disks {
		d := &c.disks[i]
		has, voters := d.replicaOf(r)
		if has != sound || !asked(d) {
			continue
		}
		distance := len(voters)
		for _, id := range voters {
			if slices.Contains(r.Members, id) {
				distance -= 2
			}
		}
		if !named || distance < closest {
			ids, closest, named = voters, distance, true
		}
	}
	return ids, named
}

// tally counts the voters' disks for which accept returns true.
func (c *roll) tally(r *api.StoreRecord, voters []string, accept func(*disk, replica) bool) (n int) {
	for i := range c.disks {
		if d := &c.disks[i]; slices.Contains(voters, d.id) {
			if has, _ := d.replicaOf(r); accept(d, has) {
				n++
			}
		}
	}
	return n
}

func (c *roll) anyDisk(r *api.StoreRecord, accept func(*disk, replica) bool) bool {
	for i := range c.disks {
		if has, _ := c.disks[i].replicaOf(r); accept(&c.disks[i], has) {
			return true
		}
	}
	return false
}

// standing is how many of a store's voters are available.
type standing struct {
	voters    int
	available int  // voters that are up and have a sound replica
	up        int  // voters that are up, with or without a replica
	lost      bool // starting nodes or repairing replicas cannot bring the majority back
}

func isMajority(n, of int) bool { return n > of/2 }

func (s standing) majority() bool { return isMajority(s.available, s.voters) }

// standing counts the replicas of a store. The nodes in closed are known not to have a sound one.
//
// While an inventory is older than the record, the store keeps the result of the last count. So moving a
// replica raises no alert, and adding an empty disk clears none.
func (c *roll) standing(r *api.StoreRecord, closed ...string) standing {
	voters, named := c.voters(r, func(d *disk) bool { return d.up })
	trusted := !includes(c.stranded, r.Store)
	moving := trusted && !named && c.anyDisk(r, func(d *disk, has replica) bool { return d.up && has == outdated })
	s := standing{voters: len(voters)}
	s.available = c.tally(r, voters, func(d *disk, has replica) bool {
		exists := has == sound || has == outdated && trusted || has == joining && moving
		return d.up && exists && !slices.Contains(closed, nodeOf(d.id))
	})
	if s.majority() {
		return s
	}
	s.up = c.tally(r, voters, func(d *disk, _ replica) bool { return d.up })
	if named {
		s.lost = !isMajority(c.tally(r, voters, func(*disk, replica) bool { return true }), s.voters)
	} else {
		s.lost = !c.anyDisk(r, func(d *disk, has replica) bool { return !d.up || has != absent && has != joining })
	}
	return s
}

// reason returns why a store has no majority.
func (s standing) reason() string {
	switch {
	case s.lost:
		return "too many of its replicas are lost for good"
	case !isMajority(s.up, s.voters):
		return "too few of its nodes are up"
	}
	return fmt.Sprintf("only %d of its %d replicas can be used", s.available, s.voters)
}

// needs reports whether a store is without a majority while the disk is down, even with all other
// nodes up. It is a forecast; giving a disk up takes proof, see endangers.
func (c *roll) needs(r *api.StoreRecord, serverID string) bool {
	voters, named := c.voters(r, func(d *disk) bool { return d.up })
	if !named {
		voters, named = c.voters(r, func(*disk) bool { return true })
	}
	involved := c.anyDisk(r, func(d *disk, has replica) bool {
		votes := slices.Contains(voters, d.id)
		return d.id == serverID && (votes && (named || has != joining) || !named && has != absent && has != joining)
	})
	return involved && !isMajority(c.tally(r, voters, func(d *disk, has replica) bool {
		return d.id != serverID && (has == sound || has == outdated && !d.up)
	}), len(voters))
}

func nodeOf(serverID string) string {
	name, _, _ := strings.Cut(serverID, "~")
	return name
}
