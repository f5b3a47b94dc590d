package restore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/backups"
	"github.com/quorate/quorate/internal/backups/archive"
	"github.com/quorate/quorate/internal/backups/bucket"
	"github.com/quorate/quorate/internal/backups/rewind"
)

// This file reads a backup that has a folder of full backups and parts for each store.

// folder is what a store's folder has.
type folder struct {
	files  []string
	newest time.Time // of its full backups
}

func (s *Source) openFolders(ctx context.Context) error {
	r := &s.request
	folders, err := s.listFolders(ctx)
	if err != nil {
		return err
	}
	s.Catalogue, s.Config, err = r.ReadCatalogue(ctx)
	if bad, ok := errors.AsType[*archive.Damage](err); ok && bad.Err != archive.ErrMissing {
		return fmt.Errorf("%w; use another copy of it, or move it away to restore every store that has a folder, "+
			"even if it was deleted or erased", err)
	} else if ok && len(folders) == 0 {
		return backups.Usagef("%s has no backup that quorate backup --all has written", r.Bucket)
	} else if ok {
		s.Catalogue = nil
	} else if err != nil {
		return err
	} else {
		s.names, s.ConfigIsBehind = s.Catalogue.ByName(), s.Config.Time.Before(s.Catalogue.Point)
	}
	names := slices.AppendSeq(slices.Collect(maps.Keys(folders)), maps.Keys(s.names))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if !r.wants(name) {
			continue
		}
		life, why := s.lifeOf(name)
		switch f := folders[name]; {
		case why != nil && (f == nil || !f.newest.After(s.Catalogue.Point)):
			s.LeftOut = append(s.LeftOut, *why)
		case f == nil && life.Created.After(s.Catalogue.Point):
			s.LeftOut = append(s.LeftOut, LeftOut{name, CreatedLater, life.Created})
		case f == nil:
			s.Stores = append(s.Stores, &Store{Name: name, open: func(context.Context, *Opened) error {
				return &archive.Damage{Object: name + "/", Err: errors.New("it has no backup")}
			}})
		default:
			s.Stores = append(s.Stores, &Store{name, f.newest, func(ctx context.Context, o *Opened) error {
				return s.openFolder(ctx, o, name, f)
			}})
		}
	}
	return nil
}

func (s *Source) listFolders(ctx context.Context) (map[string]*folder, error) {
	folders := make(map[string]*folder)
	for o, err := range s.request.Bucket.List(ctx, "") {
		if err != nil {
			return nil, err
		}
		store, file, _ := strings.Cut(o.Name, "/")
		if _, isFull := archive.ParseFull(o.Name); isFull {
			return nil, fmt.Errorf("%s has a continuous backup without its folder %s, which has the newer writes, "+
				"the erasures and the users; without it, only single files such as %s can be restored",
				s.request.Bucket, archive.LogFolder, o.Name)
		}
		if file == "" && o.Name != archive.CatalogueFile && strings.HasSuffix(o.Name, ".catalogue") {
			s.Others = append(s.Others, o.Name)
		}
		at, ok := backups.FullTime(file)
		if !ok || api.CheckStoreName(store) != nil {
			continue
		}
		if folders[store] == nil {
			folders[store] = new(folder)
		}
		f := folders[store]
		f.files, f.newest = append(f.files, o.Name), latest(f.newest, at)
	}
	return folders, nil
}

