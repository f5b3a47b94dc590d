package sqlview

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/sink"
)

// storeBatchSize bounds the events of one store in a transaction, which up to 16 stores share.
const storeBatchSize = 1000

// manyStores reads the stores of a pattern into the tables. Its checkpoints are in quorate.positions.
type manyStores struct {
	*session
	positions positions
	views     atomic.Pointer[client.Views] // the Views of the current read
	worked    atomic.Int64                 // when the database was last written, in Unix nanoseconds
	mark      atomic.Uint64                // see readMark
	parkLog   *rate.Limiter
	// gaps holds the gaps that the rebuild need not close, with an error if the store cannot be read.
	gaps   map[gap]error
	unread atomic.Pointer[incomplete] // see explainGaps; nil until that has run

	// The session's mu guards these.
	stuck     stuckTable
	failure   error              // an error that is not specific to one store, and has ended the read
	stop      context.CancelFunc // ends the read
	failing   map[string]error   // stores whose last batch has failed
	verified  map[string]bool    // stores verified to match their checkpoints
	reconnect uint64             // the connection's count of reconnects for which verified is valid
	looked    string             // see dropStaleRebuild

	counts sync.Mutex // guards parked
	parked map[string]uint64
}

func newManyStores(s *session) *manyStores {
	if !s.File.follows(api.DroppedType) {
		s.warnOnce(`the file has no "-- on $dropped", so a store's rows stay when it is deleted, and outlive quorate store erase`)
	}
	return &manyStores{
		session: s, positions: positions{s.db, s.record.ID}, stuck: stuckTable{db: s.db, view: s.record.ID},
		parkLog: rate.NewLimiter(rate.Every(time.Second), mostWarnings),
		gaps:    map[gap]error{}, verified: map[string]bool{},
	}
}

func (m *manyStores) follow(ctx context.Context) error {
	err := m.read(ctx, (*client.Views).Run)
	if errors.As(err, new(otherCluster)) && m.mayBeInSuccessor(ctx) {
		return m.stopInSuccessor(ctx, err)
	}
	return err
}

// read runs a new client.Views. The callbacks use ctx rather than the context passed to them, because
// canceling that context would close the database connection.
func (m *manyStores) read(ctx context.Context, run func(*client.Views, context.Context) error) error {
	v := &client.Views{
		Stores: m.Client.Across(m.Store), Query: m.File.query(), BatchSize: storeBatchSize,
		KeepsErased: !m.File.follows(api.ErasedType) || m.hidden != "",
		Load:        func(context.Context) (map[string]client.Progress, error) { return m.load(ctx) },
		Apply:       func(_ context.Context, b client.StoreBatch) error { return m.applyOne(ctx, b) },
		ApplyAll:    func(_ context.Context, all []client.StoreBatch) error { return m.applyAll(ctx, all) },
		Erase: func(_ context.Context, store string, erased []api.Erasure, to client.ErasureMark) error {
			return m.erase(ctx, store, erased, to)
		},
		OnStuck: func(store string, err error) { m.Monitor.OnStuck(store, withAdvice(err)) },
	}
	if m.File.follows(api.DroppedType) {
		v.Drop = func(_ context.Context, store string) error { return m.drop(ctx, store) }
		v.Forget = func(_ context.Context, store string) error { return m.forget(ctx, store) }
	}
	if m.Report && !m.rebuilds {
		v.Name, v.Parked, v.Destination, v.Mark = m.Name, m.parkedOf, m.destination, m.mark.Load
	}
	m.views.Store(v)
	m.worked.Store(time.Now().UnixNano())
	m.Monitor.WorksAcross(m)
	err := read(ctx, func(reading context.Context) error {
		reading, stop := context.WithCancel(reading)
		defer stop()
		m.mu.Lock()
		m.stop, m.failure = stop, nil
		m.mu.Unlock()
		return run(v, reading)
	}, m.beat)
	if m.failure != nil {
		return m.failure
	}
	return err
}

// Status returns the status of the Views. A catch-up fetches the stores' heads only once, so the age of the
// heads is ignored.
func (m *manyStores) Status() client.AcrossStatus {
	s := m.views.Load().Status()
	if m.rebuilds && !s.Heard.IsZero() && s.Err == nil {
		s.Heard = time.Now()
	}
	if errors.As(s.Err, new(*client.StuckError)) {
		s.Err = nil
	}
	if m.unread.Load() != nil {
		s.Stuck = len(m.Stuck())
	} else if m.rebuilds {
		s.CaughtUp = false
	}
	return s
}

// Stuck lists the stores that are stuck, in name order.
func (m *manyStores) Stuck() []client.StuckStore {
	list := m.stuckInRead()
	if unread := m.unread.Load(); unread != nil {
		list = append(list, *unread...)
		slices.SortStableFunc(list, byStore)
	}
	return slices.CompactFunc(list, func(a, b client.StuckStore) bool { return a.Store == b.Store })
}

