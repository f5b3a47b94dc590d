package client

import (
	"bytes"
	"cmp"
	"fmt"
	"iter"

	"github.com/quorate/quorate/api"
)

// Every file has its keys in sorted order. So files are compared and merged as they are read, with one page
// of each in memory. In these functions, a nil value means that the key was deleted.

// Keys yields the keys as of the chain's last file, in their order. It ends with an error if they do not
// match that file's summary.
func (c BackupChain) Keys() iter.Seq2[api.BackupKey, error] {
	return func(yield func(api.BackupKey, error) bool) {
		var digests api.Digester
		var got api.Digest
		for k, err := range c.Newest().mergedKeys() {
			if err == nil && k.Value == nil {
				continue
			}
			got = digests.Key(got, &k)
			if !yield(k, err) || err != nil {
				return
			}
		}
		if f := c.Last(); got != f.Summary.KeysDigest {
			yield(api.BackupKey{}, f.notBackup(fmt.Errorf("its keys have the digest %x, and its trailer says %x",
				got, f.Summary.KeysDigest)))
		}
	}
}

// mergedKeys yields each key with its value from the last file that has the key.
func (c BackupChain) mergedKeys() iter.Seq2[api.BackupKey, error] {
	if len(c) == 1 {
		return c[0].keys
	}
	return overlaid(c[:len(c)/2].mergedKeys(), c[len(c)/2:].mergedKeys())
}

// overlaid yields the keys of both sequences. Where both have a key, it yields the later value.
func overlaid(earlier, later iter.Seq2[api.BackupKey, error]) iter.Seq2[api.BackupKey, error] {
	return func(yield func(api.BackupKey, error) bool) {
		newer := pullKeys(later)
		defer newer.stop()
		for k, err := range earlier {
			for err == nil && newer.before(k.Key) {
				if !yield(newer.take(), nil) {
					return
				}
			}
			if newer.at(k.Key) {
				k = newer.take()
			}
			if !yield(k, err) || err != nil {
				return
			}
		}
		for newer.more {
			if !yield(newer.take(), nil) {
				return
			}
		}
		if newer.err != nil {
			yield(api.BackupKey{}, newer.err)
		}
	}
}

func (f *BackupFile) keys(yield func(api.BackupKey, error) bool) {
	for page, err := range f.pages(f.keysAt) {
		if err != nil {
			yield(api.BackupKey{}, f.notBackup(err))
			return
		}
		for _, k := range page.keys {
			if page.kind == frameChanges {
				k.Value = changedTo(k.Value)
			}
			if !yield(k, nil) {
				return
			}
		}
	}
}

// changedTo reverses api.KeyChange.
func changedTo(change []byte) []byte {
	if len(change) == 0 {
		return nil
	}
	return change[1:]
}

// keyCursor is a cursor over a sequence of keys. An error ends the sequence.
type keyCursor struct {
	key  api.BackupKey
	more bool
	err  error
	next func() (api.BackupKey, error, bool)
	stop func()
}

func pullKeys(keys iter.Seq2[api.BackupKey, error]) *keyCursor {
	c := &keyCursor{}
	c.next, c.stop = iter.Pull2(keys)
	c.take()
	return c
}

// take returns the current key, and advances to the next one.
func (c *keyCursor) take() api.BackupKey {
	k := c.key
	c.key, c.err, c.more = c.next()
	c.more = c.more && c.err == nil
	return k
}

func (c *keyCursor) before(key []byte) bool { return c.more && bytes.Compare(c.key.Key, key) < 0 }
func (c *keyCursor) at(key []byte) bool     { return c.more && bytes.Equal(c.key.Key, key) }

// keyPager puts keys on pages, and emits those that are full. After an error it emits nothing.
type keyPager struct {
	emit func(backupPage) error
	page api.BackupKeys
	err  error
}

func (p *keyPager) add(key, value []byte) {
	if p.page.Len()+len(key)+len(value) > pageSize {
		p.flush()
	}
	p.page.Add(key, value)
}

func (p *keyPager) flush() {
	last := p.page.First + uint64(p.page.Count())
	if p.err == nil && p.page.Count() > 0 {
		p.err = p.emit(backupPage{kind: frameKeys, data: p.page.Encode(), last: last})
	}
	p.page = api.BackupKeys{First: last}
}

func emitKeys(keys iter.Seq2[api.BackupKey, error], emit func(backupPage) error) error {
	pages := keyPager{emit: emit}
	for k, err := range keys {
		if err := cmp.Or(pages.err, err); err != nil {
			return err
		}
		pages.add(k.Key, k.Value)
	}
	pages.flush()
	return pages.err
}

// keyDiff compares the keys of a backup with later ones of its store.
//
// Within one history, an erasure is never undone, and deleted events stay deleted. Later keys that show
// otherwise belong to another history, and the backup may have only stubs of their events.
type keyDiff struct {
	old     *keyCursor
	changed func(key, value []byte)
	erased  map[api.Digest]bool // streams erased since the backup; erasures sort before stream states
	undone  error
}

func newKeyDiff(before BackupChain, changed func(key, value []byte)) *keyDiff {
	return &keyDiff{old: pullKeys(before.Keys()), changed: changed, erased: make(map[api.Digest]bool)}
}

// add compares the next of the later keys.
func (d *keyDiff) add(k api.BackupKey) {
	for d.old.before(k.Key) {
		d.drop()
	}
	if d.old.at(k.Key) {
		old := d.old.take()
		if bytes.Equal(old.Value, k.Value) {
			return
		}
		d.check(old, k)
	} else if e, ok := k.Erasure(); ok {
		d.erased[e.Hash] = true
	}
	d.changed(k.Key, api.KeyChange(k.Value))
}

// end is called after the last of the later keys.
func (d *keyDiff) end() {
	for d.old.more {
		d.drop()
	}
}

// drop consumes the backup's next key, which the later keys lack.
func (d *keyDiff) drop() {
	old := d.old.take()
	d.check(old, api.BackupKey{})
	d.changed(old.Key, nil)
}

// check sets d.undone if a key has changed in a way that is impossible within one history.
func (d *keyDiff) check(old, later api.BackupKey) {
	if d.undone != nil {
		return
	}
	if e, ok := old.Erasure(); ok {
		d.undone = fmt.Errorf("%w: the store has lost its erasure %d, as after a recovery", ErrBackupDiverged, e.Number)
	}
	stream, was, ok := old.FirstVersion()
	if _, is, _ := later.FirstVersion(); ok && is < was && !d.erased[api.StreamHash(stream)] {
		d.undone = fmt.Errorf("%w: the store has lost a delete or a truncation of stream %s, as after a recovery",
			ErrBackupDiverged, stream)
	}
}

// keyChanges writes how the store's keys differ from those of the backup that is continued.
type keyChanges struct {
	*keyDiff
	pages keyPager
}

func newKeyChanges(out *backupWriter, before BackupChain) *keyChanges {
	emit := func(page backupPage) error { return out.frame(frameChanges, page.data) }
	c := &keyChanges{pages: keyPager{emit: emit}}
	c.keyDiff = newKeyDiff(before, c.pages.add)
	return c
}

// addPage compares the store's next keys.
func (c *keyChanges) addPage(keys []api.BackupKey) error {
	for _, k := range keys {
		c.add(k)
	}
	return cmp.Or(c.old.err, c.undone, c.pages.err)
}

func (c *keyChanges) finish() error {
	c.end()
	c.pages.flush()
	return cmp.Or(c.old.err, c.undone, c.pages.err)
}
