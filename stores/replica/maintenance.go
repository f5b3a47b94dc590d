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

// Streams are tended in the background, one store after the other: the leader proposes expiries of
// events that are too old, and every replica scavenges what is gone and gives the space to the file
// system. What there is to do is done in small steps, with a pause after each as long as the step
// took, so that it takes half of one core and of the disk at most.
const (
	maintainAtMost = 20 * time.Second // at one store, before it is the next one's turn
	expireAtOne    = 16               // streams whose expiries wait together: each reads a thousand events while it is applied
)

// Maintain does what there is to do for the store's streams.
func (s *Replica) Maintain(stop <-chan struct{}) {
	deadline := time.Now().Add(maintainAtMost)
	steps := func(step func() bool) {
		for time.Now().Before(deadline) {
			began := time.Now()
			if !step() { // at nearly all stores, at once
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

// expire makes events that are too old gone for good. cut are the streams of which the last step
// cut something: there may be more in them. more reports whether another step should follow.
func (s *Replica) expire(cut []string, stop <-chan struct{}) (_ []string, more bool) {
	if s.Leadership().Role != raftnode.Serving || s.Machine.Pressure() > maxPressure/2 {
		return nil, false
	}
	now := s.AgedBy()
	more = true // streams were not looked for yet
	if len(cut) < expireAtOne {
		var found []string
		var err error
		if found, more, err = s.Machine.Expirable(now, expireAtOne-len(cut)); err != nil {
			s.Log.Error("looking for events that are too old failed", "error", err)
			return nil, false
		}
		cut = append(cut, found...)
	}
	results := make(chan string, len(cut)) // each stream is told once: its name when something was cut, else nothing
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

// scavenge makes a step of replacing what is gone.
func (s *Replica) scavenge() (more bool) {
	did, err := s.Machine.Scavenge()
	if errors.Is(err, fsm.ErrDamaged) { // any other error has ended the replica through OnFatal
		s.Examine()
	}
	if err != nil {
		return false
	}
	s.scavenged.Add(uint64(did.Events))
	return did.More
}

// giveBack makes a step of giving what is free to the file system.
func (s *Replica) giveBack() (more bool) {
	n, more, err := s.Machine.GiveBack()
	s.givenBack.Add(uint64(n))
	switch {
	case errors.Is(err, disk.ErrNoHoles):
		if !s.noHoles.Swap(true) { // once; what is free is used for new events all the same
			s.Log.Warn("space of events that are gone is used again, but not given back", "error", err)
		}
	case err != nil:
		s.Log.Error("space was not given back", "error", err)
	case n > 0:
		s.Log.Info("space of events that are gone was given back", "bytes", n, "in_all", s.givenBack.Load(), "events_scavenged", s.scavenged.Load())
	}
	return more && err == nil
}

// ForScrubbing returns what package scrub needs of the replica. wake wakes its store.
func (s *Replica) ForScrubbing(wake func()) *scrub.Replica {
	return &scrub.Replica{Group: s.Group, Machine: s.Machine, Scavenged: &s.scavenged, EndBackups: s.keySets.endBefore, Wake: wake}
}

// Scavenged returns how many events this replica has scavenged since it was opened, and how many
// bytes it has given back to the file system.
func (s *Replica) Scavenged() (events, bytes uint64) { return s.scavenged.Load(), s.givenBack.Load() }
