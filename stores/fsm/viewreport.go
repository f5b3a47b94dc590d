package fsm

import (
	"encoding/binary"

	"github.com/quorate/quorate/api"
)

// viewConfig is the config of a subscription that represents a view. It is a literal, since replicas of all
// later releases must write the same bytes.
const viewConfig = `{"ack_wait_ms":30000,"max_in_flight":1000,"max_attempts":10,"ack":"explicit","description":"a view","view":true}`

// ViewReport records the progress of a client's view, as a subscription that delivers nothing. The first
// report creates the subscription. The result is the view's lag.
type ViewReport struct {
	Name             string
	Time             int64 // Unix microseconds at the leader
	Position, Parked uint64
}

// Kind implements Change.
func (c *ViewReport) Kind() int { return kindSubscription }

func (c *ViewReport) extended() bool { return true }

func (c *ViewReport) encode(b []byte) []byte {
	b = binary.AppendVarint(appendBytes(append(b, opView), c.Name), c.Time)
	return binary.AppendUvarint(binary.AppendUvarint(b, c.Position), c.Parked)
}

func (c *ViewReport) apply(a *applier) (any, *api.Error, error) {
	if c.Position > a.st.position {
		return nil, api.ErrPositionUnknown.With("position is %d, and the store's last event has position %d; "+
			"if the store was recreated or restored, rebuild the view", c.Position, a.st.position), nil
	}
	if a.st.position == 0 { // keep the store empty, so that a restore remains possible
		return uint64(0), nil, nil
	}
	created, refused, err := (&SubscriptionCreate{Name: c.Name, Time: c.Time, Config: []byte(viewConfig)}).apply(a)
	if refused.Is(api.ErrSubscriptionExists) {
		refused = refused.With("there is a subscription %s; give the view another name", c.Name)
	}
	if refused != nil || err != nil {
		return nil, refused, err
	}
	return a.st.position - c.Position, nil, a.putProgress(c.Name, created.(SubscriptionCreated).ID,
		&Progress{Floor: c.Position, Parked: c.Parked})
}

// RefuseView returns an error if s represents a view. It guards operations that need a subscription that
// delivers events.
func (s *Subscription) RefuseView() *api.Error {
	if s == nil || !s.Config.View {
		return nil
	}
	return api.ErrBadRequest.With("%s is a view, which keeps its position and its parked events itself; "+
		"here it can only be inspected and deleted", s.Name)
}
