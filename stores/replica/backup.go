package replica

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nuid"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/budget"
	"github.com/quorate/quorate/raftnode"
)

// A backup reads the events first, in pages that any client may request at any time, since events do not
// change. Then it reads the keys as of one moment, learns that moment's position, and reads the remaining
// events up to that position. So events and keys form one consistent state. An event that is scavenged
// meanwhile was already deleted, and the keys, which are read later, record that.

// backupPage is the approximate size of a page; a single event or key may be larger. A page grows by a
// third in a reply, and a stock NATS server accepts messages of up to 1 MiB.
const backupPage = 640 << 10

// BackupEvents returns a page of events in the backup format.
func (s *reader) BackupEvents(ctx context.Context, r api.BackupRequest) (*api.BackupResponse, *api.Error) {
	if err := s.Catchup(ctx, r.ReadOptions); err != nil {
		return nil, err
	}
	upTo := r.UpTo
	if upTo == 0 {
		upTo = math.MaxUint64
	}
	page, err := s.Machine.BackupEvents(r.After, upTo, backupPage)
	if err != nil {
		return nil, s.APIError(err)
	}
	return &api.BackupResponse{
		Type: api.TypeBackup, Store: s.Name(), Incarnation: s.spec.Incarnation,
		Page: page.Page, Events: page.Events, Next: page.Next, End: page.End,
		LastPosition: page.LastPosition, Applied: page.Applied,
		Follows: page.Follows,
	}, nil
}

// BackupKeys returns a page of the store's keys: the first page of a new keySet, or a page of one that this
// node already holds.
func (s *reader) BackupKeys(ctx context.Context, r api.BackupKeysRequest) (*api.BackupKeysResponse, *api.Error) {
	if r.Set == "" {
		if r.Page != 0 {
			return nil, api.ErrBadRequest.With("page %d of no set; ask without page and set first, "+
				"the reply names the set", r.Page)
		}
		if err := s.Catchup(ctx, r.ReadOptions); err != nil {
			return nil, err
		}
		res, err := s.newKeySet(r.Since)
		if err != nil {
			return nil, s.APIError(err)
		}
		return res, nil
	}
	if err := budget.TurnOf(ctx).Take(ctx); err != nil {
		return nil, err
	}
	set := s.keySets.find(r.Set)
	if set == nil {
		return nil, api.ErrBackupSetGone.With("this node does not keep the set %q; "+
			"it is kept for %v after its last use, by the node that gave it; start over without set", r.Set, keySetLife)
	}
	if r.Page < 0 || r.Page >= len(set.ends) {
		return nil, api.ErrBadRequest.With("page %d is out of range; the set has %d pages, from 0",
			r.Page, len(set.ends))
	}
	page, err := set.page(r.Page)
	if err != nil {
		return nil, api.ErrBackupSetGone.With("page %d of the set %q cannot be read (%v); start over without set",
			r.Page, r.Set, err)
	}
	res := set.head
	res.Page = page
	return &res, nil
}

// newKeySet writes the keys of the present state to a file, unless they fit on one page.
func (s *reader) newKeySet(since api.History) (res *api.BackupKeysResponse, err error) {
	set := &keySet{}
	defer func() {
		if err != nil {
			set.close()
		}
	}()
	var first, page []byte
	var b api.BackupKeys
	var keys uint64
	moment := sync.OnceValue(s.host.Stamp) // the time is taken once, as soon as the state to back up is fixed
	flush := func() error {
		page = b.Encode()
		if first == nil {
			first = page
		}
		b = api.BackupKeys{First: keys}
		if d := s.host.Space.Now(); d.Spent() {
			return api.ErrNotReady.With("%s: a backup's keys would need more; "+
				"free space there, or ask again to reach another node", d.Describe(raftnode.ServerName(s.self)))
		}
		return set.add(s.cfg.Dir, page)
	}
	at, err := s.Machine.BackupKeysSince(since, func(key, value []byte) error {
		if b.Count() > 0 && b.Len()+len(key)+len(value) > backupPage {
			if err := flush(); err != nil {
				return err
			}
		}
		moment()
		keys++
		b.Add(key, value)
		return nil
	})
	if err == nil && len(set.ends) > 0 {
		err = flush()
	} else {
		first = b.Encode()
	}
	if err != nil {
		return nil, err
	}
	set.head = api.BackupKeysResponse{
		Type: api.TypeBackupKeys, Store: s.Name(), Incarnation: s.spec.Incarnation,
		Pages: max(len(set.ends), min(len(first), 1)), Keys: keys,
		Position: at.Position, Applied: at.Applied, History: at.History,
		Changes: at.Changes, Subscriptions: at.Subscriptions,
		Time: moment().UTC().Truncate(time.Microsecond),
	}
	if len(set.ends) > 0 {
		set.head.Set = nuid.Next()
		s.keySets.retain(set)
	}
	head := set.head
	head.Page = first
	return &head, nil
}

