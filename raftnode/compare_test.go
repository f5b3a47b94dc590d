package raftnode

import (
	"errors"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
)

func TestJudge(t *testing.T) {
	const a, b, c = 1, 2, 3
	for _, r := range []struct {
		name   string
		own    uint32
		votes  bool
		others []uint32
		voters int
		want   Verdict
	}{
		{"all have the same", a, true, []uint32{a, a}, 3, Sound},
		{"one other does, and one does not answer", a, true, []uint32{a, 0}, 3, Sound},
		{"both others have something else", a, true, []uint32{b, b}, 3, Contradicted},
		{"one other has, and one does not answer", a, true, []uint32{b, 0}, 3, Undecided},
		{"three have three things", a, true, []uint32{b, c}, 3, Undecided},
		{"this one cannot say, and both others agree", 0, true, []uint32{b, b}, 3, Contradicted},
		{"this one cannot say, and one other can", 0, true, []uint32{b, 0}, 3, Undecided},
		{"nobody can say", 0, true, []uint32{0, 0}, 3, Undecided},
		{"two of two differ", a, true, []uint32{b}, 2, Undecided},
		{"two of five have it, and three something else", a, true, []uint32{a, b, b, b}, 5, Contradicted},
		{"a learner beside three that agree", a, false, []uint32{b, b, b}, 3, Contradicted},
		{"a learner's own word does not count", a, false, []uint32{a, b, 0}, 3, Undecided},
	} {
		if got := judge(r.own, r.votes, r.others, r.voters); got != r.want {
			t.Errorf("%s: %d, want %d", r.name, got, r.want)
		}
	}
}

// items wraps lines so that it implements Comparable.
type items struct{ *lines }

func (m items) LastPosition() uint64 { return uint64(len(m.all())) }

func (m items) Sums(after uint64, limit int) (sums []uint32, err error) {
	all := m.all()
	for _, l := range all[min(after, uint64(len(all))):] {
		if len(sums) == limit {
			break
		}
		sums = append(sums, crc32.ChecksumIEEE([]byte(l)))
	}
	return sums, nil
}

func (m items) Item(uint64) ([]byte, error) { return nil, errors.New("not asked for here") }
func (m items) Heal(uint64, []byte) error   { return errors.New("not asked for here") }

func newComparableCluster(t *testing.T) *testCluster {
	c := newCluster(t, 3)
	for _, m := range c.members {
		m.around = func(l *lines) Machine { return items{l} }
		m.doubts = make(chan Place, 1)
	}
	return c.start()
}

// A disk that was rolled back helps to elect a leader that lacks acknowledged entries, and the group
// continues without them. A replica that still has them is asked to discard entries that it has applied. It
// refuses, and finds out that a majority contradicts it.
func TestADiskThatWentBackIsFoundOut(t *testing.T) {
	c := newComparableCluster(t)
	n1, n2, n3 := c.members[0], c.members[1], c.members[2]
	c.moveTo(t, n1)
	c.allTake(t, "one")
	n3.stop()
	old := filepath.Join(t.TempDir(), "old")
	if err := os.CopyFS(old, os.DirFS(n3.dir)); err != nil {
		t.Fatal(err)
	}
	n3.start()
	n2.stop()
	for _, line := range []string{"two", "three", "four"} {
		c.allTake(t, line)
	}
	n1.stop()
	n3.stop()
	if err := errors.Join(os.RemoveAll(n3.dir), os.CopyFS(n3.dir, os.DirFS(old))); err != nil {
		t.Fatal(err)
	}
	n2.start()
	n3.start()
	c.allTake(t, "twelve")
	n1.start()
	var place Place
	eventually(t, "somebody doubts", func() bool {
		c.leader(t).write("more") // an idle leader sends nothing
		for _, m := range c.members {
			select {
			case place = <-m.doubts:
				return true
			default:
			}
		}
		return false
	})
	want := []string{"one", "two", "three", "four"}
	if got := n1.machine.all(); !slices.Equal(got[:4], want) {
		t.Errorf("n1 has thrown away what it had acknowledged: %v", got)
	}
	for m, want := range map[*member]Verdict{n1: Contradicted, n2: Sound, n3: Sound} {
		eventually(t, m.name+" has its verdict", func() bool {
			got, err := m.group.comparison.Judge(testContext(t), place)
			if err != nil || got != Undecided && got != want {
				t.Fatalf("%s at %v: %d %v, want %d", m.name, place, got, err, want)
			}
			return got == want
		})
	}
}

