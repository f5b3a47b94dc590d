package fsm

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
)

// Restoring a backup into an empty store. A restore begins, accepts consecutive pages of events and keys,
// and ends when their counts and digests match. In between, the store accepts no other writes and refuses
// reads, so a partly restored store is never mistaken for a complete one. The command:
//
//	restore  op (1) · restore (text) · page (bytes) · events (uvarint) · keys (uvarint) ·
//	         digest of events (32) · digest of keys (32)
//
// Pages are those of api.BackupEvents and api.BackupKeys. The progress is stored under the key "z":
//
//	z        done (1) · restore (text) · keys (uvarint) · digest of events (32) · digest of keys (32)
//
// The key remains after the restore, so that the last step can be retried. Ids are not looked up: they are
// unique in the store that was backed up, and the digests prove that these are its events.
const keyRestore = 'z'

// The values of RestoreChange.Op.
const (
	RestoreBegin  = 1
	RestoreEvents = 2
	RestoreKeys   = 3
	RestoreEnd    = 4
	RestoreErased = 5 // see erasebackup.go
)

// RestoreChange is a step of a restore.
type RestoreChange struct {
	Origins      bool // the page has events with their own source or time; see origin.go
	Extended     bool // the page uses features unknown to 0.2.0; see KindExtended
	Op           byte
	Restore      string
	Page         []byte
	Events, Keys uint64 // totals in the backup; set for RestoreEnd
	EventsDigest api.Digest
	KeysDigest   api.Digest
	Restart      []string // subscriptions that RestoreEnd deletes; see restart.go
}

// RestoreResult is the progress of the restore after a RestoreChange.
type RestoreResult struct {
	Position, Keys uint64
	Done           bool
}

// Kind implements Change.
func (c *RestoreChange) Kind() int {
	switch {
	case len(c.Restart) > 0:
		return kindRestart
	case c.Origins:
		return KindOrigin
	}
	return kindRestore
}

func (c *RestoreChange) extended() bool { return c.Extended || c.Op == RestoreErased }

func (c *RestoreChange) encode(b []byte) []byte {
	if b == nil {
		b = make([]byte, 0, len(c.Page)+len(c.Restore)+128)
	}
	if c.Origins {
		b = append(b, kindRestore)
	}
	b = append(b, c.Op)
	b = appendBytes(b, c.Restore)
	b = appendBytes(b, c.Page)
	b = binary.AppendUvarint(b, c.Events)
	b = binary.AppendUvarint(b, c.Keys)
	b = append(b, c.EventsDigest[:]...)
	return c.appendRestart(append(b, c.KeysDigest[:]...))
}

func decodeRestoreChange(r *reader) *RestoreChange {
	c := &RestoreChange{Op: r.Byte(), Restore: r.text(), Page: r.Bytes(), Events: r.Uvarint(), Keys: r.Uvarint()}
	r.digest(&c.EventsDigest)
	r.digest(&c.KeysDigest)
	if c.Op < RestoreBegin || c.Op > RestoreErased {
		r.Fail()
	}
	return c
}

func (r *reader) digest(d *api.Digest) {
	if len(r.Rest()) < len(d) {
		r.Fail()
		return
	}
	copy(d[:], r.Take(uint64(len(d))))
}

// restoreState is what the key "z" holds.
type restoreState struct {
	done         bool
	id           string
	keys         uint64
	eventsDigest api.Digest
	keysDigest   api.Digest
}

func decodeRestore(value []byte) (*restoreState, error) {
	r := newReader(value)
	done := r.Byte()
	p := &restoreState{done: done == 1, id: r.text(), keys: r.Uvarint()}
	r.digest(&p.eventsDigest)
	r.digest(&p.keysDigest)
	if done > 1 {
		r.Fail()
	}
	if err := r.End(); err != nil {
		return nil, fmt.Errorf("%w: progress of a restore: %w", ErrDamaged, err)
	}
	return p, nil
}

func (a *applier) putRestore(p *restoreState) error {
	b := []byte{0}
	if p.done {
		b[0] = 1
	}
	b = appendBytes(b, p.id)
	b = binary.AppendUvarint(b, p.keys)
	b = append(b, p.eventsDigest[:]...)
	b = append(b, p.keysDigest[:]...)
	return a.putKey(string(rune(keyRestore)), b)
}

// restore returns the last restore's progress, or nil if there was no restore.
func (v *readTx) restore() (*restoreState, error) {
	value, err := v.key(string(rune(keyRestore)))
	if value == nil || err != nil {
		return nil, err
	}
	return decodeRestore(value)
}