const (
	keySetLife = time.Minute
	maxKeySets = 4 // per store on a node; the oldest is dropped
)

// keySet holds the keys of one moment in an unlinked file, which disappears on close or after a crash.
type keySet struct {
	head  api.BackupKeysResponse
	file  *os.File
	ends  []int64 // file offset at which each page ends
	timer *time.Timer
}

func (k *keySet) add(dir string, page []byte) error {
	if k.file == nil {
		file, err := os.CreateTemp(dir, "backup-*.tmp")
		if err != nil {
			return err
		}
		k.file = file
		if err := os.Remove(file.Name()); err != nil {
			return err
		}
	}
	end := int64(len(page))
	if n := len(k.ends); n > 0 {
		end += k.ends[n-1]
	}
	k.ends = append(k.ends, end)
	_, err := k.file.Write(page)
	return err
}

func (k *keySet) page(i int) ([]byte, error) {
	from := int64(0)
	if i > 0 {
		from = k.ends[i-1]
	}
	page := make([]byte, k.ends[i]-from)
	if _, err := k.file.ReadAt(page, from); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return page, nil
}

func (k *keySet) close() {
	if k.timer != nil {
		k.timer.Stop()
	}
	if k.file != nil {
		k.file.Close()
	}
}

// keySets is what a store keeps for backups under way.
type keySets struct {
	mu     sync.Mutex // guards what follows
	sets   []*keySet  // oldest first
	closed bool
}

func (s *keySets) retain(set *keySet) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		set.close()
		return
	}
	if len(s.sets) == maxKeySets {
		s.sets[0].close()
		s.sets = s.sets[1:]
	}
	s.sets = append(s.sets, set)
	set.timer = time.AfterFunc(keySetLife, func() { s.drop(set) }) // ends with drop; close stops it
}

// find returns the set and restarts its expiry timer.
func (s *keySets) find(id string) *keySet {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, set := range s.sets {
		if set.head.Set == id && set.timer.Reset(keySetLife) {
			return set
		}
	}
	return nil
}

func (s *keySets) drop(set *keySet) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range s.sets {
		if s.sets[i] == set {
			set.close()
			s.sets = append(s.sets[:i], s.sets[i+1:]...)
			return
		}
	}
}

func (s *keySets) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for _, set := range s.sets {
		set.close()
	}
	s.sets = nil
}

// removeKeySets removes files left by a crash between creating a file and unlinking it.
func removeKeySets(dir string) error {
	left, err := filepath.Glob(filepath.Join(dir, "backup-*.tmp"))
	if err != nil {
		return err
	}
	for _, name := range left {
		if err := os.Remove(name); err != nil {
			return fmt.Errorf("remove what a backup left: %w", err)
		}
	}
	return nil
}

// InBackup reports whether a backup of the replica is under way.
func (s *reader) InBackup() bool { return !s.keySets.endBefore(math.MaxUint64, false) }

// endBefore implements scrub.Replica.EndBackups.
func (s *keySets) endBefore(entry uint64, force bool) (none bool) {
	s.mu.Lock()
	old := slices.DeleteFunc(slices.Clone(s.sets), func(set *keySet) bool { return set.head.Applied >= entry })
	s.mu.Unlock()
	if force {
		for _, set := range old {
			s.drop(set)
		}
	}
	return force || len(old) == 0
}
