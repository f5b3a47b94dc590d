package node

import (
	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/internal/base/timing"
	"github.com/quorate/quorate/internal/server/dashboard"
	"github.com/quorate/quorate/internal/server/overview"
	"github.com/quorate/quorate/stores"
	"github.com/quorate/quorate/stores/replica"
)

// Vitals returns the node's own counters and measurements.
func (n *Node) Vitals() dashboard.Vitals {
	meters := n.bus.Meters()
	v := dashboard.Vitals{
		Serving: n.serving.Load() && !n.stopping.Load(), Revision: n.cfg.Revision,
		Requests: meters.Requests, Errors: meters.Errors, Appends: meters.Appends, Reads: meters.Reads,
		LogWrites: n.raft.LogWrites().Snapshot(),
	}
	v.DiskFree, v.DiskSize = disk.Space(n.cfg.Data)
	m, times := n.opening.Load(), new(replica.Times) // zeros at first, so that counters exist from the start
	sleep := stores.SleepStats{WakeTimes: new(timing.Histogram)}
	if m != nil {
		times, sleep, v.Patrol = m.Times(), m.Sleep(), m.Patrol.Stats()
		n.tallySleepers(m, &v)
	}
	v.Fetches, v.AppendStages = times.Fetches.Snapshot(), times.Stages()
	v.Asleep, v.Wakes, v.Sleeps, v.WakeTimes = sleep.Asleep, sleep.Wakes, sleep.Sleeps, sleep.WakeTimes.Snapshot()
	v.Replicas = replicaStates(m)
	if n.api != nil {
		v.APIConnections, v.APIStreams = n.api.Open()
	}
	if n.serving.Load() {
		t := n.bus.Traffic()
		v.Clients, v.Users, v.Routes, v.WaitingRequests = t.Clients, t.Users, t.Routes, t.Requests
		v.ClientBytes, v.WaitingBytes, v.SlowConsumers = t.ClientBytes, t.RequestBytes, t.SlowConsumers
	}
	return v
}

// tallySleepers adds up the replicas that sleep. A store's subscriptions count at one node only.
func (n *Node) tallySleepers(m *stores.Manager, v *dashboard.Vitals) {
	if m.Sleep().Asleep == 0 {
		return
	}
	charge, all := n.overview.Homes.Charges(), &v.Sleeping
	named := m.Sleepers(func(id uint64, sum stores.Sum) {
		all.Events, all.DiskBytes = all.Events+sum.Events, all.DiskBytes+sum.DiskBytes
		if charge(id) != overview.NoCharge {
			all.Subscriptions, all.Lag, all.Parked = all.Subscriptions+sum.Subscriptions,
				all.Lag+sum.Lag, all.Parked+sum.Parked
			all.Failing += sum.Failing
		}
		if charge(id) == overview.IsHome {
			v.Homes++
		}
	})
	for _, s := range named {
		if charge(s.ID) == overview.NoCharge {
			s.Backlogs = nil
		}
		v.Sleepers = append(v.Sleepers, dashboard.Sleeper{Sleeper: s, Home: charge(s.ID) == overview.IsHome})
	}
}

// replicaStates counts the replicas by state. m is nil before any is opened.
func replicaStates(m *stores.Manager) map[string]int {
	if m == nil {
		return map[string]int{"open": 0, "copying": 0, "damaged": 0, "not_open": 0}
	}
	damaged, closed := 0, 0
	for _, f := range m.Failures() {
		if f.Lasts() {
			damaged++
		} else {
			closed++
		}
	}
	here, copying := m.Replicas()
	return map[string]int{
		"open": max(here-damaged-closed, 0), "copying": copying, "damaged": damaged, "not_open": closed,
	}
}
