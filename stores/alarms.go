package stores

import (
	"container/heap"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/watch"
	"github.com/quorate/quorate/raftnode"
)

// alarms wake the stores for which there is work that no request asks for. A store without such work
// has nothing here.
type alarms struct {
	chores atomic.Int64 // replicas that were opened for no request, and have got no event since
	rung   watch.Signal // a queue has grown

	mu        sync.Mutex                 // guards what follows; taken after the manager's
	due       map[string]*alarm          // by store
	times     alarmHeap                  // the same
	absent    map[string]map[string]bool // by server id: stores that fell asleep without it
	owed      map[string]map[string]bool // the same once it is back, until they wake
	listeners map[string][]string        // by store: subjects for which events wait
	urgent    []string                   // stores to wake, since something is due
	backlog   []string                   // stores to wake when there is time
}

const (
	// maxChores bounds alarms.chores, and twice as many do when something is due. Beyond it one store
	// is woken in chorePause, so that stores which cannot sleep do not stop all others.
	maxChores   = 512
	chorePause  = time.Second
	wakeAhead   = 2 * sweepEvery // before something is due
	maxListened = 2000           // stores for which listeners are looked for at a time
	maxOwed     = 100            // that Owed names for a node
)

type alarm struct {
	store string
	at    int64 // Unix microseconds
	index int
}

type alarmHeap []*alarm

func (h alarmHeap) Len() int           { return len(h) }
func (h alarmHeap) Less(i, j int) bool { return h[i].at < h[j].at }
func (h alarmHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i, j
}

func (h *alarmHeap) Push(a any) {
	a.(*alarm).index = len(*h)
	*h = append(*h, a.(*alarm))
}

func (h *alarmHeap) Pop() any {
	a := (*h)[len(*h)-1]
	*h = slices.Delete(*h, len(*h)-1, len(*h))
	return a
}

func newAlarms() *alarms {
	return &alarms{due: map[string]*alarm{}, absent: map[string]map[string]bool{}, owed: map[string]map[string]bool{}, listeners: map[string][]string{}}
}

// set sets the alarms of a replica by its note. One without a note is woken.
func (a *alarms) set(store string, n *note) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.clearLocked(store)
	if n == nil {
		a.backlog = append(a.backlog, store)
		a.rung.Notify()
		return
	}
	if at := sooner(n.Due, n.Scrub); at != 0 {
		a.due[store] = &alarm{store: store, at: at}
		heap.Push(&a.times, a.due[store])
	}
	for _, id := range n.Absent {
		if a.absent[id] == nil {
			a.absent[id] = make(map[string]bool)
		}
		a.absent[id][store] = true
	}
	if len(n.Pushes) > 0 {
		a.listeners[store] = n.Pushes
	}
}

func (a *alarms) clear(store string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.clearLocked(store)
}

func (a *alarms) clearLocked(store string) {
	if set := a.due[store]; set != nil {
		heap.Remove(&a.times, set.index)
		delete(a.due, store)
	}
	for _, by := range []map[string]map[string]bool{a.absent, a.owed} {
		for id, stores := range by {
			if delete(stores, store); len(stores) == 0 {
				delete(by, id)
			}
		}
	}
	delete(a.listeners, store)
}

// watchAlarms ends when the manager closes.
func (m *Manager) watchAlarms() {
	for might := true; watch.Pause(m.ctx, m.sweepEvery()) == nil; {
		may := m.maySleep()
		if might && !may {
			m.wakeAll()
		}
		might = may
		m.ringAlarms()
	}
}

// wakeAll queues all stores that sleep.
//
// Compat 0.2.0: a node that has gone back to it wakes no store of which it has no replica.
func (m *Manager) wakeAll() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name := range m.known {
		if _, sleeps := m.sleepsLocked(name); sleeps {
			m.alarms.set(name, nil)
		}
	}
}

// ringAlarms queues the stores whose time has come, whose member is back, or that have a listener.
func (m *Manager) ringAlarms() {
	a, now := m.alarms, m.cfg.Stamp().Add(wakeAhead).UnixMicro()
	a.mu.Lock()
	heard := make(map[string][]string)
	for store, subjects := range a.listeners { // from another place each time
		if heard[store] = subjects; len(heard) == maxListened {
			break
		}
	}
	a.mu.Unlock()
	maps.DeleteFunc(heard, func(store string, subjects []string) bool { return !m.listens(store, subjects) })

	a.mu.Lock()
	defer a.mu.Unlock()
	ring := func(store string) {
		a.urgent = append(a.urgent, store)
		a.clearLocked(store)
	}
	for store := range heard {
		ring(store)
	}
	for len(a.times) > 0 && a.times[0].at <= now {
		ring(a.times[0].store)
	}
	for id, stores := range a.absent {
		if m.canCatchUp(id) {
			a.backlog = slices.AppendSeq(a.backlog, maps.Keys(stores))
			maps.Copy(stores, a.owed[id])
			a.owed[id] = stores
			delete(a.absent, id)
		}
	}
	if len(a.urgent)+len(a.backlog) > 0 {
		a.rung.Notify()
	}
}

