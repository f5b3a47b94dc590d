package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/quorate/quorate/api"
)

// BackupProgress is the progress of a backup, a restore or a check.
type BackupProgress struct {
	Events uint64 // events written, sent or read so far
	Target uint64 // expected total; during a backup it grows with the store
	Keys   uint64
	Bytes  int64 // bytes written to the file so far
	Check  bool  // the restored events are being read back
}

// BackupOptions configures a backup.
type BackupOptions struct {
	Progress func(BackupProgress) // called after every page; it should not block for long

	// Continue holds a full backup and its incremental parts so far. If it is set, Backup writes the next
	// part, which has the new events and the changed keys. Only the keys are read from these files.
	Continue BackupChain
}

// askPatience is how long one request of a backup or restore is repeated before it is given up.
const askPatience = 30 * time.Second

// ask sends a request of a backup, restore or import, all of which may be repeated.
func ask[T any, P interface {
	*T
	Failure() *api.Error
}](ctx context.Context, s *Store, r request) (*T, error) {
	ctx, cancel := context.WithTimeout(ctx, askPatience)
	defer cancel()
	return call[T, P](ctx, s.client, r)
}

// Backup writes the whole store to w while the store is in use. The backup is the state right after the event
// at the summary's Position, and includes every write that was acknowledged before the backup began.
// OpenBackup reads the result.
func (s *Store) Backup(ctx context.Context, w io.Writer, o BackupOptions) (*BackupSummary, error) {
	h, err := s.backupHeader(ctx, o.Continue)
	if err != nil {
		return nil, err
	}
	b, err := newBackupWriter(w, o.Continue)
	if err == nil {
		err = s.hasLast(ctx, &b.summary)
	}
	if err == nil {
		err = b.header(h)
	}
	if err != nil {
		return nil, err
	}
	return s.backUp(ctx, b, h, o)
}

// backupHeader returns the header of the file that follows the chain, which may be empty.
func (s *Store) backupHeader(ctx context.Context, before BackupChain) (*BackupHeader, error) {
	ctx, cancel := context.WithTimeout(ctx, askPatience)
	defer cancel()
	cluster, err := s.client.clusterID(ctx)
	if err != nil {
		return nil, err
	}
	h := new(BackupHeader)
	if err := s.describe(ctx, h, cluster); err != nil {
		return nil, err
	}
	if len(before) == 0 {
		return h, s.markErasures(ctx, h)
	}
	if was := &before.Last().Header; !was.SameStore(h) {
		return nil, fmt.Errorf("%w: it is of %s, and this is %s", ErrBackupDiverged, was.store(), h.store())
	}
	h.Format, h.Continues = partFormat, before.Last().SHA256
	return h, before.linked()
}

// describe fills h with the header of a full backup.
func (s *Store) describe(ctx context.Context, h *BackupHeader, cluster string) error {
	ctx, cancel := context.WithTimeout(ctx, askPatience)
	defer cancel()
	record, err := s.client.StoreRecord(ctx, s.name)
	if err != nil {
		return err
	}
	*h = BackupHeader{
		Format: backupFormat, Store: s.name, Incarnation: record.Incarnation, Cluster: cluster, Version: api.Version,
		Time: time.Now().UTC(), Options: record.Options, SameAs: record.SameAs,
	}
	return s.noteFollowers(ctx, h)
}

// backUp writes the events and keys that b's file does not have yet, and finishes the file.
func (s *Store) backUp(ctx context.Context, b *backupWriter, h *BackupHeader, o BackupOptions) (*BackupSummary, error) {
	if len(o.Continue) > 0 {
		b.changes = newKeyChanges(b, o.Continue)
		defer b.changes.old.stop()
	}
	job := &backupJob{store: s, out: b, before: o.Continue, incarnation: h.Incarnation, progress: o.Progress}
	if err := job.run(ctx); err != nil {
		return nil, fmt.Errorf("back up %s: %w", s.name, err)
	}
	if err := b.finish(time.Now()); err != nil {
		return nil, err
	}
	summary := b.summary.BackupSummary
	return &summary, nil
}

