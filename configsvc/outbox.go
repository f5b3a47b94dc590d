package configsvc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/internal/base/watch"
)

// Submission is a configuration change that this node has accepted, and will write to the config store when
// it can.
type Submission struct {
	ID       string          `json:"id"` // see RequestKey
	Accepted time.Time       `json:"accepted"`
	Change   api.StoreChange `json:"change"`
	// Refused is why the change was not written and never will be; Decided is when it was refused.
	Refused *api.Error `json:"refused,omitempty"`
	Decided time.Time  `json:"decided,omitzero"`

	last *api.Error // why the last attempt to write the change failed
	n    uint64     // its sequence number, which is also the name of its file
}

// Reason returns why the submission is refused, or why it still waits, if that is known.
func (s *Submission) Reason() *api.Error {
	if s.Refused != nil {
		return s.Refused
	}
	return s.last
}

// Outbox keeps a node's submissions on its disk, one file each, named by its place in the order. Once a
// submission is written to the config store, its file is deleted. A refused submission is kept for a while,
// so that clients can ask about it.
type Outbox struct {
	dir  string
	log  *slog.Logger
	now  func() time.Time
	came chan struct{} // capacity 1; signalled when there is something to deliver

	disk sync.Mutex // held while files change, so the order of files is that of the calls

	mu      sync.Mutex // guards what follows
	next    uint64
	kept    []*Submission // in their order
	decided watch.Signal  // signalled when a submission is written or refused
}

// Size limits and time limits of an outbox.
const (
	maxWaiting       = 1000
	maxRefused       = 1000
	refusedFor       = 7 * 24 * time.Hour
	deliverPause     = 100 * time.Millisecond // after a failed try; doubles up to deliverPauseMost
	deliverPauseMost = 2 * time.Second
)

const (
	submissionFile = ".json"
	damagedSuffix  = ".damaged"
)

// OpenOutbox reads the submissions in the directory, which it creates if needed.
func OpenOutbox(dir string, now func() time.Time, log *slog.Logger) (*Outbox, error) {
	o := &Outbox{dir: dir, log: log, now: now, came: make(chan struct{}, 1)}
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return nil, err
	}
	if err := disk.SyncDir(filepath.Dir(dir)); err != nil {
		return nil, err
	}
	files, err := os.ReadDir(dir) // in the order of their names
	if err != nil {
		return nil, err
	}
	for _, f := range files {
		name, ok := strings.CutSuffix(f.Name(), submissionFile)
		if !ok { // left by a crash before the submission was accepted, or set aside as damaged
			continue
		}
		s := &Submission{}
		_, err := fmt.Sscanf(name, "%d", &s.n)
		if err == nil {
			var raw []byte
			if raw, err = os.ReadFile(o.path(s.n)); err == nil {
				err = json.Unmarshal(raw, s)
			}
		}
		if err == nil {
			err = checkSubmission(s)
		}
		if err != nil {
			path := filepath.Join(dir, f.Name())
			log.Error("a submission cannot be read and is not delivered; its file is set aside",
				"file", path+damagedSuffix, "error", err)
			if err := os.Rename(path, path+damagedSuffix); err != nil {
				return nil, err
			}
			continue
		}
		o.kept, o.next = append(o.kept, s), s.n+1
	}
	o.forget()
	o.wake()
	return o, nil
}

func checkSubmission(s *Submission) error {
	if err := CheckRequestKey(s.ID); err != nil {
		return err
	}
	if err := s.Change.Check(); err != nil {
		return err
	}
	return nil
}

func (o *Outbox) path(n uint64) string {
	return filepath.Join(o.dir, fmt.Sprintf("%020d%s", n, submissionFile))
}

func (o *Outbox) wake() {
	select {
	case o.came <- struct{}{}:
	default:
	}
}

// Add accepts the change, which is on disk when Add returns. If the id is already in the outbox, Add
// returns that submission's state, or an error if the id was used for another change.
func (o *Outbox) Add(id string, c api.StoreChange) (Submission, *api.Error) {
	o.disk.Lock()
	defer o.disk.Unlock()
	if s, ok := o.Get(id); ok {
		if !reflect.DeepEqual(s.Change, c) {
			return s, api.ErrEventIDConflict.With("request_id %q was used before, for another change of store %s; "+
				"give a new request a new one", RequestID(id), s.Change.Store)
		}
		return s, nil
	}
	o.mu.Lock()
	waiting, n := len(o.kept)-o.refusedLocked(), o.next
	o.next++ // never reuse a number: a failed write may have left its file half done
	o.mu.Unlock()
	if waiting >= maxWaiting {
		return Submission{}, api.ErrOverloaded.With("%d submissions wait at this node, as many as it keeps; "+
			"nothing was accepted; retry when the store config has a leader", waiting)
	}
	s := &Submission{ID: id, Accepted: o.now().UTC(), Change: c, n: n}
	if err := disk.WriteJSON(o.path(n), s); err != nil {
		if rerr := os.Remove(o.path(n)); rerr != nil && !errors.Is(rerr, os.ErrNotExist) {
			err = errors.Join(err, rerr)
		}
		return Submission{}, api.ErrOutcomeUnknown.With("the submission may not have reached this node's disk (%v); "+
			"send it again with the same request_id, here or at another node", err)
	}
	accepted := *s // a copy, because delivery records its outcome in s
	o.mu.Lock()
	o.kept = append(o.kept, s)
	o.mu.Unlock()
	o.wake()
	return accepted, nil
}

