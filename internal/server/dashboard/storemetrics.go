package dashboard

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"
	"weak"

	"github.com/quorate/quorate/internal/server/overview"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores"
	"github.com/quorate/quorate/stores/delivery"
)

// A node may have very many stores, and each series costs memory in Prometheus. So only maxStores stores have
// series of their own, and maxSubscriptions subscriptions: those with a problem, then the busiest. The totals
// cover all stores, including those that sleep.
const (
	maxStores        = 1000
	maxSubscriptions = 1000
)

var (
	descStores = describe("stores", "Stores on this node, awake or asleep.")
	descAwake  = describe("stores_awake", "Stores that are awake on this node.")
	descLed    = describe("stores_led", "Stores that this node serves as leader, and sleeping ones whose home it is.")
	descLost   = describe("stores_without_leader", "Stores on this node that take no writes: "+
		"they are awake and it knows no leader, or it reaches no majority of their replicas.")
	descAllEvents = describe("stores_events", "Events in this node's replicas.")
	descAllDisk   = describe("stores_disk_bytes", "Size of this node's replicas on disk, without the shared log.")
	descChanges   = describe("leader_changes_total",
		"Leaders that this node has seen since it started, of all its stores, without the first after a wake.")

	descLeads = describe("store_leads",
		"1 when this node serves the store as leader, or is its home while it sleeps, else 0.", "store")
	descHasLeader = describe("store_has_leader",
		"1 when this node knows a leader or a home of the store and reaches a majority of its replicas, else 0.",
		"store")
	descTerm      = describe("store_term", "Raft term of the store as this node knows it.", "store")
	descElections = describe("store_elections_total",
		"Leaders of the store this node has seen since it started or the store woke, without the first after a wake.",
		"store")
	descPosition = describe("store_last_position", "Position of the last event in this node's replica.", "store")
	descDisk     = describe("store_disk_bytes", "Size of this node's replica on disk, without the shared log.", "store")
	descReaderAt = describe("store_reader_lag_seconds",
		"Age of the oldest write that the reader lacks, on the node that leads the store.", "store", "member")
	descScavenged = describe("store_scavenged_events_total",
		"Events that are gone and whose records this replica has replaced by stubs, since start.", "store")
	descGivenBack = describe("store_given_back_bytes_total",
		"Bytes of the state file that were given back to the file system, since start.", "store")

	descSubscriptions = describe("subscriptions", "Subscriptions of the stores that this node leads.")
	descAllLag        = describe("subscriptions_lag_events",
		"Events between the subscriptions of the stores that this node leads and the ends of their stores.")
	descAllParked = describe("subscriptions_parked_events",
		"Parked events of the subscriptions of the stores that this node leads.")
	descAllFailing = describe("subscriptions_failing_events",
		"Failing events of the subscriptions of the stores that this node leads.")
	descAllInFlight = describe("subscriptions_in_flight_events",
		"Events that consumers have and have not acknowledged, of the stores that this node leads.")

	descLag = describe("subscription_lag_events",
		"Events between the subscription and the end of its store, on the node that leads the store.",
		"store", "subscription")
	descParked = describe("subscription_parked_events",
		"Events that the subscription has given up, on the node that leads the store.", "store", "subscription")
	descPostponed = describe("subscription_postponed_events",
		"Events that the subscription has postponed, on the node that leads the store.", "store", "subscription")
	descFailing = describe("subscription_failing_events",
		"Events whose delivery has failed and that are still owed, on the node that leads the store.",
		"store", "subscription")
	descOwedFor = describe("subscription_erasure_owed_seconds", "How long the subscription has owed the oldest "+
		"erasure that it has not followed, or 0, on the node that leads the store.", "store", "subscription")
	descInFlight = describe("subscription_in_flight_events",
		"Events that consumers have and have not acknowledged, on the node that leads the store.",
		"store", "subscription")
)

// scrapedStore is what a scrape knows of a store.
type scrapedStore struct {
	store      *stores.Store
	name       string
	leadership raftnode.Leadership
	elections  uint64
	uses       uint64 // see stores.Store.Uses
	known      bool   // position and disk are known
	position   uint64
	disk       int64
	activity   float64
}

// backlog is a subscription with the name of its store.
type backlog struct {
	store string
	delivery.Backlog
}

