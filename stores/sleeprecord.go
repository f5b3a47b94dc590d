package stores

import (
	"context"
	"encoding/json"
	"hash/fnv"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/delivery"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/heads"
	"github.com/quorate/quorate/stores/replica"
)

// summary is what a node knows of a sleeping store without opening it. It is stored in raftnode.SleepRecord.Owner.
// Times are Unix microseconds, and 0 means never.
type summary struct {
	Places    uint64             `json:"places"` // see the function places
	Position  uint64             `json:"position,omitempty"`
	Erasures  uint64             `json:"erasures,omitempty"`
	Due       int64              `json:"due,omitempty"`     // when an event expires or has to be pushed
	Scrub     int64              `json:"scrub,omitempty"`   // when this replica has to be scrubbed
	Pushes    []string           `json:"pushes,omitempty"`  // subjects that have events waiting
	Drained   map[string]drained `json:"drained,omitempty"` // by subscription
	Bytes     int64              `json:"bytes,omitempty"`   // size of this replica on disk
	Used      int64              `json:"used,omitempty"`    // see fsm.Info.Bytes; 0 in records of 0.3.0
	Written   int64              `json:"written,omitempty"` // when the last event was accepted; 0 in records of 0.3.0
	Cut       *bool              `json:"cut,omitempty"`     // events have been deleted; nil in records of 0.3.0
	History   api.History        `json:"history,omitempty"` // unknown in records of 0.4.0
	Restoring bool               `json:"restoring,omitempty"`
	Backlogs  []delivery.Backlog `json:"backlogs,omitempty"`
	files
}

// drained is a subscription that has nothing to deliver before Until.
type drained struct {
	ID       uint64 `json:"id"`
	Until    int64  `json:"until,omitempty"`
	Revision uint32 `json:"revision,omitempty"`
}

// sleepRecord is everything that the log records about a sleeping store.
type sleepRecord struct {
	*raftnode.SleepRecord
	*summary
	spec replica.Spec
}

func (s *summary) encode() []byte {
	raw, _ := json.Marshal(s) // cannot fail: it has only numbers and strings
	return raw
}

func decodeSummary(raw []byte) (*summary, error) {
	sum := new(summary)
	return sum, json.Unmarshal(raw, sum)
}

// places returns a hash of the store's intended placement.
func places(s replica.Spec) uint64 {
	h := fnv.New64a()
	for _, ids := range [][]string{s.Voters(), s.Readers} {
		h.Write([]byte(strings.Join(slices.Sorted(slices.Values(ids)), " ") + "\n"))
	}
	return h.Sum64()
}

func sooner(a, b int64) int64 {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

// summarize describes the replica as it is now.
func (s *Store) summarize() (*summary, error) {
	sum := &summary{
		Places: places(s.Placed()), Position: s.Machine.LastPosition(), Erasures: s.Machine.Gone().Erasures,
		Scrub: s.scrubDue(), Drained: make(map[string]drained),
	}
	subs, _, err := s.Machine.Subscriptions()
	if err == nil {
		sum.Due, err = s.Machine.NextExpiry(s.AgedBy())
	}
	s.measure(sum)
	sum.Cut = new(s.Machine.Gone().Last() > 0)
	s.glance(sum)
	sum.Backlogs, _ = s.Backlogs()
	for _, sub := range subs {
		waits := sub.Floor < sum.Position || len(sub.Again) > 0 || sub.NextDue != 0 && sub.NextDue <= s.Stamp()
		switch subject := sub.Config.DeliverSubject; {
		case sub.RefuseView() != nil:
			continue
		case subject != "" && waits:
			sum.Pushes = append(sum.Pushes, subject)
		case subject != "":
			sum.Due = sooner(sum.Due, sub.NextDue)
		}
		if !waits {
			sum.Drained[sub.Name] = drained{sub.ID, sub.NextDue, fsm.RevisionOf(sub.Encoded)}
		}
	}
	return sum, err
}

// glance adds the state machine's own figures to the summary, if they can be read.
func (s *Store) glance(sum *summary) {
	if g, err := s.Machine.Glance(s.Stamp()); err == nil {
		sum.Used, sum.Written, sum.Restoring, sum.History = g.Bytes, g.Written, g.Restoring, g.History
	}
}

// sleepRecords answers requests from the sleep records of stores, and uses the records to decide when a store
// has to wake. It opens no replica.
type sleepRecords struct {
	*table
	cfg      *Config
	folders  *folders
	findings *findings
	heads    *heads.Table
}

// read returns the replica's sleep record, or nil if there is no valid record or the store's
// placement has changed since it was written.
func (rs sleepRecords) read(spec replica.Spec) *sleepRecord {
	n := rs.cfg.Node.SleepRecord(spec.Group())
	if n == nil {
		return nil
	}
	sum, err := decodeSummary(n.Owner)
	if err != nil || sum.Places != places(spec) {
		return nil
	}
	return &sleepRecord{n, sum, spec}
}

// completed returns the sleep record of a read-only replica with its missing history filled in, or nil if
// there is nothing to add. Data of 0.4.0: without the history, every backup would open the store until its
// next write.
func (rs sleepRecords) completed(s *Store) *raftnode.SleepRecord {
	n := rs.read(s.Placed())
	if n == nil || n.History != "" || n.Applied != s.Applied() {
		return nil
	}
	s.glance(n.summary)
	n.Owner = n.encode()
	return n.SleepRecord
}

// byName returns the store's sleep record, or nil unless the store sleeps as far as this node knows.
func (rs sleepRecords) byName(name string) *sleepRecord {
	rs.mu.Lock()
	sl := rs.slots[name]
	if sl != nil { // a closing replica has yet to write its sleep record
		rs.awaitLocked(context.Background(), sl, func() bool { return sl.phase != closing })
	}
	if !sl.sleeps() {
		rs.mu.Unlock()
		return nil
	}
	spec := sl.spec
	rs.mu.Unlock()
	return rs.read(spec)
}

// Asleep returns the time at which the store fell asleep, if it sleeps and this node has a replica.
func (m *Manager) Asleep(name string) (since time.Time, ok bool) {
	if n := m.sleepRecords.byName(name); n != nil {
		return n.Since, true
	}
	return time.Time{}, false
}
