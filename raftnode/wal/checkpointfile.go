package wal

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/quorate/quorate/internal/base/boltfile"
	"github.com/quorate/quorate/internal/base/disk"
)

// fileFormat is the version of the file's layout.
const fileFormat = 1

// lockTimeout is how long OpenSegments waits for another process to unlock the file.
const lockTimeout = time.Second

// checkpointFile is raft.db, the bbolt file that holds the records that are still needed when their segment
// is removed.
type checkpointFile struct {
	path      string
	db        *bolt.DB
	opened    time.Time
	onFatal   func(error)
	viewing   sync.RWMutex          // held for reading by every read transaction; see wipe
	failed    atomic.Pointer[error] // set once, to the error that made the file unusable
	touched   atomic.Int64          // transactions since the pages were released last
	accounted bool                  // checkFreeList has passed; only the checkpointer uses it
	failpoint func() error          // set by tests; called at the end of each update, which fails with its error
}

// openCheckpointFile opens the file, or creates it unless cfg.MustExist. The groups are
// counted before it returns; they are checked when read.
//
// Errors: fs.ErrNotExist for a missing file that must exist, [ErrLocked],
// [ErrWrongNode], [ErrCorrupt].
func openCheckpointFile(cfg Config, onFatal func(error)) (*checkpointFile, error) {
	db, err := openFile(cfg)
	if err != nil {
		return nil, fmt.Errorf("open raft log %s: %w", cfg.Path, err)
	}
	groups := 0
	if err = guard(func() (err error) { groups, err = checkFile(db, cfg); return err }); err != nil {
		return nil, errors.Join(fmt.Errorf("open raft log %s: %w", cfg.Path, err), db.Close())
	}
	cfg.Logger.Info("raft log open", "path", cfg.Path, "groups", groups)
	return &checkpointFile{path: cfg.Path, db: db, opened: time.Now(), onFatal: onFatal}, nil
}

func openFile(cfg Config) (db *bolt.DB, err error) {
	created := false
	opts := &bolt.Options{
		Timeout:      lockTimeout,
		FreelistType: bolt.FreelistMapType,
		ReadOnly:     cfg.ReadOnly,
		OpenFile: func(name string, flag int, perm os.FileMode) (*os.File, error) {
			f, err := boltfile.Open(name, flag&^os.O_CREATE, perm)
			if errors.Is(err, os.ErrNotExist) && !cfg.MustExist {
				created = true
				f, err = os.OpenFile(name, flag|os.O_CREATE, perm)
			}
			return f, err
		},
	}
	err = guard(func() (err error) { db, err = bolt.Open(cfg.Path, 0o600, opts); return err })
	if errors.Is(err, bolterrors.ErrTimeout) {
		return nil, ErrLocked
	}
	if errors.Is(err, boltfile.ErrShort) || errors.Is(err, bolterrors.ErrInvalid) ||
		errors.Is(err, bolterrors.ErrChecksum) {
		return nil, &CorruptError{
			Item: "file",
			Detail: fmt.Sprintf("%v; this disk has forgotten how it voted, in every store, and must not vote again: "+
				"treat it as a lost disk, and move the data directory away", err),
		}
	}
	if err != nil {
		return nil, err
	}
	if created {
		// Until its folder is synced, a power failure could lose the new file.
		if err := disk.SyncDir(filepath.Dir(cfg.Path)); err != nil {
			return nil, errors.Join(err, db.Close())
		}
	}
	return db, nil
}

// checkFile writes the file header into an empty file, or checks it and the
// directory of groups. It returns the number of groups.
func checkFile(db *bolt.DB, cfg Config) (groups int, err error) {
	empty := false
	err = db.View(func(tx *bolt.Tx) error {
		readAhead(tx) // see readAheadFor; if it fails, reads are slower
		if tx.Bucket(metaBucket) == nil {
			k, _ := tx.Cursor().First()
			// A crash may come between creating the file and writing its header. So an empty file counts as
			// new, unless a log must already exist.
			empty = k == nil && !cfg.MustExist
			if !empty {
				return &CorruptError{Item: "file", Detail: "wanted a file header, found none"}
			}
			return nil
		}
		groups, err = checkMeta(tx, cfg)
		return err
	})
	if err != nil || !empty {
		return groups, err
	}
	return 0, db.Update(func(tx *bolt.Tx) error {
		return errors.Join(
			putMeta(tx, formatKey, binary.BigEndian.AppendUint64(nil, fileFormat)),
			putMeta(tx, nodeKey, []byte(cfg.NodeID)),
			putMeta(tx, groupsKey, make([]byte, 8)))
	})
}

