package dashboard

import (
	"runtime"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/timing"
	"github.com/quorate/quorate/stores"
)

// Vitals holds a node's own counters and measurements. Values that are not known yet are zero.
type Vitals struct {
	Serving  bool              // the node answers requests
	Revision string            // the source revision that it was built from
	Replicas map[string]int    // the number of store replicas, by state
	Requests map[string]uint64 // client requests, by kind
	Errors   map[string]uint64 // error replies to clients, by name

	Asleep        int        // the number of sleeping replicas
	Sleeping      stores.Sum // totals of the data in the sleeping replicas
	Homes         int        // sleeping stores that this node will lead when they wake
	Sleepers      []Sleeper  // some of the sleeping replicas
	Wakes, Sleeps uint64     // how often replicas have woken and fallen asleep

	Patrol stores.PatrolStats

	// Distributions of the durations of operations.
	Appends, Reads, Fetches, LogWrites, WakeTimes timing.Snapshot
	AppendStages                                  map[string]timing.Snapshot // by name

	DiskFree, DiskSize uint64 // of the disk with the data directory

	APIConnections, APIStreams int // of the HTTP API

	// See Traffic in natsbus/server.
	Clients, Routes, WaitingRequests int
	Users                            map[string]int // connections of clients, by user
	ClientBytes, WaitingBytes        int64
	SlowConsumers                    uint64
}

// Sleeper is a store that sleeps.
type Sleeper struct {
	stores.Sleeper
	Home bool // this node will lead the store when it wakes
}

var (
	descServing = describe("serving",
		"1 when this node answers requests, else 0. It may do so and not be ready, and then quorate_ready is 0.")
	descBuild    = describe("build_info", "1; the labels say what this node runs.", "version", "goversion", "revision")
	descReplicas = describe("replicas", "Replicas of stores that belong on this node, by state: open "+
		"(awake or asleep), copying from other nodes, damaged and set aside, or not_open for another reason.", "state")
	descRequests = describe("requests_total",
		"Requests of clients that this node has answered since start, by kind.", "kind")
	descErrors = describe("errors_total",
		"Errors that this node has answered to clients since start, by name as in subjects.md.", "name")

	descAppends = describe("append_duration_seconds",
		"Time from when an append reached this node until its answer was sent, of those that were written.")
	descAppendStages = describe("append_stage_duration_seconds", "Time that an append spent in each stage at this "+
		"node as leader of its store: queue, batch, majority, apply, answer.", "stage")
	descReads = describe("read_duration_seconds", "Time from when a read of a store reached this node until "+
		"its answer was sent, of those that do not wait for events.")
	descFetches = describe("fetch_duration_seconds",
		"Time to answer a fetch of a subscription at this node as leader, of those that had events when they came.")
	descLogWrites = describe("log_write_duration_seconds",
		"Time that the disk took to write to the shared Raft log and sync it.")

	descAsleep    = describe("stores_asleep", "Stores whose replicas on this node sleep.")
	descWakes     = describe("wakes_total", "Replicas that have woken on this node since start.")
	descSleeps    = describe("sleeps_total", "Replicas that have fallen asleep on this node since start.")
	descWakeTimes = describe("wake_duration_seconds",
		"Time from a request at this node for a store that sleeps until the store had a leader.")

	descVerified = describe("oldest_verification_timestamp_seconds",
		"Every replica on this node was verified or created since this time.")
	descVerifyEvery = describe("verify_interval_seconds",
		"How often the patrol verifies each replica on this node; 0: never.")
	descVerifications = describe("verifications_total",
		"Replicas that were verified on this node since start, by result: sound or damaged.", "result")

	descDiskFree = describe("disk_free_bytes", "Room on the disk with the data directory.")
	descDiskSize = describe("disk_size_bytes", "Size of the disk with the data directory.")

	descClients = describe("client_connections", "Connections of clients to this node.")
	descUsers   = describe("clients",
		"Connections of clients to this node, by user; those without one are anonymous.", "user")
	descClientBytes = describe("client_pending_bytes",
		"Bytes that wait in this node's NATS server for clients to take them.")
	descAPIConnections = describe("api_connections", "Open connections of the HTTP API, without its streams.")
	descAPIStreams     = describe("api_streams", "Clients that follow a store through the HTTP API.")
	descSlowConsumers  = describe("slow_consumers_total", "Connections that this node's NATS server has cut since "+
		"start because the client did not take what waited for it.")
	descRoutes  = describe("node_connections", "NATS connections of this node to other nodes.")
	descWaiting = describe("waiting_requests",
		"Requests of clients that have reached this node and that it has not begun to handle.")
	descWaitingBytes = describe("waiting_request_bytes", "Bytes of what waits for this node to handle it.")
)

func (v *Vitals) collect(out sink) {
	out.gauge(descServing, flag(v.Serving))
	out.gauge(descBuild, 1, api.Version, runtime.Version(), v.Revision)
	for state, n := range v.Replicas {
		out.gauge(descReplicas, float64(n), state)
	}
	for kind, n := range v.Requests {
		out.counter(descRequests, float64(n), kind)
	}
	for name, n := range v.Errors {
		out.counter(descErrors, float64(n), name)
	}
	out.gauge(descAsleep, float64(v.Asleep))
	out.counter(descWakes, float64(v.Wakes))
	out.counter(descSleeps, float64(v.Sleeps))
	if !v.Patrol.Oldest.IsZero() {
		out.gauge(descVerified, float64(v.Patrol.Oldest.Unix()))
		out.gauge(descVerifyEvery, v.Patrol.Every.Seconds())
	}
	out.counter(descVerifications, float64(v.Patrol.Sound), "sound")
	out.counter(descVerifications, float64(v.Patrol.Damaged), "damaged")
	out.histogram(descWakeTimes, v.WakeTimes)
	out.histogram(descAppends, v.Appends)
	out.histogram(descReads, v.Reads)
	out.histogram(descFetches, v.Fetches)
	out.histogram(descLogWrites, v.LogWrites)
	for stage, s := range v.AppendStages {
		out.histogram(descAppendStages, s, stage)
	}
	if v.DiskSize > 0 {
		out.gauge(descDiskFree, float64(v.DiskFree))
		out.gauge(descDiskSize, float64(v.DiskSize))
	}
	out.gauge(descClients, float64(v.Clients))
	for user, n := range v.Users {
		out.gauge(descUsers, float64(n), user)
	}
	out.gauge(descClientBytes, float64(v.ClientBytes))
	out.gauge(descAPIConnections, float64(v.APIConnections))
	out.gauge(descAPIStreams, float64(v.APIStreams))
	out.counter(descSlowConsumers, float64(v.SlowConsumers))
	out.gauge(descRoutes, float64(v.Routes))
	out.gauge(descWaiting, float64(v.WaitingRequests))
	out.gauge(descWaitingBytes, float64(v.WaitingBytes))
}

// sink is where metrics go.
type sink chan<- prometheus.Metric

func (s sink) gauge(d *prometheus.Desc, v float64, labels ...string) {
	s <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
}

func (s sink) counter(d *prometheus.Desc, v float64, labels ...string) {
	s <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, v, labels...)
}

func (s sink) histogram(d *prometheus.Desc, h timing.Snapshot, labels ...string) {
	s <- prometheus.MustNewConstHistogram(d, h.Count, h.Seconds, h.Buckets, labels...)
}