type backupJob struct {
	store         *Store
	out           *backupWriter
	before        BackupChain // the chain that the file continues
	incarnation   uint64
	scavenged     uint64 // highest applied index of a page with a deleted event whose space was freed
	progress      func(BackupProgress)
	from          *BackupMark // set for a section
	subscriptions bool        // see api.BackupKeysResponse
}

// Limits for catching up with a store that is being written to.
const (
	backupNear   = 1000 // events that may still be missing when the keys are fetched
	backupRounds = 10   // rounds of fetching the events that were appended meanwhile
	backupSets   = 10   // sets of keys to try
)

// Reasons why a set of keys is unusable.
var (
	errSetLost   = errors.New("the node that kept the store's keys lost them")
	errSetBehind = errors.New("the store's keys are from before its last event in the backup")
	errSetOld    = errors.New("the store's keys were older than its events, " +
		"of which some were deleted and scavenged meanwhile")
)

func (j *backupJob) run(ctx context.Context) error {
	var why error
	for try := range backupSets {
		if try > 0 || j.from == nil { // a section usually lacks few events
			if err := j.near(ctx); err != nil {
				return err
			}
		}
		why = j.set(ctx)
		if why != errSetLost && why != errSetBehind && why != errSetOld {
			return why
		}
	}
	if why == errSetBehind { // the store has gone back in time during the backup
		return j.store.lostEvent(j.out.summary.Position)
	}
	return fmt.Errorf("%w, %d times in a row; try once more when the cluster is calm", why, backupSets)
}

// near fetches events until few are missing.
func (j *backupJob) near(ctx context.Context) error {
	for range backupRounds {
		last, err := j.events(ctx, 0)
		if err != nil {
			return err
		}
		if last-j.out.summary.Position <= backupNear {
			break
		}
	}
	return nil
}

// set fetches a snapshot ("set") of the store's keys, and the missing events up to that snapshot.
//
// An event may be deleted after the snapshot, and its space freed (scavenged) before its page is fetched. The
// backup would then lack an event that the keys show as present. So keys that are older than a page with a
// scavenged event are unusable, even though they may already record that deletion. The events are kept, and
// the next attempt gets newer keys.
func (j *backupJob) set(ctx context.Context) error {
	keys, err := j.firstPage(ctx)
	if err != nil {
		return err
	}
	if keys.Position < j.out.summary.Position { // the events came from a node that was slightly ahead
		return errSetBehind
	}
	if keys.Position > j.out.summary.Position {
		if _, err := j.events(ctx, keys.Position); err != nil {
			return err
		}
	}
	if err := j.follows(keys.History); err != nil {
		return err
	}
	if j.scavenged > keys.Applied {
		return errSetOld
	}
	j.out.summary.Moment, j.out.summary.Applied, j.out.summary.KeysAt = keys.Time, keys.Applied, j.out.written
	j.out.summary.History = keys.History
	err = j.keys(ctx, keys)
	switch {
	case err == nil && j.out.summary.Keys != keys.Keys:
		return fmt.Errorf("there are %d keys, and %d were announced", j.out.summary.Keys, keys.Keys)
	case errors.Is(err, api.ErrBackupSetGone) && j.out.summary.Keys == 0:
		return errSetLost
	}
	return err
}

// firstPage begins a set of keys, and checks that the store descends from the state that is continued.
func (j *backupJob) firstPage(ctx context.Context) (*api.BackupKeysResponse, error) {
	var from BackupMark
	var r api.BackupKeysRequest
	if j.from != nil {
		from, r.Since = *j.from, j.from.History
	} else if len(j.before) > 0 {
		from = j.before.Last().Mark()
	}
	keys, err := j.page(ctx, r)
	if r.Since != "" && errors.Is(err, api.ErrBadRequest) { // Compat 0.4.0: its nodes refuse the field
		keys, err = j.page(ctx, api.BackupKeysRequest{})
	}
	if err == nil {
		err = j.same(keys.Incarnation)
	}
	if err != nil {
		return nil, err
	}
	if from.lostBy(keys.Applied, keys.History) || keys.Position < from.Position {
		return nil, fmt.Errorf("%w: the store has lost writes that the backup has, as after a recovery",
			ErrBackupDiverged)
	}
	if j.out.keyFrames, j.subscriptions = frameKeys, keys.Subscriptions; keys.Changes {
		j.out.keyFrames = frameChanges
	}
	return keys, nil
}

