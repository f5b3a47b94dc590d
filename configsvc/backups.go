package configsvc

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
)

// A store's backup status is kept as the only snapshot of its stream in the config store. So every node has
// it, the store itself is not touched, and each report replaces the last, whereas events would pile up
// forever.
//
// The stream outlives the store, and so a store that is restored under its name is still expected to
// be backed up.

// backupList is the status of all stores that have one.
type backupList struct {
	turn     sync.Mutex      // held while a status changes; guards reported
	reported map[string]bool // stores that backupWatch has yet to check

	mu      sync.Mutex // guards what follows
	list    []api.BackupStatus
	applied uint64    // the config store's applied index when list was read
	records uint64    // the position of the projection at that time
	next    time.Time // list is not reread before this time
}

// rereadAfter, multiplied by the number of stores in the cached list, is the list's minimum lifetime. While
// all stores are being backed up the list changes constantly, and rereading it should take only a small part
// of a core.
const rereadAfter = 500 * time.Microsecond

// ReportBackup records a client's report of a store's backups. This node must lead the config store.
func (s *Service) ReportBackup(
	ctx context.Context, store string, r api.BackupReportRequest,
) (*api.BackupStatusResponse, *api.Error) {
	s.backups.turn.Lock()
	defer s.backups.turn.Unlock()
	res, err := s.reportedBackups(ctx, store, api.ReadOptions{})
	if err != nil {
		return nil, err
	}
	if r.EveryMS != nil {
		res.EveryMS = *r.EveryMS
	}
	if last := r.Last; last != nil {
		if record, _ := s.Record(store); last.Incarnation != record.Incarnation {
			return nil, api.ErrBadRequest.With("the backup is of incarnation %d of store %s, which is incarnation %d; "+
				"make a new one", last.Incarnation, store, record.Incarnation)
		}
		now := time.Now().UTC()
		if last.Time.After(now) { // a future time would suppress the alert
			last.Time = now
		}
		if res.Last == nil || res.Last.Time.After(now) || replaces(last, res.Last) {
			if res.Last != nil && last.Applied == 0 && last.Position >= res.Last.Position {
				// The new backup includes all of the earlier one.
				last.Applied, last.History = res.Last.Applied, res.Last.History
			}
			res.Last, res.Since, res.Current = last, last.Time, last.Applied > 0
			if s.backups.reported == nil {
				s.backups.reported = make(map[string]bool)
			}
			s.backups.reported[store] = true
		}
	}
	return res, s.putBackupStatus(store,
		api.BackupStatus{Last: res.Last, EveryMS: res.EveryMS, Current: res.Current, Since: res.Since})
}

// replaces reports whether a backup is later than the known one, or is a more complete report of the same backup.
func replaces(b, known *api.GoodBackup) bool {
	saysMore := b.Applied > known.Applied || b.Applied == known.Applied && b.History != "" && known.History == ""
	return b.Time.After(known.Time) || b.Time.Equal(known.Time) && saysMore
}

func (s *Service) putBackupStatus(store string, status api.BackupStatus) *api.Error {
	data, err := json.Marshal(status)
	if err != nil {
		return api.AsError(err)
	}
	done := make(chan *api.Error, 1)
	if err := s.store.Load().PutSnapshot(store, api.SnapshotPutRequest{Data: data},
		func(_ any, err *api.Error) { done <- err }); err != nil {
		return err
	}
	return <-done
}

// BackupStatus returns what is known of a store's backups.
func (s *Service) BackupStatus(
	ctx context.Context, store string, o api.ReadOptions,
) (*api.BackupStatusResponse, *api.Error) {
	res, refused := s.reportedBackups(ctx, store, o)
	if refused != nil {
		return nil, refused
	}
	jobs, err := s.BackupJobs.All()
	cover(&res.BackupStatus, jobs)
	return res, api.AsError(err)
}

// reportedBackups is BackupStatus without continuous backups.
func (s *Service) reportedBackups(
	ctx context.Context, store string, o api.ReadOptions,
) (*api.BackupStatusResponse, *api.Error) {
	record, refused := s.Get(ctx, store, o)
	if refused != nil {
		return nil, refused
	}
	noted, err := s.store.Load().LocalSnapshots(store)
	if err != nil {
		return nil, api.AsError(err)
	}
	status, err := backupStatus(record.StoreRecord, noted[store])
	return &api.BackupStatusResponse{
		Type: api.TypeBackupStatus, BackupStatus: status,
	}, api.AsError(err)
}

// Backups returns, from this node's copy of the configuration, the stores that have a good backup or are
// expected to, in name order. The caller must not modify the list.
func (s *Service) Backups() []api.BackupStatus {
	b := &s.backups
	b.mu.Lock()
	defer b.mu.Unlock()
	s.mu.Lock()
	records := s.state.position
	s.mu.Unlock()
	if applied := s.store.Load().Applied(); (applied != b.applied || records != b.records) &&
		!time.Now().Before(b.next) {
		list, err := s.readBackups()
		if err != nil {
			s.cfg.Logger.Warn("the ages of backups cannot be read", "error", err)
			list = b.list
		}
		b.list, b.applied, b.records, b.next = list, applied, records,
			time.Now().Add(time.Duration(len(list))*rereadAfter)
	}
	return b.list
}

func (s *Service) readBackups() (list []api.BackupStatus, err error) {
	noted, err := s.store.Load().LocalSnapshots("")
	if err != nil {
		return nil, err
	}
	jobs, err := s.BackupJobs.All()
	if err != nil {
		return nil, err
	}
	for _, store := range slices.Sorted(maps.Keys(noted)) {
		record, exists := s.Record(store)
		if !exists {
			continue
		}
		status, err := backupStatus(&record, noted[store])
		if err != nil {
			return nil, err
		}
		if status.Last != nil || status.EveryMS > 0 {
			cover(&status, jobs)
			list = append(list, status)
		}
	}
	return list, nil
}

func backupStatus(record *api.StoreRecord, noted []byte) (status api.BackupStatus, err error) {
	if noted != nil {
		err = json.Unmarshal(noted, &status)
	}
	status.Store = record.Store
	if status.Last != nil && status.Last.Incarnation == record.Incarnation {
		if status.Current {
			status.Since = time.Now().UTC()
		} else if status.Since.Before(status.Last.Time) { // Data of 0.3.0: Since is not recorded
			status.Since = status.Last.Time
		}
	} else {
		status.Last, status.Since, status.Current = nil, record.Created, false
	}
	return status, err
}
