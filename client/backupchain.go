package client

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"

	"github.com/quorate/quorate/api"
)

// BackupChain is a list of backup files of one store, in the order of their creation: a full backup, its
// incremental parts, and possibly later full backups with their parts. Every prefix of a chain is a chain.
type BackupChain []*BackupFile

// Backup is a state of a store, in files that were read from end to end and found intact.
type Backup struct {
	Header  BackupHeader // of the last file
	Summary BackupSummary
	SHA256  string      // checksum of the last file, or of the contents if the backup comes from Cut
	Files   BackupChain // all files that were given, including those after the position of a Cut

	pages iter.Seq2[backupPage, error] // what a restore sends
}

// OpenBackup reads the whole file, verifies its checksums and counts, and returns the backup. Any defect is
// thus found before a restore sends anything. Parts may follow in the same file.
func OpenBackup(file io.ReaderAt, size int64) (*Backup, error) {
	chain, err := ReadBackupFiles("", file, size)
	if err != nil {
		return nil, err
	}
	return chain.Open()
}

// Last returns the newest file.
func (c BackupChain) Last() *BackupFile { return c[len(c)-1] }

// Newest returns the last full backup with its parts.
func (c BackupChain) Newest() BackupChain {
	for i, f := range slices.Backward(c) {
		if !f.IsPart() {
			return c[i:]
		}
	}
	return c
}

// Open checks all files, and returns the state with which they end.
func (c BackupChain) Open() (*Backup, error) {
	if err := c.Check(0); err != nil {
		return nil, err
	}
	f := c.Last()
	b := &Backup{Header: f.Header, Summary: f.Summary, SHA256: f.SHA256, Files: c, pages: f.pages(f.start)}
	if f.IsPart() {
		b.pages = c.Newest().pages(f.Summary.Position, c.Keys())
	}
	return b, nil
}

// Check verifies that each file follows the previous one. It reads the files from index from onwards, and
// verifies their checksums and counts.
func (c BackupChain) Check(from int) error {
	if err := c.linked(); err != nil {
		return err
	}
	for i := from; i < len(c); i++ {
		var before BackupSummary
		if c[i].IsPart() {
			before = c[i-1].Summary.ofEvents()
		}
		if err := c[i].check(before); err != nil {
			return c[i].notBackup(err)
		}
	}
	if c.Last().IsPart() {
		for _, err := range c.Keys() {
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func (c BackupChain) linked() error {
	if len(c) == 0 {
		return fmt.Errorf("%w: there is no file", ErrNotBackup)
	}
	if c[0].IsPart() {
		return c[0].notBackup(errors.New("it is a part, which needs the full backup and the parts before it"))
	}
	for i, f := range c[1:] {
		switch before := c[i]; {
		case f.IsPart() && f.Header.Continues != before.SHA256:
			return f.notBackup(fmt.Errorf("it does not continue %s: "+
				"a part between them is missing, or one of them is of another backup", before.Name))
		case !f.Header.SameStore(&before.Header):
			return fmt.Errorf("%s is of %s, and %s of %s; give backups of one store",
				before.Name, before.Header.store(), f.Name, f.Header.store())
		case f.Summary.Position < before.Summary.Position,
			f.Summary.Position == before.Summary.Position && f.endsWith().Differs(before.endsWith()):
			return diverged(before, f)
		}
	}
	return nil
}

func diverged(before, f *BackupFile) error {
	return fmt.Errorf("%s does not have event %d of %s, as after a recovery; give only one of the two backups",
		f.Name, before.Summary.Position, before.Name)
}

// Events yields all events in order. It takes each from the first file that has it, since a later file may
// have only a stub of an event that was deleted meanwhile. It stops at the first error.
func (c BackupChain) Events() iter.Seq2[*api.BackupEvent, error] {
	return func(yield func(*api.BackupEvent, error) bool) {
		last := &api.BackupEvent{}
		for i, f := range c {
			for e, err := range f.events {
				if err == nil && i > 0 && e.Position == last.Position && markOf(e) != markOf(last) {
					err = diverged(c[i-1], f)
				}
				if err != nil {
					yield(nil, err)
					return
				}
				if e.Position > last.Position {
					last = e
					if !yield(e, nil) {
						return
					}
				}
			}
		}
	}
}

func (f *BackupFile) events(yield func(*api.BackupEvent, error) bool) {
	for page, err := range f.pages(f.start) {
		if err != nil {
			yield(nil, f.notBackup(err))
		}
		if err != nil || page.kind != frameEvents {
			return
		}
		for i := range page.events {
			if !yield(&page.events[i], nil) {
				return
			}
		}
	}
}

// Cut returns a backup of the events up to the position, with the given keys. The keys must fit those events,
// as the keys of a file that ends at that position do. keys is called several times, and must yield the same
// keys each time.
func (b *Backup) Cut(position uint64, keys iter.Seq2[api.BackupKey, error]) (*Backup, error) {
	if position > b.Summary.Position {
		return nil, fmt.Errorf("the backup ends at position %d, before %d", b.Summary.Position, position)
	}
	cut := &Backup{
		Header:  b.Header,
		Summary: BackupSummary{Time: b.Summary.Time},
		Files:   b.Files,
		pages:   b.Files.pages(position, keys),
	}
	if err := cut.Summary.addPages(cut.pages); err != nil {
		return nil, err
	}
	cut.Header.SameAs = slices.Clone(b.Header.SameAs)
	for i, same := range cut.Header.SameAs {
		cut.Header.SameAs[i].Position = min(same.Position, position)
	}
	cut.SHA256 = fmt.Sprintf("%x", sha256.Sum256(slices.Concat(cut.Summary.EventsDigest[:], cut.Summary.KeysDigest[:])))
	return cut, nil
}

// pages yields the events up to the position, and then the keys, as pages. Page boundaries depend only on
// these inputs, so a resumed restore sends the same pages.
func (c BackupChain) pages(position uint64, keys iter.Seq2[api.BackupKey, error]) iter.Seq2[backupPage, error] {
	return func(yield func(backupPage, error) bool) {
		errStopped := errors.New("no more pages are wanted")
		emit := func(page backupPage) error {
			if !yield(page, nil) {
				return errStopped
			}
			return nil
		}
		err := c.emitEvents(position, emit)
		if err == nil {
			err = emitKeys(keys, emit)
		}
		if err != nil && !errors.Is(err, errStopped) {
			yield(backupPage{}, err)
		}
	}
}

func (c BackupChain) emitEvents(position uint64, emit func(backupPage) error) error {
	if position == 0 {
		return nil
	}
	var page api.BackupEvents
	for e, err := range c.Events() {
		if err == nil && page.Count() > 0 && page.Len()+len(e.Body) > pageSize {
			err = emit(backupPage{kind: frameEvents, data: page.Encode(), last: e.Position - 1})
			page = api.BackupEvents{}
		}
		if err != nil {
			return err
		}
		page.Add(e)
		if e.Position == position {
			break
		}
	}
	return emit(backupPage{kind: frameEvents, data: page.Encode(), last: position})
}
