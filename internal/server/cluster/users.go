package cluster

import "time"

// usersTravel is how long a change of the users may take to reach a node.
const usersTravel = 3 * time.Second

// UsersElsewhere returns the position of the newest change of the users that another voter has known for a while,
// even if that voter has stopped since. A node that lacks it is cut off from the config store, though it may still
// reach other stores.
func (d *Directory) UsersElsewhere() uint64 {
	if position := d.users.Load(); position != d.refuted.Load() {
		return position
	}
	return 0
}

// RefuteUsers records that the config store has no such change, so the voter must have another history.
func (d *Directory) RefuteUsers(position uint64) { d.refuted.Store(position) }

// ConfigElsewhere returns the highest Hello.Config of the other voters that are up.
func (d *Directory) ConfigElsewhere() uint64 { return d.config.Load() }

// SchemasElsewhere returns the highest Hello.Schemas that another voter has sent, even if that is down by now.
func (d *Directory) SchemasElsewhere() uint64 { return d.schemas.Load() }

// knownUsers follows the Hello.Users of a node.
type knownUsers struct {
	settled, next uint64    // settled has been known for usersTravel at least
	since         time.Time // when next was first heard
}

func (k knownUsers) after(position uint64, now time.Time) knownUsers {
	if k.next == k.settled || position < k.next {
		return knownUsers{min(k.settled, position), position, now}
	} else if now.Sub(k.since) > usersTravel {
		return knownUsers{k.next, position, now}
	}
	return k
}

func (d *Directory) noteUsersLocked() {
	newest, furthest, schemas := d.users.Load(), uint64(0), d.schemas.Load()
	for _, id := range d.votersLocked() {
		if s := d.seen[id]; s.up && !s.hello.Apart && !s.hello.Back && !d.partedLocked(s.hello) {
			newest, furthest = max(newest, s.users.settled), max(furthest, s.hello.Config)
			schemas = max(schemas, s.hello.Schemas)
		}
	}
	d.users.Store(newest)
	d.schemas.Store(schemas)
	d.config.Store(furthest)
}
