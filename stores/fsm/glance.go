package fsm

import "github.com/quorate/quorate/api"

// Glance is a summary of the state as of one entry.
type Glance struct {
	Applied, Position, Erasures uint64
	History                     api.History
	Bytes                       int64 // see Info
	Written                     int64 // when the last event was accepted, in Unix microseconds; 0 if unknown
	Restoring                   bool  // see Info
	Backlogs                    []Backlog
}

// Glance describes the state at a time, in Unix microseconds. Like Info, it does not count as a use
// of the file.
func (f *FSM) Glance(now int64) (g Glance, err error) {
	release, err := f.acquireUncounted()
	if err != nil {
		return g, err
	}
	defer release()
	err = f.readAcquired(nil, func(v *readTx, _ overlaid) (err error) {
		g = Glance{
			Applied:  v.st.applied,
			Position: v.st.position,
			Erasures: v.st.gone.Erasures,
			Bytes:    f.used(v),
			Written:  v.accepted(v.st.position),
		}
		g.History = v.history()
		if g.Restoring, err = v.isRestoring(); err == nil && v.st.kinds >= kindSubscription {
			g.Backlogs, err = v.backlogs(now)
		}
		return err
	})
	return g, err
}

// accepted returns when the event at the position was accepted, or 0 if there is none.
func (v *readTx) accepted(position uint64) int64 {
	rec, _ := v.peek(position)
	return rec.time
}

// peek returns the event at the position, and reports whether it exists and is undamaged. It ignores
// damage: a later read will find it and trigger the repair.
func (v *readTx) peek(position uint64) (record, bool) {
	if position == 0 || position > v.st.position {
		return record{}, false
	}
	value, err := v.record(position)
	if err != nil {
		return record{}, false
	}
	rec, err := peekRecord(position, value)
	return rec, err == nil
}
