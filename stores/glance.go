package stores

// What is asked of every store that is awake, now and then. Nothing here keeps it awake.

// Backlog is what a subscription has before it.
type Backlog struct {
	Subscription string `json:"name"`
	Lag          uint64 `json:"lag,omitempty"` // events behind its floor, selected or not
	Parked       uint64 `json:"parked,omitempty"`
	Postponed    uint64 `json:"postponed,omitempty"`
	InFlight     int    `json:"-"`
}

// Backlogs lists the store's subscriptions. It returns none unless this replica serves the store.
func (s *Store) Backlogs() ([]Backlog, error) {
	if _, serving := s.subscriptions.find(""); !serving {
		return nil, nil
	}
	found, last, err := s.machine.Backlogs()
	if err != nil {
		return nil, err
	}
	list := make([]Backlog, len(found))
	for i, b := range found {
		list[i] = Backlog{Subscription: b.Name, Lag: last - min(b.Floor, last), Parked: b.Parked, Postponed: b.Postponed}
		if w, _ := s.subscriptions.find(b.Name); w != nil {
			list[i].InFlight = int(w.inFlight.Load())
		}
	}
	return list, nil
}

// Size returns the position of the last event in this replica and what the replica takes on the
// disk, without the shared log.
func (s *Store) Size() (lastPosition uint64, diskBytes int64, err error) {
	info, err := s.machine.Info()
	return info.LastPosition, info.DiskBytes, err
}

// Uses counts how often the replica's state was needed. Compared with what it was some time ago, it
// tells how busy the store is.
func (s *Store) Uses() uint64 { return s.machine.Uses() }
