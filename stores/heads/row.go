package heads

import (
	"cmp"
	"reflect"
	"time"

	"github.com/quorate/quorate/api"
)

// Row is what is known of a store at one entry of its log. Nodes send it to one another, so its
// JSON names are part of the wire format. Times are Unix microseconds, and 0 means none. A row in a table
// never changes.
type Row struct {
	Store       string    `json:"s"`
	Incarnation uint64    `json:"i"`
	Applied     uint64    `json:"a,omitempty"`
	Position    uint64    `json:"p,omitempty"`
	Erasures    uint64    `json:"e,omitempty"`
	Bytes       int64     `json:"b,omitempty"` // bytes in use in one replica
	Written     int64     `json:"w,omitempty"` // when the last event was accepted
	Backlogs    []Backlog `json:"l,omitempty"` // of its subscriptions and views
	Restoring   bool      `json:"r,omitempty"`
	Dropped     bool      `json:"d,omitempty"`

	History api.History `json:"h,omitempty"`
	// The replica could not be read, or no replica reports on the store any more.
	Unsure bool `json:"u,omitempty"`
}

// Backlog is what a subscription or a view has left to do.
type Backlog struct {
	Name    string `json:"n"`
	Lag     uint64 `json:"l,omitempty"`
	Parked  uint64 `json:"p,omitempty"`
	Failing uint64 `json:"f,omitempty"`
	Oldest  int64  `json:"t,omitempty"` // when the oldest outstanding event was accepted
	NextDue int64  `json:"d,omitempty"`
	Pending bool   `json:"w,omitempty"` // a fetch may get events
	Follows bool   `json:"e,omitempty"` // the subscription follows erasures
	Owes    bool   `json:"o,omitempty"` // the subscription has an unacknowledged erasure
	View    bool   `json:"v,omitempty"`
}

func (b *Backlog) idle() bool { return *b == Backlog{Name: b.Name, Follows: b.Follows, View: b.View} }

// compareLife orders rows by incarnation, and then by whether the store was dropped.
func (r *Row) compareLife(o *Row) int {
	return cmp.Or(cmp.Compare(r.Incarnation, o.Incarnation), compareBool(r.Dropped, o.Dropped))
}

// compare orders the rows of several replicas. The greatest row is the most advanced; ties go to the row
// with the most information, and then to the one that has freed the most space.
func (r *Row) compare(o *Row) int {
	return cmp.Or(r.compareLife(o), r.compareKnown(o), cmp.Compare(o.Bytes, r.Bytes))
}

// compareKnown orders rows of one incarnation by applied index, and then by how much information they have.
func (r *Row) compareKnown(o *Row) int {
	return cmp.Or(
		cmp.Compare(r.Applied, o.Applied), compareBool(!r.Unsure, !o.Unsure),
		compareBool(r.History != "", o.History != ""), // Data of 0.4.0: its sleep records have no history
		cmp.Compare(r.Written, o.Written),             // Data of 0.3.0: its sleep records have no time either
	)
}

func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// bare reports whether the row has only data from the configuration.
func (r *Row) bare() bool { return r.Applied == 0 && r.History == "" && r.Bytes == 0 }

// Doubtful reports whether the row is not confirmed by any sound replica.
func (r *Row) Doubtful() bool { return r.Unsure || r.bare() }

// equal reports whether o, which may be nil, has the same content as r.
func (r *Row) equal(o *Row) bool {
	return r == o || o != nil && r.Applied == o.Applied && r.Bytes == o.Bytes && reflect.DeepEqual(r, o)
}

// sameHead reports whether readers of heads need not be told that r has replaced o.
func (r *Row) sameHead(o *Row) bool {
	c := *r
	c.Bytes = o.Bytes
	if o.History == "" { // Compat 0.4.0: its views wake each store whose head changes, and a read adds the history
		c.History = ""
	}
	return c.equal(o)
}

// Backlog returns the backlog of the subscription or view, or nil if the store has none of that name.
func (r *Row) Backlog(name string) *Backlog {
	for i := range r.Backlogs {
		if r.Backlogs[i].Name == name {
			return &r.Backlogs[i]
		}
	}
	return nil
}

// Head returns the row as clients see it, with the backlog of one subscription.
func (r *Row) Head(subscription string) api.Head {
	h := api.Head{
		Store: r.Store, Incarnation: r.Incarnation, Applied: r.Applied, Position: r.Position,
		Erasures: r.Erasures, Dropped: r.Dropped,
	}
	h.History = r.History
	b := r.Backlog(subscription)
	if b == nil {
		return h
	}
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
