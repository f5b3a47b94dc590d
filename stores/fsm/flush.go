package fsm

import (
	"cmp"
	"encoding/binary"
	"errors"
	"slices"

	bolt "go.etcd.io/bbolt"

	"github.com/quorate/quorate/stores/fsm/runs"
)

const (
	// maxPending is the size in bytes above which a memtable is flushed automatically.
	maxPending = 4 << 20
	// maxMemtable is how many bytes the memtables may hold together; above it applying waits for
	// the flush.
	maxMemtable = 64 << 20
)

// Flush writes the applied state to the file, and makes it durable before returning. Reads and applies
// continue meanwhile. If FSMs share flush slots, Flush waits for a slot.
//
// The process may crash at any point. Before the commit, the file holds the previous state, and raft
// replays the entries. After the commit, it holds the state as of when the memtable was frozen, with its
// applied index. Runs, merges in progress and the manifest are part of the same transaction.
func (f *FSM) Flush() error {
	err := f.flushInTurn()
	if err != nil {
		f.fail(err)
	}
	return err
}

// flushInTurn serializes the FSM's flushes, so that an FSM holds at most one slot, and a flush with nothing
// left to do takes none. While holding a slot it never waits for anything that may itself wait for a slot:
// holders of file, flushing or applying never start a flush.
func (f *FSM) flushInTurn() error {
	f.turn.Lock() // data that another flush is writing must be on disk before this one returns
	defer f.turn.Unlock()
	if clean, err := f.clean(); clean {
		return err
	}
	giveBack := f.slot()
	defer giveBack()
	release, err := f.acquireRoomy()
	if errors.Is(err, ErrClosed) { // Close has already flushed
		return nil
	}
	if err != nil {
		return err
	}
	defer release()
	return f.flush(giveBack)
}

// clean reports whether there is nothing to flush or the FSM has failed; in the second case it also returns
// the failure. turn is held.
func (f *FSM) clean() (bool, error) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.failed != nil || !f.dirty && f.frozen == nil, f.failed
}

// flush is Flush for callers that hold turn and file. giveBack releases the slot.
func (f *FSM) flush(giveBack func()) error {
	f.flushing.Lock()
	defer f.flushing.Unlock()
	frozen, st, err := f.freeze(giveBack)
	if err == nil && frozen != nil {
		err = f.flushFrozen(frozen, st, giveBack)
	}
	if err != nil {
		f.end(err) // before the next flush can start, which would drop what this one failed to write
	}
	return err
}

// flushFrozen writes the frozen memtable. flushing is held.
func (f *FSM) flushFrozen(frozen *memtable, st state, giveBack func()) error {
	if err := f.hook("frozen"); err != nil {
		return err
	}
	if err := guard(func() error { return f.commit(frozen, st) }); err != nil {
		return err // frozen stays: it is not on disk, and may be read
	}
	f.awaitBatch(giveBack)
	f.mu.Lock()
	f.frozen = nil
	f.account(f.pending.Load(), 0)
	f.room.Broadcast()
	f.mu.Unlock()
	// the next batch must not read the state from before the flush, and the transaction must not pin freed
	// pages
	f.dropReader()
	f.applier = applier{} // an idle FSM keeps no memory for the next batch
	f.applying.Unlock()
	f.cfg.OnApplied()
	return f.hook("dropped")
}

// freeze makes the active memtable the frozen one. It returns nil when everything is on disk.
func (f *FSM) freeze(giveBack func()) (*memtable, state, error) {
	f.awaitBatch(giveBack)
	defer f.applying.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failed != nil || !f.dirty {
		return nil, f.state, f.failed
	}
	if f.frozen != nil { // only a failed flush leaves a frozen memtable, and that stops the FSM
		return nil, f.state, errors.New("a flush begins before an earlier one is on disk")
	}
	f.frozen, f.active, f.dirty = f.active, nil, false
	if f.frozen == nil { // the applied entries contained no events
		f.frozen = newMemtable(f.state)
	}
	f.account(0, f.frozen.unsynced)
	return f.frozen, f.state, nil
}

func (f *FSM) commit(m *memtable, st state) (err error) {
	old, err := begin(f.db, false) // merges read their input from this transaction
	if err != nil {
		return err
	}
	defer old.Rollback()
	d, err := openDisk(old)
	if err != nil {
		return err
	}
	if err := cmp.Or(checkLength(f.cfg.Path, old), d.st.checkEnd(m.base)); err != nil {
		return err
	}
	tx, err := begin(f.db, true)
	if err != nil {
		return err
	}
	defer tx.Rollback() // does nothing after the commit
	if err := d.runs.Compact(tx, len(m.events), f.bounds, f.hook); err != nil {
		return err
	}
	if err := m.write(tx, &d.runs.Manifest); err != nil {
		return err
	}
	if err := f.hook("written"); err != nil {
		return err
	}
	if err := writeManifest(tx, &d.runs.Manifest); err != nil {
		return err
	}
	if err := st.write(tx); err != nil {
		return err
	}
	if err := tx.Commit(); err != nil {
		return err
	}
	return f.hook("committed")
}

