package natsbus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/natsbus/peer"
	"github.com/quorate/quorate/natsbus/route"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores"
)

// This file has the questions that the nodes are asked before a change of a store is answered.
//
// A name that is dropped and created again denotes a different store. Nodes learn of the change one by one,
// and until a majority has closed the old store, that store continues to acknowledge writes that are lost a
// moment later. A node closes the old store before it opens the new one. So once the new store has a
// leader, or a majority reports that it has applied the drop, the old store cannot acknowledge anything,
// even where it is still open. The remaining nodes are asked so that requests that arrive through them get
// the right reply. If the two stores are on different nodes, and those of the old one are skipped, see superseded.

// Time limits of these questions.
const (
	laterAfter = 1 * time.Second // a node that needs longer than this answers errLater
	silentFor  = 2 * time.Second // a node that has not answered by then is considered hung, and skipped
	slowFor    = 4 * time.Second // any node is skipped after this; a client gives up after five seconds
)

// convergedQuestion asks whether the node has opened and closed its stores as the configuration
// says at a position.
type convergedQuestion struct {
	Position uint64 `json:"position"`
}

// errLater is the answer of a node that needs more time. Any other refusal explains why the node will not converge.
const errLater = peer.Refusal("later")

// orLater answers errLater when await has not returned in time.
func orLater[Q any](await func(context.Context, Q) error) func(context.Context, Q) error {
	return func(ctx context.Context, q Q) error {
		err := await(ctx, q)
		if err != nil && ctx.Err() != nil {
			return errLater
		}
		return err
	}
}

// awaitNodes asks the nodes until each has confirmed or is skipped. A node is skipped if it is gone, is
// silent for silentFor, needs longer than slowFor, or refuses. awaitNodes returns the nodes that have
// confirmed.
func (co *configurator) awaitNodes(ctx context.Context, nodes []string, what string, question any) []string {
	return peer.Each(ctx, nodes, slowFor, func(ctx context.Context, id string) (err error) {
		for err = errLater; err == errLater; {
			try, cancel := context.WithTimeout(ctx, silentFor)
			err = co.peers.Confirm(try, id, what, question)
			cancel()
		}
		if err != nil {
			co.log.Info("a node is not waited for", "node", raftnode.ServerName(id), "question", what, "error", err)
		}
		return err
	})
}

// awaitServing returns the leader of the store, once writes of this node's clients reach it.
func (co *configurator) awaitServing(ctx context.Context, store route.Store) (leader string, err error) {
	m := co.backend.Load().Stores
	s, err := m.Wait(ctx, store.Name, store.Incarnation)
	if err == nil {
		defer s.KeepAwake()()
		m.Wake(ctx, store.Name)
		s.WaitLeadership(ctx, func(l raftnode.Leadership) bool { return l.Leader != "" })
	} else if !errors.Is(err, stores.ErrElsewhere) {
		return "", err
	}
	return co.routes.AwaitLeader(ctx, store)
}

// carriedOut returns the nodes, among this one and others, that have carried out the configuration up to
// the position. Slow nodes are left out.
func (co *configurator) carriedOut(ctx context.Context, others []string, position uint64) []string {
	return co.awaitNodes(ctx, append(others, co.cfg.ServerID), askConverged, convergedQuestion{position})
}

// awaitDropped waits until the nodes have opened and closed their stores according to the configuration at
// res.Position. Slow nodes are skipped, but for each deleted store a majority of the nodes that had a
// replica must confirm. Otherwise it returns an error and the store's index in res.Changes.
func (co *configurator) awaitDropped(ctx context.Context, res *configsvc.Result) (late int, _ error) {
	done := co.carriedOut(ctx, co.otherVoters(), res.Position)
	be := co.backend.Load()
	roster := be.Config.Roster()
	for i, c := range res.Changes {
		if c.Kind != configsvc.Deleted {
			continue
		}
		replicas, n := slices.DeleteFunc(roster.IDsOf(res.On[i]), be.Directory.IsLost), 0
		for _, id := range replicas {
			if slices.Contains(done, id) {
				n++
			}
		}
		if len(replicas) > 0 && n <= len(replicas)/2 {
			return i, fmt.Errorf("%d of the %d nodes that have it have carried it out", n, len(replicas))
		}
	}
	return 0, nil
}

