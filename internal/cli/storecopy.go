package cli

import (
	"errors"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/backups/archive"
	"github.com/quorate/quorate/internal/backups/restore"
	"github.com/quorate/quorate/internal/backups/rewind"
)

type storeCopyCmd struct {
	clientFlags
	From  string `arg:"" help:"The store to copy, which stays in use."`
	To    string `arg:"" help:"The copy, which must be empty or not exist yet."`
	UpTo  string `help:"Copy the events up to a time, such as '2026-03-04 14:00', or a position. Deleted events are only in backups." placeholder:"TIME|POSITION" env:"-"`
	Quiet bool   `help:"Do not print progress." short:"q"`
}

// Run takes a backup into TMPDIR, and restores it.
func (c *storeCopyCmd) Run(e *env) error {
	point, err := parsePoint(c.UpTo)
	if err != nil {
		return err
	}
	for _, name := range []string{c.From, c.To} {
		if err := api.CheckStoreName(name); err != nil {
			return err
		}
	}
	if c.From == c.To {
		return usagef("give the copy another name than %s", c.From)
	}
	var file archive.Spool
	defer file.Close()
	if err := c.backUp(e, &file); err != nil {
		return err
	}
	from := new(restore.Opened)
	if from.Backup, err = client.OpenBackup(file.Reader(), file.Size()); err == nil && point != nil {
		from.Backup, from.Rewound, err = rewind.To(from.Backup, *point)
	}
	if err != nil {
		return err
	}
	r := restoreCmd{clientFlags: c.clientFlags, Store: c.To, File: []string{c.From}, Quiet: c.Quiet}
	if err = r.finish(e, from); err == nil || errors.Is(err, api.ErrStoreNotEmpty) || errors.Is(err, api.ErrForbidden) {
		return err
	}
	if remarked, ok := errors.AsType[*remark](err); ok {
		err = remarked.error
	}
	return remarkf(err, "a copy cannot be resumed; if %s exists, delete it before you copy again", c.To)
}

func (c *storeCopyCmd) backUp(e *env, file *archive.Spool) error {
	cl, done, err := c.connect(e)
	if err != nil {
		return err
	}
	defer done()
	if _, err := c.answers(e, cl.Store(c.From)); err != nil {
		return err
	}
	show := newBackupShown(e, c.Quiet, "read")
	defer show.end()
	_, err = cl.Store(c.From).Backup(e.ctx, file, client.BackupOptions{Progress: show.progress})
	return err
}
