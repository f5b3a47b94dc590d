package cluster

import (
	"sync"
	"time"
)

// usersTravel is how long a change of the users may take to reach a node.
const usersTravel = 3 * time.Second

// UsersElsewhere returns the position of the newest change of the users that another voter has known for a while.
// A node that lacks it is cut off from the config store, though it may still reach other stores.
func (d *Directory) UsersElsewhere() uint64 { return d.users.Load() }

// Resumed returns when this process last continued after a pause, as of a frozen machine, and for how much longer
// UsersElsewhere may lack the changes during that pause.
func (d *Directory) Resumed() (at time.Time, unsure time.Duration) {
	now := d.cfg.Now()
	if at = d.pulse.beat(now); at.After(now) { // the clock was set back
		return at, 0
	}
	return at, max(usersTravel+2*helloFormed-now.Sub(at), 0)
}

// pulse notices pauses of the process. It must beat with each hello at least.
type pulse struct {
	mu            sync.Mutex // guards what follows
	last, resumed time.Time
}

// beat returns when the last pause ended, or the zero time.
func (p *pulse) beat(now time.Time) time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	// The monotonic clock stands still while a machine is suspended.
	if now = now.Round(0); !p.last.IsZero() && now.Sub(p.last) > usersTravel {
		p.resumed = now
	}
	p.last = now
	return p.resumed
}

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
	var newest uint64
	for _, id := range d.votersLocked() {
		if s := d.seen[id]; s.up && !s.hello.Apart && !s.hello.Back && !d.partedLocked(s.hello) {
			newest = max(newest, s.users.settled)
		}
	}
	d.users.Store(newest)
}