func byStore(a, b client.StuckStore) int { return cmp.Compare(a.Store, b.Store) }

// stuckInRead returns the stores that are stuck in the current read. Unlike Stuck, it omits the stores that
// only the view in use knows.
func (m *manyStores) stuckInRead() []client.StuckStore {
	list := m.views.Load().Stuck()
	for i := range list {
		list[i].Err = withAdvice(list[i].Err)
	}
	return list
}

// outdatedStore is the error, with advice, for a store that lacks events that the tables have.
type outdatedStore string

func (o outdatedStore) Error() string        { return string(o) }
func (o outdatedStore) Is(target error) bool { return target == client.ErrStoreRecreated }

const (
	errRecreated    outdatedStore = `the store was recreated, recovered, or restored from an older backup, and the tables have events that it lacks; use quorate view rebuild, and add "-- on $dropped" to the file to have the view handle this itself`
	errOtherCluster outdatedStore = `the store has other events than the view has read, so this may be another cluster; if it is the right one, use quorate view rebuild`
)

func withAdvice(err error) error {
	if errors.Is(err, client.ErrStoreRecreated) && !errors.As(err, new(outdatedStore)) {
		return errRecreated
	}
	return sink.WithRole(err)
}

// beat renews the lease and records the stuck stores. If the cluster does not answer, it fails, so that
// another process can try. It waits for a running batch to finish, since a refused batch does not renew the
// lease.
func (m *manyStores) beat(ctx context.Context) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.failure != nil {
		return m.failure
	}
	if min(time.Since(m.Status().Heard), time.Since(time.Unix(0, m.worked.Load()))) > sink.SilentAfter {
		return sink.Temporary(fmt.Errorf("the cluster has not answered for %v", sink.SilentAfter))
	}
	unparked, err := m.unparkErased(ctx)
	if err != nil {
		return err
	}
	for _, store := range unparked {
		m.count(func() { delete(m.parked, store) })
	}
	return m.db.transact(ctx,
		func() error { return m.lease().renew(ctx, m.record) },
		func() error { return m.dropStaleRebuild(ctx) },
		func() error {
			if !m.stuck.due() {
				return nil
			}
			return m.noteStuck(ctx)
		},
	)
}

func (m *manyStores) load(ctx context.Context) (kept map[string]client.Progress, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var parked map[string]uint64
	var mark uint64
	err = m.db.transact(ctx,
		func() error { return m.holdRecord(ctx) },
		func() error { return m.readMark(ctx, m.record, &mark) },
		func() error { return m.stuck.reset(ctx) },
		func() (err error) { kept, err = m.positions.load(ctx); return err },
		func() (err error) { parked, err = m.positions.parked(ctx); return err },
	)
	if err == nil {
		err = m.enterCluster(ctx, len(kept) == 0)
	}
	if err != nil {
		return nil, m.fail(err)
	}
	m.failing = map[string]error{}
	m.mark.Store(mark)
	m.count(func() { m.parked = parked })
	return kept, nil
}

// holdRecord keeps a rebuild from deleting the record during the transaction. Waiting for the forTables lock
// instead could deadlock after the lease was renewed, and would let the lease expire.
func (m *manyStores) holdRecord(ctx context.Context) error {
	if err := m.db.exec(ctx, `select from quorate.views where id = $1 for key share`, m.record.ID); err != nil {
		return err
	}
	return m.lease().renew(ctx, m.record)
}

func (m *manyStores) noteStuck(ctx context.Context) error {
	stuck := m.Stuck()
	if len(stuck) == 0 && len(m.stuck.reasons) == 0 {
		return nil
	}
	if err := m.holdRecord(ctx); err != nil {
		return err
	}
	for _, s := range stuck {
		if m.upgraded && keepsEarlier(s.Err) && m.stuck.reasons[s.Store] != s.Err.Error() {
			if err := m.db.exec(ctx, `update quorate.positions set outdated = array[incarnation, position] where view = $1 and store = $2`,
				m.record.ID, s.Store); err != nil {
				return err
			}
		}
	}
	return m.stuck.update(ctx, stuck)
}

// work runs the database work of a callback of the Views. An error that is not specific to one store ends the read.
func (m *manyStores) work(ctx context.Context, do func() error) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.failure != nil {
		return m.failure
	}
	if err := m.checkCluster(ctx); err != nil { // the client may have reconnected to a different cluster
		return m.fail(err)
	}
	err := do()
	m.worked.Store(time.Now().UnixNano())
	if err != nil && (m.db.IsClosed() || !ofOneStore(err)) {
		return m.fail(err)
	}
	return err
}

// ofOneStore reports whether other stores can continue after the error. A statement timeout and a RAISE may
// be caused by a single event, whatever their SQLSTATE.
func ofOneStore(err error) bool {
	switch {
	case errors.Is(err, client.ErrCheckpointMoved), errors.Is(err, client.ErrStoreRecreated),
		errors.As(err, new(hiddenRows)):
		return true
	case refusalIn(err) == nil, sink.IsTemporary(err):
		return false
	}
	return !passes(err) || errors.As(err, new(refused)) && (raised(err) || hasCode(err, "57014"))
}

