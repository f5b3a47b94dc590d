package natsbus

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/timing"
)

// meter counts what this node has answered to clients. Each request counts at the node that it
// reached, wherever it was carried out.
type meter struct {
	requests [len(kinds)]atomic.Uint64
	errors   sync.Map // maps an error's name to its *atomic.Uint64
	// Latencies of requests that were not refused. Reads that ask to wait for events are not counted.
	appends, reads timing.Histogram
}

// kind classifies a request.
type kind int

// Kinds of requests.
const (
	kindAppend kind = iota
	kindChange
	kindRead
	kindFetch
	kindAck
	kindConfig
	kindCluster
	kindUnknown
)

// kinds has the Prometheus label value of each kind.
var kinds = [...]string{
	kindAppend:  "append",
	kindChange:  "change",  // any other write to a store
	kindRead:    "read",    // a read of a store
	kindFetch:   "fetch",   // a fetch of a subscription's events
	kindAck:     "ack",     // an ack or nack of a subscription's events
	kindConfig:  "config",  // a request about which stores exist
	kindCluster: "cluster", // a request about nodes or leaderships
	kindUnknown: "unknown", // the subject could not be read
}

func (r *request) kind() kind {
	switch s := r.subject; {
	case s.Store == "":
		return kindUnknown
	case s.Store == api.ConfigStore:
		return kindConfig
	case s.Store == api.ClusterStore:
		return kindCluster
	case s.Class == api.ClassRead:
		return kindRead
	case r.verb.has(appends):
		return kindAppend
	case r.verb.has(fetchesEvents):
		return kindFetch
	case r.verb.has(settles):
		return kindAck
	}
	return kindChange
}

// count records a finished request; failed is why it was refused. Each append in a request with several
// counts as one request.
func (m *meter) count(r *request, took time.Duration, failed *api.Error) {
	k := r.kind()
	if several := r.results; several != nil && failed == nil {
		m.requests[k].Add(uint64(len(several.Raw)))
		m.appends.ObserveMany(took, len(several.Raw)-len(several.Failed))
		for _, err := range several.Failed {
			m.fail(err.Name)
		}
		return
	}
	m.requests[k].Add(1)
	switch {
	case failed != nil:
		m.fail(failed.Name)
	case k == kindAppend:
		m.appends.Observe(took)
	case k == kindRead && !r.waits:
		m.reads.Observe(took)
	}
}

func (m *meter) fail(name string) {
	n, ok := m.errors.Load(name)
	if !ok {
		n, _ = m.errors.LoadOrStore(name, new(atomic.Uint64))
	}
	n.(*atomic.Uint64).Add(1)
}

// Meters are counters of what a node has answered to clients since it was started.
type Meters struct {
	Requests       map[string]uint64 // by kind
	Errors         map[string]uint64 // by name, including errors that have not occurred
	Appends, Reads timing.Snapshot   // see meter
}

func (m *meter) snapshot() Meters {
	out := Meters{
		Requests: make(map[string]uint64),
		Errors:   make(map[string]uint64),
		Appends:  m.appends.Snapshot(),
		Reads:    m.reads.Snapshot(),
	}
	for k, name := range kinds {
		out.Requests[name] = m.requests[k].Load()
	}
	for _, e := range api.Errors() {
		out.Errors[e.Name] = 0
	}
	// a newer node may have answered with an error that this build does not know.
	m.errors.Range(func(name, n any) bool {
		out.Errors[name.(string)] = n.(*atomic.Uint64).Load()
		return true
	})
	return out
}
