package client

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
)

// Remote describes a destination that cannot keep checkpoints, such as a message broker. Each store then keeps
// the view's checkpoint, two seconds late at most, so Apply gets each event at least once. A store that was
// recreated or restored is applied from its first event.
//
// Several processes may run the view, and one could write an event that another has just erased. So Apply must
// begin no write after the deadline of its context, and should then return context.DeadlineExceeded. The batch is
// read again. While there are several processes, each erasure is repeated ten seconds later, and only then
// acknowledged.
type Remote struct {
	// Mark returns a number that grows with each write to the destination and each removal from it. A lower
	// number than before means that the destination was restored from a backup. The view then asks Locate for
	// each store, and repeats all erasures. Mark may be called from any goroutine.
	Mark func(ctx context.Context) (uint64, error)
	// Locate returns up to which position the destination has the store's events, given the checkpoint that the
	// store has kept. If the cluster has no earlier mark, as before an upgrade is finished, the view asks too, with
	// rewound unset. Locate may be called from any goroutine.
	Locate func(ctx context.Context, store string, kept Checkpoint, rewound bool) (position uint64, _ error)
	// OnRepair, if not nil, is called when the view begins to repair a destination that was restored. The erasures of
	// streams in stores that have been deleted or recreated since cannot be repeated.
	OnRepair func()
	// OnRepaired, if not nil, is called when the repair has ended. It must not block.
	OnRepaired func()
}

const (
	batchLife  = 5 * time.Second           // for which a batch may be written to a Remote
	lateWrites = batchLife + 5*time.Second // after which no such write is on its way any more
)

// repetition repeats a store's erasures, since a late write may undo them.
type repetition struct {
	final uint64 // the erasures up to this number need no repetition, or are being repeated
	plan  *repetitionPlan
}

type repetitionPlan struct {
	upTo uint64 // the number of the last erasure to repeat
	at   time.Time
}

// due returns the zero time if there is no plan.
func (r *repetition) due() time.Time {
	if r.plan == nil {
		return time.Time{}
	}
	return r.plan.at
}

// limit returns how many of the followed erasures may be acknowledged, and plans to repeat the others.
func (r *repetition) limit(followed uint64, others bool) uint64 {
	switch {
	case r.plan != nil, followed <= r.final:
	case others:
		r.plan = &repetitionPlan{followed, time.Now().Add(lateWrites)}
	default:
		r.final = followed
	}
	return min(followed, r.final)
}

// beginRepetition takes the store's erasures back, if their repetition is due. The tracker's mu is held.
func (st *tracked) beginRepetition(now time.Time) {
	if s, r := &st.state, &st.state.repeat; r.plan != nil && !r.plan.at.After(now) {
		s.Erased.Number, s.followed = min(s.Erased.Number, r.final), min(s.followed, r.final)
		s.repeat, s.lastSent, st.verify = repetition{final: r.plan.upTo}, nil, true
	}
}

// mustLoad reports whether the store has to be visited for the checkpoint that it keeps. A head that is sure
// has that checkpoint, so the store can stay asleep. The tracker's mu is held.
func (j *viewJob) mustLoad(st *tracked) bool {
	h, s := &st.head, &st.state
	if j.Remote == nil || h.Dropped || s.loaded >= h.Incarnation || h.Position == 0 && !st.verify {
		return false
	}
	if st.verify || j.rewound || j.doubted || s.Progress != (Progress{}) || st.news && h.Backlog != nil {
		return true
	}
	s.loaded = h.Incarnation
	if b := h.Backlog; b != nil && b.View {
		s.Progress = keptProgress(h.Incarnation, h.Position-b.Lag, b.Erasures, h.Erasures)
		s.repeat.final = s.Erased.Number
		if b.Lag == 0 {
			s.History = h.History.Events()
		}
	}
	return false
}

