package client

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
)

// Across is a handle on all stores of a pattern, including those that are created later. [Views]
// keeps a read model of them, and [Across.Subscription] consumes their events.
//
// Events are ordered within a store, but not between stores. Idle stores cost no requests, and stay asleep.
type Across struct {
	client  *Client
	pattern string
}

// Across returns a handle on the stores that the pattern matches and the user has a role for. In the
// pattern, * stands for any characters, as in tenant-*. It sends no request.
func (c *Client) Across(pattern string) *Across { return &Across{c, pattern} }

// Pattern returns the pattern.
func (a *Across) Pattern() string { return a.pattern }

// Store returns a handle on one store.
func (a *Across) Store(name string) *Store { return a.client.Store(name) }

// Heads returns a page of the stores that have changed, and waits for a change if asked to.
func (c *Client) Heads(ctx context.Context, r api.HeadsRequest) (*api.HeadsResponse, error) {
	return call[api.HeadsResponse](ctx, c, request{
		subject: c.subjects.Read(api.ClusterStore, "heads", ""), body: r,
		wait: time.Duration(r.WaitMS) * time.Millisecond, try: adminTry,
	})
}

// Heads returns how far each existing store has advanced, by store name. Unless a head is Unsure, it covers
// every write that was acknowledged before the call.
func (a *Across) Heads(ctx context.Context) (map[string]api.Head, error) {
	if err := api.CheckPattern(a.pattern); err != nil {
		return nil, err
	}
	var all map[string]api.Head
	for page, err := range a.pages(ctx, "", 0) {
		if err != nil {
			return nil, err
		}
		if page.Whole {
			all = make(map[string]api.Head, len(page.Heads))
		}
		for _, h := range page.Heads {
			all[h.Store] = h
			if h.Dropped {
				delete(all, h.Store)
			}
		}
		if page.End {
			break
		}
	}
	return all, nil
}

// headsGap is the minimum time between two requests for heads, so that one reply covers many changes of busy
// stores.
const headsGap = 5 * time.Millisecond

// pages yields the heads of all stores, and then their changes, until the caller stops. After an error it
// resumes where it was. patience is the timeout of each request, on top of the time that the request waits
// for changes. If patience is 0, only ctx limits a request.
func (a *Across) pages(
	ctx context.Context, subscription string, patience time.Duration,
) iter.Seq2[*api.HeadsResponse, error] {
	return func(yield func(*api.HeadsResponse, error) bool) {
		r := api.HeadsRequest{Stores: a.pattern, Subscription: subscription, Limit: api.MaxHeads}
		for {
			began := time.Now()
			page, err := a.page(ctx, r, patience)
			if !yield(page, err) {
				return
			}
			r.WaitMS = 0
			if err != nil {
				watch.Pause(ctx, staleAgain)
			} else {
				r.After = page.Next
				if page.End {
					r.WaitMS = int(followWait.Milliseconds())
					watch.Pause(ctx, headsGap-time.Since(began))
				}
			}
		}
	}
}

func (a *Across) page(ctx context.Context, r api.HeadsRequest, patience time.Duration) (*api.HeadsResponse, error) {
	if patience > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, patience+time.Duration(r.WaitMS)*time.Millisecond)
		defer cancel()
	}
	return a.client.Heads(ctx, r)
}

// AcrossStatus is the progress of the work on the stores of a pattern.
type AcrossStatus struct {
	Stores   int       // stores that are followed
	Lag      uint64    // positions that are left to do, summed over the stores
	Stuck    int       // stores whose last try has failed
	Events   uint64    // events that this process has applied or consumed
	Heard    time.Time // when the cluster last answered; an idle cluster answers every 10 s
	Missing  []string  // nodes that were out of contact at that time
	CaughtUp bool      // every store that is not stuck is processed as far as it had got when the work began
	Err      error     // why the work waits for the cluster, or has ended
	// ReportErr is why a view's position could not be reported to a store. The work continues regardless.
	ReportErr error
}

// StuckStore is a store whose last try has failed. It is tried again, after pauses that grow to 30 s.
// Each other stuck store adds 50 ms to the pause, so that there are about 20 tries a second at most.
type StuckStore struct {
	Store string
	Since time.Time
	Err   error
}

// StuckError lists stores that could not be brought up to date, in name order.
type StuckError struct{ Stores []StuckStore }

func (e *StuckError) Error() string {
	first := e.Stores[0]
	if more := len(e.Stores) - 1; more > 0 {
		return fmt.Sprintf("%d stores are stuck; the first is %s: %v", more+1, first.Store, first.Err)
	}
	return fmt.Sprintf("store %s is stuck: %v", first.Store, first.Err)
}

// Unwrap returns the error of the first store.
func (e *StuckError) Unwrap() error { return e.Stores[0].Err }