func (s *Source) openFolder(ctx context.Context, o *Opened, name string, f *folder) error {
	dir, err := s.localFolder(ctx, o, name, f)
	if err != nil {
		return err
	}
	files, point := new(backups.Reader), s.request.Point
	o.closers = append(o.closers, files.Close)
	if o.Backup, err = files.Open(ctx, name, []string{dir}, point); err != nil {
		return err
	}
	h, last := &o.Backup.Header, o.Backup.Files.Last()
	if h.Store != name {
		return fmt.Errorf("%s is a backup of store %s; move it out of the folder", last.Name, h.Store)
	}
	if point != nil {
		if o.Erased, err = files.LaterErasures(ctx, dir, name, h); err != nil {
			return err
		}
	}
	for _, bad := range files.Skipped {
		o.Warnings = append(o.Warnings, "skipped "+bad.Error())
	}
	o.Covered = last.Moment
	life, err := s.checkFolder(o, name, f)
	if err != nil {
		return err
	}
	if err = s.rewind(o, life != nil); errors.Is(err, rewind.ErrNoEvent) {
		return &LeftOut{name, CreatedLater, o.Backup.Files[0].Moment}
	}
	return err
}

// checkFolder holds the files against the catalogue. It returns the store's life, if the catalogue has it.
func (s *Source) checkFolder(o *Opened, name string, f *folder) (*archive.Life, error) {
	c, h, last := s.Catalogue, &o.Backup.Header, o.Backup.Files.Last()
	if c == nil {
		return nil, nil
	}
	key := archive.Key{Store: name, Incarnation: h.Incarnation}
	life, why := s.lifeOf(name)
	switch {
	case h.Cluster != c.Cluster && f.newest.After(c.Point):
		return nil, fmt.Errorf("%s is of cluster %s, and the catalogue of %s; run quorate backup --all once more, "+
			"or restore that file by itself", last.Name, h.Cluster, c.Cluster)
	case h.Cluster != c.Cluster && life == nil:
		return nil, &LeftOut{Store: name, Reason: OtherCluster}
	case h.Cluster == c.Cluster && c.Lives[key] == nil:
		o.Newer = true
		return nil, nil
	case life == nil:
		return nil, why
	case h.Cluster != c.Cluster || life.Key != key:
		return nil, &archive.Damage{Object: name + "/",
			Err: errors.New("it has only backups of another store of that name")}
	}
	s.addErasures(o, key)
	reaches := s.request.Point != nil && !s.request.Point.Follows(last)
	if !reaches && lacksFiles(c, life, last) {
		o.Short = &archive.Damage{Object: name + "/",
			Err: fmt.Errorf("the files after %s are missing", filepath.Base(last.Name))}
	} else if life.Deleted.IsZero() {
		o.Covered = latest(o.Covered, c.CoverOf(name))
	} else {
		o.Covered = latest(o.Covered, life.Until)
	}
	o.Newer = last.Applied > life.Tip.Applied && last.Moment.After(c.Point)
	return life, nil
}

// lacksFiles reports whether the catalogue has seen a later state than that of the file.
func lacksFiles(c *archive.Catalogue, life *archive.Life, last *client.BackupFile) bool {
	return last.Applied < life.Tip.Applied && last.Moment.Before(c.Point)
}

// localFolder returns the store's folder. From a bucket it downloads the files that may be needed.
func (s *Source) localFolder(ctx context.Context, o *Opened, name string, f *folder) (string, error) {
	if dir, ok := s.request.Bucket.(bucket.Folder); ok {
		return filepath.Join(string(dir), name), nil
	}
	dir, err := os.MkdirTemp("", "quorate-restore-*")
	if err != nil {
		return "", unavailable{err}
	}
	o.closers = append(o.closers, func() { os.RemoveAll(dir) })
	for _, object := range f.files {
		if at, _ := backups.FullTime(path.Base(object)); s.request.Point == nil && at.Before(f.newest) {
			continue
		}
		if err := s.request.Download(ctx, object, func(in io.Reader) error {
			file, err := os.Create(filepath.Join(dir, path.Base(object)))
			if err == nil {
				_, err = io.Copy(file, in)
				err = errors.Join(err, file.Close())
			}
			if errors.As(err, new(*os.PathError)) {
				return archive.SpoolError{Err: err}
			}
			return err
		}); err != nil {
			return "", downloaded(err)
		}
	}
	return dir, nil
}