// Owed names, by node, some of the stores that fell asleep while it was down and have yet to wake.
func (m *Manager) Owed() map[string][]string {
	m.alarms.mu.Lock()
	defer m.alarms.mu.Unlock()
	owed := make(map[string][]string)
	for id, stores := range m.alarms.owed {
		node := raftnode.ServerName(id)
		for store := range stores {
			if owed[node] = append(owed[node], store); len(owed[node]) == maxOwed {
				break
			}
		}
	}
	return owed
}

func (m *Manager) listens(store string, subjects []string) bool {
	return m.cfg.Push != nil && slices.ContainsFunc(subjects, func(subject string) bool { return m.cfg.Push.Wanted(store, subject) })
}

// isDue reports whether a store is needed within the time.
func (m *Manager) isDue(store string, sum *summary, within time.Duration) bool {
	at := sooner(sum.Due, sum.Scrub)
	return at != 0 && at <= m.cfg.Stamp().Add(wakeAhead+within).UnixMicro() || m.listens(store, sum.Pushes)
}

// next returns a store to wake while so many chores are under way, or nothing.
func (a *alarms) next(chores int) (store string, more bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case len(a.urgent) > 0 && chores < 2*maxChores:
		store, a.urgent = a.urgent[0], a.urgent[1:]
	case len(a.backlog) > 0 && chores < maxChores:
		store, a.backlog = a.backlog[0], a.backlog[1:]
	case len(a.urgent)+len(a.backlog) == 0:
		a.urgent, a.backlog = nil, nil
		return "", false
	}
	return store, true
}

// queued reports whether stores wait until chores are done.
func (a *alarms) queued() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.urgent)+len(a.backlog) > 0 && a.chores.Load() >= maxChores/2
}

// chores returns how many are under way. Where no store may sleep, all have to open.
func (m *Manager) chores() int {
	if !m.maySleep() {
		return m.errands.count()
	}
	return int(m.alarms.chores.Load()) + m.errands.count()
}

func (a *alarms) endChore(s *Store) {
	if s.usage.chore.Swap(false) {
		a.chores.Add(-1)
	}
}

// runChores wakes the stores in the queues, one after the other, until the manager closes.
func (m *Manager) runChores() {
	for last := time.Now(); m.ctx.Err() == nil; {
		chores := m.chores()
		if time.Since(last) >= chorePause {
			chores = 0
		}
		rung := m.alarms.rung.Next()
		switch store, more := m.alarms.next(chores); {
		case store != "":
			if m.doChore(store) {
				last = time.Now()
			}
		case more:
			watch.Pause(m.ctx, chorePause/10)
		default:
			select {
			case <-rung:
			case <-m.ctx.Done():
			}
		}
	}
}

// hasChore reports whether a replica has to wake though its note counts.
func (m *Manager) hasChore(n *note) bool {
	_, failed := m.failure(n.spec)
	return failed || !m.maySleep() || !n.files.areIn(m.dir(n.spec)) ||
		m.isDue(n.spec.Name, n.summary, 0) || slices.ContainsFunc(n.Absent, m.canCatchUp)
}

// doChore wakes a store, unless another node has seen to it since it was queued.
func (m *Manager) doChore(name string) (woke bool) {
	if n := m.noteOf(name); n != nil && !m.hasChore(n) {
		m.alarms.set(name, n)
		return false
	}
	return m.wakeForChore(m.ctx, name)
}

// wakeForChore wakes a store for no request, and counts it among the chores.
func (m *Manager) wakeForChore(ctx context.Context, name string) (woke bool) {
	woke, err := m.Wake(ctx, name)
	if err != nil {
		m.Rouse(name) // a replica that has yet to come
		return true
	}
	if s, ok := m.Get(name); ok && woke && !s.usage.chore.Swap(true) {
		if m.alarms.chores.Add(1); s.IsClosing() {
			m.alarms.endChore(s)
		}
	}
	return woke
}
