package fsm

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/wire"
)

// This file handles erasures in backups and restores. A backup contains the erasures, and the events of
// erased streams in their scrubbed form. If a stream was erased while the backup was being taken or
// continued, the stream's earlier events carry its name and the later ones its alias.
//
// A restore records which streams are to be erased, and erases them in its last step, before anything can
// be read. These notes are stored as keys:
//
//	z e number  an erasure among the backup's keys
//	z x hash    an erasure from the step RestoreErased
//	z y hash    a stream with an event that carried the alias
//
// Each has the value of an erasure's key.
const (
	noteKey   = string(rune(keyRestore)) + string(rune(keyErasure))
	noteStep  = string(rune(keyRestore)) + "x"
	noteEvent = string(rune(keyRestore)) + "y"
)

// hideErased converts an event of an erased stream to its scrubbed form.
func (v *readTx) hideErased(e *api.BackupEvent, value []byte) error {
	if v.st.kinds < KindExtended {
		return nil
	}
	erased, err := v.erased(e.Stream)
	if err != nil || !erased && !erasedBody(e.Body) { // during a restore, only the body shows that the event is erased
		return err
	}
	if value, err = erasedStub(e.Position, value); err != nil {
		return err
	}
	stub, _, err := backupEvent(e.Position, value)
	e.Stream, e.Body = aliasOf(e.Stream), stub.Body
	return err
}

// erasedBody reports whether a backup's event is the stub of an erased one.
func erasedBody(body []byte) bool {
	if len(body) == 0 || body[0] != flagStub {
		return false
	}
	var rec record
	rec.readStub(&reader{Decoder: wire.NewDecoder(body, errMalformed), share: true})
	return isAlias(rec.event.ID) && !rec.event.Sourced
}

// restoredNames determines the stream of each event on a page.
type restoredNames struct {
	a       *applier
	counts  map[string]uint64 // event count of each stream, including the page so far
	aliased map[string]int64  // the aliases on the page so far, and the time of an event of each
}

func (n *restoredNames) of(e *api.BackupEvent) (name string, refused *api.Error, err error) {
	a := n.a
	if a.st.kinds < KindExtended { // older members may have received the page too, and do not support aliases
		return e.Stream, n.check(e.Stream), nil
	}
	alias := aliasOf(e.Stream)
	if e.Stream == alias && erasedBody(e.Body) {
		n.aliased[alias] = e.Time
		if name := a.nameInMemory(alias); n.counts[name] > 0 {
			return name, nil, nil
		}
		name, _, err = a.resolve(alias)
		return name, nil, err
	}
	noted, err := a.key(noteEvent + alias[1:])
	if _, here := n.aliased[alias]; here || noted != nil || erasedBody(e.Body) {
		return "", api.ErrRestoreRefused.With("event %d is of an erased stream, and is not erased; "+
			"this is not the backup of a single store", e.Position), err
	}
	return e.Stream, n.check(e.Stream), err
}

func (n *restoredNames) check(stream string) *api.Error {
	if n.counts[stream] > 0 {
		return nil
	}
	return api.CheckStreamName(stream)
}

// note records the page's aliased streams once the page is accepted. If no erasure arrives for such a
// stream, the time of its last event is the best estimate of when it was erased.
func (n *restoredNames) note() error {
	for _, alias := range slices.Sorted(maps.Keys(n.aliased)) {
		e := api.Erasure{Hash: aliasHash(alias), Time: time.UnixMicro(n.aliased[alias])}
		if err := n.a.putKey(noteEvent+alias[1:], e.Key().Value); err != nil {
			return err
		}
	}
	return nil
}

// awaitsErasure reports whether a restore has seen the stream's alias. Such a stream is not scavenged under
// its name, because the name would stay in the bucket swept, where a scrub might not find it.
func (v *readTx) awaitsErasure(stream string) (bool, error) {
	if v.st.kinds < KindExtended {
		return false, nil
	}
	return v.has(noteEvent + aliasOf(stream)[1:])
}

// nameInMemory returns the stream name that has the alias, among the heads in the batch and the memtables.
// It returns "" if there is none.
func (a *applier) nameInMemory(alias string) string {
	if a.aliases == nil {
		a.aliases = make(map[string]string)
		names := slices.AppendSeq(slices.Collect(maps.Keys(a.heads)), maps.Keys(a.o.heads))
		if a.frozen != nil {
			names = slices.AppendSeq(names, maps.Keys(a.frozen.heads))
		}
		for _, name := range names {
			a.noteAlias(name)
		}
	}
	return a.aliases[alias]
}

func (a *applier) noteAlias(name string) {
	if a.aliases != nil && !isAlias(name) {
		a.aliases[aliasOf(name)] = name
	}
}

