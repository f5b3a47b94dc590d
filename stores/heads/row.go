package heads

import (
	"cmp"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
)

// Row is what is known of a store at one entry of its log. Nodes send it to one another, so its
// JSON names are part of the wire. Times are Unix microseconds, and 0 is none. A row in a table
// never changes.
type Row struct {
	Store       string    `json:"s"`
	Incarnation uint64    `json:"i"`
	Applied     uint64    `json:"a,omitempty"`
	Position    uint64    `json:"p,omitempty"`
	Erasures    uint64    `json:"e,omitempty"`
	Bytes       int64     `json:"b,omitempty"` // in use in one replica
	Written     int64     `json:"w,omitempty"` // when the last event was accepted
	Backlogs    []Backlog `json:"l,omitempty"` // of its subscriptions and views
	Restoring   bool      `json:"r,omitempty"`
	Dropped     bool      `json:"d,omitempty"`

	change uint64 // its number in the table
}

// Backlog is what a subscription or a view has left to do.
type Backlog struct {
	Name    string `json:"n"`
	Lag     uint64 `json:"l,omitempty"`
	Parked  uint64 `json:"p,omitempty"`
	Failing uint64 `json:"f,omitempty"`
	Oldest  int64  `json:"t,omitempty"` // when the first event of the lag was accepted
	NextDue int64  `json:"d,omitempty"`
	Pending bool   `json:"w,omitempty"` // a fetch may get events
	Follows bool   `json:"e,omitempty"` // it follows erasures
	Owes    bool   `json:"o,omitempty"` // it has not followed one
	View    bool   `json:"v,omitempty"`
}

func (b *Backlog) idle() bool { return *b == Backlog{Name: b.Name, Follows: b.Follows, View: b.View} }

// beyond reports whether r is later than o.
func (r *Row) beyond(o *Row) bool {
	switch {
	case r.Incarnation != o.Incarnation:
		return r.Incarnation > o.Incarnation
	case r.Dropped || o.Dropped:
		return !o.Dropped
	}
	return cmp.Or(cmp.Compare(r.Applied, o.Applied), cmp.Compare(r.Written, o.Written)) > 0 // Data of 0.3.0: a note has no time
}

// Head returns the row as clients see it, with the backlog of one subscription.
func (r *Row) Head(subscription string) api.Head {
	h := api.Head{Store: r.Store, Incarnation: r.Incarnation, Applied: r.Applied, Position: r.Position, Erasures: r.Erasures, Dropped: r.Dropped}
	i := slices.IndexFunc(r.Backlogs, func(b Backlog) bool { return b.Name == subscription })
	if i < 0 {
		return h
	}
	b := &r.Backlogs[i]
	h.Backlog = &api.Backlog{Lag: b.Lag, Parked: b.Parked, Failing: b.Failing, Pending: b.Pending, View: b.View}
	if b.NextDue != 0 {
		h.Backlog.NextDue = time.UnixMicro(b.NextDue).UTC()
	}
	switch {
	case b.Owes:
		h.Backlog.Erasures = api.FollowerOwing
	case b.Follows:
		h.Backlog.Erasures = api.FollowerDone
	}
	return h
}