// between reports whether a store lacks a leader only because it is waking or falling asleep.
func between(l raftnode.Leadership, now time.Time) bool {
	return l.Leader == "" &&
		(l.Reason == raftnode.ReasonAsleep || l.Changes == 0 && now.Sub(l.Since) < overview.ElectionTime)
}

// collectStores emits the metrics of stores. stranded names the first of the strandedCount stores that cannot
// wake.
func (c *collector) collectStores(
	out sink, open []*stores.Store, vitals *Vitals, stranded []string, strandedCount int,
) {
	scraped, now := make([]scrapedStore, 0, len(open)), time.Now()
	var backlogs []backlog
	var led, lost, events, disk float64
	for _, s := range open {
		seen := s.Seen()
		if between(seen, now) {
			continue
		}
		scraped = append(scraped,
			scrapedStore{store: s, name: s.Name(), leadership: seen, elections: s.Elections(seen), uses: s.Uses()})
		v := &scraped[len(scraped)-1]
		led += flag(v.leadership.Role == raftnode.Serving)
		lost += flag(v.leadership.Leader == "")
		if position, bytes, err := s.Size(); err == nil {
			v.known, v.position, v.disk = true, position, bytes
			events += float64(position)
			disk += float64(bytes)
		}
		list, _ := s.Backlogs() // an unreadable state is reported as a damaged replica
		for _, b := range list {
			backlogs = append(backlogs, backlog{s.Name(), b})
		}
	}
	out.gauge(descStores, float64(len(open)+vitals.Asleep))
	out.gauge(descAwake, float64(len(open)))
	out.gauge(descLed, led+float64(vitals.Homes))
	out.gauge(descLost, lost+float64(strandedCount))
	out.gauge(descAllEvents, events+float64(vitals.Sleeping.Events))
	out.gauge(descAllDisk, disk+float64(vitals.Sleeping.DiskBytes))
	out.counter(descChanges, c.history.update(scraped, now))
	for _, v := range worstFirst(scraped, maxStores, compareStores) {
		v.collect(out)
	}
	collectBacklogs(out, backlogs, collectSleepers(out, scraped, vitals.Sleepers, stranded), vitals.Sleeping, now)
}

// collectSleepers uses the remaining series for sleeping stores, starting with those that cannot wake. It
// returns their subscriptions.
func collectSleepers(out sink, awake []scrapedStore, sleepers []Sleeper, stranded []string) (backlogs []backlog) {
	emitted := make(map[string]bool, len(awake)) // a store may fall asleep during the scrape
	for _, v := range awake {
		emitted[v.name] = true
	}
	lost := make(map[string]bool, len(stranded))
	for _, name := range stranded {
		lost[name] = !emitted[name]
		if lost[name] {
			out.gauge(descHasLeader, 0, name)
			out.gauge(descLeads, 0, name)
		}
	}
	room := maxStores - len(awake) - len(stranded)
	slices.SortFunc(sleepers, func(a, b Sleeper) int { return strings.Compare(a.Name, b.Name) })
	for _, s := range sleepers {
		if emitted[s.Name] {
			continue
		}
		emitted[s.Name] = true
		if !lost[s.Name] && room > 0 {
			out.gauge(descHasLeader, 1, s.Name)
			out.gauge(descLeads, flag(s.Home), s.Name)
		}
		if lost[s.Name] || room > 0 {
			out.gauge(descTerm, float64(s.Term), s.Name)
			out.counter(descElections, 0, s.Name)
			out.gauge(descPosition, float64(s.Events), s.Name)
			out.gauge(descDisk, float64(s.DiskBytes), s.Name)
		}
		if !lost[s.Name] {
			room--
		}
		for _, b := range s.Backlogs {
			backlogs = append(backlogs, backlog{s.Name, b})
		}
	}
	return backlogs
}

func (v *scrapedStore) collect(out sink) {
	name := v.name
	out.gauge(descLeads, flag(v.leadership.Role == raftnode.Serving), name)
	out.gauge(descHasLeader, flag(v.leadership.Leader != ""), name)
	out.gauge(descTerm, float64(v.leadership.Term), name)
	out.counter(descElections, float64(v.elections), name)
	events, bytes := v.store.Scavenged()
	out.counter(descScavenged, float64(events), name)
	out.counter(descGivenBack, float64(bytes), name)
	if v.leadership.Role == raftnode.Serving {
		for _, id := range v.store.Readers() {
			out.gauge(descReaderAt, v.store.ReaderLag(id).Seconds(), name, raftnode.ServerName(id))
		}
	}
	if v.known {
		out.gauge(descPosition, float64(v.position), name)
		out.gauge(descDisk, float64(v.disk), name)
	}
}

