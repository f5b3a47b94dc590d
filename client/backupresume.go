package client

import (
	"context"
	"errors"
	"io"
	"math"
	"os"
	"slices"

	"github.com/klauspost/compress/zstd"

	"github.com/quorate/quorate/api"
)

// ResumeBackup is like Backup, for a file that may hold the beginning of the same backup from an interrupted
// call. It keeps the intact pages of events, up to the first page with a stream that has since been erased,
// and overwrites the rest of the file. It starts over if the file records events as deleted that the store
// has again, as after a recovery.
func (s *Store) ResumeBackup(ctx context.Context, file *os.File, o BackupOptions) (*BackupSummary, error) {
	h, err := s.backupHeader(ctx, o.Continue)
	if err != nil {
		return nil, err
	}
	b, err := s.resumed(ctx, file, h, o.Continue)
	if err != nil {
		return nil, err
	}
	if b != nil {
		if err := cutAt(file, b.written); err != nil {
			return nil, err
		}
		if summary, err := s.backUp(ctx, b, h, o); !errors.Is(err, errStaleStubs) {
			return summary, err
		}
	}
	if err := cutAt(file, 0); err != nil {
		return nil, err
	}
	return s.Backup(ctx, file, o)
}

// cutAt truncates the file, and has the next write continue there.
func cutAt(file *os.File, size int64) error {
	if err := file.Truncate(size); err != nil {
		return err
	}
	_, err := file.Seek(size, io.SeekStart)
	return err
}

// adoptedStubs has, for each stream, the version of the last stub (a deleted event without its data) that an
// interrupted backup has written. The store may have been rolled back since, so its keys must confirm that
// these events are still deleted.
type adoptedStubs map[string]uint64

var errStaleStubs = errors.New("the resumed file has stubs of events that the store may have")

// add records the stubs of a page. Stubs of streams that are still erased need no key to confirm them.
func (a adoptedStubs) add(events []api.BackupEvent, erased map[api.Digest]bool) {
	for i := range events {
		e := &events[i]
		if hash, aliased := e.Erased(); e.Scavenged() && !(aliased && erased[hash]) {
			a[e.Stream] = e.Version
		}
	}
}

// confirm forgets the stubs that the keys show as deleted.
func (a adoptedStubs) confirm(keys []api.BackupKey) {
	for i := 0; i < len(keys) && len(a) > 0; i++ {
		if stream, first, ok := keys[i].FirstVersion(); ok && a[stream] < first {
			delete(a, stream)
		}
	}
}

// resumed returns a writer that continues after the file's last intact page of events, or nil if the file has
// nothing usable.
func (s *Store) resumed(
	ctx context.Context, file *os.File, h *BackupHeader, before BackupChain,
) (*backupWriter, error) {
	f := &BackupFile{file: io.NewSectionReader(file, 0, math.MaxInt64)}
	if was := &f.Header; f.readHeader() != nil || !was.SameStore(h) || was.Continues != h.Continues ||
		was.Format != h.Format || was.Version != h.Version || was.Options != h.Options {
		return nil, nil
	}
	erased, err := s.erasedHashes(ctx, h.Incarnation)
	if err != nil {
		return nil, err
	}
	b, err := newBackupWriter(file, before)
	if err == nil {
		err = b.adopt(f, erased)
	}
	if err == nil {
		err = s.hasLast(ctx, &b.summary)
	}
	if errors.Is(err, ErrBackupDiverged) {
		return nil, nil
	}
	return b, err
}

// erasedHashes returns the hashes of the store's erased streams.
func (s *Store) erasedHashes(ctx context.Context, incarnation uint64) (map[api.Digest]bool, error) {
	ctx, cancel := context.WithTimeout(ctx, askPatience)
	defer cancel()
	hashes := make(map[api.Digest]bool)
	for e, err := range s.erasures(ctx, api.ErasedRequest{}, incarnation) {
		if err != nil {
			return nil, err
		}
		hashes[e.Hash] = true
	}
	return hashes, nil
}

// adopt counts the file's header and its intact pages of events as written, up to the first page that names
// an erased stream. A decoder without concurrency reads no further than it must, so the file's offset shows
// where a page ends.
func (b *backupWriter) adopt(f *BackupFile, erased map[api.Digest]bool) (err error) {
	isErased := func(e api.BackupEvent) bool { return len(erased) > 0 && erased[api.StreamHash(e.Stream)] }
	if b.written, err = f.file.Seek(f.start, io.SeekStart); err != nil {
		return err
	}
	frames, err := zstd.NewReader(f.file, zstd.WithDecoderConcurrency(1))
	if err != nil {
		return err
	}
	defer frames.Close()
	b.adopted = make(adoptedStubs)
	for {
		page, err := readFrame(frames)
		if err != nil || page.kind != frameEvents || slices.ContainsFunc(page.events, isErased) {
			break
		}
		if _, err := b.summary.addEvents(&b.digests, page.data); err != nil {
			break
		}
		b.adopted.add(page.events, erased)
		b.summary.Last = markOf(&page.events[len(page.events)-1])
		if b.written, err = f.file.Seek(0, io.SeekCurrent); err != nil {
			return err
		}
	}
	_, err = io.Copy(b.sum, io.NewSectionReader(f.file, 0, b.written))
	return err
}