func checkMeta(tx *bolt.Tx, cfg Config) (groups int, err error) {
	format, err := metaUint64(tx, formatKey)
	if err != nil {
		return 0, err
	}
	if format != fileFormat {
		return 0, fmt.Errorf("wanted file format %d, found %d: written by another version", fileFormat, format)
	}
	node, err := meta(tx, nodeKey)
	if err != nil {
		return 0, err
	}
	if string(node) != cfg.NodeID {
		return 0, fmt.Errorf("%w: wanted %q, found %q", ErrWrongNode, cfg.NodeID, node)
	}
	want, err := metaUint64(tx, groupsKey)
	if err != nil {
		return 0, err
	}
	err = eachGroup(tx, func(GroupID) error { groups++; return nil })
	if err == nil && uint64(groups) != want {
		err = damagedDirectory("wanted %d groups, found %d", want, groups)
	}
	return groups, err
}

// group opens the group's part of the file. It checks all stable values, and the log's first and last index.
func (l *checkpointFile) group(id GroupID) (s *checkpointedGroup, err error) {
	s = &checkpointedGroup{id: id, file: l}
	err = l.view(func(tx *bolt.Tx) (err error) { s.head, err = checkGroup(tx, id); return err })
	if err != nil {
		err = fmt.Errorf("open group %s: %w", id, err)
	}
	return s, err
}

// checkGroup returns a group's header after checking it against the group's stored records.
func checkGroup(tx *bolt.Tx, id GroupID) (head, error) {
	b, want, err := findGroup(tx, id)
	if b == nil || err != nil {
		return head{}, err
	}
	log, stable := b.Bucket(logBucket), b.Bucket(stableBucket)
	if log == nil || stable == nil {
		return head{}, &CorruptError{Group: id, Item: "buckets", Detail: "wanted log and stable, found less"}
	}
	var got head
	got.first, got.last = bounds(log)
	if got.first != want.first || got.last != want.last {
		return head{}, &CorruptError{
			Group:  id,
			Item:   "bounds",
			Detail: fmt.Sprintf("wanted entries %d to %d, found %d to %d", want.first, want.last, got.first, got.last),
		}
	}
	err = stable.ForEach(func(k, v []byte) error {
		got.stable++
		_, err := unseal(domainStable, id, k, v)
		return err
	})
	if err == nil && got.stable != want.stable {
		err = &CorruptError{
			Group: id, Item: "stable values", Detail: fmt.Sprintf("wanted %d, found %d", want.stable, got.stable),
		}
	}
	return want, err
}

// view runs f in a read transaction unless the log is closed or has failed. Damage within a group affects
// only that group. But if the file cannot be read at all, because it was truncated or the disk fails, the
// whole log fails, since the file holds the votes of all groups.
func (l *checkpointFile) view(f func(*bolt.Tx) error) error {
	defer l.touch()
	return l.read(f)
}

// read is like view, for transactions that touch no pages.
func (l *checkpointFile) read(f func(*bolt.Tx) error) error {
	if err := l.err(); err != nil {
		return err
	}
	l.viewing.RLock()
	err := guard(func() error { return l.db.View(f) })
	l.viewing.RUnlock()
	if isUnreadable(err) {
		return l.fail(err)
	}
	if errors.Is(err, bolterrors.ErrDatabaseNotOpen) {
		return ErrClosed
	}
	return err
}

