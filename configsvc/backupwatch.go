package configsvc

import (
	"context"
	"math"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/heads"
)

// backupLookEvery lies between two comparisons of backups with heads.
const backupLookEvery = 2 * time.Second

// backupWatch notes when a store first changes after its last good backup, so that a store which has
// not changed needs neither a new backup nor a report. The time is written to the store's status,
// where every node finds it, also after a restart. Only the config store's leader watches.
type backupWatch struct {
	s      *Service
	gather func(context.Context) (*heads.Table, error)
	mark   heads.Mark // zero: all stores are to be looked at
	looked time.Time  // when the look began that has got the mark
}

// WatchBackups compares backups with their stores until ctx is done. gather returns the heads of the
// whole cluster.
func (s *Service) WatchBackups(ctx context.Context, gather func(context.Context) (*heads.Table, error)) {
	w := backupWatch{s: s, gather: gather}
	for watch.Pause(ctx, backupLookEvery) == nil {
		s.backups.turn.Lock()
		reported := s.backups.reported
		s.backups.reported = nil
		s.backups.turn.Unlock()
		if s.cfg.Store.Leadership().Role != raftnode.Serving || len(reported) == 0 && len(s.Backups()) == 0 {
			w.mark = heads.Mark{}
		} else if err := w.look(ctx, reported); err != nil {
			w.mark = heads.Mark{}
			s.cfg.Logger.Debug("backups were not compared with their stores", "error", err)
		}
	}
}

// look compares the stores that have changed or were reported since the last look.
func (w *backupWatch) look(ctx context.Context, reported map[string]bool) error {
	began := time.Now()
	table, err := w.gather(ctx)
	if err != nil {
		return err
	}
	page := table.Since(heads.Query{After: w.mark, Limit: math.MaxInt})
	if page.Whole {
		w.looked = began
	}
	for store := range reported { // it may have changed at any time since the backup's moment
		if row := table.Find(store); row != nil {
			if err := w.compare(ctx, row, time.Time{}); err != nil {
				return err
			}
		}
	}
	for _, row := range page.Rows {
		if err := w.compare(ctx, row, w.looked.UTC()); err != nil {
			return err
		}
	}
	w.mark, w.looked = page.Next, began
	return nil
}

// compare notes a change that the store's backup lacks. It has happened after since.
func (w *backupWatch) compare(ctx context.Context, row *heads.Row, since time.Time) error {
	s := w.s
	s.backups.turn.Lock()
	defer s.backups.turn.Unlock()
	record, exists := s.Record(row.Store)
	if !exists || record.Incarnation != row.Incarnation || ctx.Err() != nil {
		return ctx.Err()
	}
	noted, err := s.cfg.Store.LocalSnapshots(row.Store)
	if err != nil {
		return err
	}
	status, err := backupStatus(&record, noted[row.Store])
	if err != nil || !status.Current || row.Applied <= status.Last.Applied {
		return err
	}
	if err := s.putBackupStatus(row.Store, api.BackupStatus{Last: status.Last, EveryMS: status.EveryMS, Since: since}); err != nil {
		return err
	}
	return nil
}
