package client

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/quorate/quorate/api"
)

// ErrNotBackup matches the error that OpenBackup returns for a file that is not a complete backup: a file of
// another kind, or a damaged or truncated one.
var ErrNotBackup = errors.New("not a whole backup")

// BackupFile is a full backup or an incremental part, as its header and trailer describe it.
type BackupFile struct {
	Name    string        `json:"name"` // for errors
	Header  BackupHeader  `json:"header"`
	Summary BackupSummary `json:"summary"` // for a part, includes the files before it
	SHA256  string        `json:"sha256"`  // of the whole file except its last line, which states this sum
	// Moment is when the store was in the state that the file holds, by the clock that stamps its events. If
	// an older release took part in the backup, it is when the file was finished.
	Moment time.Time `json:"moment"`
	// Applied is the store's api.Head.Applied at that moment. It is 0 in a file of 0.3.0.
	Applied uint64 `json:"applied,omitempty"`
	// History is the store's History at that moment. It is unknown if release 0.4.0 took part in the backup.
	History api.History `json:"history,omitempty"`

	file                *io.SectionReader
	start, keysAt, stop int64 // file offsets of the compressed frames: first frame, first keys, and end
	last                eventMark
}

// IsPart reports whether the file continues another one.
func (f *BackupFile) IsPart() bool { return f.Header.Continues != "" }

// ReadBackupFiles reads the header and trailer of a file, or of several concatenated files. It does not read
// the data in between; see BackupChain.Check.
func ReadBackupFiles(name string, file io.ReaderAt, size int64) (BackupChain, error) {
	var chain BackupChain
	for {
		f := &BackupFile{Name: name, file: io.NewSectionReader(file, 0, size)}
		if err := f.readEnds(); err != nil {
			return nil, f.notBackup(err)
		}
		chain = append(chain, f)
		size -= f.file.Size()
		if size == 0 {
			slices.Reverse(chain)
			return chain, nil
		}
	}
}

// BackupFileError says which file of a backup cannot be used, and why.
type BackupFileError struct {
	Name string // may be empty
	Err  error
}

func (e *BackupFileError) Error() string {
	if e.Name == "" {
		return e.Err.Error()
	}
	return e.Name + ": " + e.Err.Error()
}

func (e *BackupFileError) Unwrap() error { return e.Err }

func (f *BackupFile) notBackup(err error) error {
	return &BackupFileError{f.Name, fmt.Errorf("%w: %w", ErrNotBackup, err)}
}

// CheckBackupStart returns an error unless start, the first 64 KiB of a file or all of a shorter
// one, begins with the header of a backup.
func CheckBackupStart(name string, start []byte) error {
	f := &BackupFile{Name: name, file: io.NewSectionReader(bytes.NewReader(start), 0, int64(len(start)))}
	if err := f.readHeader(); err != nil {
		return f.notBackup(err)
	}
	return nil
}

// readEnds narrows f.file to the last of the concatenated files, and reads that file's header and trailer.
func (f *BackupFile) readEnds() error {
	if err := f.readHeader(); err != nil {
		return err
	}
	t, err := f.readTrailer()
	if err != nil {
		return err
	}
	if before := f.stop - t.At; t.At > 0 && before > 0 {
		f.file, f.stop = io.NewSectionReader(f.file, before, f.file.Size()-before), t.At
		if f.readHeader() != nil {
			return errors.New("it is damaged: it is longer than it was written")
		}
	}
	f.Summary, f.Moment, f.last, f.keysAt = t.BackupSummary, cmp.Or(t.Moment, t.Time), t.Last, max(t.KeysAt, f.start)
	f.Applied, f.History = t.Applied, t.History
	return nil
}

