package replica

import (
	"time"

	"github.com/quorate/quorate/internal/base/timing"
)

// Times breaks down the latency of the appends and fetches that this node has served as leader. An append
// counts once in each of its stages, so the stages' sums add up to the time at the leader. Appends that
// another node carries out are counted on that node.
type Times struct {
	Queue    timing.Histogram // from the request's arrival until it reaches its store
	Batch    timing.Histogram // until it is included in a Raft entry
	Majority timing.Histogram // until that entry is on this disk and on a majority of disks
	Apply    timing.Histogram // while the entry is applied
	Answer   timing.Histogram // until the answer is sent
	Fetches  timing.Histogram // fetches for which events were available on arrival
}

// Stages returns how long appends were in each stage, by its name.
func (t *Times) Stages() map[string]timing.Snapshot {
	return map[string]timing.Snapshot{
		"queue": t.Queue.Snapshot(), "batch": t.Batch.Snapshot(), "majority": t.Majority.Snapshot(),
		"apply": t.Apply.Snapshot(), "answer": t.Answer.Snapshot(),
	}
}

// stages counts the stages of an entry's appends. Changes count in none, and neither do appends that the
// node itself originates.
type stages struct {
	entry *entry
	taken timing.Moment // when the entry's result was known here
	apply time.Duration

	appends       int
	queued, batch timing.Tally
}

// record counts an append that is about to be answered.
func (s *stages) record(p *pending) {
	if p.came == 0 {
		return
	}
	s.appends++
	s.queued.Observe(p.since.Since(p.came))
	s.batch.Observe(s.entry.proposed.Since(p.since))
}

// answered records that all appends of the entry are answered. They were answered one after the other, and
// each answer is assumed to have taken equally long.
func (s *stages) answered(t *Times) {
	if t == nil || s.appends == 0 {
		return
	}
	t.Queue.Add(&s.queued)
	t.Batch.Add(&s.batch)
	t.Majority.ObserveMany(s.taken.Since(s.entry.proposed)-s.apply, s.appends)
	t.Apply.ObserveMany(s.apply, s.appends)
	var answers timing.Tally
	took := timing.Now().Since(s.taken)
	for i := range s.appends {
		answers.Observe(took * time.Duration(i+1) / time.Duration(s.appends))
	}
	t.Answer.Add(&answers)
}

// applying returns how long the proposal's entry took to apply, where that is known.
func applying(p proposal) time.Duration {
	if known, ok := p.(interface{ Applying() time.Duration }); ok {
		return known.Applying()
	}
	return 0
}
