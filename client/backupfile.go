package client

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"iter"
	"sync"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/quorate/quorate/api"
)

// A backup file:
//
//	QUORATE-BACKUP {header as JSON}\n
//	frames, compressed with zstd:  kind (1: E, K or C) · length (4, big-endian) · page
//	{trailer as JSON}\n
//	QUORATE-END <length of the trailer's line, 8 digits> <SHA-256 of all before, 64 digits>\n
//
// Pages of events (api.BackupEvents) come first, in position order, then pages of keys (api.BackupKeys). Each
// frame is compressed separately, with a checksum, so a writer can resume after any frame, and a reader can
// begin at the keys.
//
// A full backup has format 1, which every release reads, or 2 if its store has erasures. A part has format 2,
// and continues the file that its header names. It has the new events, and in frames of kind C the keys that
// have changed. There, values have the form of api.KeyChange. The summary of a part
// covers all files up to and including it.
const (
	backupMagic   = "QUORATE-BACKUP "
	backupEnd     = "QUORATE-END "
	backupEndSize = len(backupEnd) + 8 + 1 + 2*sha256.Size + 1
	backupFormat  = 1
	partFormat    = 2

	frameEvents  = 'E'
	frameKeys    = 'K'
	frameChanges = 'C'
	frameAbout   = 'H' // only in a section

	pageSize  = 640 << 10 // the page size that nodes use
	maxHeader = 64 << 10
	maxFrame  = 2 * api.MaxPayload
)

// BackupHeader says where a backup comes from.
type BackupHeader struct {
	Format      int              `json:"format"`
	Store       string           `json:"store"`
	Incarnation uint64           `json:"incarnation"`
	Cluster     string           `json:"cluster"`
	Version     string           `json:"version"` // of the program
	Time        time.Time        `json:"time"`    // when the backup began
	Options     api.StoreOptions `json:"options"`
	SameAs      []api.SameAs     `json:"same_as,omitempty"`   // set if the store was itself restored from a backup
	Continues   string           `json:"continues,omitempty"` // for a part: the SHA-256 of the previous file
	// Followers are the subscriptions that follow erasures, other than views.
	Followers []string `json:"followers,omitempty"`
	// Views are the views of patterns that count in the store, and have no entry there.
	Views []string `json:"views,omitempty"`
	// Patterns has the pattern of each subscription or view that belongs to the follower of one.
	Patterns map[string]string `json:"patterns,omitempty"`
}

// SameStore reports whether both headers name the same cluster, store and incarnation.
func (h *BackupHeader) SameStore(other *BackupHeader) bool { return h.store() == other.store() }

func (h *BackupHeader) store() string {
	return fmt.Sprintf("store %s, incarnation %d, of cluster %s", h.Store, h.Incarnation, h.Cluster)
}

// BackupSummary says what a backup holds.
type BackupSummary struct {
	Position     uint64     `json:"position"` // the backup is the store's state right after this position
	Events       uint64     `json:"events"`
	Keys         uint64     `json:"keys"` // state other than events: snapshots, metadata, subscriptions
	EventsDigest api.Digest `json:"events_digest"`
	KeysDigest   api.Digest `json:"keys_digest"`
	Time         time.Time  `json:"time"` // when it was finished
}

// backupTrailer ends a file. Data of 0.2.0: the trailer has only the summary.
type backupTrailer struct {
	BackupSummary
	Moment  time.Time   `json:"moment,omitzero"`   // see BackupFile
	Applied uint64      `json:"applied,omitempty"` // likewise
	History api.History `json:"history,omitempty"` // likewise
	Last    eventMark   `json:"last,omitzero"`
	KeysAt  int64       `json:"keys_at,omitempty"` // where in the file the events end
	At      int64       `json:"at,omitempty"`      // where in the file this trailer begins
}

// backupWriter writes a backup file and keeps its sums.
type backupWriter struct {
	out           io.Writer
	sum           hash.Hash
	written       int64
	keyFrames     byte   // the kind of frame that pages of keys get
	plain, packed []byte // buffers for the last frame, before and after compression
	digests       api.Digester
	summary       backupTrailer
	changes       *keyChanges  // set when writing an incremental part
	adopted       adoptedStubs // set when resuming an interrupted backup
}

// Write implements io.Writer for the file's bytes.
func (b *backupWriter) Write(p []byte) (int, error) {
	n, err := b.out.Write(p)
	b.sum.Write(p[:n])
	b.written += int64(n)
	return n, err
}

