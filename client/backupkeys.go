package client

import (
	"bytes"
	"cmp"
	"fmt"
	"iter"

	"github.com/quorate/quorate/api"
)

// Keys lie in every file in their order. So files are compared and merged as they are read, with a
// page of each in memory. Between these functions, a nil value says that a key is gone.

// Keys yields the keys as of the chain's last file, in their order. It ends with an error if they
// are not what that file's summary says.
func (c BackupChain) Keys() iter.Seq2[api.BackupKey, error] {
	return func(yield func(api.BackupKey, error) bool) {
		var digests api.Digester
		var got api.Digest
		for k, err := range c.Newest().mergedKeys() {
			if err == nil && k.Value == nil {
				continue
			}
			if got = digests.Key(got, &k); !yield(k, err) || err != nil {
				return
			}
		}
		if f := c.Last(); got != f.Summary.KeysDigest {
			yield(api.BackupKey{}, f.notWhole(fmt.Errorf("its keys have the digest %x, and its trailer says %x", got, f.Summary.KeysDigest)))
		}
	}
}

// mergedKeys yields of each key what the last file says that has it.
func (c BackupChain) mergedKeys() iter.Seq2[api.BackupKey, error] {
	if len(c) == 1 {
		return c[0].keys
	}
	return func(yield func(api.BackupKey, error) bool) {
		newer := pullKeys(c[len(c)/2:].mergedKeys())
		defer newer.stop()
		for k, err := range c[:len(c)/2].mergedKeys() {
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
			yield(api.BackupKey{}, f.notWhole(err))
			return
		}
		for _, k := range page.keys {
			switch {
			case page.kind == frameKeys:
			case len(k.Value) == 0:
				k.Value = nil
			default:
				k.Value = k.Value[1:]
			}
			if !yield(k, nil) {
				return
			}
		}
	}
}

// keyCursor stands at one of a sequence of keys. After an error there are no more.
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

// take returns the key, and goes to the next one.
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

// keyChanges writes how the store's keys differ from those of the backup that is continued.
type keyChanges struct {
	old   *keyCursor
	pages keyPager
}

func newKeyChanges(out *backupWriter, before BackupChain) *keyChanges {
	emit := func(page backupPage) error { return out.frame(frameChanges, page.data) }
	return &keyChanges{pullKeys(before.Keys()), keyPager{emit: emit}}
}

// add takes the store's next keys.
func (c *keyChanges) add(keys []api.BackupKey) error {
	for _, k := range keys {
		for c.old.before(k.Key) {
			c.pages.add(c.old.take().Key, nil)
		}
		if !c.old.at(k.Key) || !bytes.Equal(c.old.take().Value, k.Value) {
			c.pages.add(k.Key, append([]byte{keyPut}, k.Value...))
		}
	}
	return cmp.Or(c.old.err, c.pages.err)
}

func (c *keyChanges) finish() error {
	for c.old.more {
		c.pages.add(c.old.take().Key, nil)
	}
	c.pages.flush()
	return cmp.Or(c.old.err, c.pages.err)
}
