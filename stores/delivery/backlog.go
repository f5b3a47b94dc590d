package delivery

// Backlog is a subscription's outstanding work.
type Backlog struct {
	Subscription string `json:"name"`
	Lag          uint64 `json:"lag,omitempty"` // events after the cursor, whether or not the query selects them
	Parked       uint64 `json:"parked,omitempty"`
	Postponed    uint64 `json:"postponed,omitempty"`
	Failing      uint64 `json:"failing,omitempty"`
	// OwedSince is since when the subscription has had an unacknowledged erasure, in Unix microseconds, or 0.
	OwedSince int64 `json:"owed_since,omitempty"`
	Oldest    int64 `json:"oldest,omitempty"`  // see fsm.Backlog
	Follows   bool  `json:"follows,omitempty"` // the subscription follows erasures
	View      bool  `json:"view,omitempty"`
	InFlight  int   `json:"-"`
}

// Backlogs lists the store's subscriptions. It returns none unless this replica serves the store.
func (s *Service) Backlogs() ([]Backlog, error) {
	if !s.Delivers() {
		return nil, nil
	}
	found, last, err := s.replica.Machine.Backlogs(s.replica.Stamp())
	if err != nil {
		return nil, err
	}
	list := make([]Backlog, len(found))
	for i, b := range found {
		list[i] = Backlog{
			Subscription: b.Name, Lag: last - min(b.Floor, last), Parked: b.Parked, Postponed: b.Postponed,
			Failing: b.Failing, Oldest: b.Oldest, Follows: b.Follows, View: b.View,
		}
		if !b.OwedSince.IsZero() {
			list[i].OwedSince = b.OwedSince.UnixMicro()
		}
		if w, _ := s.dispatcher.find(b.Name); w != nil {
			list[i].InFlight = int(w.inFlight.Load())
		}
	}
	return list, nil
}
