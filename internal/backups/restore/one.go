package restore

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/quorate/quorate/internal/backups/archive"
	"github.com/quorate/quorate/internal/backups/bucket"
	"github.com/quorate/quorate/internal/backups/rewind"
)

// ErrNoStore means that a backup does not know a name.
var ErrNoStore = errors.New("the backup has no such store")

// One opens the store of a request that names one. Unlike the restore of a whole cluster, it never settles for an
// earlier state than was asked for.
func (s *Source) One(ctx context.Context) (*Opened, error) {
	if len(s.LeftOut) > 0 {
		return nil, &s.LeftOut[0]
	} else if len(s.Stores) == 0 {
		return nil, ErrNoStore
	}
	o, err := s.Stores[0].Open(ctx)
	if s.Expired && (err == nil && o.Short != nil || errors.As(err, new(*archive.Damage))) {
		if err == nil {
			o.Close()
		}
		return nil, errors.New("--up-to is longer ago than --keep-for, and the objects from then have been pruned")
	} else if err != nil {
		return nil, err
	}
	bad := o.Short
	for _, d := range s.Damage {
		if at := s.request.at(); bad == nil && d.Unknown && (at.IsZero() || o.Covered.Before(at)) {
			bad = &archive.Damage{Object: d.Object, Err: errors.New(d.Reason)}
		} else if d.Unknown {
			o.Warnings = append(o.Warnings, fmt.Sprintf("%s: %s; streams that were erased then may be back", d.Object,
				d.Reason))
		}
	}
	if at := s.request.at(); bad != nil && (at.IsZero() || o.Covered.Before(at)) {
		o.Close()
		return nil, fmt.Errorf("%w; the last state that is known to be exact is that of --up-to '%s'", bad,
			rewind.Stamp(o.Covered))
	}
	return o, nil
}

// Consult adds what the catalogue knows of a store whose files were named directly, if they are in the folder of a
// whole cluster. Such a restore works even if the store was erased. newest says that its newest state is meant.
func Consult(ctx context.Context, o *Opened, newest bool) {
	h := &o.Backup.Header
	file, _ := filepath.Abs(o.Backup.Files[0].Name) // it has been opened
	folder := bucket.Folder(filepath.Dir(filepath.Dir(file)))
	c, _, err := archive.Reader{Bucket: folder}.ReadCatalogue(ctx)
	if bad, ok := errors.AsType[*archive.Damage](err); ok && bad.Err != archive.ErrMissing {
		o.Warnings = append(o.Warnings, fmt.Sprintf("%v; streams that were erased after the backup may be back", bad))
	}
	key := archive.Key{Store: h.Store, Incarnation: h.Incarnation}
	if err != nil || c.Cluster != h.Cluster || c.Lives[key] == nil {
		return
	}
	(&Source{Catalogue: c, names: c.ByName()}).addErasures(o, key)
	if last := o.Backup.Files.Last(); newest && lacksFiles(c, c.Lives[key], last) {
		o.Warnings = append(o.Warnings, "warning: the catalogue knows of later writes; the files after "+last.Name+
			" are missing")
	}
	if at := c.Lives[key].Erased; !at.IsZero() {
		o.Warnings = []string{fmt.Sprintf("warning: store %s was erased at %s, and this backup brings it back",
			h.Store, rewind.Stamp(at.Truncate(time.Second)))}
	}
}