// keptProgress returns the progress that a store's entry stands for. An entry that does not follow erasures was
// restored from a backup, and does not show which of this store's events the destination has.
func keptProgress(incarnation, position uint64, state string, erasures uint64) (p Progress) {
	if state == api.FollowerDone {
		p.Erased = ErasureMark{incarnation, erasures}
	}
	if state == api.FollowerDone || state == api.FollowerOwing {
		p.Checkpoint = Checkpoint{incarnation, position}
	}
	return p
}

// load asks the store for the checkpoint that it keeps, unless that is loaded.
func (j *viewJob) load(ctx context.Context, v *visit) error {
	s := &v.st.state
	if j.Remote == nil || v.head.Dropped || s.loaded >= v.head.Incarnation {
		return nil
	}
	if s.Progress != (Progress{}) {
		if err := j.drop(ctx, v); err != nil {
			return err
		}
	}
	var p Progress
	err := v.ask(ctx, func(ctx context.Context) (err error) {
		if v.news && v.head.Backlog != nil { // the user may have got its role back, and the store have missed a repair
			if _, err := j.follower.saveMark(ctx); err != nil {
				return err
			}
		}
		if b := v.head.Backlog; !v.verify && b != nil {
			p = keptProgress(v.head.Incarnation, v.head.Position-b.Lag, b.Erasures, v.head.Erasures)
		} else if entry, err := v.store.Subscription(j.Name).Info(ctx); err == nil && entry.Config.View {
			p = keptProgress(v.head.Incarnation, entry.Cursor, entry.Erasures, 0)
		} else if err != nil && !errors.Is(err, api.ErrSubscriptionNotFound) && !errors.Is(err, api.ErrStoreNotFound) {
			return err
		}
		if (j.rewound || j.doubted) && p.Position > 0 {
			p.Erased = ErasureMark{}
			p.Position, err = j.Remote.Locate(ctx, v.head.Store, p.Checkpoint, j.rewound)
		}
		return err
	})
	v.change(func() {
		if err == nil {
			*s = viewed{Progress: p, loaded: v.head.Incarnation, repeat: repetition{final: p.Erased.Number}}
		} else {
			v.st.verify = v.st.verify || v.verify
		}
	})
	return err
}

// isRepaired reports whether all erasures are repeated, and no store keeps a checkpoint beyond what the destination
// has. The next start can then trust the checkpoints, even that of a store that is stuck.
func (j *viewJob) isRepaired() bool {
	j.t.mu.Lock()
	defer j.t.mu.Unlock()
	for _, st := range j.t.stores {
		h, s := &st.head, &st.state
		if h.Dropped || h.Position == 0 && !h.Unsure {
			continue
		}
		if s.loaded < h.Incarnation || h.Backlog != nil && h.Position-h.Backlog.Lag > s.Position ||
			j.Erase != nil && max(s.Erased.In(h.Incarnation).Number, s.followed) < h.Erasures {
			return false
		}
	}
	return !j.unpurged
}

// purgeAgain repeats the erasures of all stores, after the destination was restored from a backup.
func (j *viewJob) purgeAgain(ctx context.Context) error {
	r := api.StoreErasuresRequest{Stores: j.Stores.pattern, Limit: api.MaxErasures}
	for end := j.Purge == nil; !end; {
		page, err := j.Stores.client.StoreErasures(ctx, r)
		for i := 0; err == nil && i < len(page.Erasures); i++ {
			err = j.Purge(ctx, page.Erasures[i])
			if errors.Is(err, ErrKept) {
				err = j.noteUnpurged(ctx, page.Erasures[i].Store)
			}
		}
		if err != nil {
			return err
		}
		r.After, end = page.Next, page.End
	}
	return nil
}

// noteUnpurged keeps a repair from ending if the view has acknowledged an erasure that it cannot repeat.
func (j *viewJob) noteUnpurged(ctx context.Context, store string) error {
	if !j.rewound {
		return nil
	}
	proof, err := j.Stores.client.StoreErased(ctx, store, api.StoreErasedRequest{ListOnly: true})
	if err == nil && slices.Contains(proof.Followers, j.Name) {
		j.t.change(func() { j.unpurged = true })
	}
	return err
}
