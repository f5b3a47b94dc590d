package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/base/disk"
)

// Only as many disks that have gone back in time take part as the other disks need for a majority. Two of
// three such disks could elect a leader that lacks entries that the third disk has.
func TestNoMoreGoOnThanAreNeeded(t *testing.T) {
	for back, want := range []int{0, 0, 1, 2} { // back is how many of the three disks have gone back
		joined := 0
		for i, self := range threeIDs[:back] {
			var others []Hello
			for j, id := range threeIDs {
				if h := hello(id); j != i {
					h.Back, h.Remembers = j < back, map[string]LogEnd{self: {1, 9, 90}}
					others = append(others, h)
				}
			}
			if verdictOf(self, LogEnd{2, 5, 50}, threeIDs, others, time.Hour, "").joins {
				joined++
			}
		}
		if joined != want {
			t.Errorf("%d of three have gone back, and %d of them take part, want %d", back, joined, want)
		}
	}
}

// The log of node a ended at segment 5, batch 90 when its current process started. Other nodes remember where
// it ended under an earlier process.
func TestStandingOf(t *testing.T) {
	began := LogEnd{Process: 2, Segment: 5, Batch: 90}
	says := func(id string, remembered ...LogEnd) Hello {
		h := hello(id)
		for _, end := range remembered {
			h.Remembers = map[string]LogEnd{"a~1": end}
		}
		return h
	}
	back := func(h Hello) Hello { h.Back = true; return h }
	same, less, lost := LogEnd{1, 4, 90}, LogEnd{1, 2, 17}, LogEnd{1, 4, 91}
	started := LogEnd{1, 5, 90} // the node was restarted in between, but wrote nothing
	five := []string{"a~1", "b~1", "c~1", "d~1", "e~1"}
	rows := []struct {
		name    string
		members []string
		others  []Hello
		heard   time.Duration
		joins   bool
		past    string
	}{
		{"the only node", threeIDs[:1], nil, 0, true, ""},
		{"hears nobody", threeIDs, nil, 0, false, ""},
		{"hears only a stranger", threeIDs, []Hello{says("x~1", lost)}, 0, false, ""},
		{"killed and started again", threeIDs, []Hello{says("b~1", same), says("c~1", same)}, twinTime, true, ""},
		{"a copy of it may answer still", threeIDs,
			[]Hello{says("b~1", same), says("c~1", same)}, twinTime - 1, false, ""},
		{"others were down for a while", threeIDs, []Hello{says("b~1", less), says("c~1", same)}, twinTime, true, ""},
		{"others run an earlier build", threeIDs, []Hello{says("b~1"), says("c~1")}, twinTime, true, ""},
		{"one is down", threeIDs, []Hello{says("b~1", same)}, twinTime, false, ""},
		{"one stays down", threeIDs, []Hello{says("b~1", same)}, othersTime, true, ""},
		{"they have heard it already", threeIDs,
			[]Hello{says("b~1", LogEnd{2, 5, 99}), says("c~1", LogEnd{2, 6, 400})}, twinTime, true, ""},
		{"writes are gone", threeIDs, []Hello{says("b~1", lost), says("c~1", same)}, time.Hour, false, "b"},
		{"a start is gone", threeIDs, []Hello{says("b~1", less), says("c~1", started)}, time.Hour, false, "c"},
		{"and a member is down", threeIDs, []Hello{says("c~1", lost)}, time.Hour, false, "c"},
		{"all snapshots were put back: two of three have gone back", threeIDs,
			[]Hello{back(says("b~1", lost)), says("c~1", lost)}, 0, true, "b"},
		{"two of five", five, []Hello{back(says("b~1")), says("c~1"), says("d~1", lost), says("e~1")},
			time.Hour, false, "d"},
		{"three of five", five,
			[]Hello{back(says("b~1")), back(says("c~1")), says("d~1", lost), says("e~1")}, 0, true, "d"},
		{"of two, neither goes on alone", threeIDs[:2], []Hello{says("b~1", lost)}, 0, true, "b"},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			if got := verdictOf("a~1", began, r.members, r.others, r.heard, ""); got != (verdict{r.joins, r.past}) {
				t.Fatalf("got %+v, want %+v", got, verdict{r.joins, r.past})
			}
			if got := verdictOf("a~1", LogEnd{Process: 2}, r.members, r.others, time.Hour, ""); got.past != "" {
				t.Errorf("of a log that says nothing, %s knows better", got.past)
			}
		})
	}
}

// log is the end of a disk's log. Each start begins a new segment.
type log struct{ segment, batch atomic.Uint64 }

func (l *log) start(t *testing.T, s *station, b *bus) {
	l.segment.Add(1)
	s.cfg.Log = func() (uint64, uint64) { return l.segment.Load(), l.batch.Load() }
	s.start(t, b)
}

func startLogs(t *testing.T) (*bus, []*station, []*log) {
	t.Helper()
	b, stations := formThree(t)
	logs := make([]*log, len(stations))
	for _, s := range stations {
		s.stop()
	}
	for i, s := range stations {
		logs[i] = new(log)
		logs[i].start(t, s, b)
	}
	for _, s := range stations {
		eventually(t, s.cfg.Name+" takes part", func() bool { return s.HandshakeID() == s.ClusterID() })
	}
	return b, stations, logs
}

