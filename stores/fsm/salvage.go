package fsm

import (
	"errors"
	"io"
	"iter"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/api"
)

// Salvage reads what is left of a state that may be damaged. Its file is open read-only, and later entries are applied
// in memory, since a flush may be what meets the damage. It is for one goroutine.
type Salvage struct {
	f         *FSM
	unapplied int
	failure   error
}

// OpenSalvage opens a state file that no FSM has open. The errors are those of Open.
func OpenSalvage(path string, store, incarnation uint64) (*Salvage, error) {
	f, err := Open(Config{Path: path, Store: store, Incarnation: incarnation, readOnly: true})
	if err != nil {
		return nil, err
	}
	return &Salvage{f: f}, nil
}

// ApplyBatch applies entries up to the first that fails, and only counts the rest: their outcome depends on that one.
func (s *Salvage) ApplyBatch(logs []*raft.Log) []any {
	for i, l := range logs {
		if s.failure == nil {
			_, _, _, s.failure = s.f.applyBatch(logs[i : i+1])
		}
		if s.failure != nil && l.Type == raft.LogCommand {
			s.unapplied++
		}
	}
	return make([]any, len(logs))
}

// Restore fails, since it would replace the file.
func (s *Salvage) Restore(io.ReadCloser) error {
	return errors.New("the replica has received a newer state, which its node installs when it starts")
}

// Unapplied returns how many entries with commands were not applied, and why the first one failed.
func (s *Salvage) Unapplied() (entries int, why error) { return s.unapplied, s.failure }

// MayBeHalfRestored reports whether damage hides if a restore of the store was finished.
func (s *Salvage) MayBeHalfRestored() bool {
	return errors.Is(s.f.read((*readTx).checkNotRestoring), ErrDamaged)
}

// Events returns the events after a position that a read at the time now (Unix microseconds) would return. For one that
// cannot be read, it yields the position with ErrDamaged, and continues. Any other error is the last.
func (s *Salvage) Events(after uint64, now int64) iter.Seq2[api.Event, error] {
	return func(yield func(api.Event, error) bool) {
		if err := s.f.read((*readTx).checkNotRestoring); err != nil && !errors.Is(err, ErrDamaged) {
			yield(api.Event{}, err)
			return
		}
		for last := s.f.LastPosition(); after < last; after++ {
			switch events, err := s.at(after+1, now); {
			case err != nil:
				if !yield(api.Event{Position: after + 1}, err) || !errors.Is(err, ErrDamaged) {
					return
				}
			case len(events) > 0 && !yield(events[0], nil):
				return
			}
		}
	}
}

// at returns the event at the position, unless it is deleted. It reads backward, which looks up that position alone. A
// forward read uses a cursor, which would fail at the damage that follows a sound event.
func (s *Salvage) at(position uint64, now int64) (events []api.Event, err error) {
	err = s.f.read(func(v *readTx) error {
		page, err := v.readAll(&AllQuery{Backward: true, After: position + 1, low: position, Limit: 1, Now: now})
		events = page.Events
		return err
	})
	return events, err
}

// Close closes the file.
func (s *Salvage) Close() error {
	s.f.end(ErrClosed) // so that nothing is flushed
	return s.f.Close()
}
