package natsbus

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/activity"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/peer"
)

// activityWait is how long another node may take to report its activity.
const activityWait = time.Second

// activityOf returns what an answered request adds to the activity counters.
func (r *request) activityOf(took time.Duration, failed *api.Error) activity.Requests {
	q := activity.Requests{Store: r.subject.Store, Took: took, Waited: r.waits}
	switch {
	case failed != nil:
		q.Errors = 1
		if failed.Is(api.ErrStoreNotFound) || failed.Is(api.ErrForbidden) { // the request has not reached the store
			q.Store = ""
		}
	case r.results != nil:
		q.Errors = len(r.results.Failed)
		q.Appends = len(r.results.Raw) - q.Errors
	case r.verb.has(appends):
		q.Appends = 1
	case r.verb.has(readsEvents):
		q.Reads = 1
	}
	return q
}

// turnActivity advances the ring of activity counters every activity.Step, until the node closes.
func (n *node) turnActivity() {
	for watch.Pause(n.ctx, time.Until(time.Now().Truncate(activity.Step).
		Add(activity.Step+10*time.Millisecond))) == nil {
		n.requests.activity.Turn(time.Now())
	}
}

// diskBytes returns the size of this node's replica of the store, or the free disk space if store is "".
func (n *node) diskBytes(store string) (bytes int64) {
	stores := n.backend.Load().Stores
	if store == "" {
		free, _ := stores.Space()
		return max(int64(free), 1) // at least 1, because 0 means unknown
	}
	if s, open := stores.Get(store); open {
		_, bytes, _ = s.Size() // 0 stands for a size that is not known
	}
	return bytes
}

func (n *node) onActivity(question []byte) (any, error) {
	var q api.ActivityRequest
	if err := json.Unmarshal(question, &q); err != nil {
		return nil, err
	}
	return n.requests.activity.Report(n.name, time.Now(), q), nil
}

// readActivity replies with what all nodes have counted.
func (rs *reads) readActivity(r *request, q api.ActivityRequest) {
	if q.Nodes && !r.asker.Sees(api.ClusterStore) || q.Store != "" && !r.asker.Sees(q.Store) {
		r.fail(api.ErrForbidden.With("user %s may ask for the activity of its own stores only; "+
			"a cluster admin can allow more: quorate auth grant", r.asker.Name))
		return
	}
	others := rs.others()
	reports := make([]*api.ActivityResponse, max(len(rs.backend.Load().Directory.Members()), len(others)+1))
	reports[0] = rs.requests.activity.Report(rs.name, time.Now(), q)
	peer.Each(rs.ctx, others, activityWait, func(ctx context.Context, node string) error {
		raw, err := rs.peers.Ask(ctx, node, askActivity, q)
		if err != nil {
			return err
		}
		return json.Unmarshal(raw, &reports[1+slices.Index(others, node)])
	})
	config := rs.backend.Load().Config
	r.reply(activity.Merge(reports, func(store string) bool { return r.asker.Sees(store) && config.Has(store) }), nil)
}