func remembers(s *station, of string, want LogEnd) func() bool {
	return func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		got := s.past.disks[of]
		return got.Segment == want.Segment && got.Batch == want.Batch
	}
}

// A disk is reset to its state of some writes ago. All nodes have restarted, so only their disks remember
// those writes. The node takes no part in Raft, and the others report why it is down. With the up-to-date
// disk back in place, the node continues.
func TestADiskThatWentBackInTime(t *testing.T) {
	b, stations, logs := startLogs(t)
	a, c := stations[0], stations[2]
	old := logs[2].batch.Load()
	logs[2].batch.Add(7)
	eventually(t, "a has heard of the writes", remembers(a, "c~1", LogEnd{Segment: 1, Batch: old + 7}))
	for _, s := range stations {
		s.stop()
	}
	logs[2].batch.Store(old)
	logs[2].start(t, c, b)
	logs[0].start(t, a, b)
	eventually(t, "c refuses", func() bool {
		return strings.Contains(c.Trouble(), "as a remembers") &&
			strings.Contains(c.Trouble(), "quorate cluster replace c")
	})
	eventually(t, "a says why c is down", func() bool {
		members, _ := a.Nodes()
		return !members[2].Up && strings.Contains(members[2].Note, "gone back in time")
	})
	if id := c.HandshakeID(); id != "" || c.Foreign() == "" {
		t.Errorf("c speaks Raft as %q, and refuses requests: %q", id, c.Foreign())
	}
	eventually(t, "a goes on", func() bool { return a.HandshakeID() == a.ClusterID() && a.Trouble() == "" })
	a.stop()
	c.stop()
	logs[2].start(t, c, b)
	eventually(t, "c knows it without a witness", func() bool {
		return strings.Contains(c.Trouble(), "as a remembers")
	})
	logs[0].start(t, a, b)
	c.stop()
	if err := os.Remove(filepath.Join(c.cfg.Dir, goneBackFile)); err != nil { // only the outdated disk has this file
		t.Fatal(err)
	}
	logs[2].batch.Store(old + 7)
	logs[2].start(t, c, b)
	eventually(t, "the disk as it was takes part", func() bool {
		return c.HandshakeID() == c.ClusterID() && c.Trouble() == ""
	})
}

// A copy of a running node's disk is started. The copy takes no part, each process reports the other, and the
// other nodes still find the node at its old address. Once the copy is gone, the node can restart.
func TestTwoProcessesWithOneDisk(t *testing.T) {
	b, stations, logs := startLogs(t)
	a, c := stations[0], stations[2]
	twin, its := newStation(t, "c~1", 3), new(log)
	its.segment.Store(logs[2].segment.Load())
	its.batch.Store(logs[2].batch.Load())
	twin.cfg.Raft = "elsewhere:1"
	twin.cfg.OnFatal = func(err error) { t.Error(err) }
	if err := disk.WriteJSON(twin.cfg.Dir+"/"+clusterFile,
		clusterState{Format: 1, State: Formed, Plan: planOf(threeIDs)}); err != nil {
		t.Fatal(err)
	}
	its.start(t, twin, b)
	eventually(t, "the copy stands back, and says where the other is", func() bool {
		return strings.Contains(twin.Trouble(), "c~1:7000")
	})
	eventually(t, "the node says where the copy is", func() bool {
		return strings.Contains(strings.Join(c.Warnings(), " "), "elsewhere:1")
	})
	if c.Trouble() != "" || c.HandshakeID() != c.ClusterID() || twin.HandshakeID() != "" {
		t.Errorf("the node: %q, and speaks Raft as %q; its copy as %q",
			c.Trouble(), c.HandshakeID(), twin.HandshakeID())
	}
	if addr, err := a.Resolve("c~1"); err != nil || addr != "c~1:7000" {
		t.Errorf("others find the node at %q, %v", addr, err)
	}
	twin.stop()
	c.stop()
	logs[2].start(t, c, b)
	eventually(t, "the node is back", func() bool { return c.HandshakeID() == c.ClusterID() && c.Trouble() == "" })
}

// The last hello of a node's previous process may arrive late. It must not be mistaken for a second process.
func TestLastWordsThatAreLate(t *testing.T) {
	b, stations, logs := startLogs(t)
	c := stations[2]
	c.mu.Lock()
	before := Hello{
		ServerID: "c~1", State: Formed, Plan: c.disk.Plan, Disk: &LogEnd{Process: c.past.process, Segment: 1},
	}
	c.mu.Unlock()
	c.stop()
	c.cfg.OnFatal = func(err error) { t.Error(errors.Join(errors.New("it ends"), err)) }
	logs[2].start(t, c, b)
	for range 3 {
		c.meet(before)
		c.look()
		if c.Trouble() != "" || len(c.Warnings()) > 0 {
			t.Fatalf("%q, %q", c.Trouble(), c.Warnings())
		}
	}
	eventually(t, "it takes part", func() bool { return c.HandshakeID() == c.ClusterID() })
}

func TestAReaderIsAWitness(t *testing.T) {
	self, reader := threeIDs[0], hello(threeIDs[1])
	reader.Remembers = map[string]LogEnd{self: {1, 9, 90}}
	got := verdictOf(self, LogEnd{2, 5, 50}, []string{self}, []Hello{reader}, 0, "", reader.ServerID)
	if want := (verdict{joins: true, past: reader.Name}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