func (f *BackupFile) readHeader() error {
	line, err := bufio.NewReader(io.NewSectionReader(f.file, 0, maxHeader)).ReadBytes('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	raw, ok := bytes.CutPrefix(line, []byte(backupMagic))
	switch {
	case len(line) == 0:
		return errors.New("it is empty")
	case !ok:
		return fmt.Errorf("it does not begin with %q, as the files of quorate backup do", backupMagic)
	case err != nil:
		return errors.New("its header has no end: it is truncated or damaged")
	}
	f.Header, f.start = BackupHeader{}, int64(len(line))
	err = json.Unmarshal(raw, &f.Header)
	switch h := &f.Header; {
	case h.Format > partFormat:
		return fmt.Errorf("it has format %d, and is newer than this version, which knows those up to %d; "+
			"use the version that wrote it (%s)", h.Format, partFormat, h.Version)
	case err != nil:
		return fmt.Errorf("its header cannot be read: %w", err)
	case h.Format < backupFormat || f.IsPart() && h.Format != partFormat:
		return fmt.Errorf("it is damaged: its header is not in format %d", h.Format)
	}
	return nil
}

func (f *BackupFile) readTrailer() (t backupTrailer, err error) {
	errCut := errors.New("its end is missing: it is truncated, or something was added to it")
	end, endAt := make([]byte, backupEndSize), f.file.Size()-int64(backupEndSize)
	if endAt < f.start {
		return t, errCut
	}
	if _, err := f.file.ReadAt(end, endAt); err != nil && !errors.Is(err, io.EOF) {
		return t, err
	}
	var length int64
	// Sscanf accepts more forms than endOf writes.
	if _, err := fmt.Sscanf(string(end), backupEnd+"%08d %64s\n", &length, &f.SHA256); err != nil ||
		string(end) != endOf(length, f.SHA256) {
		return t, errCut
	}
	f.stop = endAt - length
	if length <= 0 || f.stop < f.start {
		return t, errCut
	}
	if err := json.NewDecoder(io.NewSectionReader(f.file, f.stop, length)).Decode(&t); err != nil {
		return t, fmt.Errorf("it is damaged: its trailer cannot be read: %w", err)
	}
	return t, nil
}

// check verifies the file against its checksum and its trailer. For a part, got summarizes the events before it.
func (f *BackupFile) check(got BackupSummary) error {
	h := sha256.New()
	if _, err := io.Copy(h, io.NewSectionReader(f.file, 0, f.file.Size()-int64(backupEndSize))); err != nil {
		return err
	}
	if sum := hex.EncodeToString(h.Sum(nil)); sum != f.SHA256 {
		return fmt.Errorf("it is damaged: its SHA-256 is %s, and it was written with %s", sum, f.SHA256)
	}
	if err := got.addPages(f.pages(f.start)); err != nil {
		return err
	}
	want := f.Summary
	if f.IsPart() { // checking its keys also needs the earlier files
		want = want.ofEvents()
	}
	got.Time = want.Time
	if got != want {
		return fmt.Errorf("it holds %d events and %d keys with digests %x and %x, "+
			"and its trailer says %d, %d, %x and %x",
			got.Events, got.Keys, got.EventsDigest, got.KeysDigest, want.Events, want.Keys,
			want.EventsDigest, want.KeysDigest)
	}
	return nil
}

// lastEvent returns the version and time of the event at the file's last position.
func (f *BackupFile) lastEvent() (eventMark, error) {
	last := f.last
	if last == (eventMark{}) && !f.IsPart() { // Data of 0.2.0: the trailer does not record the last event
		for e, err := range (BackupChain{f}).Events() {
			if err != nil {
				return last, err
			}
			last = markOf(e)
		}
	}
	return last, nil
}

// backupPage is an encoded page of events or keys, with its decoded contents.
type backupPage struct {
	kind byte
	data []byte
	last uint64 // position of its last event, or the number of keys up to its end

	events []api.BackupEvent // set for a page that was read; shares the memory of data
	keys   []api.BackupKey
}

// frameDecoders holds decoders without concurrency, which have no goroutine and need not be closed.
var frameDecoders = sync.Pool{New: func() any {
	d, _ := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1)) // this option is valid
	return d
}}

// pages yields the pages from an offset in the file onwards. It ends with the first error.
func (f *BackupFile) pages(from int64) iter.Seq2[backupPage, error] {
	return func(yield func(backupPage, error) bool) {
		frames := frameDecoders.Get().(*zstd.Decoder)
		defer frameDecoders.Put(frames)
		defer frames.Reset(nil)
		if err := frames.Reset(bufio.NewReader(io.NewSectionReader(f.file, from, max(0, f.stop-from)))); err != nil {
			yield(backupPage{}, err)
			return
		}
		for {
			page, err := readFrame(frames)
			if errors.Is(err, io.EOF) {
				return
			}
			if err != nil {
				yield(page, fmt.Errorf("its pages cannot be read: %w", err))
				return
			}
			if !yield(page, nil) {
				return
			}
		}
	}
}

func readFrame(r io.Reader) (p backupPage, err error) {
	var head [5]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return p, err // io.EOF: there is no more
	}
	n := binary.BigEndian.Uint32(head[1:])
	if n > maxFrame || !slices.Contains([]byte{frameEvents, frameKeys, frameChanges, frameAbout}, head[0]) {
		return p, fmt.Errorf("a page of kind %q with %d bytes", head[0], n)
	}
	p = backupPage{kind: head[0], data: make([]byte, n)}
	if _, err := io.ReadFull(r, p.data); err != nil {
		return p, io.ErrUnexpectedEOF
	}
	if p.kind == frameAbout {
		return p, nil
	}
	if p.kind != frameEvents {
		first, keys, err := api.DecodeBackupKeys(p.data)
		p.keys, p.last = keys, first+uint64(len(keys))
		return p, err
	}
	events, err := api.DecodeBackupEvents(p.data)
	if err == nil {
		p.events, p.last = events, events[len(events)-1].Position
	}
	return p, err
}