func (j *backupJob) page(ctx context.Context, r api.BackupKeysRequest) (*api.BackupKeysResponse, error) {
	return ask[api.BackupKeysResponse](ctx, j.store,
		request{subject: j.store.client.subjects.Read(j.store.name, "backup_keys", ""), body: r})
}

func (j *backupJob) same(incarnation uint64) error {
	if incarnation != j.incarnation {
		return recreated(incarnation, j.incarnation)
	}
	return nil
}

// events adds the missing events up to the position upTo, or up to the store's current last position if upTo
// is 0. It returns the last position that the store has reported.
func (j *backupJob) events(ctx context.Context, upTo uint64) (last uint64, err error) {
	err = j.store.backupPages(ctx, j.out.summary.Position, upTo, func(res *api.BackupResponse) error {
		last = res.LastPosition
		if err := cmp.Or(j.same(res.Incarnation), j.follows(res.Follows)); err != nil {
			return err
		}
		if res.Events == 0 {
			return nil
		}
		scavenged, err := j.out.events(res.Page)
		if err != nil {
			return err
		}
		if scavenged {
			j.scavenged = max(j.scavenged, res.Applied)
		}
		j.reportProgress(max(upTo, res.LastPosition))
		return nil
	})
	if err == nil && upTo > 0 && j.out.summary.Position != upTo {
		err = fmt.Errorf("the events end at position %d, and %d was announced", j.out.summary.Position, upTo)
	}
	return last, err
}

// keys adds all pages of a set of keys, given its first page.
func (j *backupJob) keys(ctx context.Context, set *api.BackupKeysResponse) error {
	if set.Pages > 1 { // check that the node still has the set before writing any of it
		if _, err := j.page(ctx, api.BackupKeysRequest{Set: set.Set, Page: 1}); err != nil {
			return err
		}
	}
	for i := range set.Pages {
		page := set
		if i > 0 {
			var err error
			if page, err = j.page(ctx, api.BackupKeysRequest{Set: set.Set, Page: i}); err != nil {
				return err
			}
		}
		if err := j.out.keys(page.Page); err != nil {
			return err
		}
		j.reportProgress(j.out.summary.Position)
	}
	return nil
}

func (j *backupJob) reportProgress(target uint64) {
	if j.progress != nil {
		s := &j.out.summary
		j.progress(BackupProgress{Events: s.Events, Target: target, Keys: s.Keys, Bytes: j.out.written})
	}
}

// backupAhead is how many pages are prefetched.
const backupAhead = 3

// backupPages calls fn with each page of the events that follow the position after, up to upTo. If upTo is 0,
// it ends at the store's current last position. The next pages are prefetched while fn runs.
func (s *Store) backupPages(ctx context.Context, after, upTo uint64, fn func(*api.BackupResponse) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		res *api.BackupResponse
		err error
	}
	pages := make(chan result, backupAhead)
	go func() { // ends with the last page, the first error, or ctx, which is done when fn's caller returns
		defer close(pages)
		for {
			res, err := ask[api.BackupResponse](ctx, s, request{
				subject: s.client.subjects.Read(s.name, "backup", ""),
				body:    api.BackupRequest{After: after, UpTo: upTo},
			})
			select {
			case pages <- result{res, err}:
			case <-ctx.Done():
				return
			}
			if err != nil || res.End {
				return
			}
			if upTo == 0 {
				upTo = res.LastPosition
			}
			after = res.Next
		}
	}()
	for r := range pages {
		if r.err != nil {
			return r.err
		}
		if err := fn(r.res); err != nil {
			return err
		}
	}
	return ctx.Err()
}
