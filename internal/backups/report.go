package backups

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// Reporter reports good backups to the cluster, and how often backups are expected.
type Reporter struct {
	Client  *client.Client
	Timeout time.Duration
	Every   *time.Duration // nil keeps the cluster's setting

	err    error // the first error
	silent int   // number of consecutive reports that timed out
}

// maxSilent is the number of consecutive timeouts after which reporting stops. It limits how long backups are
// delayed when the cluster does not answer reports.
const maxSilent = 3

// Report reports a backup that was read back completely. If f is nil, it reports only Every. It returns true
// if the cluster has recorded the entire report.
func (r *Reporter) Report(ctx context.Context, store string, f *client.BackupFile) bool {
	if f == nil && r.Every == nil || r.silent >= maxSilent {
		return false
	}
	var q api.BackupReportRequest
	if f != nil {
		q.Cluster = f.Header.Cluster
		q.Last = &api.GoodBackup{
			Time: f.Moment, Incarnation: f.Header.Incarnation, Position: f.Summary.Position,
			Applied: f.Applied, History: f.History,
		}
	}
	if r.Every != nil {
		ms := r.Every.Milliseconds()
		q.EveryMS = &ms
	}
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	_, err := r.Client.ReportBackup(ctx, store, q)
	recorded := err == nil
	if errors.Is(err, api.ErrBadRequest) && f != nil && f.History != "" { // Compat 0.4.0: its nodes refuse the field
		q.Last.History = ""
		_, err = r.Client.ReportBackup(ctx, store, q)
	}
	r.silent++
	if ctx.Err() == nil {
		r.silent = 0
	}
	if r.err == nil && err != nil {
		r.err = fmt.Errorf("the cluster has not noted the backup of %s: %w", store, err)
	}
	return recorded
}

// Err returns the error of the first report that failed.
func (r *Reporter) Err() error { return r.err }
