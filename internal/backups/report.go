package backups

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// Reporter tells the cluster of good backups, and how often they are expected.
type Reporter struct {
	Client  *client.Client
	Timeout time.Duration
	Every   *time.Duration // nil: as the cluster has it

	err    error // the first
	silent int   // reports in a row that ran out of time
}

// maxSilent bounds the time that reports take from backups, when the cluster does not answer them.
const maxSilent = 3

// Report tells of a backup that was read whole. Without one, only Every is told. It reports whether
// the cluster has noted all of it.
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
	whole := err == nil
	if errors.Is(err, api.ErrBadRequest) && f != nil && f.History != "" { // Compat 0.4.0: its nodes refuse the field
		q.Last.History = ""
		_, err = r.Client.ReportBackup(ctx, store, q)
	}
	if r.silent++; ctx.Err() == nil {
		r.silent = 0
	}
	if r.err == nil && err != nil {
		r.err = fmt.Errorf("the cluster has not noted the backup of %s: %w", store, err)
	}
	return whole
}

// Err returns why the first report has failed that did.
func (r *Reporter) Err() error { return r.err }
