package api

import "time"

// TypeBackupStatus is the type of a BackupStatusResponse.
const TypeBackupStatus = "io.quorate.v1.backup_status_response"

// MaxBackupEvery bounds the interval in which backups are expected.
const MaxBackupEvery = 3650 * 24 * time.Hour

// GoodBackup is a backup that was read back whole.
type GoodBackup struct {
	Time        time.Time `json:"time"` // when the store was in that state
	Incarnation uint64    `json:"incarnation"`
	Position    uint64    `json:"position"`
}

// BackupReportRequest tells the cluster of a store's backups. What is left out stays as it is.
type BackupReportRequest struct {
	Last    *GoodBackup `json:"last,omitempty"`     // an older one than the cluster knows changes nothing
	Cluster string      `json:"cluster,omitempty"`  // of which Last was made; another one is refused
	EveryMS *int64      `json:"every_ms,omitempty"` // how often one is expected; 0: none is
}

// Check reports the first thing that is wrong with the request.
func (r *BackupReportRequest) Check() *Error {
	switch most := MaxBackupEvery.Milliseconds(); {
	case r.Last == nil && r.EveryMS == nil:
		return ErrBadRequest.With("the request says nothing; give last, every_ms or both")
	case r.Last != nil && (r.Last.Time.Unix() <= 0 || r.Last.Incarnation == 0):
		return ErrBadRequest.With("last needs time and incarnation, as read.backup_keys has said them")
	case r.EveryMS != nil && *r.EveryMS != 0 && (*r.EveryMS < 1000 || *r.EveryMS > most):
		return ErrBadRequest.With("every_ms is %d; give 1000 to %d, or 0 if no backup is expected", *r.EveryMS, most)
	}
	return nil
}

// BackupStatus is what the cluster knows of a store's backups.
type BackupStatus struct {
	Store   string      `json:"store,omitempty"`
	Last    *GoodBackup `json:"last,omitempty"` // of the store's present incarnation
	EveryMS int64       `json:"every_ms,omitempty"`
	// Since is from when on no backup has what was written: the time of Last, or the store's creation.
	Since time.Time `json:"since,omitzero"`
}

// Every returns how often a backup is expected; 0: none is.
func (s *BackupStatus) Every() time.Duration { return time.Duration(s.EveryMS) * time.Millisecond }

// Intervals returns the age of the last backup as a multiple of Every; 0 if none is expected.
func (s *BackupStatus) Intervals(now time.Time) float64 {
	if s.EveryMS == 0 {
		return 0
	}
	return float64(now.Sub(s.Since)) / float64(s.Every())
}

// BackupStatusResponse answers a report, and the question for the status.
type BackupStatusResponse struct {
	Reply
	BackupStatus
}