// fail ends the read, and returns its first error.
func (m *manyStores) fail(err error) error {
	if m.failure == nil {
		m.failure = err
		m.stop()
	}
	return m.failure
}

func (m *manyStores) commit(ctx context.Context, write func() error, batches ...client.StoreBatch) error {
	if m.failure != nil {
		return m.failure
	}
	return m.db.transact(ctx, func() error {
		err := m.move(ctx, m.record)
		if err == nil && len(batches) > 0 {
			err = m.positions.move(ctx, batches, m.upgraded)
		}
		if err != nil && !errors.Is(err, client.ErrCheckpointMoved) && !hasCode(err, "22P05") {
			// 22P05 is excluded because only an event's id can cause it, so it concerns a single store.
			return m.fail(inWordsIfBare(err))
		}
		return err
	}, write)
}

var errTryAlone = errors.New("the store needs a transaction of its own")

func (m *manyStores) applyAll(ctx context.Context, batches []client.StoreBatch) error {
	events := countEvents(batches)
	if events > m.File.mostAtOnce() {
		return errTryAlone
	}
	var alone bool
	err := m.work(ctx, func() error {
		if err := m.verify(ctx, batches...); err != nil {
			return err
		}
		for _, b := range batches {
			alone = m.failing[b.Store] != nil
			if alone { // another failure of this store would roll back the other stores' work
				return nil
			}
		}
		err := m.commit(ctx, func() error { return m.write(ctx, batches...) }, batches...)
		alone = m.splits(err, events)
		if alone {
			return nil
		}
		if err == nil {
			m.Monitor.Count(events, 0)
		}
		return err
	})
	if alone {
		return errTryAlone
	}
	return err
}

func (m *manyStores) applyOne(ctx context.Context, b client.StoreBatch) error {
	reached := b.From
	err := m.work(ctx, func() (err error) {
		size := len(b.Events)
		if m.failing[b.Store] != nil {
			size = 1
		}
		if err := m.verify(ctx, b); err != nil || m.failing[b.Store] == errOtherCluster {
			return cmp.Or[error](err, errOtherCluster)
		}
		if reached, err = m.apply(ctx, m, b, size); err == nil {
			delete(m.failing, b.Store)
		} else {
			m.failing[b.Store] = errTryAlone
		}
		return err
	})
	if refusalIn(err) == nil {
		return err
	}
	// Keep only the error's text, since there may be one for every store.
	return &client.PartlyApplied{To: reached, Err: errors.New(inWordsIfBare(err).Error())}
}

// verify marks the stores that have a different event at the position of the view's last event. It checks
// each store once, and again after a reconnect, which may have led to a different cluster.
func (m *manyStores) verify(ctx context.Context, batches ...client.StoreBatch) error {
	if n := m.Client.Conn().Stats().Reconnects; n != m.reconnect {
		m.reconnect, m.verified = n, map[string]bool{}
	}
	var stores []string
	for _, b := range batches {
		if b.From.Position == 0 {
			m.verified[b.Store] = true
		} else if !m.verified[b.Store] {
			stores = append(stores, b.Store)
		}
	}
	if len(stores) == 0 {
		return nil
	}
	var last []lastEvent
	if err := m.db.transact(ctx, func() (err error) {
		last, err = m.positions.lastEvents(ctx, stores)
		return err
	}); err != nil {
		return m.fail(err)
	}
	// The stores have just been read. A store that has lost its leader since must not delay the others.
	asking, cancel := context.WithTimeout(ctx, beatEvery)
	defer cancel()
	found := make([]error, len(stores))
	var reads sync.WaitGroup
	for i, store := range stores {
		reads.Go(func() { found[i] = last[i].checkStore(asking, m.Client.Store(store)) })
	}
	reads.Wait()
	for i, store := range stores {
		m.verified[store] = found[i] == nil
		if errors.Is(found[i], client.ErrStoreRecreated) {
			m.failing[store] = errOtherCluster
		} else if found[i] == nil && m.failing[store] == errOtherCluster {
			delete(m.failing, store)
		}
	}
	return nil
}

func (m *manyStores) parks(store string, e api.Event, why error) {
	m.count(func() { m.parked[store]++ })
	if m.parkLog.Allow() {
		m.Monitor.Log.Warn(parkedWarning, "position",
			e.Position, "of", store, "type", e.Type, "stream", e.Stream, "reason", why)
	} else {
		m.warnOnce("many events are parked; the log names one a second, and quorate.parked has all")
	}
}

func (m *manyStores) parkedOf(store string) (n uint64) {
	m.count(func() { n = m.parked[store] })
	return n
}

func (m *manyStores) count(do func()) {
	m.counts.Lock()
	defer m.counts.Unlock()
	do()
}
