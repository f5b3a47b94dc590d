//go:build !race

package recovery

import (
	"slices"
	"strings"
	"testing"
)

// A store is reset to the replica that has moved away from n1. The decision is the same however far each disk
// has got with the recovery, and whichever surveys are given.
func TestBringBack(t *testing.T) {
	two := five[:2]
	surveys := func() (n1, n2 *Survey) {
		n1, n2 = has("n1~a", two, at(2, 9), at(0, 0)), has("n2~b", two, at(2, 9), at(3, 20))
		n1.Stores[0].Members, n1.Stores[0].Moved, n1.Stores[0].Left = two[:1], true, two[:1]
		n1.Moved, n2.Replicas[1].Voters = []Moved{{
			Group: n1.Stores[0].Group, Folder: "removed/2", Last: at(2, 7),
		}}, two[1:]
		return n1, n2
	}
	n1, n2 := surveys()
	first, err := Decide([]*Survey{n1, n2}, nil, "s1")
	if want := "s1: n1~a 8/4 n1~a from removed/2 aside: n2~b; kept 1"; err != nil || say(first) != want ||
		len(first.LostDisks()) > 0 {
		t.Fatalf("%+v, %v", first, err)
	}
	begun := func(s *Survey) { s.Plan.Recovery = first.Recovery }
	back := func(s *Survey) { // the replica is restored, and only an older moved one remains
		begun(s)
		s.Moved[0].Folder, s.Moved[0].Last = "removed/1", at(1, 3)
		s.Replicas = append(s.Replicas,
			Replica{Group: s.Moved[0].Group, Term: 4, Last: at(4, 8), Before: at(2, 7), Voters: two[:1]})
	}
	aside := func(s *Survey) {
		begun(s)
		s.Replicas[1] = Replica{Group: s.Replicas[1].Group, Joining: true}
	}
	asBefore := func(*Survey) {}
	for name, row := range map[string]struct {
		n1, n2   func(*Survey)
		from     bool
		setAside []string
	}{
		"n1 was interrupted": {begun, asBefore, true, two[1:]},
		"n1 is done":         {back, asBefore, false, two[1:]},
		"n2 is done":         {asBefore, aside, true, nil},
		"both are done":      {back, aside, false, nil},
	} {
		for _, flag := range [][]string{{"s1"}, nil} {
			n1, n2 := surveys()
			d, err := Decide([]*Survey{with(n1, row.n1), with(n2, row.n2)}, nil, flag...)
			if err != nil {
				t.Fatalf("%s, with %v: %v", name, flag, err)
			}
			c := append(d.Changes, Change{})[0]
			if !d.Recovery.Equal(first.Recovery) || (c.From != nil) != row.from ||
				!slices.Equal(c.SetAside, row.setAside) {
				t.Errorf("%s, with %v: %s; %+v", name, flag, say(d), d.Recovery)
			}
		}
	}

	wrote := func(s *Survey) { back(s); s.Replicas[1].Last, s.Replicas[1].Before = at(5, 12), at(0, 0) }
	leftAgain := func(s *Survey) { begun(s); s.Moved[0].Folder, s.Moved[0].Last = "removed/3", at(5, 12) }
	recovered := func(s *Survey) { begun(s); s.Replicas[1].Last, s.Replicas[1].Before = at(7, 21), at(6, 20) }
	another := func(s *Survey) { aside(s); s.Plan.Recovery.Lost = append([]string{"back 0-0"}, first.Recovery.Lost...) }
	for name, row := range map[string]struct {
		n1, n2 func(*Survey)
		want   string
	}{
		"it was written to since":      {wrote, aside, "kept 2"},
		"it has moved away again":      {leftAgain, recovered, "s1: n1~a 13/8 n1~a from removed/3 aside: n2~b; kept 1"},
		"n2 was given a further store": {back, another, "kept 2"},
	} {
		n1, n2 := surveys()
		if d, err := Decide([]*Survey{with(n1, row.n1), with(n2, row.n2)}, nil, "s1"); err != nil ||
			!strings.HasPrefix(say(d), row.want) {
			t.Errorf("%s: %v, %v", name, d, err)
		}
	}

	// The store was reset without n2 and has moved away from n1 again, and its new node is lost. The
	// abandoned replica of n2 has the later term, but is still set aside.
	n1, n2 = surveys()
	d, err := Decide([]*Survey{with(n1, leftAgain), with(n2, func(s *Survey) { s.Replicas[1].Last = at(9, 40) })}, nil)
	if want := "s1: n1~a 13/6 n1~a from removed/3 aside: n2~b; kept 1"; err != nil || say(d) != want {
		t.Errorf("an abandoned replica beside one that has moved away since: %+v, %v", d, err)
	}

	n1, n2 = surveys()
	if d, err := Decide([]*Survey{with(n1, wrote), with(n2, aside)}, nil, "s1"); err != nil || len(d.WentBack) != 1 {
		t.Errorf("only an older folder is left: %+v, %v", d, err)
	}

	_, n2 = surveys()
	n3 := with(has("n3~c", two, at(2, 9)), begun)
	if d, err := Decide([]*Survey{n2, n3}, []string{"n1"}); err != nil ||
		!strings.Contains(say(d), "s1: n2~b 21/4 n2~b;") {
		t.Errorf("the old replica is lost, and the abandoned one is all that is left: %v, %v", d, err)
	}
}

func TestAMovedReplicaOfAnAbandonedHistory(t *testing.T) {
	moved := Moved{Last: at(2, 30)}
	if !moved.beyond(at(2, 29)) || !moved.beyond(at(1, 40)) || moved.beyond(at(3, 10)) {
		t.Error("only a log of a later term, or a longer one of the same, is preferred to it")
	}
}
