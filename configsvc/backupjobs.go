package configsvc

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/replica"
)

// The last reports of all continuous backups are the only snapshot of backupJobStream. Its only event is there because
// a snapshot needs one.
const (
	backupStreams   = "backup." // begins the names of streams that the projection skips
	backupJobStream = backupStreams + "jobs"
	eventBackupJobs = "BackupJobsBegun"
)

// BackupJobs records how far continuous backups are.
type BackupJobs struct {
	s    *Service
	turn sync.Mutex // held while the list changes
}

// All returns the jobs from this node's copy of the configuration.
func (x *BackupJobs) All() (jobs []api.BackupJob, _ error) {
	noted, err := x.s.store.Load().LocalSnapshots(backupJobStream)
	if err == nil && noted[backupJobStream] != nil {
		err = json.Unmarshal(noted[backupJobStream], &jobs)
	}
	return jobs, err
}

// Report records the report of a user who may back up the patterns. This node must lead the config store.
func (x *BackupJobs) Report(ctx context.Context, patterns []string, r api.BackupJob) *api.Error {
	x.turn.Lock()
	defer x.turn.Unlock()
	if err := x.s.Catchup(ctx, api.ReadOptions{}); err != nil {
		return err
	}
	jobs, err := x.All()
	if err != nil {
		return api.AsError(err)
	}
	had := len(jobs)
	// A job whose user has got further roles replaces its earlier report.
	jobs = slices.DeleteFunc(jobs, func(old api.BackupJob) bool {
		replaced := old.Destination == r.Destination && api.IncludesPatterns(patterns, old.Stores)
		if replaced && r.Covered.IsZero() {
			r.Covered, r.Behind, r.Failing = old.Covered, old.Behind, old.Failing
		}
		return replaced
	})
	switch now := time.Now().UTC(); {
	case r.Retire && len(jobs) == had:
		return api.ErrConfigNotFound.With("this user may retire no continuous backup to %q; "+
			"name it as the alert backup_late or quorate store info does", r.Destination)
	case r.Retire:
	case len(jobs) >= api.MaxBackupJobs:
		return api.ErrTooLarge.With("the cluster knows %d continuous backups, and no more are possible; "+
			"retire some with quorate backup --all DESTINATION --retire", len(jobs))
	default:
		if r.Covered.After(now) { // a future time would suppress the alert
			r.Covered = now
		} else if r.Covered.IsZero() && r.Failing.IsZero() {
			r.Failing = now
		}
		jobs = append(jobs, r)
	}
	return x.put(jobs)
}

func (x *BackupJobs) put(jobs []api.BackupJob) *api.Error {
	data, err := json.Marshal(jobs)
	if err != nil {
		return api.AsError(err)
	}
	config := x.s.store.Load()
	if last, err := config.LastVersion(backupJobStream); err != nil {
		return api.AsError(err)
	} else if last < 0 {
		_, refused := config.Append(&replica.Append{
			Stream: backupJobStream, Expected: api.ExpectNoStream, Events: []api.NewEvent{{Type: eventBackupJobs}},
		})
		if refused != nil && !errors.Is(refused, api.ErrWrongVersion) {
			return refused
		}
	}
	_, refused := replica.Await(func(done replica.Done) *api.Error {
		return config.PutSnapshot(backupJobStream, api.SnapshotPutRequest{Data: data}, done)
	})
	return refused
}

// cover moves the status forward to the job that has most of the store's writes.
func cover(status *api.BackupStatus, jobs []api.BackupJob) {
	for i := range jobs {
		if until := jobs[i].CoverOf(status.Store); until.After(status.Since) {
			status.Since, status.Continuous = until, jobs[i].Destination
		}
	}
}
