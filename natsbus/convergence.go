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

// What the nodes are asked before the change of a store is answered.
//
// A name that is dropped and created again is another store. Nodes learn of it one after the other,
// and until a majority has closed the old store that one goes on: it acknowledges what is gone a
// moment later. A node closes the old store before it opens the new one, so as soon as the new one
// has a leader, or a majority says that it is where the drop is, nothing is acknowledged by the old
// one any more, even where it is still open. The rest are asked so that requests that come by them
// are answered well.

// Time limits of these questions.
const (
	laterAfter = 1 * time.Second // a node that is asked says by then that it takes longer
	silentFor  = 2 * time.Second // a node that has said nothing by then hangs, and is left out
	slowFor    = 4 * time.Second // any node is left out then; a client gives up after five
)

// convergedQuestion asks whether the node has opened and closed its stores as the configuration
// says at a position.
type convergedQuestion struct {
	Position uint64 `json:"position"`
}

// errLater answers that it takes longer. Any other refusal says why the node will not get there.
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

// awaitNodes asks the nodes until each has said yes or is left out: it is gone, is silent for
// silentFor, needs longer than slowFor, or says why it cannot. It returns those that have said yes.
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

// carriedOut returns which of this node and the others have done what the configuration says at the
// position. Nodes that are slow are left out.
func (co *configurator) carriedOut(ctx context.Context, others []string, position uint64) []string {
	return co.awaitNodes(ctx, append(others, co.cfg.ServerID), askConverged, convergedQuestion{position})
}

// awaitDropped returns once the nodes have opened and closed their stores as the configuration says
// at the position, unless they are left out, but a majority of those that had a replica of each
// store that was deleted. It returns the place of a store of which a majority has not.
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
	if err := co.backend.Load().Config.AwaitConverged(ctx, q.Position); err != nil { // returned as it is, nil would be an error: it has a type
		return err
	}
	return nil
}

// onReaches answers once writes of this node's clients reach the store's leader.
func (co *configurator) onReaches(ctx context.Context, q route.Store) error {
	_, err := co.awaitServing(ctx, q)
	return err
}

// followAtOnce bounds the stores of one transaction that are waited for side by side.
const followAtOnce = 16

// followed returns once the stores that were changed are as the configuration says: those that are
// deleted acknowledge nothing any more, the others have a leader, whose name it returns. late says
// which of them is not there yet.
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
			late = api.ErrTimeout.With("store %s is dropped (version %d), but %v; until a majority has, it may take writes, which are gone with it", c.Store, c.Version, err)
			mu.Unlock()
		}
	}
	wg.Wait()
	return leaders, late
}

// opened returns the name of the leader of a store that was created or changed, once it serves. A
// created one can be reached from every node then.
func (co *configurator) opened(ctx context.Context, c api.ChangedStore) (leader string, late *api.Error) {
	q := route.Store{Name: c.Store, Incarnation: c.Incarnation}
	id, err := co.awaitServing(ctx, q) // of an older store too: an earlier try of this request may have created it, and its answer was lost
	if err != nil {
		return "", api.ErrTimeout.With("the record of store %s is written (version %d), but no leader serves the store yet: %v; it will be there shortly", c.Store, c.Version, err)
	}
	if c.Kind == configsvc.Created {
		co.awaitNodes(ctx, co.otherVoters(), askReaches, q) // a reader looks for the store when it is asked for it
	}
	return raftnode.ServerName(id), nil
}