func collectBacklogs(out sink, list, asleep []backlog, sleeping stores.Sum, now time.Time) {
	lag, parked, failing, inFlight := float64(sleeping.Lag), float64(sleeping.Parked), float64(sleeping.Failing), 0.0
	for _, b := range list {
		lag += float64(b.Lag)
		parked += float64(b.Parked)
		failing += float64(b.Failing)
		inFlight += float64(b.InFlight)
	}
	out.gauge(descSubscriptions, float64(len(list))+float64(sleeping.Subscriptions))
	out.gauge(descAllLag, lag)
	out.gauge(descAllParked, parked)
	out.gauge(descAllFailing, failing)
	out.gauge(descAllInFlight, inFlight)
	for _, b := range worstFirst(append(list, asleep...), maxSubscriptions, compareBacklogs) {
		out.gauge(descLag, float64(b.Lag), b.store, b.Subscription)
		out.gauge(descParked, float64(b.Parked), b.store, b.Subscription)
		out.gauge(descPostponed, float64(b.Postponed), b.store, b.Subscription)
		out.gauge(descFailing, float64(b.Failing), b.store, b.Subscription)
		out.gauge(descOwedFor, b.owedFor(now).Seconds(), b.store, b.Subscription)
		out.gauge(descInFlight, float64(b.InFlight), b.store, b.Subscription)
	}
}

// owedFor returns how long the subscription has had an unacknowledged erasure, or 0.
func (b *backlog) owedFor(now time.Time) time.Duration {
	if b.OwedSince == 0 {
		return 0
	}
	return max(now.Sub(time.UnixMicro(b.OwedSince)), 0)
}

// worstFirst returns the first n of the list in the order of compare, or the unsorted list if it has no more
// than n.
func worstFirst[T any](list []T, n int, compare func(a, b T) int) []T {
	if len(list) <= n {
		return list
	}
	slices.SortFunc(list, compare)
	return list[:n]
}

// compareStores puts stores without a leader first, then the busiest.
func compareStores(a, b scrapedStore) int {
	return cmp.Or(
		cmp.Compare(flag(a.leadership.Leader != ""), flag(b.leadership.Leader != "")),
		cmp.Compare(b.activity, a.activity),
		strings.Compare(a.name, b.name),
	)
}

// compareBacklogs orders subscriptions: first those with the oldest unacknowledged erasures, then those with
// parked events, those with failing events, and those that are furthest behind.
func compareBacklogs(a, b backlog) int {
	return cmp.Or(
		cmp.Compare(cmp.Or(a.OwedSince, math.MaxInt64), cmp.Or(b.OwedSince, math.MaxInt64)),
		cmp.Compare(min(b.Parked, 1), min(a.Parked, 1)), cmp.Compare(min(b.Failing, 1), min(a.Failing, 1)),
		cmp.Compare(b.Lag, a.Lag), cmp.Compare(b.InFlight, a.InFlight),
		strings.Compare(a.store, b.store), strings.Compare(a.Subscription, b.Subscription),
	)
}

// activityHalves is the half-life of a store's activity score. It is long, so that the busiest stores are the
// same from scrape to scrape.
const activityHalves = 10 * time.Minute

// history is what the collector remembers from one scrape to the next.
type history struct {
	at      time.Time
	stores  map[weak.Pointer[stores.Store]]past // weak, so that it keeps no sleeping store in memory
	changes float64                             // leader changes, including those of stores that have closed since
}

type past struct {
	uses, changes uint64
	activity      float64
}

// update fills in how busy the stores are, and returns the total number of leader changes.
func (h *history) update(scraped []scrapedStore, now time.Time) (changes float64) {
	fades := math.Exp2(-float64(now.Sub(h.at)) / float64(activityHalves))
	next := make(map[weak.Pointer[stores.Store]]past, len(scraped))
	for i := range scraped {
		v := &scraped[i]
		key := weak.Make(v.store)
		before := h.stores[key]
		p := past{uses: v.uses, changes: v.elections}
		p.activity = before.activity*fades + float64(p.uses-before.uses)
		h.changes += float64(p.changes - before.changes)
		v.activity, next[key] = p.activity, p
	}
	h.at, h.stores = now, next
	return h.changes
}
