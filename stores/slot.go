package stores

import (
	"context"
	"iter"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores/replica"
)

// slot is all that this node knows of one store's replica. The table's mu guards it. There is one for
// every store of the cluster, so it is kept small.
type slot struct {
	spec replica.Spec // the store's newest record

	open     *Store   // set while it is read-only, awake or joining, and until a damaged one is closed
	failure  *Failure // the last failure since the replica was open
	arrival  *arrival // set while the replica is expected or joining
	alarm    int64    // when something is due in the sleeping store, in Unix microseconds, or 0
	verified int64    // when the replica's last check since the node started began, in Unix microseconds
	sum      Sum      // the replica's contribution to the tally

	changed chan struct{}      // closed at the next change of phase or end of a step; nil if no caller is waiting
	cancel  context.CancelFunc // cancels the running step; may be nil

	due           int64 // see queue
	queued        int32 // 1-based index in the heap of its class; 0 if it is not queued
	reads, writes int32 // requests that are waiting for the replica
	wakes         uint32

	wants   demand
	phase   phase
	step    step // the step that is queued or running
	class   class
	busy    bool  // the step is under way
	repeats uint8 // how often the step has run without success
	here    bool  // see facts
}

func (sl *slot) facts() facts {
	f := facts{phase: sl.phase, wants: sl.wants, here: sl.here, open: sl.open != nil}
	f.lasts = sl.phase == failed && sl.failure.Lasts() || sl.phase == damaged && sl.failure.irreparable
	if sl.reads > 0 {
		f.wants |= readForClient
	}
	if sl.writes > 0 {
		f.wants |= wakeForClient
	}
	if sl.alarm != 0 {
		f.wants |= wakeForAlarm
	}
	return f
}

func (sl *slot) isConfig() bool { return sl.spec.Name == api.ConfigStore }

// sleeps reports whether the store exists and sleeps. sl may be nil.
func (sl *slot) sleeps() bool { return sl != nil && sl.phase.sleeps() && !sl.wants.has(dropped) }

// unsettled reports whether an open replica still has to leave, confirm its membership or catch up, or is
// dropped.
func (sl *slot) unsettled() bool {
	return !sl.here || sl.wants.has(unconfirmed|stale|dropped) || sl.busy && sl.class == moves
}

// A step that has to be repeated first pauses, for twice as long each time.
const (
	repeatAfter  = 50 * time.Millisecond
	repeatAtMost = 3 * time.Second
)

// pause is how long the slot's step has to wait.
func (sl *slot) pause() time.Duration {
	switch {
	case sl.step == retry:
		return sl.failure.wait
	case sl.repeats == 0:
		return 0
	}
	return min(repeatAfter<<(sl.repeats-1), repeatAtMost)
}

func (sl *slot) notify() {
	if sl.changed != nil {
		close(sl.changed)
		sl.changed = nil
	}
}

func (sl *slot) cancelStep() {
	if sl.cancel != nil {
		sl.cancel()
	}
}

// interrupt cancels the slot's step and the waits at its open replica, because the replica has to close.
func (sl *slot) interrupt(why replica.CloseReason) {
	sl.cancelStep()
	if sl.open != nil {
		sl.open.BeginClose(why)
	}
}

// table has the slots of a node, and the queue in which they wait. Code that changes a slot's facts must call
// planLocked. Methods whose names end in Locked need mu.
type table struct {
	ctx     context.Context // ends when the manager closes
	started time.Time
	kick    chan struct{} // a step may be able to start
	many    atomic.Bool   // byID has more than fewStores; set with mu held

	mu    sync.Mutex // guards what follows, and the slots
	slots map[string]*slot
	queue queue

	// Indexes of slots. A dropped slot is in neither slots nor byID.
	byID    map[uint64]*slot       // by replica.Spec.ID, without config
	byPhase [phases]map[*slot]bool // nil for absent and closed, which may have 100,000 slots
	count   [phases]int            // count[absent] is meaningless
	listed  []*Store               // the awake replicas in name order; nil after a change, until List sorts them

	recorded watch.Signal // signalled when slots are added
	waking   wakeConditions
	tally    tally
	claimed  uint64         // the sum of arrival.claimed
	stale    map[*slot]bool // the slots with the demand stale
	caughtUp watch.Signal
	lastDue  time.Duration // keeps slots that become due together in their order
}

func newTable(ctx context.Context, files int) *table {
	t := &table{
		ctx: ctx, started: time.Now(), kick: make(chan struct{}, 1), slots: map[string]*slot{},
		byID: map[uint64]*slot{}, stale: map[*slot]bool{}, queue: queue{bounds: bounds(files)},
		waking: newWakeConditions(), tally: newTally(),
	}
	for p := range phases {
		if p != absent && p != closed {
			t.byPhase[p] = map[*slot]bool{}
		}
	}
	return t
}

func (t *table) closed() bool { return t.ctx.Err() != nil }

// addLocked returns a slot for a new store.
func (t *table) addLocked(spec replica.Spec) *slot {
	sl := &slot{spec: spec}
	t.slots[spec.Name] = sl
	if !sl.isConfig() {
		t.byID[spec.ID] = sl
	}
	return sl
}

// dropLocked removes the slot from the indexes, and schedules the removal of its replica.
func (t *table) dropLocked(sl *slot) {
	delete(t.slots, sl.spec.Name)
	delete(t.byID, sl.spec.ID)
	sl.interrupt(replica.Dropped)
	t.wantLocked(sl, dropped)
	sl.notify()
}

