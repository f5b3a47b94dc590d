package backups

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/backups/archive"
	"github.com/quorate/quorate/internal/backups/bucket"
)

// cataloguer writes the catalogue of a folder, without which a restore cannot know which stores still exist.
type cataloguer struct {
	*Writer
	folder bucket.Folder
	survey archive.Survey
	point  time.Time // when the run began
	// covered has the state of each store that the run has backed up, or found unchanged.
	covered map[archive.Key]client.BackupMark
}

func (w *Writer) beginCatalogue(ctx context.Context, dir string) (c *cataloguer, err error) {
	c = &cataloguer{
		Writer: w, folder: bucket.Folder(dir), survey: archive.Survey{Client: w.Client, Timeout: w.Timeout},
		covered: make(map[archive.Key]client.BackupMark),
	}
	c.point, err = c.survey.Begin(ctx)
	return c, err
}

// write keeps what the last catalogue has of the stores and users that this user may not see. erasures has the number
// of each store's last erasure.
func (c *cataloguer) write(ctx context.Context, erasures func(store string) uint64) error {
	cat, config, err := archive.Reader{Bucket: c.folder}.ReadCatalogue(ctx)
	bad, isDamage := errors.AsType[*archive.Damage](err)
	if err != nil && !isDamage {
		return err
	} else if isDamage && bad.Err != archive.ErrMissing {
		c.Warn("the catalogue is written anew: %v", bad)
	}
	if !isDamage && cat.Cluster != c.survey.Who.Cluster {
		if len(c.covered) == 0 { // as when a timer runs before the restore
			c.Warn("the catalogue stays that of cluster %s, since this one has no store", cat.Cluster)
			return nil
		}
		dir, aside := string(c.folder), archive.CatalogueOf(cat.Cluster)
		c.Warn("the folder has the backup of another cluster, whose catalogue is kept as %s; give each its own", aside)
		if err := os.Rename(filepath.Join(dir, archive.CatalogueFile), filepath.Join(dir, aside)); err != nil {
			return err
		}
	}
	if isDamage || cat.Cluster != c.survey.Who.Cluster {
		cat, config = archive.NewCatalogue(c.survey.Who.Cluster), archive.Config{}
	}
	if _, _, err := c.survey.Update(ctx, cat, c.point); err != nil {
		return err
	}
	if c.survey.Unread == nil {
		config = c.survey.Config
	} else {
		c.Warn("users, settings, schemas and the followers of patterns are not backed up: %v", c.survey.Unread)
	}
	behind := make(map[string]time.Time)
	for key, l := range cat.Lives {
		mark, covered := c.covered[key]
		switch {
		case covered:
			l.Tip = mark
		case !l.Deleted.IsZero():
			l.Until = cmp.Or(l.Until, cat.CoverOf(key.Store))
		case l.Tip == (client.BackupMark{}):
			behind[key.Store] = l.Created
		default:
			behind[key.Store] = cmp.Or(cat.CoverOf(key.Store), l.Created)
		}
		if covered && l.Deleted.IsZero() && erasures(key.Store) != l.Listed ||
			l.Tip != (client.BackupMark{}) && !l.Deleted.IsZero() && l.Erased.IsZero() && !l.Settled {
			c.readErasures(ctx, l)
		}
	}
	cat.Point, cat.Behind = c.point, behind
	var data archive.Spool
	defer data.Close()
	if err := cmp.Or(ctx.Err(), cat.Index().Write(&data, config.Whole(), archive.PublicKeys{})); err != nil {
		return err
	}
	if err := c.folder.Put(ctx, archive.CatalogueFile, data.Reader()); err != nil {
		return err
	}
	return c.folder.SweepTop()
}

// readErasures may fail for a store that exists: its newest file has the erasures too, and the next run asks again.
func (c *cataloguer) readErasures(ctx context.Context, l *archive.Life) {
	deleted := !l.Deleted.IsZero()
	got, err := c.survey.ReadErasures(ctx, l.Key, 0, deleted)
	l.AddErasures(got.List)
	if l.Settled, l.Partial = deleted, deleted && err != nil; err == nil {
		l.Listed = got.Last
	}
}
