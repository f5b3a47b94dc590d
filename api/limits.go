package api

import (
	"cmp"
	"slices"
)

// Limits are the limits of one store, set in its record. A zero value means the cluster-wide limit if there
// is one, and otherwise no limit. The store's leader enforces them before anything is written.
type Limits struct {
	MaxEventBytes   int `json:"max_event_bytes,omitempty"`   // the most bytes of data and metadata in one event
	MaxAppendBytes  int `json:"max_append_bytes,omitempty"`  // the most bytes of data and metadata in one append
	MaxAppendEvents int `json:"max_append_events,omitempty"` // the most events in one append
	// MaxStreams limits the number of streams. Existing streams still accept appends at the limit.
	MaxStreams int64 `json:"max_streams,omitempty"`
	// MaxBytes limits the store's size on the leader's disk, without the log. Appends that are in progress
	// may overshoot it.
	MaxBytes int64 `json:"max_bytes,omitempty"`
	// MaxAppendsPerSecond limits the average rate. After a pause, a burst of this many appends is allowed.
	MaxAppendsPerSecond int `json:"max_appends_per_second,omitempty"`
}

// Check returns what is wrong with the limits.
func (l *Limits) Check() *Error {
	for _, f := range []struct {
		name       string
		value, max int64
	}{
		{"max_event_bytes", int64(l.MaxEventBytes), MaxEventData},
		{"max_append_bytes", int64(l.MaxAppendBytes), MaxAppendRequest},
		{"max_append_events", int64(l.MaxAppendEvents), MaxAppendEvents},
		{"max_streams", l.MaxStreams, 0},
		{"max_bytes", l.MaxBytes, 0},
		{"max_appends_per_second", int64(l.MaxAppendsPerSecond), MaxAppendRate},
	} {
		switch {
		case f.value < 0:
			return ErrBadRequest.With("options.limits.%s is %d; "+
				"it needs a whole number from 1, or 0 for no limit of the store's own", f.name, f.value)
		case f.max > 0 && f.value > f.max:
			return ErrBadRequest.With("options.limits.%s is %d; "+
				"the cluster-wide limit is %d, and a store's own can only be lower", f.name, f.value, f.max)
		}
	}
	return nil
}

// Check returns what is wrong with the options.
func (o *StoreOptions) Check() *Error {
	if len(o.Description) > MaxDescription {
		return ErrTooLarge.With("options.description has %d bytes; at most %d are allowed",
			len(o.Description), MaxDescription)
	}
	if o.Replicas < 0 || o.Replicas > MaxReplicas {
		return ErrBadRequest.With("options.replicas is %d; "+
			"a store has 1 to %d replicas, and 0 leaves it to the cluster", o.Replicas, MaxReplicas)
	}
	nodes := o.Nodes.List()
	if err := cmp.Or(checkNodes("nodes", nodes), checkNodes("readers", o.Readers.List())); err != nil {
		return err
	}
	if len(nodes) > MaxReplicas {
		return ErrBadRequest.With("options.nodes names %d nodes; a store has at most %d replicas",
			len(nodes), MaxReplicas)
	}
	if len(nodes) > 0 && o.Replicas > 0 && o.Replicas != len(nodes) {
		return ErrBadRequest.With("options.replicas is %d, and options.nodes names another number of nodes, %d; "+
			"leave one of the two out", o.Replicas, len(nodes))
	}
	return o.Limits.Check()
}

func checkNodes(field string, nodes []string) *Error {
	if len(nodes) > MaxNodes {
		return ErrBadRequest.With("options.%s names %d nodes; a cluster has at most %d", field, len(nodes), MaxNodes)
	}
	for i, name := range nodes {
		if err := CheckNodeName(name); err != nil {
			return err
		}
		if slices.Contains(nodes[:i], name) {
			return ErrBadRequest.With("options.%s names %s twice; a node has one replica of a store", field, name)
		}
	}
	return nil
}
