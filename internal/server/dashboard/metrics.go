package dashboard

import (
	"math"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/server/overview"
)

// Metrics of a node. Everything is read when it is scraped.
var (
	descReady   = describe("ready", "1 when the node is ready, else 0.")
	descNodes   = describe("cluster_nodes", "Members of the cluster, without readers.")
	descNodesUp = describe("cluster_nodes_up",
		"Members of the cluster that are up as this node sees it, including itself and excluding readers.")
	descReaderLag = describe("reader_lag_seconds",
		"Age of the oldest write that the reader lacks, in any of its stores.", "member")
	descUp     = describe("member_up", "1 if the member is up as this node sees it, otherwise 0.", "member")
	descAlerts = describe("alerts",
		"Alerts that the cluster raises now, by kind, as this node knows them. All nodes say the same.", "kind")
	descFull = describe("disk_full", "1 when the disk with the data directory is below its reserve, else 0. "+
		"Stores refuse appends once most of their disks are.")
	descDiffering = describe("replicas_differing",
		"Stores whose replicas differ, and no majority agrees, as this node knows.")
	descHub = describe("hub_connected",
		"0 when this node is to serve the clients of a hub and has no connection to it, else 1.")
	descEnd = describe("certificate_end_timestamp_seconds",
		"When the first of this node's certificates ends; +Inf when it has none.")
	descClock = describe("clock_ahead_seconds",
		"How far the clock of the member is ahead of this node's.", "member")
	descViolations = describe("schema_violations_total",
		"Appends that did not fit the schema while this node led their store, refused or only counted.", "schema")
	descLog       = describe("log_total", "Counters of the shared Raft log since start.", "what")
	descTransport = describe("transport_total", "Counters of the Raft transport between nodes since start: "+
		"frames and the writes that carry them, messages dropped for want of room, connections broken, and "+
		"connections of strangers, who did not speak the protocol or had no certificate that is trusted here.", "what")
)

// descs is every metric, for Describe.
var descs []*prometheus.Desc

func describe(name, help string, labels ...string) *prometheus.Desc {
	d := prometheus.NewDesc("quorate_"+name, help, labels, nil)
	descs = append(descs, d)
	return d
}

// One metric for each thing that is counted: the sum over a metric's labels has to mean something
// (Prometheus, "Metric and label naming"). The sums of quorate_log_total and quorate_transport_total do not;
// those two remain for existing dashboards.
var (
	logCounters = map[string]*prometheus.Desc{
		"syncs": describe("log_syncs_total", "Syncs of the shared Raft log since start."),
		"requests": describe("log_writes_total",
			"Writes that the shared Raft log has served since start. Several share a sync."),
		"entries": describe("log_entries_total", "Entries written to the shared Raft log since start."),
		"bytes":   describe("log_written_bytes_total", "Bytes written to the shared Raft log since start."),
	}
	transportCounters = map[string]*prometheus.Desc{
		"frames_out": describe("transport_sent_frames_total",
			"Messages sent to other nodes since start, without snapshots."),
		"writes": describe("transport_writes_total",
			"Writes to connections to other nodes since start. Several messages share one."),
		"bytes_out": describe("transport_sent_bytes_total", "Bytes sent to other nodes since start."),
		"frames_in": describe("transport_received_frames_total", "Messages of other nodes since start."),
		"bytes_in":  describe("transport_received_bytes_total", "Bytes of other nodes since start."),
		"dropped": describe("transport_dropped_frames_total",
			"Messages between nodes that were dropped for want of room since start."),
		"broken": describe("transport_broken_connections_total", "Connections to other nodes that broke since start."),
		"strangers": describe("transport_refused_connections_total",
			"Connections since start that did not speak the protocol, or had no certificate that is trusted here."),
	}
)

type collector struct {
	source Source

	scraping sync.Mutex // guards history
	history  history
}

func (c *collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range descs {
		ch <- d
	}
}

func (c *collector) Collect(ch chan<- prometheus.Metric) {
	c.scraping.Lock()
	defer c.scraping.Unlock()
	out := sink(ch)
	at := c.source.Situation()
	out.gauge(descReady, flag(at.Health().Ready))
	awake, vitals := c.source.OpenStores(), c.source.Vitals()
	stranded, count := at.Stranded(maxStores)
	c.collectStores(out, awake, &vitals, stranded, count)
	collectFacts(out, &at)
	collectBackups(out, c.source.Backups(), at.Now)
	for name, n := range c.source.Violations() {
		out.counter(descViolations, float64(n), name)
	}
	up := 0.0
	for _, m := range at.Nodes {
		out.gauge(descUp, flag(m.Up), m.Name)
		if m.Reader {
			out.gauge(descReaderLag, float64(m.LagMS)/1000, m.Name)
		} else {
			up += flag(m.Up)
		}
	}
	out.gauge(descNodes, float64(len(overview.Voters(at.Nodes))))
	out.gauge(descNodesUp, up)
	raised := make(map[string]int)
	for _, a := range c.source.Alerts().Alerts {
		raised[a.Kind]++
	}
	for _, kind := range api.AlertKinds {
		out.gauge(descAlerts, float64(raised[kind]), kind)
	}
	vitals.collect(out)
	counts(out, c.source.LogStats(), descLog, logCounters)
	counts(out, c.source.TransportStats(), descTransport, transportCounters)
}

// collectFacts emits the problems that a node knows of itself.
func collectFacts(out sink, at *overview.Situation) {
	own := at.Facts[at.Self]
	out.gauge(descFull, flag(own.Full))
	out.gauge(descDiffering, float64(len(own.Differing)))
	out.gauge(descHub, flag(own.Hub == ""))
	end := math.Inf(1)
	for _, c := range own.Certificates {
		end = min(end, float64(c.Until.Unix()))
	}
	out.gauge(descEnd, end)
	out.gauge(descClock, 0, at.Self)
	for member, ahead := range at.Clocks {
		if member != at.Self {
			out.gauge(descClock, ahead.Seconds(), member)
		}
	}
}

// counts emits each counter under its own name, and as a label value of the combined metric.
func counts(out sink, stats map[string]float64, all *prometheus.Desc, each map[string]*prometheus.Desc) {
	for what, v := range stats {
		out.counter(all, v, what)
		if d := each[what]; d != nil {
			out.counter(d, v)
		}
	}
}

func flag(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