func (a *applier) restore() (*restoreState, error) {
	v, err := a.readTx(true)
	if err != nil {
		return nil, err
	}
	return v.restore()
}

// Values of FSM.restoring, which caches whether a restore is in progress in a state that has applied a
// restore command. Code that replaces the state resets it to restoringUnknown.
const (
	restoringUnknown = iota
	restoringNo
	restoringYes
)

// isRestoring reports whether a restore has begun and not ended.
func (v *readTx) isRestoring() (bool, error) {
	if v.st.kinds < kindRestore {
		return false, nil
	}
	p, err := v.restore()
	return p != nil && !p.done, err
}

// refuseRestoring refuses an append or change while a restore is under way.
func (a *applier) refuseRestoring() (*api.Error, error) {
	if a.st.kinds < kindRestore {
		return nil, nil
	}
	if a.f.restoring.Load() == restoringUnknown {
		p, err := a.restore()
		if err != nil {
			return nil, err
		}
		now := int32(restoringNo)
		if p != nil && !p.done {
			now = restoringYes
		}
		a.f.restoring.Store(now)
	}
	if a.f.restoring.Load() == restoringYes {
		return api.ErrRestoring.With("a backup is being restored into the store; nothing was written; " +
			"wait until it is done, or delete the store if it was given up"), nil
	}
	return nil, nil
}

// checkNotRestoring refuses to read a partly restored state. It must be called on the readTx that is used
// for the read, because a restore may begin at any time in an empty store.
func (v *readTx) checkNotRestoring() error {
	if v.st.kinds < kindRestore {
		return nil
	}
	if p, err := v.restore(); p == nil || p.done || err != nil {
		return err
	}
	return api.ErrRestoring.With("a backup is being restored into the store, at position %d; "+
		"ask read.info how far it is, or delete the store if it was given up", v.st.position)
}

func (c *RestoreChange) apply(a *applier) (any, *api.Error, error) {
	p, err := a.restore()
	if err != nil {
		return nil, nil, err
	}
	same := p != nil && p.id == c.Restore
	var refused *api.Error
	switch {
	case same && p.done:
	case c.Op == RestoreBegin && !same:
		p, refused, err = c.begin(a, p)
	case !same:
		refused = api.ErrRestoreRefused.With("restore %s was not begun in this store; send the step begin first",
			c.Restore)
	case c.Op == RestoreEvents:
		refused, err = c.events(a, p)
	case c.Op == RestoreKeys:
		refused, err = c.keys(a, p)
	case c.Op == RestoreErased:
		refused, err = c.erased(a)
	case c.Op == RestoreEnd:
		refused, err = c.end(a, p)
	}
	if refused != nil || err != nil {
		return nil, refused, err
	}
	return RestoreResult{Position: a.st.position, Keys: p.keys, Done: p.done}, nil, nil
}

func (c *RestoreChange) begin(a *applier, last *restoreState) (*restoreState, *api.Error, error) {
	own := uint64(0)
	if last != nil {
		own = 1
		if !last.done {
			return nil, api.ErrRestoring.With("another restore (%s) is under way in the store, at position %d; "+
				"finish it, or delete the store and recreate it", last.id, a.st.position), nil
		}
	}
	if a.st.position == 0 && a.st.keys > own {
		return nil, api.ErrStoreNotEmpty.With("the store has no events, but other records such as subscriptions or " +
			"stream metadata; a backup can be restored only into an empty store; create another one"), nil
	}
	if a.st.position > 0 {
		return nil, api.ErrStoreNotEmpty.With("the store has events up to position %d; "+
			"a backup can be restored only into an empty store; create another one", a.st.position), nil
	}
	p := &restoreState{id: strings.Clone(c.Restore)}
	a.f.restoring.Store(restoringUnknown)
	return p, nil, a.putRestore(p)
}

// restored is an event from a backup that is ready to be written.
type restored struct {
	*api.BackupEvent
	record record
	head   *head
	name   string
}