// resolve returns the name and head of the stream with the alias, in a store that is being restored. The
// name is the alias itself if no event has carried the real name. Neither result depends on what has been
// flushed.
func (a *applier) resolve(alias string) (name string, h *head, err error) {
	if h, err = a.head(cmp.Or(a.nameInMemory(alias), alias)); err == nil && h.count == 0 {
		h, err = a.head(alias)
	}
	if err != nil || h.count == 0 {
		return alias, h, err
	}
	if name, err = a.name(h.number); err == nil {
		h, err = a.head(name)
	}
	return name, h, err
}

// restoredHead returns the head of a stream that a backup's key names.
func (a *applier) restoredHead(name string) (h *head, err error) {
	if a.st.kinds < KindExtended {
		return a.head(name)
	}
	_, h, err = a.resolve(aliasOf(name))
	return h, err
}

// restoredKey returns the key under which a backup's key is put.
func (a *applier) restoredKey(k api.BackupKey) string {
	if _, ok := k.Erasure(); ok && a.st.kinds >= KindExtended {
		return string(rune(keyRestore)) + string(k.Key)
	}
	return string(k.Key)
}

// erased records erasures that are newer than the backup. c.Page is a page of keys.
func (c *RestoreChange) erased(a *applier) (*api.Error, error) {
	_, page, err := api.DecodeBackupKeys(c.Page)
	if err != nil || slices.ContainsFunc(page, func(k api.BackupKey) bool { _, ok := k.Erasure(); return !ok }) {
		return api.ErrBadRequest.With("the step needs erasures, as read.erased lists them"), nil
	}
	for _, k := range page {
		e, _ := k.Erasure()
		if err := a.putKey(noteStep+string(e.Hash[:]), k.Value); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// erasureNotes holds the erasures that a restore has recorded for its last step.
type erasureNotes struct {
	keys     []string
	extra    uint64        // how many elements of keys did not come from the backup
	erasures []api.Erasure // one per stream: the backup's erasures in their order, then the others
}

func (a *applier) erasureNotes() (n erasureNotes, err error) {
	seen, own := make(map[api.Digest]bool), 0
	err = a.scanKeys(string(rune(keyRestore)), noteKey, func(key string, sealed []byte) (bool, error) {
		value, err := unseal([]byte(key), sealed)
		e, _ := api.BackupKey{Key: append([]byte{keyErasure}, u64(0)...), Value: value}.Erasure()
		n.keys = append(n.keys, key)
		if !seen[e.Hash] {
			n.erasures, seen[e.Hash] = append(n.erasures, e), true
		}
		if strings.HasPrefix(key, noteKey) {
			own = len(n.erasures)
		} else {
			n.extra++
		}
		return true, err
	})
	slices.SortStableFunc(n.erasures[own:], func(a, b api.Erasure) int { return a.Time.Compare(b.Time) })
	return n, err
}

// carryOut applies the recorded erasures. A stream that is not in the backup gets a tombstone too.
func (n *erasureNotes) carryOut(a *applier) error {
	if len(n.erasures) == 0 {
		return nil
	}
	for _, key := range n.keys {
		if _, err := a.dropKey(key); err != nil {
			return err
		}
	}
	keyed, err := n.namesInKeys(a)
	if err != nil {
		return err
	}
	streams, reached := make(map[uint64]bool), uint64(0)
	for _, e := range n.erasures {
		name, h, err := a.resolve(aliasFor(e.Hash))
		if err != nil {
			return err
		}
		reached = max(reached, min(e.Position, a.st.position))
		if h.count > 0 {
			reached = max(reached, h.path[0])
		}
		streams[h.number], e.Position = true, reached
		if err := a.erase(cmp.Or(keyed[e.Hash], name), h.count, &e); err != nil {
			return err
		}
	}
	return a.redact(streams)
}

// namesInKeys searches the keys for the names of the streams to erase. It is needed for streams whose name
// appears in no event.
func (n *erasureNotes) namesInKeys(a *applier) (map[api.Digest]string, error) {
	names := make(map[api.Digest]string, len(n.erasures))
	for _, e := range n.erasures {
		names[e.Hash] = ""
	}
	look := func(key string, _ []byte) (bool, error) {
		name, _ := splitKey(key)
		hash := api.StreamHash(name)
		if _, noted := names[hash]; noted {
			names[hash] = name
		}
		return true, nil
	}
	for _, f := range families {
		if f.dropStream != nil {
			if err := a.scanKeys(string(rune(f.prefix)), "", look); err != nil {
				return nil, err
			}
		}
	}
	return names, nil
}
