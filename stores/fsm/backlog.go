package fsm

// Backlog is how far a subscription is behind.
type Backlog struct {
	Name   string
	Floor  uint64 // see Progress
	Parked uint64
}

// Backlogs lists the subscriptions in name order. Like Info it is for those who look at every
// machine now and then. last is the position of the last event.
func (f *FSM) Backlogs() (list []Backlog, last uint64, err error) {
	if !f.MayHaveSubscriptions() {
		return nil, f.LastPosition(), nil
	}
	f.file.RLock()
	defer f.release()
	if f.db == nil { // nothing was applied since it went to rest
		return f.rested.backlogs, f.LastPosition(), nil
	}
	return f.backlogs()
}

// backlogs is Backlogs of a file that is open and held.
func (f *FSM) backlogs() (list []Backlog, last uint64, err error) {
	err = f.viewOpen(nil, func(v *view, _ overlaid) error {
		last = v.st.position
		return v.scan(subscriptionKey(""), "", func(key string, _ []byte) (bool, error) {
			found, err := v.subscription(key[1:])
			if found != nil {
				list = append(list, Backlog{found.Name, found.Floor, found.Parked})
			}
			return true, err
		})
	})
	return list, last, err
}
