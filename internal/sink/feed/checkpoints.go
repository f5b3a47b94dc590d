package feed

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/watch"
)

// saveEvery is the minimum interval between saves of a store's checkpoint. Each save is a durable write.
const saveEvery = 2 * time.Second

// checkpoints keeps the progress of a pattern's feed in each store, as a view's entry in the store's list of
// subscriptions. The cluster's list of store heads includes those entries, so a starting feed need not read
// stores that have not changed.
type checkpoints struct {
	client   *client.Client
	name     string
	troubles *troubles

	mu     sync.Mutex // guards what follows
	stores map[string]*checkpoint
	due    map[string]bool // stores whose checkpoints are not saved yet
}

type checkpoint struct {
	client.Progress
	keeps bool // some messages of an erased stream remain, so no later erasure is reported as done
}

// load reads the checkpoints that the stores have saved, and returns their number. It ignores an entry that
// is not registered as a follower of erasures: that entry was restored from a backup, and does not show which
// of this store's events the JetStream stream has.
func (c *checkpoints) load(ctx context.Context, pattern string) (int, error) {
	all := map[string]*checkpoint{}
	for r, end := (api.HeadsRequest{Stores: pattern, Subscription: c.name, Limit: api.MaxHeads}), false; !end; {
		page, err := c.client.Heads(ctx, r)
		if err != nil {
			return 0, err
		}
		for _, h := range page.Heads {
			delete(all, h.Store)
			if b := h.Backlog; b != nil && b.View && b.Erasures != "" && !h.Dropped {
				p := client.Progress{Checkpoint: client.Checkpoint{
					Incarnation: h.Incarnation, Position: h.Position - b.Lag,
				}}
				if b.Erasures == api.FollowerDone {
					p.Erased = client.ErasureMark{Incarnation: h.Incarnation, Number: h.Erasures}
				}
				all[h.Store] = &checkpoint{Progress: p}
			}
		}
		r.After, end = page.Next, page.End
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stores, c.due = all, map[string]bool{}
	return len(all), nil
}

// all returns the checkpoints that this process has, whether or not they are saved.
func (c *checkpoints) all() map[string]client.Progress {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := make(map[string]client.Progress, len(c.stores))
	for store, at := range c.stores {
		all[store] = at.Progress
	}
	return all
}

func (c *checkpoints) change(store string, do func(*checkpoint)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stores[store] == nil {
		c.stores[store] = &checkpoint{}
	}
	do(c.stores[store])
	c.due[store] = true
}

func (c *checkpoints) moved(store string, to client.Checkpoint) {
	c.change(store, func(at *checkpoint) { at.Checkpoint = to })
}

func (c *checkpoints) followed(store string, to client.ErasureMark, kept bool) {
	c.change(store, func(at *checkpoint) {
		at.keeps = at.keeps || kept
		if !at.keeps {
			at.Erased = to
		}
	})
}

func (c *checkpoints) forget(store string) {
	c.mu.Lock()
	delete(c.stores, store)
	delete(c.due, store)
	c.mu.Unlock()
	c.troubles.succeeded(store, 0)
}

// keep saves checkpoints until ctx is done.
func (c *checkpoints) keep(ctx context.Context) {
	for watch.Pause(ctx, saveEvery) == nil {
		c.save(ctx)
	}
}

// save writes the unsaved checkpoints to their stores. A checkpoint that fails to save stays due.
func (c *checkpoints) save(ctx context.Context) {
	c.mu.Lock()
	stores := slices.Collect(maps.Keys(c.due))
	c.mu.Unlock()
	inParallel(ctx, len(stores), func(ctx context.Context, i int) error {
		store := stores[i]
		at, due := c.current(store)
		if !due {
			return nil
		}
		switch err := c.saveOne(ctx, store, at); {
		case err == nil:
			c.saved(store, at)
			c.troubles.succeeded(store, 0)
		case ctx.Err() == nil && !errors.Is(err, api.ErrStoreNotFound) && !errors.Is(err, api.ErrPositionUnknown):
			// ErrStoreNotFound and ErrPositionUnknown are not reported, because they lead to a call of
			// forget.
			c.troubles.note(store, fmt.Errorf("the store does not keep the feed's checkpoint, so the next start will "+
				"publish events again; that needs a leader, the role consumer or writer, and a --name of its own: %w",
				err), 0, time.Time{})
		}
		return nil
	})
}

func (c *checkpoints) current(store string) (_ client.Progress, due bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.due[store] {
		return client.Progress{}, false
	}
	return c.stores[store].Progress, true
}

func (c *checkpoints) saved(store string, at client.Progress) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now := c.stores[store]; now != nil && now.Progress == at {
		delete(c.due, store)
	}
}

func (c *checkpoints) saveOne(ctx context.Context, name string, at client.Progress) error {
	if at.Position == 0 { // the store's first batch has failed
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, answerWait)
	defer cancel()
	store := c.client.Store(name)
	res, err := store.ReportView(ctx, c.name, api.ViewRequest{Position: at.Position, Incarnation: at.Incarnation})
	if err != nil || res.Erasures == api.FollowerDone {
		return err
	}
	done := api.ErasedAckRequest{Incarnation: at.Incarnation}
	if at.Erased.Incarnation == at.Incarnation {
		done.UpTo = at.Erased.Number
	}
	_, err = store.AckErased(ctx, c.name, done)
	return err
}
