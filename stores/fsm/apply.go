package fsm

import (
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"
	berrors "go.etcd.io/bbolt/errors"

	"github.com/quorate/quorate/api"
)

// Result holds the results of an entry's commands, one per command and in order. Despite its name, Append
// also holds the results of changes.
type Result struct{ Append []AppendResult }

// AppendResult is the result of an append. If Err is set, nothing was written.
type AppendResult struct {
	FirstVersion, Version   uint64
	FirstPosition, Position uint64
	Duplicate               bool
	// set for an append to several streams; the positions above are then set, and the versions are not
	Streams []api.StreamResult
	Value   any // the result of a Change
	Err     *api.Error
}

// Apply applies one entry.
func (f *FSM) Apply(l *raft.Log) any { return f.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch applies entries. Entries that are applied already are skipped; their result is nil.
// With OnDirty set the effects are visible on return and synced by a later Flush; the log has them
// until then. Otherwise they are synced on return. It does not wait for a flush that is under way,
// unless the memtables are full (see Pressure).
//
// A failed write or damaged data leads to a call of OnFatal: the entries are committed, and a replica that
// cannot apply them must stop. The FSM then returns nil results and takes no snapshot, so the log keeps the
// entries that were not applied.
func (f *FSM) ApplyBatch(logs []*raft.Log) []any {
	f.waitRoom()
	results, appended, dirtied, err := f.applyBatch(logs)
	if err != nil && !errors.Is(err, errStopped) {
		f.fail(err)
	}
	if results == nil {
		return make([]any, len(logs))
	}
	switch {
	case f.cfg.OnDirty == nil:
		if err := f.Flush(); err != nil {
			return make([]any, len(logs))
		}
	case f.pending.Load() > maxPending:
		f.kick(func() {})
	}
	f.cfg.Shared.relieve()
	if dirtied && f.cfg.OnDirty != nil {
		f.cfg.OnDirty()
	}
	if f.onAppend != nil {
		for _, s := range appended {
			f.onAppend(s.term, s.stream, s.first, s.last)
		}
	}
	return results
}

var errStopped = errors.New("the replica has stopped applying entries")

// StopApplying undoes the batch that is being applied, after its current command, and lets no other begin. As after a
// failure, entries get nil results and no snapshot is taken, so they stay in the log. The state can still be flushed.
// The Raft group must be closing, or the replica could be elected, and serve reads from its old state.
func (f *FSM) StopApplying() { f.stopped.Store(true) }

// applyBatch returns no results if the FSM has failed, earlier or during this call. The batch then has no effect.
func (f *FSM) applyBatch(logs []*raft.Log) (results []any, appended []span, dirtied bool, err error) {
	appended, dirtied, err = f.batch(func(a *applier) error {
		results = make([]any, len(logs))
		for i, l := range logs {
			if l.Index <= a.st.applied {
				continue
			}
			a.index, a.term = l.Index, l.Term
			if l.Type == raft.LogCommand {
				r, err := a.entry(l.Data)
				if err != nil {
					return fmt.Errorf("apply entry %d: %w", l.Index, err)
				}
				results[i] = r
			}
			a.st.applied, a.st.term = l.Index, l.Term
		}
		return nil
	})
	if err != nil {
		results = nil
	}
	return results, appended, dirtied, err
}

// batch runs do and makes all its changes visible, or none if it fails. It does not call do when the FSM has
// failed, is stopped or is closed.
func (f *FSM) batch(do func(*applier) error) (appended []span, dirtied bool, err error) {
	release, err := f.acquire()
	if err != nil {
		if errors.Is(err, berrors.ErrDatabaseNotOpen) {
			err = nil // closed; as after a failure, the batch has no effect
		}
		return nil, false, err
	}
	defer release()
	f.applying.Lock()
	defer f.applying.Unlock()
	f.mu.Lock()
	if f.failed != nil || f.closed || f.stopped.Load() {
		f.mu.Unlock()
		return nil, false, nil
	}
	a := &f.applier
	a.f, a.st, a.frozen, a.decoder.share = f, f.state, f.frozen, true
	if f.active == nil {
		f.active = newMemtable(f.state)
	}
	a.o = f.active
	f.mu.Unlock()
	before := a.st
	defer a.reset()
	if err = guard(func() error { return do(a) }); err != nil {
		a.o.undo()
		return nil, false, err
	}
	return a.appended, a.st != before && f.publish(a), nil
}

// publish makes a batch's changes visible. It reports whether everything was on disk before the batch.
func (f *FSM) publish(a *applier) (dirtied bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for name, h := range a.heads {
		if h.count > h.was {
			a.o.setHead(name, &h.head)
		}
	}
	a.o.shown = a.o.layer
	a.o.showKeys()
	if a.cut {
		f.sweep.cuts.Add(1)
	}
	f.account(a.o.unsynced, f.held.Load())
	dirtied, f.dirty = !f.dirty, true
	f.announce(a.st)
	return dirtied
}

// applier applies commands on top of the active memtable. Its memory is reused by the next batch.
type applier struct {
	f       *FSM
	st      state
	o       *memtable
	frozen  *memtable
	decoder decoder
	heads   map[string]*staged // streams that this batch looked up; the keys share the entries' memory
	spare   []*staged
	aliases map[string]string // see nameInMemory; nil until it is needed
	ids     []identity        // identities of the current append's events
	hashes  []uint64          // hashes of ids

	index, term uint64 // of the current entry
	cut         bool   // the batch changed a stream's state
	upgraded    bool   // see Upgraded; of the current entry
	appended    []span // events that this batch appended; recorded only if OnAppend was called
}

// keepHeads is the number of streams and events for which an applier retains memory until the next flush.
// It is enough for the appends of a full entry.
const keepHeads = 1024

// reset drops the references to the batch.
func (a *applier) reset() {
	for _, h := range a.heads {
		if len(a.spare) < keepHeads {
			a.spare = append(a.spare, h)
		}
	}
	if len(a.heads) > keepHeads {
		a.heads = nil
	}
	clear(a.heads)
	a.aliases = nil
	a.decoder.reset()
	if cap(a.decoder.events) > 2*keepHeads {
		a.decoder = decoder{}
	}
	if cap(a.hashes) > keepHeads {
		a.hashes, a.ids = nil, nil
	}
	clear(a.ids[:cap(a.ids)])
	a.o, a.frozen, a.appended, a.cut = nil, nil, nil, false // the batch's caller keeps the appended slice
}

// disk returns the flushed part of the state, in a transaction that is used until the next flush.
func (a *applier) disk() (*disk, error) {
	if a.f.reader == nil {
		tx, err := begin(a.f.db, false)
		if err != nil {
			return nil, err
		}
		// the transaction must end even if the file cannot be read
		err = guard(func() (err error) { a.f.reader, err = openDisk(tx); return err })
		if err != nil {
			a.f.reader = nil
			return nil, errors.Join(err, tx.Rollback())
		}
	}
	return a.f.reader, nil
}

// entry applies an entry's commands. An error means that the disk failed. A problem with a command is
// reported in that command's result, and is the same on every replica.
func (a *applier) entry(data []byte) (Result, error) {
	if err := a.decoder.entry(data); err != nil {
		e := api.ErrBadRequest.With("the entry cannot be read: %v", err)
		if errors.Is(err, errUnknownFormat) {
			e = api.ErrUnknownFormat.With("%v; a newer version of this program wrote it", err)
		}
		return Result{Append: []AppendResult{{Err: e}}}, nil
	}
	cmds, raws, changes := a.decoder.cmds, a.decoder.raws, a.decoder.changes
	a.st.kinds, a.upgraded = max(a.st.kinds, uint64(a.decoder.highest)), Upgraded(data)
	if a.f.onAppend != nil {
		a.appended = slices.Grow(a.appended, len(cmds))
	}
	res := Result{Append: make([]AppendResult, len(a.decoder.kinds))}
	for i, kind := range a.decoder.kinds {
		if a.f.stopped.Load() {
			return res, errStopped
		}
		var err error
		if kind > kindSeveral {
			res.Append[i], err = a.change(changes[0])
			changes = changes[1:]
		} else {
			res.Append[i], err = a.append(&cmds[0], raws[:len(cmds[0].Events)])
			raws, cmds = raws[len(cmds[0].Events):], cmds[1:]
		}
		if err != nil {
			return res, err
		}
	}
	return res, nil
}

// record and name read the state as the batch sees it, including the batch's own changes.
func (a *applier) record(position uint64) ([]byte, error) {
	v, err := a.readTx(position <= a.st.position && a.o.layer.record(position) == nil)
	if err != nil {
		return nil, err
	}
	return v.record(position)
}

func (a *applier) name(number uint64) (string, error) {
	v, err := a.readTx(true)
	if err != nil {
		return "", err
	}
	return v.name(number)
}

func (a *applier) readTx(disk bool) (v readTx, err error) {
	v = readTx{st: a.st, upper: a.o.layer, upperTags: &a.o.tags, upperKeys: a.o.keys}
	if a.frozen != nil {
		v.lower, v.lowerTags, v.lowerKeys = a.frozen.layer, &a.frozen.tags, a.frozen.shownKeys
	}
	if disk {
		v.disk, err = a.disk()
	}
	return v, err
}
