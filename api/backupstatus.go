package api

import "time"

// TypeBackupStatus is the type of a BackupStatusResponse.
const TypeBackupStatus = "io.quorate.v1.backup_status_response"

// MaxBackupEvery is the longest interval at which backups can be expected.
const MaxBackupEvery = 3650 * 24 * time.Hour

// GoodBackup describes a backup that was read back and found intact.
type GoodBackup struct {
	Time        time.Time `json:"time"`        // when the store was in the state that the backup holds
	Incarnation uint64    `json:"incarnation"` // the incarnation of the store that was backed up
	Position    uint64    `json:"position"`    // the position of the backup's last event
	// Applied is the Raft index that read.backup_keys returned. If it is set, the backup counts as up to date
	// until the store changes.
	Applied uint64 `json:"applied,omitempty"`
	// History is the value that read.backup_keys returned. A node of 0.4.0 refuses the field.
	History History `json:"history,omitempty"`
}

// BackupReportRequest informs the cluster about a store's backups. Omitted fields keep their values.
type BackupReportRequest struct {
	Last    *GoodBackup `json:"last,omitempty"`     // the latest good backup; ignored if a newer one is known
	Cluster string      `json:"cluster,omitempty"`  // the id of the backed-up cluster; any other refuses the request
	EveryMS *int64      `json:"every_ms,omitempty"` // the expected interval of backups, from 1,000 ms; 0 means none
}

// Check reports the first thing that is wrong with the request.
func (r *BackupReportRequest) Check() *Error {
	switch most := MaxBackupEvery.Milliseconds(); {
	case r.Last == nil && r.EveryMS == nil:
		return ErrBadRequest.With("the request is empty; give last, every_ms or both")
	case r.Last != nil && (r.Last.Time.Unix() <= 0 || r.Last.Incarnation == 0):
		return ErrBadRequest.With("last needs time and incarnation, as returned by read.backup_keys")
	case r.Last != nil && len(r.Last.History) > maxHistory:
		return ErrBadRequest.With("last.history is too long; give it as returned by read.backup_keys")
	case r.EveryMS != nil && *r.EveryMS != 0 && (*r.EveryMS < 1000 || *r.EveryMS > most):
		return ErrBadRequest.With("every_ms is %d; give 1000 to %d, or 0 if no backup is expected", *r.EveryMS, most)
	}
	return nil
}

// BackupStatus is what the cluster knows of a store's backups.
type BackupStatus struct {
	Store   string      `json:"store,omitempty"`    // the store's name
	Last    *GoodBackup `json:"last,omitempty"`     // the last good backup of the store's current incarnation
	EveryMS int64       `json:"every_ms,omitempty"` // the expected interval of backups, in ms; 0 means none
	// Current says that the store has not changed since Last, as of a few seconds ago.
	Current bool `json:"current,omitempty"`
	// Since is when the oldest change that is in no backup was made: the store's first change after Last or
	// Continuous, or its creation. If Current is true, Since is the time of the reply.
	Since time.Time `json:"since,omitzero"`
	// Continuous is the destination of the continuous backup that has the store's writes up to Since, if any.
	Continuous string `json:"continuous,omitempty"`
}

// Every returns how often a backup is expected, or 0 if none is expected.
func (s *BackupStatus) Every() time.Duration { return time.Duration(s.EveryMS) * time.Millisecond }

// Age returns for how long the store has had changes that no backup has.
func (s *BackupStatus) Age(now time.Time) time.Duration {
	if s.Current {
		return 0
	}
	return max(now.Sub(s.Since), 0)
}

// Intervals returns Age as a multiple of Every, or 0 if no backup is expected.
func (s *BackupStatus) Intervals(now time.Time) float64 {
	if s.EveryMS == 0 {
		return 0
	}
	return float64(s.Age(now)) / float64(s.Every())
}

// BackupStatusResponse is the reply to a BackupReportRequest, and to a request for the backup status.
type BackupStatusResponse struct {
	Reply
	BackupStatus
}