// write puts the memtable into the transaction: events and names at the ends of their buckets, and one run
// per tree.
func (m *memtable) write(tx *bolt.Tx, manifest *runs.Manifest) error {
	if err := m.writeEvents(tx); err != nil {
		return err
	}
	names := tx.Bucket(bucketNames)
	names.FillPercent = 1
	var key [8]byte
	for i, name := range m.names {
		binary.BigEndian.PutUint64(key[:], m.base.streams+1+uint64(i))
		if err := names.Put(key[:], seal(key[:], append(make([]byte, 0, len(name)+4), name...))); err != nil {
			return err
		}
	}
	for tree, entries := range [runs.Trees]func(add func(key, value []byte) error) (int, error){
		m.writeIDs, m.writeHeads, m.writeList, m.writeTags, m.writeTypes,
	} {
		if err := manifest.Add(tx, uint8(tree), m.base.position+uint64(len(m.events)), entries); err != nil {
			return err
		}
	}
	if err := m.writeTimes(tx); err != nil {
		return err
	}
	return m.writeKeys(tx)
}

func (m *memtable) writeEvents(tx *bolt.Tx) (err error) {
	events, p := tx.Bucket(bucketEvents), packer{tx: tx}
	var key [8]byte
	packed := 0
	for i, rec := range m.events {
		position := m.base.position + 1 + uint64(i)
		if i >= m.unpacked && isLarge(rec) {
			if rec, err = p.pack(position, rec); err != nil {
				return err
			}
			packed++
		}
		binary.BigEndian.PutUint64(key[:], position)
		if err := events.Put(key[:], rec); err != nil {
			return err
		}
	}
	events.FillPercent = 1 // keys are only appended in ascending order, so fill the pages
	if packed > len(m.events)/2 {
		events.FillPercent = referencesFill
	}
	return p.finish()
}

func (m *memtable) writeIDs(add func(key, value []byte) error) (int, error) {
	n := len(m.ids) + len(m.twins)
	if add == nil {
		return n, nil
	}
	all := append(make([]idEntry, 0, n), m.twins...)
	for hash, position := range m.ids {
		all = append(all, idEntry{hash, position})
	}
	return n, addSorted(all, add, func(a, b idEntry) int {
		if a.hash != b.hash { // hashes are nearly never the same
			return cmp.Compare(a.hash, b.hash)
		}
		return slices.Compare(a.key(), b.key())
	}, func(e idEntry) (key, value []byte) { return e.key(), nil })
}

func (m *memtable) writeHeads(add func(key, value []byte) error) (int, error) {
	if add == nil {
		return len(m.heads), nil
	}
	type entry struct {
		hash uint64
		head *head
	}
	all := make([]entry, 0, len(m.heads))
	for name, h := range m.heads {
		all = append(all, entry{hash64(name), h})
	}
	return len(all), addSorted(all, add, func(a, b entry) int {
		return cmp.Or(cmp.Compare(a.hash, b.hash), cmp.Compare(a.head.number, b.head.number))
	}, func(e entry) (key, value []byte) {
		return append(u64(e.hash), u64(e.head.number)...), e.head.encode(nil)
	})
}

func (m *memtable) writeList(add func(key, value []byte) error) (int, error) {
	type entry struct {
		name   string
		number uint64
	}
	all := make([]entry, 0, len(m.names))
	for i, name := range m.names {
		if !isAlias(name) { // an alias comes from an erased stream in a backup, and is not listed
			all = append(all, entry{name, m.base.streams + 1 + uint64(i)})
		}
	}
	if add == nil {
		return len(all), nil
	}
	return len(all), addSorted(all, add, func(a, b entry) int { return cmp.Compare(a.name, b.name) },
		func(e entry) (key, value []byte) { return []byte(e.name), binary.AppendUvarint(nil, e.number) })
}

func addSorted[E any](
	all []E, add func(key, value []byte) error, order func(a, b E) int, split func(E) (key, value []byte),
) error {
	slices.SortFunc(all, order)
	for _, e := range all {
		if err := add(split(e)); err != nil {
			return err
		}
	}
	return nil
}

// kick starts a background flush and calls done when it ends, unless a background flush is already running.
// It reports whether it started one.
func (f *FSM) kick(done func()) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.kicked || f.closed {
		return false
	}
	f.kicked = true
	f.background.Go(func() { // ends when little is left to flush
		defer done()
		for {
			err := f.Flush()
			f.mu.Lock()
			if err != nil || f.pending.Load() <= maxPending {
				f.kicked = false
				f.room.Broadcast()
				f.mu.Unlock()
				return
			}
			f.mu.Unlock()
		}
	})
	return true
}

// Pressure returns how full the memtables are, either this FSM's or those of all FSMs with the same Shared,
// whichever is fuller. It is 0 when everything is on disk, and 1 when applying has to wait for a flush.
// Callers that admit requests should refuse them (with 503, to be retried) from about 0.5, because entries
// waiting in the log add to the load. It costs three atomic loads. With Config.Prior, only this FSM's
// memtables count.
func (f *FSM) Pressure() float64 {
	own := float64(f.unsynced()) / maxMemtable
	if f.cfg.Prior {
		return own
	}
	return max(own, f.cfg.Shared.pressure())
}

func (f *FSM) unsynced() uint64 { return f.pending.Load() + f.held.Load() }

// waitRoom blocks while the memtables are full, until a flush makes room or the FSM fails.
func (f *FSM) waitRoom() {
	if f.Pressure() <= 1 {
		return
	}
	if f.unsynced() > maxMemtable {
		f.waitOwnRoom()
	}
	if !f.cfg.Prior {
		f.cfg.Shared.waitRoom(f)
	}
}

func (f *FSM) waitOwnRoom() {
	f.kick(func() {})
	f.mu.Lock()
	defer f.mu.Unlock()
	for f.failed == nil && f.kicked && f.unsynced() > maxMemtable {
		if f.hookFull != nil {
			f.hookFull()
		}
		f.room.Wait()
	}
}