// events writes a page that directly follows the stored events. A page that is already stored, or would
// leave a gap, changes nothing; the result reports the restore's position.
func (c *RestoreChange) events(a *applier, p *restoreState) (*api.Error, error) {
	page, err := api.DecodeBackupEvents(c.Page)
	if err != nil {
		return api.ErrBadRequest.With("%v", err), nil
	}
	first, last := page[0].Position, page[len(page)-1].Position
	switch {
	case p.keys > 0:
		return api.ErrRestoreRefused.With("there are %d keys already; events come before keys", p.keys), nil
	case first > a.st.position+1 || last <= a.st.position:
		return nil, nil
	case first <= a.st.position:
		return api.ErrRestoreRefused.With("the page has the events %d to %d, and the store is at %d; "+
			"send pages as the backup has them", first, last, a.st.position), nil
	}
	writes, refused, err := a.checkRestored(page, c.Origins)
	if refused != nil || err != nil {
		return refused, err
	}
	var digests api.Digester
	a.o.tags.mu.Lock()
	for i := range writes {
		w := &writes[i]
		p.eventsDigest = digests.Event(p.eventsDigest, w.BackupEvent)
		a.number(w.head, w.name)
		a.st.position++
		rec := appendRecord(a.o.room(len(w.Body)+recordOverhead), a.st.position, w.head, w.Time, w.Body)
		is := w.record.identity()
		a.o.addEvent(rec, is.hash(), a.st.position, a.upgraded)
		if !w.record.stub { // a stub has no type or tags to index
			a.o.unsynced += a.o.tags.add(a.st.position, &w.record.event)
		}
		w.head.push(a.st.position)
	}
	a.o.tags.mu.Unlock()
	return nil, a.putRestore(p)
}

// checkRestored checks every event of the page against its stream before anything is written.
func (a *applier) checkRestored(
	page []api.BackupEvent, origins bool,
) (writes []restored, refused *api.Error, err error) {
	counts := make(map[string]uint64)
	names := restoredNames{a, counts, make(map[string]int64)}
	writes = make([]restored, len(page))
	size := 0
	for i := range page {
		size += len(page[i].Body) + recordOverhead
	}
	// each body is decoded as a trial record, so that the record decoder decides what is valid
	trial := make([]byte, 0, size)
	for i := range page {
		e := &page[i]
		name, refused, err := names.of(e)
		if refused != nil || err != nil {
			return nil, refused, err
		}
		count, known := counts[name]
		if !known {
			h, err := a.head(name)
			if err != nil {
				return nil, nil, err
			}
			count = h.count
		}
		if e.Version != count {
			return nil, api.ErrRestoreRefused.With("event %d is version %d of stream %s, which has %d events before it",
				e.Position, e.Version, e.Stream, count), nil
		}
		counts[name] = count + 1
		start := len(trial)
		trial = appendRecord(trial, e.Position, &head{number: 1}, e.Time, e.Body)
		rec, _, err := decodeChecked(e.Position, trial[start:], true)
		// Without Origins, an older member would refuse an event with its own source or time.
		if err == nil && !origins && !rec.event.plain() {
			err = errMalformed
		}
		if err != nil {
			return nil, api.ErrRestoreRefused.With("event %d cannot be read: %v", e.Position, err), nil
		}
		if err := rec.checkRestored(); err != nil && !isAlias(e.Stream) {
			return nil, api.ErrRestoreRefused.With("event %d is not acceptable to this cluster: %s",
				e.Position, err.Description), nil
		}
		writes[i] = restored{BackupEvent: e, record: rec, name: name}
	}
	for i := range writes { // all heads were loaded above, so this does not read the disk
		if writes[i].head, err = a.head(writes[i].name); err != nil {
			return nil, nil, err
		}
	}
	return writes, nil, names.note()
}

// checkRestored refuses an event that no client could have appended. A page may be forged, and anything
// that is checked neither here nor by the leader (RestoreChange.Check) could later stop every replica, as
// would a type that is too long for a key, or produce unreadable pages.
func (rec *record) checkRestored() *api.Error {
	e := &rec.event
	if err := api.CheckEventID(e.ID); err != nil || rec.stub {
		return err
	}
	n := api.NewEvent{ID: e.ID, Type: e.Type, Tags: e.Tags, Metadata: e.Metadata}
	n.DataBase64 = e.Data
	if e.JSON {
		n.Data, n.DataBase64 = e.Data, nil
	}
	switch {
	case e.Timed && !writable(e.Happened):
		return api.ErrBadRequest.With("it happened at a time that cannot be represented")
	case len(n.Data) > 0 && !json.Valid(n.Data):
		return api.ErrBadRequest.With("its data is not JSON, and says that it is")
	case len(n.Metadata) > 0 && !json.Valid(n.Metadata):
		return api.ErrBadRequest.With("its metadata is not JSON")
	}
	return n.CheckKept(0)
}

