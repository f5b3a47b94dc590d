package node

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/internal/server/overview"
)

const (
	owedEvery = 10 * time.Second // how often the watcher looks for what followers owe, which reads all erasures
	headsWait = time.Second
)

// owedErasures finds the erasures that followers of patterns owe, and that no store reports.
type owedErasures struct {
	node *Node

	mu    sync.Mutex // guards what follows
	list  []overview.UnackedErasure
	at    time.Time
	found map[string]time.Time // by follower's id and store: since when it is known to owe the erasure of a stream
}

// all lists each follower's oldest erased store, and one store with an erased stream.
func (o *owedErasures) all() []overview.UnackedErasure {
	o.mu.Lock()
	defer o.mu.Unlock()
	config := o.node.config.Load()
	all, _ := config.Followers.All() // an unreadable state is reported as a damaged replica
	if len(all) == 0 {
		return nil
	}
	if time.Since(o.at) >= owedEvery {
		owed, _ := config.Eraser.Owed(all)
		o.list, o.at = o.ofStreams(all), time.Now()
		for f, owing := range owed {
			if owing.Stores == 0 {
				continue
			}
			since := slices.MaxFunc([]time.Time{owing.Oldest.Time, f.Created}, time.Time.Compare)
			o.list = append(o.list,
				overview.UnackedErasure{Store: owing.Oldest.Store, Subscription: f.Name, Since: since})
		}
	}
	return o.list
}

// ofStreams dates each erasure from when it was first found, since a store's head does not have its time.
func (o *owedErasures) ofStreams(all configsvc.FollowerList) (list []overview.UnackedErasure) {
	ctx, cancel := context.WithTimeout(context.Background(), headsWait)
	defer cancel()
	found := map[string]time.Time{}
	for f, store := range o.node.bus.OwedUnlisted(ctx, all) {
		key := f.ID + store
		found[key] = cmp.Or(o.found[key], time.Now())
		list = append(list, overview.UnackedErasure{Store: store, Subscription: f.Name, Since: found[key]})
	}
	o.found = found
	return list
}