func (co *configurator) onConverged(ctx context.Context, q convergedQuestion) error {
	if err := co.backend.Load().Config.AwaitConverged(ctx, q.Position); err != nil {
		// Return err only if it is set: a nil *api.Error would become a non-nil error.
		return err
	}
	return nil
}

// onReaches answers once writes of this node's clients reach the store's leader. It first stops an earlier store of the
// name, whose deletion may never arrive here.
func (co *configurator) onReaches(ctx context.Context, q route.Store) error {
	if co.superseded.isOutdated(q.Name, q.Incarnation) {
		co.superseded.add(map[string]uint64{q.Name: q.Incarnation})
	}
	_, err := co.awaitServing(ctx, q)
	return err
}

// followAtOnce bounds how many stores of one transaction are awaited concurrently.
const followAtOnce = 16

// followed waits until the changed stores match the configuration: deleted stores acknowledge nothing any
// more, and the others have a leader, whose name it returns. late reports a store that did not get there in
// time.
func (co *configurator) followed(ctx context.Context, res *configsvc.Result) (leaders []string, late *api.Error) {
	leaders = make([]string, len(res.Changes))
	drops := false
	var wg sync.WaitGroup
	var mu sync.Mutex // guards late
	slots := make(chan struct{}, followAtOnce)
	for i, c := range res.Changes {
		if c.Kind == configsvc.Deleted {
			drops = true
			continue
		}
		slots <- struct{}{}
		wg.Go(func() { // ends with ctx at the latest
			defer func() { <-slots }()
			leader, err := co.opened(ctx, c)
			leaders[i] = leader
			if err != nil {
				mu.Lock()
				defer mu.Unlock()
				late = err
			}
		})
	}
	if drops {
		if i, err := co.awaitDropped(ctx, res); err != nil {
			c := res.Changes[i]
			mu.Lock()
			late = api.ErrTimeout.With("store %s is dropped (version %d), but %v; "+
				"until a majority has, it may take writes, which are gone with it", c.Store, c.Version, err)
			mu.Unlock()
		}
	}
	wg.Wait()
	return leaders, late
}

// opened returns the name of the leader of a store that was created or changed, once it serves. By then, a
// newly created store can be reached from every node.
func (co *configurator) opened(ctx context.Context, c api.ChangedStore) (leader string, late *api.Error) {
	now := co.backend.Load().Config.Eraser.Standing(c.Store)
	if now.Incarnation > c.Incarnation || now.Incarnation == c.Incarnation && !now.Exists {
		return "", nil // the request is a repetition, and the store has been deleted since
	}
	q := route.Store{Name: c.Store, Incarnation: c.Incarnation}
	// Wait for an existing store too: an earlier try of this request, whose reply was lost, may have created
	// it.
	id, err := co.awaitServing(ctx, q)
	if err != nil {
		return "", api.ErrTimeout.With("the record of store %s is written (version %d), "+
			"but no leader serves the store yet: %v; it will be there shortly", c.Store, c.Version, err)
	}
	if c.Kind == configsvc.Created {
		up := co.otherVoters() // reader nodes look the store up on demand
		var asking sync.WaitGroup
		if c.Incarnation > 1 { // a node whose Raft port is down may still get requests for the earlier store
			down := slices.DeleteFunc(slices.Clone(co.backend.Load().Directory.Voters()),
				func(id string) bool { return id == co.cfg.ServerID || slices.Contains(up, id) })
			asking.Go(func() {
				peer.Each(ctx, down, laterAfter, func(ctx context.Context, id string) error {
					return co.peers.Confirm(ctx, id, askReaches, q)
				})
			})
		}
		co.awaitNodes(ctx, up, askReaches, q)
		asking.Wait()
	}
	return raftnode.ServerName(id), nil
}