// Replicas whose logs do not contradict each other are compared item by item, once.
func TestCompare(t *testing.T) {
	c := newComparableCluster(t)
	for _, line := range []string{"one", "two", "three", "four", "five"} {
		c.allTake(t, line)
	}
	compare := func() (differs *Place) {
		t.Helper()
		leader := c.leader(t)
		for more := true; more && differs == nil; {
			var err error
			if differs, more, err = leader.group.comparison.Compare(testContext(t), 2); err != nil {
				t.Fatal(err)
			}
		}
		return differs
	}
	if at := compare(); at != nil {
		t.Fatalf("the same replicas differ in %v", at)
	}
	for _, m := range c.members {
		if m.group.comparison.Uncompared() {
			t.Errorf("%s does not know that all is the same", m.name)
		}
		m.stop()
	}
	odd := c.members[1]
	state := openLines(t, filepath.Join(odd.dir, "group", "state"))
	state.state.Lines[3] = "another"
	state.save()
	for _, m := range c.members {
		m.start()
		if m.group.comparison.Uncompared() {
			t.Errorf("%s has forgotten that all is the same", m.name)
		}
	}
	c.allTake(t, "six")
	if at := compare(); at != nil {
		t.Errorf("what was compared is compared again: %v", at)
	}
	for _, m := range c.members { // put each member into its state just after an upgrade
		m.group.comparison.compared.begin(0, 0)
	}
	if at := compare(); at == nil || *at != (Place{At: 4}) {
		t.Fatalf("the difference is said to be at %v", at)
	}
	for _, m := range c.members {
		want := Sound
		if m == odd {
			want = Contradicted
		}
		// A follower that has dialled the other one before that was back does not try again at once.
		eventually(t, m.name+" reaches the others", m.group.comparison.Complete)
		if got, err := m.group.comparison.Judge(testContext(t), Place{At: 4}); got != want || err != nil {
			t.Errorf("%s: %d %v, want %d", m.name, got, err, want)
		}
	}
	select {
	case p := <-odd.doubts:
		if p != (Place{At: 4}) {
			t.Errorf("the odd one is told of %v", p)
		}
	default:
		t.Error("the odd one is not told")
	}
}

// A replica may be asked to compare an entry that it has not received yet, or has truncated. It then has
// nothing that other replicas could contradict.
func TestWhoHasNothingIsNotWrong(t *testing.T) {
	c := newComparableCluster(t)
	for _, line := range []string{"one", "two", "three"} {
		c.allTake(t, line)
	}
	m := c.members[0]
	applied, _ := m.machine.Applied()
	if err := m.group.store.DeleteRange(1, applied-1); err != nil {
		t.Fatal(err)
	}
	for _, p := range []Place{{Entry: true, At: applied - 1}, {At: 4}} {
		if got, err := m.group.comparison.Judge(testContext(t), p); got != Sound || err != nil {
			t.Errorf("%v: %d %v, want %d", p, got, err, Sound)
		}
	}
}

// A deposed leader may still send an entry that it never committed and that its successor has replaced. This
// casts no doubt on the follower, and the sender must learn of the newer term.
func TestADeposedLeaderRaisesNoDoubt(t *testing.T) {
	c := newComparableCluster(t)
	leader := c.allTake(t, "one")
	index := leader.mustWrite("two")
	c.heard(t, leader, index)
	f := c.followers(leader)[0]
	send := func(term uint64) (res raft.AppendEntriesResponse, err error) {
		other := &raft.Log{Index: index, Term: term, Type: raft.LogCommand, Data: []byte("other")}
		req := &raft.AppendEntriesRequest{
			RPCHeader: leader.group.header(), Term: term, PrevLogEntry: index - 1,
			PrevLogTerm: term, Entries: []*raft.Log{other},
		}
		err = leader.group.trans.AppendEntries("", f.group.trans.LocalAddr(), req, &res)
		return res, err
	}
	term := f.group.raft.CurrentTerm()
	if res, err := send(term - 1); err != nil || res.Success || res.Term < term || len(f.doubts) > 0 {
		t.Fatalf("in the term before %d: %+v, %v, %d doubts", term, res, err, len(f.doubts))
	}
	if _, err := send(term + 100); err == nil || len(f.doubts) == 0 {
		t.Errorf("in a later term: %v, %d doubts", err, len(f.doubts))
	}
}
