package api

import (
	"slices"
	"time"
)

// TypeBackupJob is the type of a BackupJobResponse.
const TypeBackupJob = "io.quorate.v1.backup_job_response"

// Limits on the reports of continuous backups.
const (
	MaxBackupJobs   = 32  // in a cluster
	MaxBehindStores = 100 // in a report
	MaxTrouble      = 500 // bytes
)

// BackupJob reports how far the continuous backup of many stores is. Destination and Stores identify the job.
type BackupJob struct {
	Destination string   `json:"destination"` // the bucket or folder, for people; up to MaxDestination bytes
	Stores      []string `json:"stores"`      // the patterns of its stores, as the user's grants have them
	// Covered is a time by which every acknowledged write is in the backup, except in the stores of Behind.
	// A job that has not been able to begin leaves it out, and keeps the progress of its last report.
	Covered time.Time `json:"covered,omitzero"`
	// Behind has an earlier such time for up to MaxBehindStores stores.
	Behind  map[string]time.Time `json:"behind,omitempty"`
	EveryMS int64                `json:"every_ms,omitempty"` // how often progress is expected, from 1,000 ms; 0: never
	Trouble string               `json:"trouble,omitempty"`  // the job's last error, for people; up to MaxTrouble bytes
	// Failing is since when the job has been unable to verify or delete its objects, or to begin.
	Failing time.Time `json:"failing,omitzero"`
	Retire  bool      `json:"retire,omitempty"` // forget the jobs with this Destination; no other field is needed
}

// Check reports the first thing that is wrong with the report.
func (j *BackupJob) Check() *Error {
	switch most := MaxBackupEvery.Milliseconds(); {
	case j.Destination == "":
		return ErrBadRequest.With("destination is missing; name the bucket or the folder")
	case len(j.Destination) > MaxDestination || len(j.Trouble) > MaxTrouble || len(j.Behind) > MaxBehindStores ||
		len(j.Stores) > MaxUserGrants:
		return ErrTooLarge.With("destination has at most %d bytes, trouble %d, behind %d stores, "+
			"and stores %d patterns",
			MaxDestination, MaxTrouble, MaxBehindStores, MaxUserGrants)
	case j.Retire:
	case !slices.ContainsFunc(j.Stores, IsPattern):
		return ErrBadRequest.With("stores has no pattern, such as * or tenant-*; " +
			"report the backups of single stores with config.write.backup")
	case j.EveryMS != 0 && (j.EveryMS < 1000 || j.EveryMS > most):
		return ErrBadRequest.With("every_ms is %d; give 1000 to %d, or 0 for no alert", j.EveryMS, most)
	}
	for store := range j.Behind {
		if err := CheckStoreName(store); err != nil {
			return err
		}
	}
	for _, pattern := range j.Stores {
		if err := CheckPattern(pattern); err != nil {
			return err
		}
	}
	return nil
}

// CoverOf returns up to when the job has the store's writes. It is zero if the job does not cover the store.
func (j *BackupJob) CoverOf(store string) time.Time {
	if !(Grant{Stores: j.Stores}).Covers(store) {
		return time.Time{}
	} else if since, behind := j.Behind[store]; behind {
		return since
	}
	return j.Covered
}

// BackupJobResponse confirms a BackupJob.
type BackupJobResponse struct{ Reply }