// groupLocked returns the slot of the group, or nil.
func (t *table) groupLocked(id wal.GroupID) *slot {
	if sl := t.byID[id.Store]; sl != nil && sl.spec.Group() == id {
		return sl
	}
	return nil
}

// enterLocked changes the phase, and clears the state that belongs to the previous phase.
func (t *table) enterLocked(sl *slot, p phase) {
	old := sl.phase
	t.count[old]--
	t.count[p]++
	delete(t.byPhase[old], sl)
	sl.phase = p
	if t.byPhase[p] != nil {
		t.byPhase[p][sl] = true
	}
	if old == awake || p == awake {
		t.listed = nil
	}
	sl.wants &^= idle | admitted
	if !p.sleeps() {
		sl.wants &^= wakeDemands
		sl.wakes++
		t.waking.clear(sl)
		t.tally.remove(sl)
	}
	switch arrives := p == expected || p == joining; {
	case arrives && sl.arrival == nil:
		sl.arrival = new(arrival)
	case !arrives && sl.arrival != nil:
		t.claimed -= sl.arrival.claimed
		sl.arrival = nil
	}
	t.planLocked(sl)
	sl.notify()
}

func (t *table) wantLocked(sl *slot, d demand) {
	sl.wants |= d
	t.planLocked(sl)
}

// planLocked puts the slot into the queue for its next step, or takes it out. While a step is running it does
// nothing, since releaseLocked plans again.
func (t *table) planLocked(sl *slot) {
	if sl.busy {
		return
	}
	if sl.phase == absent && (!sl.here || sl.wants.has(dropped)) {
		t.caughtUpLocked(sl)
	}
	step, class := next(sl.facts())
	same := step == sl.step && class == sl.class
	byAlarm := sl.alarm != 0 && (class == alarms || class == backlog)
	if same && sl.queued > 0 && !byAlarm { // the slot keeps its place in the queue
		return
	}
	t.queue.remove(sl)
	if !same {
		sl.step, sl.class, sl.repeats = step, class, 0
	}
	switch {
	case step == rest:
		return
	case class == alarms:
		t.queue.put(sl, sl.alarm-wakeAhead.Microseconds())
	case byAlarm: // at the front, so that a long backlog does not delay the alarm
		t.queue.put(sl, math.MinInt64+sl.alarm)
	default:
		t.lastDue = max(t.uptimeLocked(), t.lastDue+1)
		t.queue.put(sl, int64(t.lastDue+sl.pause()))
	}
	t.look()
}

// uptimeLocked returns the current time for all classes of the queue except alarms.
func (t *table) uptimeLocked() time.Duration { return max(time.Since(t.started), t.lastDue) }

// look signals dispatch to check the queue.
func (t *table) look() {
	select {
	case t.kick <- struct{}{}:
	default:
	}
}

// claimLocked lets the caller run a step itself, bypassing the queue. It reports false while another step is
// under way. Otherwise the caller must call releaseLocked.
func (t *table) claimLocked(sl *slot, s step) bool {
	if sl.busy {
		return false
	}
	t.queue.remove(sl)
	sl.step, sl.class, sl.busy = s, none, true
	return true
}

// releaseLocked ends the slot's step. If the next step is the same one, it pauses first.
func (t *table) releaseLocked(sl *slot) {
	sl.cancelStep()
	sl.busy, sl.cancel, sl.repeats = false, nil, min(sl.repeats+1, 16)
	t.planLocked(sl)
	sl.notify()
}

// caughtUpLocked clears the stale flag from the slot's demands.
func (t *table) caughtUpLocked(sl *slot) {
	if sl.wants.has(stale) {
		sl.wants &^= stale
		delete(t.stale, sl)
		t.caughtUp.Notify()
	}
}

// awaitLocked waits until done returns true. It returns ctx's error if ctx ends first, and raftnode.ErrClosed
// if the manager closes. It calls done with mu held, and releases mu while it waits.
func (t *table) awaitLocked(ctx context.Context, sl *slot, done func() bool) error {
	for !done() {
		if sl.changed == nil {
			sl.changed = make(chan struct{})
		}
		if err := t.waitLocked(ctx, sl.changed); err != nil {
			return err
		}
	}
	return nil
}

func (t *table) waitLocked(ctx context.Context, changed <-chan struct{}) error {
	t.mu.Unlock()
	defer t.mu.Lock()
	select {
	case <-changed:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-t.ctx.Done():
		return raftnode.ErrClosed
	}
}

// inLocked iterates over the slots in these phases, which must not include absent or closed.
func (t *table) inLocked(ps ...phase) iter.Seq[*slot] {
	return func(yield func(*slot) bool) {
		for _, p := range ps {
			for sl := range t.byPhase[p] {
				if !yield(sl) {
					return
				}
			}
		}
	}
}

// openIn returns the open replicas in these phases.
func (t *table) openIn(ps ...phase) []*Store {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.openInLocked(ps...)
}

func (t *table) openInLocked(ps ...phase) []*Store {
	list := make([]*Store, 0, t.countLocked(ps...)+1)
	for sl := range t.inLocked(ps...) {
		if sl.open != nil {
			list = append(list, sl.open)
		}
	}
	return slices.Clip(list) // a caller that appends gets a list of its own
}

// countLocked counts the replicas in these phases, excluding the config store.
func (t *table) countLocked(ps ...phase) (n int) {
	for _, p := range ps {
		n += t.count[p]
	}
	if sl := t.slots[api.ConfigStore]; sl != nil && slices.Contains(ps, sl.phase) {
		n--
	}
	return n
}
