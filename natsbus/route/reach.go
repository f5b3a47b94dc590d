package route

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/quorate/quorate/natsbus/peer"
	"github.com/quorate/quorate/raftnode"
)

const (
	lookEvery  = time.Second     // how often silent nodes are checked
	sweepEvery = 5 * time.Second // how often idle routes are removed
	// silentAtMost is how long a NATS route may be silent, while this node runs, before it is cut.
	silentAtMost = 15 * time.Second
)

// reach is the state that watchReach keeps between checks. In this file, routes are those between NATS servers.
type reach struct {
	*Router
	swept time.Time

	cut    map[string]bool // nodes whose routes were cut, by server id
	apart  time.Time       // when this node was last seen to be cut off
	looked time.Time       // when the silent nodes were looked at last
	// Since when each node has been silent, counting only time in which this node was running.
	silent map[string]time.Time

	asked   time.Time // when the other nodes were last asked over the routes
	reached chan bool // receives whether a majority has answered; nil while no question is pending
}

// watchReach is the only loop that monitors the NATS routes and Raft's probes. It never waits for another
// node.
func (rr *Router) watchReach() {
	w := reach{Router: rr, cut: make(map[string]bool), silent: make(map[string]time.Time)}
	for {
		tick := rr.cfg.Server.Tick()
		rr.gates.chooseHost()
		if rr.serving.Load() {
			w.look()
		}
		select {
		case <-tick:
		case reached := <-w.reached:
			w.reached = nil
			w.setCutOff(!reached && rr.cfg.CutOff())
		case <-rr.ctx.Done():
			return
		}
	}
}

func (w *reach) look() {
	w.gates.divertByRole()
	w.cutHanging()
	w.cutSilent()
	w.askMajority()
	if last := w.swept; time.Since(last) >= sweepEvery {
		w.swept = time.Now()
		w.sweep(last)
	}
}

// cutHanging cuts the routes of nodes that a majority considers down. Other nodes lead their stores, but
// the server would continue to send them some of the writes. Each route is cut only once: if only a node's
// Raft port is silent, the route comes back and stays.
func (w *reach) cutHanging() {
	gone := w.cfg.Replaced()
	for id, since := range gone {
		if !w.cut[id] {
			w.cut[id] = true
			w.cutRoute(id, since)
		}
	}
	maps.DeleteFunc(w.cut, func(id string, _ bool) bool { return gone[id].IsZero() })
}

// cutSilent cuts silent routes, unless this node is cut off or was paused. The time of an outage counts as
// silence once the outage is over, because TCP would take about as long again to retry the route.
func (w *reach) cutSilent() {
	now := time.Now()
	pause := now.Sub(w.looked)
	if pause < lookEvery {
		return
	}
	w.looked = now
	if pause > 2*lookEvery {
		clear(w.silent)
		return
	}
	if w.cutOff.Load() {
		w.apart = now
	}
	silent := w.members.Silent()
	for _, id := range silent {
		if since, known := w.silent[id]; !known {
			w.silent[id] = now
		} else if now.Sub(since) >= silentAtMost && now.Sub(w.apart) >= 2*lookEvery {
			w.cutRoute(id, since)
			w.silent[id] = now
		}
	}
	maps.DeleteFunc(w.silent, func(id string, _ time.Time) bool { return !slices.Contains(silent, id) })
}

func (w *reach) cutRoute(id string, then time.Time) {
	if err := w.cfg.Server.CutRoute(raftnode.ServerName(id), then); err != nil {
		w.cfg.Log.Info("a route is not cut; the server notices later that it is silent",
			"node", raftnode.ServerName(id), "error", err)
	}
}

// askMajority probes the members over the NATS routes when Raft reaches no majority. If only Raft's port is
// silent, writes continue to reach the leaders.
func (w *reach) askMajority() {
	if !w.cfg.CutOff() {
		w.setCutOff(false)
		return
	}
	if w.reached != nil || time.Since(w.asked) < lookEvery {
		return
	}
	reached, members := make(chan bool, 1), w.withoutReaders(w.memberIDs())
	w.asked, w.reached = time.Now(), reached
	go func() { // ends after askWait
		answered := peer.Each(w.ctx, members, askWait, func(ctx context.Context, node string) error {
			_, err := w.cfg.Peers.Ask(ctx, node, askOwns, Store{}) // any answer will do
			return err
		})
		reached <- len(answered) > len(members)/2
	}()
}

// setCutOff diverts all writes through this node while it cannot reach a majority. In this node's queues they
// either find a leader or are refused with a definite outcome. Sent straight over a NATS route, they might
// reach a node that hangs.
func (w *reach) setCutOff(cutOff bool) {
	switch {
	case cutOff == w.cutOff.Swap(cutOff):
	case cutOff:
		w.gates.divertAll(becauseCutOff)
		w.cfg.Log.Warn("this node reaches no majority of the cluster; " +
			"it keeps writes for a moment, and then refuses them")
	default:
		w.gates.undivertAll(becauseCutOff)
		w.cfg.Log.Info("this node reaches a majority of the cluster again")
	}
}

func (rr *Router) memberIDs() (ids []string) {
	members, _ := rr.members.Nodes()
	for _, m := range members {
		ids = append(ids, m.ServerID)
	}
	return ids
}

// withoutReaders removes the readers from ids, except those in keep.
func (rr *Router) withoutReaders(ids []string, keep ...string) []string {
	members, _ := rr.members.Nodes()
	for _, m := range members {
		if m.Reader && !slices.Contains(keep, m.ServerID) {
			ids = slices.DeleteFunc(ids, func(id string) bool { return id == m.ServerID })
		}
	}
	return ids
}
