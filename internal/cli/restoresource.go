package cli

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/backups"
	"github.com/quorate/quorate/internal/backups/archive"
	"github.com/quorate/quorate/internal/backups/bucket"
	"github.com/quorate/quorate/internal/backups/restore"
	"github.com/quorate/quorate/internal/backups/rewind"
)

// This file finds the state that a restore is asked for.

// open checks the backup of one store, and returns it as of the point. done frees its files.
func (c *restoreCmd) open(e *env, point *rewind.Point) (_ *restore.Opened, done func(), _ error) {
	first := c.File[0]
	isSource := otherScheme.MatchString(first) && !backups.IsFolder(first) || hasLog(first)
	switch {
	case len(c.File) == 1 && (isSource || c.From != "" && backups.IsFolder(first)):
		return c.openStore(e, point)
	case isSource || c.From != "":
		return nil, nil, usagef("--from and a continuous backup take one SOURCE: " +
			"the folder or the bucket of backup --all")
	}
	for _, path := range c.File {
		dir, _ := filepath.Abs(path) // an error surfaces when the file is opened
		_, isFull := archive.ParseFull("store/" + filepath.Base(dir))
		if isFull {
			dir = filepath.Dir(dir)
		} else if entries, _ := os.ReadDir(dir); len(entries) > 0 {
			_, isFull = archive.ParseFull("store/" + entries[len(entries)-1].Name())
		}
		if isFull && hasLog(filepath.Dir(dir)) {
			return nil, nil, usagef("%s is part of a continuous backup, and lacks its later writes and erasures; "+
				"give %s --from %s", path, filepath.Dir(dir), filepath.Base(dir))
		}
	}
	files := &backups.Reader{Stdin: e.stdin}
	o, err := c.openFiles(e, files, point)
	if err != nil {
		files.Close()
	}
	return o, files.Close, err
}

func (c *restoreCmd) openFiles(e *env, files *backups.Reader, point *rewind.Point) (o *restore.Opened, err error) {
	o = new(restore.Opened)
	if o.Backup, err = files.Open(e.ctx, c.Store, c.File, point); err == nil && point != nil {
		o.Backup, o.Rewound, err = rewind.To(o.Backup, *point)
	}
	if err == nil && point != nil && backups.IsFolder(c.File[0]) {
		o.Erased, err = files.LaterErasures(e.ctx, c.File[0], c.Store, &o.Backup.Header)
	}
	if err != nil {
		return nil, err
	}
	for _, bad := range files.Skipped {
		o.Warnings = append(o.Warnings, "skipped "+bad.Error())
	}
	if c.File[0] != "-" {
		restore.Consult(e.ctx, o, point == nil && backups.IsFolder(c.File[0]))
	}
	return o, nil
}

func (c *restoreCmd) openStore(e *env, point *rewind.Point) (_ *restore.Opened, done func(), _ error) {
	name := cmp.Or(c.From, c.Store)
	if err := api.CheckStoreName(name); err != nil {
		return nil, nil, usagef("--from: %s", err.Description)
	}
	source, err := c.openSource(e, c.File[0], restore.Request{Stores: []string{name}, Point: point})
	if err != nil {
		return nil, nil, err
	}
	o, err := source.One(e.ctx)
	if errors.Is(err, restore.ErrNoStore) {
		err = usagef("%s has no backup of store %s; --from gives the store's name there", c.File[0], name)
	}
	if err != nil {
		source.Close()
		return nil, nil, err
	}
	if point == nil && !c.Quiet {
		fmt.Fprintf(e.stderr, "quorate: the backup has every write of %s that was acknowledged by %s\n",
			name, rewind.Stamp(o.Covered.Truncate(time.Millisecond)))
	}
	return o, func() { o.Close(); source.Close() }, nil
}

// openSource completes the request with the command's flags, and carries it out.
func (c *restoreCmd) openSource(e *env, from string, r restore.Request) (_ *restore.Source, err error) {
	if r.Keys, err = archive.ReadPrivateKeys(c.Identity); err != nil {
		return nil, usagef("--identity: %w", err)
	}
	if r.Bucket, err = c.bucketFlags.open(from); err != nil {
		return nil, err
	}
	if dir, isFolder := r.Bucket.(bucket.Folder); isFolder && !backups.IsFolder(string(dir)) {
		return nil, usagef("%s is not a folder; give the folder or the bucket of backup --all", from)
	}
	show := newShown(e, c.Quiet)
	defer show.end()
	r.Progress = func(done, of int) { show.tell(func() string { return fmt.Sprintf("%d of %d packs read", done, of) }) }
	return restore.Open(e.ctx, r)
}