// newBackupWriter returns a writer of the file that follows the chain, which may be empty.
func newBackupWriter(w io.Writer, before BackupChain) (b *backupWriter, err error) {
	b = &backupWriter{out: w, sum: sha256.New(), keyFrames: frameKeys}
	if len(before) > 0 {
		b.summary.BackupSummary = before.Last().Summary.ofEvents()
		b.summary.Last, err = before.Last().lastEvent()
	}
	return b, err
}

// frameEncoder is shared, because creating one takes longer than most backups of a few events.
var frameEncoder = sync.OnceValue(func() *zstd.Encoder {
	e, _ := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(2), zstd.WithEncoderCRC(true), // these options are valid
		zstd.WithWindowSize(1<<20))
	return e
})

func (b *backupWriter) header(h *BackupHeader) error {
	raw, err := api.Marshal(h)
	if err == nil {
		_, err = fmt.Fprintf(b, "%s%s\n", backupMagic, raw)
	}
	return err
}

// events adds a page, which must follow the previous one. It reports whether the page has a deleted event
// whose space was freed.
func (b *backupWriter) events(page []byte) (scavenged bool, err error) {
	events, err := b.summary.addEvents(&b.digests, page)
	if err != nil {
		return false, err
	}
	for i := range events {
		scavenged = scavenged || events[i].Scavenged()
	}
	b.summary.Last = markOf(&events[len(events)-1])
	return scavenged, b.frame(frameEvents, page)
}

// keys adds a page of keys. For a part, it adds only the keys that have changed.
func (b *backupWriter) keys(page []byte) error {
	keys, err := b.summary.addKeys(&b.digests, page)
	if err != nil {
		return err
	}
	b.adopted.confirm(keys)
	if b.changes != nil {
		return b.changes.addPage(keys)
	}
	return b.frame(b.keyFrames, page)
}

func (b *backupWriter) frame(kind byte, page []byte) error {
	b.plain = append(binary.BigEndian.AppendUint32(append(b.plain[:0], kind), uint32(len(page))), page...)
	b.packed = frameEncoder().EncodeAll(b.plain, b.packed[:0])
	_, err := b.Write(b.packed)
	return err
}

// finish writes the trailer and the file's last line.
func (b *backupWriter) finish(now time.Time) error {
	if len(b.adopted) > 0 {
		return errStaleStubs
	}
	if b.changes != nil {
		if err := b.changes.finish(); err != nil {
			return err
		}
	}
	b.summary.Time, b.summary.At = now.UTC(), b.written
	trailer, err := api.Marshal(b.summary)
	if err != nil {
		return err
	}
	if _, err := b.Write(append(trailer, '\n')); err != nil {
		return err
	}
	_, err = io.WriteString(b.out, endOf(int64(len(trailer)+1), hex.EncodeToString(b.sum.Sum(nil))))
	return err
}

// endOf is a backup's last line.
func endOf(trailer int64, sum string) string {
	return fmt.Sprintf("%s%08d %s\n", backupEnd, trailer, sum)
}

func (s *BackupSummary) addEvents(h *api.Digester, page []byte) ([]api.BackupEvent, error) {
	events, err := api.DecodeBackupEvents(page)
	if err != nil {
		return nil, err
	}
	if s.Keys > 0 {
		return nil, errors.New("events follow keys")
	}
	for i := range events {
		if events[i].Position != s.Position+1 {
			return nil, fmt.Errorf("event %d comes after event %d", events[i].Position, s.Position)
		}
		s.Position, s.Events = s.Position+1, s.Events+1
		s.EventsDigest = h.Event(s.EventsDigest, &events[i])
	}
	return events, nil
}

func (s *BackupSummary) addKeys(h *api.Digester, page []byte) ([]api.BackupKey, error) {
	first, keys, err := api.DecodeBackupKeys(page)
	if err != nil {
		return nil, err
	}
	if first != s.Keys {
		return nil, fmt.Errorf("key %d comes after %d keys", first, s.Keys)
	}
	for i := range keys {
		s.KeysDigest = h.Key(s.KeysDigest, &keys[i])
	}
	s.Keys += uint64(len(keys))
	return keys, nil
}

// addPages adds the events and keys on the pages to the summary. It skips pages of changed keys.
func (s *BackupSummary) addPages(pages iter.Seq2[backupPage, error]) error {
	var digests api.Digester
	for page, err := range pages {
		switch {
		case err != nil:
		case page.kind == frameEvents:
			_, err = s.addEvents(&digests, page.data)
		case page.kind == frameKeys:
			_, err = s.addKeys(&digests, page.data)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// ofEvents returns a copy of the summary with only the fields that describe events.
func (s *BackupSummary) ofEvents() BackupSummary {
	return BackupSummary{Position: s.Position, Events: s.Events, EventsDigest: s.EventsDigest}
}