// update runs fn in one write transaction, which is durable on return. Only one goroutine at a time calls it:
// the opener, then the checkpointer, then Close. The first failure makes the whole log fail.
func (l *checkpointFile) update(fn func(b *checkpointTx) error) error {
	if err := l.err(); err != nil {
		return err
	}
	defer l.touch()
	b := &checkpointTx{groups: make(map[GroupID]*groupTx)}
	err := guard(func() error {
		return l.db.Update(func(tx *bolt.Tx) error {
			// Writing would regrow a truncated file, with zeros in place of the lost data.
			if info, err := os.Stat(l.db.Path()); err != nil || info.Size() < tx.Size() {
				return errors.Join(err, &CorruptError{
					Item: "file", Detail: boltfile.ErrShort.Error(), unreadable: true,
				})
			}
			b.tx = tx
			if err := fn(b); err != nil {
				return err
			}
			if err := b.finish(); err != nil || l.failpoint == nil {
				return err
			}
			return l.failpoint()
		})
	})
	if err != nil {
		return l.fail(err)
	}
	b.publish()
	return nil
}

// fail marks the log as failed and returns the first failure. A reader and the writer may both hit one.
func (l *checkpointFile) fail(err error) error {
	err = fmt.Errorf("raft log: the file failed, nothing is acknowledged any more: %w", err)
	if l.failed.CompareAndSwap(nil, &err) {
		l.onFatal(err)
	}
	return l.err()
}

func (l *checkpointFile) err() error {
	if err := l.failed.Load(); err != nil {
		return *err
	}
	return nil
}

func isUnreadable(err error) bool {
	var c *CorruptError
	return errors.As(err, &c) && c.unreadable
}

func (l *checkpointFile) close() error {
	if isUnreadable(l.err()) { // bbolt may hold its locks forever. The process is about to end, which closes the file
		return nil
	}
	if err := l.db.Close(); err != nil {
		return fmt.Errorf("close raft log %s: %w", l.path, err)
	}
	return nil
}

// checkpointedGroup is one group of the bbolt file.
type checkpointedGroup struct {
	id   GroupID
	file *checkpointFile

	// headMu guards head, the header as of the last commit. Only update changes it.
	headMu sync.Mutex
	head   head
}

func (s *checkpointedGroup) setHead(h head) {
	s.headMu.Lock()
	s.head = h
	s.headMu.Unlock()
}

func (s *checkpointedGroup) getHead() head {
	s.headMu.Lock()
	defer s.headMu.Unlock()
	return s.head
}

// get reads an entry. It returns raft.ErrLogNotFound, unwrapped, if there is none.
func (s *checkpointedGroup) get(index uint64, out *raft.Log) error {
	if !s.getHead().has(index) {
		return raft.ErrLogNotFound
	}
	err := s.file.view(func(tx *bolt.Tx) error {
		b := tx.Bucket(s.id.bytes())
		if b == nil { // the group's records were deleted after we read the header
			return cmp.Or(checkAbsent(tx, s.id), raft.ErrLogNotFound)
		}
		if log := b.Bucket(logBucket); log != nil {
			if v := log.Get(indexKey(index)); v != nil {
				return decodeEntry(s.id, index, v, out)
			}
		}
		// The entry is missing. It was deleted after we read the header, or is in a gap of the log, or is
		// lost.
		h, err := decodeHead(s.id, b.Get(headKey))
		if err != nil {
			return err
		}
		if h.has(index) && h.dense() {
			return &CorruptError{
				Group: s.id, Index: index, Item: itemName(domainLog, indexKey(index)),
				Detail: "wanted a record, found none",
			}
		}
		return raft.ErrLogNotFound
	})
	if err == raft.ErrLogNotFound {
		return err // not wrapped, because raft compares the error with ==
	}
	return wrapGroup(s.id, err)
}

// value reads a stable value. It returns [ErrKeyNotFound], unwrapped, if there is none.
func (l *checkpointFile) value(id GroupID, key []byte) (val []byte, err error) {
	err = l.view(func(tx *bolt.Tx) error {
		var v []byte
		if b := tx.Bucket(id.bytes()); b != nil {
			b = b.Bucket(stableBucket)
			if b != nil {
				v = b.Get(key)
			}
		}
		if v == nil { // never written, or lost
			_, err := checkGroup(tx, id)
			return cmp.Or(err, ErrKeyNotFound)
		}
		p, err := unseal(domainStable, id, key, v)
		if err != nil {
			return err
		}
		val = append([]byte{}, p...)
		return nil
	})
	if err == ErrKeyNotFound {
		return nil, err // not wrapped, because raft compares the error's text
	}
	return val, wrapGroup(id, err)
}
