package main

import (
	"context"
	"fmt"
	"path/filepath"
)

// system is a cluster of three processes that is measured. Stores and writers have numbers; each
// writer of a store appends to a stream of its own.
type system interface {
	name() string
	// start runs three nodes with blank disks and returns when they answer.
	start(ctx context.Context) error
	// store creates store number n.
	store(ctx context.Context, n int) error
	// client connects to the given node.
	client(node int) (client, error)
	// noFill returns the reason why fill does not apply to the system, or nil if it does apply.
	noFill() error
	// fill appends the given number of events to many streams of a store, as fast as the system accepts them.
	fill(ctx context.Context, store, events int, payload []byte) error
	// readStream reads a writer's stream from its beginning and returns how many events there were.
	readStream(ctx context.Context, store, writer int) (int, error)
	// readAll reads a store's events after the given event number, until the end or until it has read limit
	// events (0 means no limit). It returns how many it read.
	readAll(ctx context.Context, store, after, limit int) (int, error)
	// leaderOfMost returns the node that leads the most stores, and its share of all stores.
	leaderOfMost(ctx context.Context) (node int, share float64, err error)
	// restart runs a node that was killed.
	restart(node int) error
	// ready returns nil once the node reports that it is ready.
	ready(ctx context.Context, node int) error
	// caughtUp returns nil once the node has every acknowledged event of the stores numbered below stores.
	caughtUp(ctx context.Context, node, stores int) error
	// isLog reports whether a node's file belongs to the log. All other files are state.
	isLog(path string) bool
	nodes() *processes
	stop()
}

// client appends; one request is under way at a time, unless the row says otherwise.
type client interface {
	append(ctx context.Context, store, writer int, payload []byte) error
	close()
}

// leftOut is the error for a measurement that does not apply to a system. Its text is the reason, which the
// tables show. It is not a failure.
type leftOut string

func (l leftOut) Error() string { return string(l) }

// The names of the systems. Goals refer to them.
const (
	nameQuorate = "Quorate"
	nameOther   = "Quorate, other build"
	nameAlways  = "JetStream, sync always"
	nameDefault = "JetStream, default"
	nameEtcd    = "etcd"

	nameGapless  = "PostgreSQL, gapless"
	nameSequence = "PostgreSQL, sequence"
)

// candidates returns all systems. Quorate comes first, and the others are compared with it.
func candidates(c config) []system {
	dir := func(name string) processes { return processes{dir: filepath.Join(c.dir, name)} }
	systems := []system{&quorate{processes: dir("quorate"), binary: c.quorate, title: nameQuorate}}
	if c.other != "" {
		systems = append(systems, &quorate{processes: dir("other"), binary: c.other, title: nameOther})
	}
	return append(systems,
		&postgres{processes: dir("pg-gapless"), gapless: true},
		&postgres{processes: dir("pg-sequence")},
		&jetStream{processes: dir("js-always"), binary: c.nats, title: nameAlways, always: true},
		&jetStream{processes: dir("js-default"), binary: c.nats, title: nameDefault},
		&etcd{processes: dir("etcd"), binary: c.etcd},
	)
}

// most returns the node that leads the most stores, and its share.
func most(led []int) (node int, share float64, err error) {
	sum := 0
	for i, n := range led {
		sum += n
		if n > led[node] {
			node = i
		}
	}
	if sum == 0 {
		return 0, 0, fmt.Errorf("no node leads anything")
	}
	return node, float64(led[node]) / float64(sum), nil
}