// Get returns the submission, unless it has been written to the config store.
func (o *Outbox) Get(id string) (Submission, bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, s := range o.kept {
		if s.ID == id {
			return *s, true
		}
	}
	return Submission{}, false
}

// Run delivers the submissions one at a time, in order, until ctx is done. deliver returns nil once the
// change is written and this node's copy of the configuration has it. A refusal that another try cannot
// change ends a submission. After any other error the same submission is tried again, and later ones wait.
func (o *Outbox) Run(ctx context.Context, deliver func(context.Context, Submission) *api.Error) {
	pause := deliverPause
	for {
		tried, again := o.try(ctx, deliver)
		switch {
		case ctx.Err() != nil: // an interrupted try is repeated after the next start, which detects if it was written
			return
		case !tried:
			select {
			case <-o.came:
			case <-ctx.Done():
			}
			continue
		case !again:
			pause = deliverPause
			continue
		}
		timer := time.NewTimer(pause)
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
		}
		pause = min(2*pause, deliverPauseMost)
	}
}

// try delivers the first submission that waits, if there is one, and reports whether it is to be tried
// again.
func (o *Outbox) try(ctx context.Context, deliver func(context.Context, Submission) *api.Error) (tried, again bool) {
	s, ok := o.first()
	if !ok {
		return false, false
	}
	err := deliver(ctx, s)
	if ctx.Err() != nil {
		return true, true
	}
	if err == nil || isFinal(err) {
		if err = o.finish(s, err); err == nil {
			return true, false
		}
	}
	o.note(s.n, err)
	return true, true
}

// isFinal reports whether err rejects the request itself, so that it was not written and never will be.
func isFinal(err *api.Error) bool { return err.Code >= 400 && err.Code < 500 && !err.Retryable() }

// Flush returns when no submission waits, or ctx is done. Run must be running.
func (o *Outbox) Flush(ctx context.Context) {
	o.decided.Wait(ctx, func() bool {
		_, waits := o.first()
		return !waits
	})
}

func (o *Outbox) first() (Submission, bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	i := slices.IndexFunc(o.kept, func(s *Submission) bool { return s.Refused == nil })
	if i < 0 {
		return Submission{}, false
	}
	return *o.kept[i], true
}

func (o *Outbox) note(n uint64, why *api.Error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, s := range o.kept {
		if s.n == n {
			s.last = why
		}
	}
}

// finish records the outcome of a submission. It returns an error if the outcome cannot be saved.
func (o *Outbox) finish(s Submission, refused *api.Error) *api.Error {
	o.disk.Lock()
	defer o.disk.Unlock()
	if refused != nil { // save the refusal first, so that it still holds after a crash
		s.Refused, s.Decided = refused, o.now().UTC()
		if err := disk.WriteJSON(o.path(s.n), &s); err != nil {
			return api.ErrNotReady.With("the submission is refused (%s), and that cannot be kept on the disk: %v",
				refused.Name, err)
		}
	} else if err := os.Remove(o.path(s.n)); err != nil {
		// A leftover file is harmless: after a restart, the config store shows that the submission is done.
		o.log.Warn("the file of a submission that is written stays", "file", o.path(s.n), "error", err)
	}
	o.mu.Lock()
	i := slices.IndexFunc(o.kept, func(k *Submission) bool { return k.n == s.n })
	if refused != nil {
		o.kept[i] = &s
	} else {
		o.kept = slices.Delete(o.kept, i, i+1)
	}
	o.decided.Notify()
	o.mu.Unlock()
	o.forget()
	return nil
}

// forget drops refused submissions that are old, or too many. o.disk must be held, unless the outbox is not
// shared yet.
func (o *Outbox) forget() {
	o.mu.Lock()
	defer o.mu.Unlock()
	many, until := o.refusedLocked()-maxRefused, o.now().Add(-refusedFor)
	o.kept = slices.DeleteFunc(o.kept, func(s *Submission) bool {
		if s.Refused == nil || many <= 0 && s.Decided.After(until) {
			return false
		}
		many--
		if err := os.Remove(o.path(s.n)); err != nil {
			o.log.Warn("the file of an old submission stays", "file", o.path(s.n), "error", err)
		}
		return true
	})
}

func (o *Outbox) refusedLocked() (n int) {
	for _, s := range o.kept {
		if s.Refused != nil {
			n++
		}
	}
	return n
}
