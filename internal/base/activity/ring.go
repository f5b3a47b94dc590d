package activity

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/timing"
)

// Sizes of a Ring.
const (
	Step      = 15 * time.Second
	MaxStores = 100 // maximum number of stores recorded for one step
	maxSteps  = int(time.Hour / Step)
	// Once a step has this many stores, a refused request adds no further store, because a client can invent
	// any name.
	maxRefused = 10_000
)

// Requests are requests that were answered together.
type Requests struct {
	Store                  string // if empty, they count for the node only
	Appends, Reads, Errors int
	Took                   time.Duration
	Waited                 bool // they waited for events, so Took is meaningless
}

// Ring records the activity of the last hour of one node. Its methods may be called concurrently.
type Ring struct {
	disk func(store string) int64

	mu     sync.Mutex // guards what follows
	began  time.Time  // when the current step began
	node   counts
	stores map[string]*counts
	past   []step // oldest first; they never change
}

// counts are the counters of the current step.
type counts struct {
	appends, reads, errors int
	appendTook, readTook   timing.Tally
}

type step struct {
	seconds float32
	node    api.Activity
	stores  []api.StoreActivity
}

// NewRing opens the first step. disk returns the bytes of a store, and for "" those of the node.
func NewRing(now time.Time, disk func(store string) int64) *Ring {
	return &Ring{disk: disk, began: now, stores: map[string]*counts{}}
}

// Count adds requests to the current step.
func (r *Ring) Count(q Requests) {
	if q.Appends+q.Reads+q.Errors == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.node.add(&q)
	if q.Store == "" {
		return
	}
	c := r.stores[q.Store]
	if c == nil {
		if q.Appends+q.Reads == 0 && len(r.stores) >= maxRefused {
			return
		}
		c = new(counts)
		r.stores[strings.Clone(q.Store)] = c
	}
	c.add(&q)
}

func (c *counts) add(q *Requests) {
	c.appends, c.reads, c.errors = c.appends+q.Appends, c.reads+q.Reads, c.errors+q.Errors
	if !q.Waited {
		c.appendTook.ObserveMany(q.Took, q.Appends)
		c.readTook.ObserveMany(q.Took, q.Reads)
	}
}

func (c *counts) over(seconds float32) api.Activity {
	ms := func(t *timing.Tally, q float64) float32 { return float32(t.Quantile(q).Microseconds()) / 1000 }
	return api.Activity{
		Appends: float32(c.appends) / seconds, Reads: float32(c.reads) / seconds, Errors: float32(c.errors) / seconds,
		AppendP50: ms(&c.appendTook, .5), AppendP99: ms(&c.appendTook, .99),
		ReadP50: ms(&c.readTook, .5), ReadP99: ms(&c.readTook, .99),
	}
}

// Turn ends the open step and opens the next. Call it whenever the clock has passed a multiple of Step, so
// that the steps of all nodes are aligned.
func (r *Ring) Turn(now time.Time) {
	s := r.open(now, true)
	for i := range s.stores {
		s.stores[i].DiskBytes = r.disk(s.stores[i].Store)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.past = append(slices.Clone(r.past[max(len(r.past)+1-maxSteps, 0):]), s)
}

// open returns the current contents of the open step. If end is true, it also begins a new step.
func (r *Ring) open(now time.Time, end bool) step {
	type named struct {
		store string
		counts
	}
	r.mu.Lock()
	began, node, all := r.began, r.node, make([]named, 0, len(r.stores))
	for store, c := range r.stores {
		all = append(all, named{store, *c})
	}
	if end {
		r.began, r.node, r.stores = now, counts{}, map[string]*counts{}
	}
	r.mu.Unlock()
	slices.SortFunc(all, func(a, b named) int {
		return cmp.Or(cmp.Compare(b.appends+b.reads+b.errors, a.appends+a.reads+a.errors),
			cmp.Compare(a.store, b.store))
	})
	s := step{seconds: float32(max(now.Sub(began), time.Second).Seconds())}
	s.node = node.over(s.seconds)
	s.node.At, s.node.DiskBytes = began.Truncate(Step).Unix(), r.disk("")
	for _, c := range all[:min(len(all), MaxStores)] {
		s.stores = append(s.stores, api.StoreActivity{Store: c.store, Activity: c.over(s.seconds)})
	}
	return s
}

// Report returns the activity that this node has recorded.
func (r *Ring) Report(node string, now time.Time, q api.ActivityRequest) *api.ActivityResponse {
	r.mu.Lock()
	steps := slices.Clone(r.past)
	r.mu.Unlock()
	steps = append(steps, r.open(now, false))
	res := &api.ActivityResponse{Busiest: busiest(steps[max(len(steps)-2, 0):])}
	if n := len(steps) - 1; n > 0 && steps[n].seconds < 3 { // the current step is too short to give a meaningful rate
		steps = steps[:n]
	}
	if q.Nodes {
		own := api.NodeActivity{Node: node}
		for _, s := range steps {
			own.Steps = append(own.Steps, s.node)
		}
		res.Nodes = append(res.Nodes, own)
	}
	if q.Store != "" {
		res.Steps = stepsOf(q.Store, steps)
		if n := len(res.Steps); n > 0 {
			res.Steps[n-1].DiskBytes = r.disk(q.Store)
		}
	}
	return res
}

// stepsOf returns the store's activity in each step. It omits steps in which busier stores may have crowded
// the store out.
func stepsOf(store string, steps []step) (list []api.Activity) {
	for _, s := range steps {
		var a api.Activity
		if i := slices.IndexFunc(s.stores, func(a api.StoreActivity) bool { return a.Store == store }); i >= 0 {
			a = s.stores[i].Activity
		} else if len(s.stores) == MaxStores {
			continue
		}
		a.At = s.node.At
		list = append(list, a)
	}
	return list
}

// busiest returns the stores' rates over all of the steps.
func busiest(steps []step) []api.StoreActivity {
	var seconds float32
	for _, s := range steps {
		seconds += s.seconds
	}
	var shares []api.StoreActivity
	for _, s := range steps {
		for _, a := range s.stores {
			share := s.seconds / seconds
			a.Appends, a.Reads, a.Errors = a.Appends*share, a.Reads*share, a.Errors*share
			shares = append(shares, a)
		}
	}
	return byStore(shares)
}