func (c *RestoreChange) keys(a *applier, p *restoreState) (*api.Error, error) {
	first, page, err := api.DecodeBackupKeys(c.Page)
	switch {
	case err != nil:
		return api.ErrBadRequest.With("%v", err), nil
	case first > p.keys || first+uint64(len(page)) <= p.keys:
		return nil, nil
	case first < p.keys:
		return api.ErrRestoreRefused.With("the page has the keys %d to %d, and the store has %d; "+
			"send pages as the backup has them", first, first+uint64(len(page)), p.keys), nil
	}
	for i := range page {
		if refused, err := a.admitKey(&page[i]); refused != nil || err != nil {
			return refused, err
		}
	}
	var digests api.Digester
	for i := range page {
		p.keysDigest = digests.Key(p.keysDigest, &page[i])
		if err := a.putKey(a.restoredKey(page[i]), page[i].Value); err != nil {
			return nil, err
		}
	}
	p.keys += uint64(len(page))
	return nil, a.putRestore(p)
}

func (c *RestoreChange) end(a *applier, p *restoreState) (*api.Error, error) {
	notes, err := a.erasureNotes()
	switch {
	case err != nil:
		return nil, err
	case c.Events != a.st.position:
		return api.ErrRestoreRefused.With("the store has %d events, the backup has %d; resume at position %d",
			a.st.position, c.Events, a.st.position+1), nil
	case c.Keys != p.keys:
		return api.ErrRestoreRefused.With("the store has %d keys, the backup has %d; resume with key %d",
			p.keys, c.Keys, p.keys), nil
	case c.Keys != a.st.keys-1-notes.extra:
		return api.ErrRestoreRefused.With("the backup has keys twice: the store has %d of %d; "+
			"the backup is not one, delete the store", a.st.keys-1-notes.extra, c.Keys), nil
	case c.EventsDigest != p.eventsDigest:
		return api.ErrRestoreRefused.With("the events have the digest %x, the backup's are %x; "+
			"the restored data differs from the backup; delete the store", p.eventsDigest, c.EventsDigest), nil
	case c.KeysDigest != p.keysDigest:
		return api.ErrRestoreRefused.With("the keys have the digest %x, the backup's are %x; "+
			"the restored data differs from the backup; delete the store", p.keysDigest, c.KeysDigest), nil
	}
	if refused, err := a.checkRestoredKeys(); refused != nil || err != nil {
		return refused, err
	}
	if err := notes.carryOut(a); err != nil {
		return nil, err
	}
	if err := a.restart(c.Restart); err != nil {
		return nil, err
	}
	if a.st.trimmed > 0 { // the backup may contain deleted events that were not scavenged yet
		a.st.gone.CutAt = a.index
	}
	p.done = true
	a.f.restoring.Store(restoringUnknown)
	return nil, a.putRestore(p)
}

// Check sets Origins and Extended.
//
// It refuses forged pages that apply would accept: pages with keys that would stop every replica when used,
// or with data that would produce unreadable pages. The leader calls it before proposing the step. The
// check is not in apply, because older members of a cluster would accept what newer ones refuse. It depends
// only on the page, so its outcome cannot change before the step is applied. Data that cannot be decoded as
// a page is left for apply to refuse.
func (c *RestoreChange) Check() *api.Error {
	switch c.Op {
	case RestoreEvents:
		page, err := api.DecodeBackupEvents(c.Page)
		if err != nil {
			return nil
		}
		for i := range page {
			c.Origins = c.Origins || !plainBody(page[i].Body)
			c.Extended = c.Extended || isAlias(page[i].Stream)
			if !writable(page[i].Time) {
				return api.ErrRestoreRefused.With("event %d has a time that no clock of a cluster shows: "+
					"%d µs from 1970 on; this is not the backup of a single store", page[i].Position, page[i].Time)
			}
		}
	case RestoreKeys:
		_, page, err := api.DecodeBackupKeys(c.Page)
		if err != nil {
			return nil
		}
		for i := range page {
			key, value := string(page[i].Key), page[i].Value
			f := familyOf(key)
			c.Extended = c.Extended || f.extended != nil && f.extended(value)
			if !sound(key, value) {
				return unreadable(page[i].Key)
			}
		}
	}
	return nil
}

// writable reports whether JSON can represent the time.
func writable(micro int64) bool {
	year := time.UnixMicro(micro).UTC().Year()
	return year >= 0 && year <= 9999
}
