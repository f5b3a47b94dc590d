//go:build !race

package recovery

import (
	"errors"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/quorate/quorate/raftnode"
)

// history simulates a Raft group of five members. Each log is the list of its entries' terms.
type history struct {
	logs      [5][]uint64
	term      uint64
	committed []uint64
}

func (h *history) end(i int) raftnode.EntryID {
	log := h.logs[i]
	if len(log) == 0 {
		return raftnode.EntryID{}
	}
	return at(log[len(log)-1], uint64(len(log)))
}

// lead has a member lead for a while, if a random majority would vote for it.
func (h *history) lead(r *rand.Rand) {
	order := r.Perm(5)
	leader := order[0]
	for _, voter := range order[1:3] {
		if v, l := h.end(voter), h.end(leader); v.Term > l.Term || v.Term == l.Term && v.Index > l.Index {
			return
		}
	}
	h.term++
	reaches := r.IntN(5)
	for range 1 + r.IntN(6) {
		h.logs[leader] = append(slices.Clone(h.logs[leader]), h.term)
		have := 1
		for _, follower := range order[1 : 1+reaches] {
			if r.IntN(4) > 0 {
				h.logs[follower] = slices.Clone(h.logs[leader])
				have++
			}
		}
		if have > 2 {
			h.committed = slices.Clone(h.logs[leader])
		}
	}
}

// TestDecideInRandomHistories: whichever disks survive, they all reach the same decision, in any order and
// even if some have already carried it out. Every committed entry that is on any of them is kept.
func TestDecideInRandomHistories(t *testing.T) {
	lostSome := 0
	for seed := range uint64(20000) {
		r := rand.New(rand.NewPCG(seed, 1))
		stores := make([]history, 1+r.IntN(3)) // the first is config
		for i := range stores {
			for stores[i].lead(r); len(stores[i].committed) == 0 || r.IntN(6) > 0; {
				stores[i].lead(r)
			}
		}
		order := r.Perm(5)
		left, lost := order[:1+r.IntN(2)], []string{}
		var surveys []*Survey
		for _, i := range order[len(left):] {
			lost = append(lost, five[i])
		}
		for _, i := range left {
			ends := make([]raftnode.EntryID, len(stores))
			for k := range stores {
				ends[k] = stores[k].end(i)
			}
			surveys = append(surveys, has(five[i], five, ends...))
		}
		d, err := Decide(surveys, lost)
		if err != nil {
			if slices.ContainsFunc(left, func(i int) bool { return len(stores[0].logs[i]) > 0 }) {
				t.Fatalf("seed %d: %v", seed, err)
			}
			continue
		}
		for _, c := range d.Changes {
			h := stores[c.Group.Store]
			best := h.logs[slices.Index(five, c.On)]
			for _, i := range left {
				kept := 0
				for kept < len(h.committed) && kept < len(h.logs[i]) && h.logs[i][kept] == h.committed[kept] {
					kept++
				}
				if kept > len(best) || !slices.Equal(best[:kept], h.committed[:kept]) {
					t.Fatalf("seed %d: %s continues with %v, and %v was committed, of which %s has %d",
						seed, c.Name, best, h.committed, five[i], kept)
				}
				if h.end(i).Term >= c.Entry.Term {
					t.Fatalf("seed %d: %+v is not the newest term", seed, c)
				}
			}
			if len(best) < len(h.committed) {
				lostSome++
			}
			if len(c.Voters) != len(left) {
				t.Fatalf("seed %d: %+v, and %d disks are left", seed, c, len(left))
			}
		}
		for range 3 { // repeat after some disks have carried out the decision, fully or in part
			r.Shuffle(len(surveys), func(i, j int) { surveys[i], surveys[j] = surveys[j], surveys[i] })
			again, err := Decide(surveys, lost)
			if err != nil {
				t.Fatalf("seed %d, again: %v", seed, err)
			}
			if !again.Recovery.Equal(d.Recovery) {
				t.Fatalf("seed %d: %+v, and then %+v", seed, d.Recovery, again.Recovery)
			}
			for _, c := range again.Changes {
				if !slices.ContainsFunc(d.Changes, func(first Change) bool { return reflect.DeepEqual(first, c) }) {
					t.Fatalf("seed %d: %+v was not decided at first: %+v", seed, c, d.Changes)
				}
			}
			carryOut(again, surveys[0], r.IntN(len(again.Changes)+1))
		}
		for _, s := range surveys {
			carryOut(d, s, len(d.Changes))
		}
		if end, err := Decide(surveys, lost); err != nil || len(end.Changes) > 0 {
			t.Fatalf("seed %d: it is done, and then %v, %+v", seed, err, end)
		}
		if _, err := Decide(surveys, nil); err != nil && !errors.Is(err, ErrNothingLost) {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
	if lostSome < 1000 {
		t.Errorf("only in %d stores something was lost: the histories are too tame", lostSome)
	}
}

// carryOut changes a survey as Disk.Recover changes a disk, if it is interrupted after the given number of
// stores.
func carryOut(d *Decision, s *Survey, stores int) {
	s.Plan.Recovery = d.Recovery
	for _, c := range d.Changes[:min(stores, len(d.Changes))] {
		if r := s.replica(c.Group); c.On == s.Disk && r.Last != c.Entry {
			r.Before, r.Last, r.Term, r.Voters = r.Last, c.Entry, c.Entry.Term, c.Voters
		}
	}
}
