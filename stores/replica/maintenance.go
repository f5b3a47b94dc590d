package replica

import (
	"errors"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/scrub"
)

// Streams are maintained in the background, one store at a time: the leader proposes the expiry of old
// events, and every replica scavenges deleted events and returns the space to the file system. The work is
// done in small steps, each followed by a pause as long as the step, so that it uses at most half of one
// core and of the disk.
const (
	maintainAtMost = 20 * time.Second // per store, before the next store's turn
	// expireAtOne is how many streams may have an expiry in flight at once. Applying each reads up to a
	// thousand events.
	expireAtOne = 16
)

// Maintain performs the pending maintenance of the store's streams.
func (s *Replica) Maintain(stop <-chan struct{}) {
	deadline := time.Now().Add(maintainAtMost)
	steps := func(step func() bool) {
		for time.Now().Before(deadline) {
			began := time.Now()
			if !step() { // for nearly all stores, the first step has nothing to do
				return
			}
			select {
			case <-time.After(time.Since(began)):
			case <-stop:
				return
			}
		}
	}
	var cut []string
	steps(func() (more bool) {
		cut, more = s.expire(cut, stop)
		return more
	})
	s.cfg.OnGone()
	steps(s.scavenge)
	steps(s.giveBack)
	steps(func() bool { return s.compare(compareEvery) })
}

// expire permanently deletes expired events. cut lists the streams in which the last step deleted
// something, and which may have more. more reports whether another step should follow.
func (s *Replica) expire(cut []string, stop <-chan struct{}) (_ []string, more bool) {
	if s.Leadership().Role != raftnode.Serving || s.Machine.Pressure() > maxPressure/2 {
		return nil, false
	}
	now := s.AgedBy()
	more = true // stays true if this step does not search for more streams
	if len(cut) < expireAtOne {
		var found []string
		var err error
		if found, more, err = s.Machine.Expirable(now, expireAtOne-len(cut)); err != nil {
			s.Log.Error("looking for events that are too old failed", "error", err)
			return nil, false
		}
		cut = append(cut, found...)
	}
	results := make(chan string, len(cut)) // one result per stream: its name if something was deleted, otherwise ""
	for _, stream := range cut {
		c := &fsm.StreamChange{Op: fsm.StreamExpire, Stream: stream, Expected: api.ExpectAny, Time: now}
		if before, err := s.Machine.Misdated(stream, now); err == nil && before > 0 {
			c.Op, c.Before = fsm.StreamTruncate, before
		}
		if err := s.Change(c, func(v any) any { return v }, func(v any, err *api.Error) {
			if r, ok := v.(fsm.StreamResult); ok && err == nil && r.Changed {
				results <- stream
			} else {
				results <- ""
			}
		}); err != nil {
			results <- ""
		}
	}
	var again []string
	for range cut {
		select {
		case stream := <-results:
			if stream != "" {
				again = append(again, stream)
			}
		case <-stop:
			return nil, false
		}
	}
	return again, more || len(again) > 0
}

// scavenge performs one step of scavenging.
func (s *Replica) scavenge() (more bool) {
	did, err := s.Machine.Scavenge()
	s.scavenged.Add(uint64(did.Events))
	switch { // any other error has ended the replica through OnFatal
	case errors.Is(err, fsm.ErrDamaged):
		s.Examine()
	case errors.Is(err, fsm.ErrNoRoom):
		if !s.noRoom.Swap(true) {
			s.Log.Warn("deleted events stay on the disk", "error", err)
		}
	case err == nil && !did.More:
		s.noRoom.Store(false)
	}
	return did.More
}

// giveBack performs one step of returning free space to the file system.
func (s *Replica) giveBack() (more bool) {
	n, more, err := s.Machine.GiveBack()
	s.givenBack.Add(uint64(n))
	switch {
	case errors.Is(err, disk.ErrNoHoles):
		if !s.noHoles.Swap(true) { // log once; the free space is still reused for new events
			s.Log.Warn("space of events that are gone is used again, but not given back", "error", err)
		}
	case err != nil:
		s.Log.Error("space was not given back", "error", err)
	case n > 0:
		s.Log.Info("space of events that are gone was given back",
			"bytes", n, "in_all", s.givenBack.Load(), "events_scavenged", s.scavenged.Load())
	}
	return more && err == nil
}

// ForScrubbing returns what package scrub needs of the replica. wake wakes its store.
func (s *Replica) ForScrubbing(wake func()) *scrub.Replica {
	return &scrub.Replica{
		Group: s.Group, Machine: s.Machine, Scavenged: &s.scavenged, EndBackups: s.keySets.endBefore, Wake: wake,
		Examine: s.Examine,
	}
}

// Scavenged returns how many events this replica has scavenged since it was opened, and how many
// bytes it has given back to the file system.
func (s *Replica) Scavenged() (events, bytes uint64) { return s.scavenged.Load(), s.givenBack.Load() }
