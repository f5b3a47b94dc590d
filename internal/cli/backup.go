package cli

import (
	"context"
	"errors"
	"fmt"
	"text/tabwriter"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/backups"
	"github.com/quorate/quorate/internal/backups/bucket"
	"github.com/quorate/quorate/internal/backups/rewind"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/base/shell"
)

type backupCmd struct {
	clientFlags
	Store           string         `arg:"" optional:"" help:"The store."`
	File            string         `arg:"" optional:"" help:"The file to write; - for standard output. An existing file is not replaced."`
	Continue        string         `help:"Write the changes since the backup in FILE to a new part next to it. After --all DIR, without a FILE: do so for every store that has changed." placeholder:"FILE" alone:"-" env:"-"`
	All             string         `help:"Back up the whole cluster into this folder, or into s3://BUCKET/PREFIX. An interrupted run resumes." placeholder:"DIR" env:"-"`
	Keep            *int           `help:"With --all: when a store has a new full backup, keep its newest N with their parts, and delete older ones." placeholder:"N" env:"-"`
	ExpectEvery     *time.Duration `help:"Raise an alert unless there is a good backup this often, such as 24h; 0 turns that off." placeholder:"DURATION"`
	Force           bool           `help:"Replace an existing file. Only regular files are replaced."`
	Quiet           bool           `help:"Do not print progress." short:"q"`
	continuousFlags `group:"Continuous backups"`
}

// Run writes backups, and tells the cluster about each one that it has verified by reading it back.
func (c *backupCmd) Run(e *env) error {
	if err := c.check(); err != nil {
		return asUsage(err)
	}
	if c.isContinuous(c.All) {
		return c.runContinuous(e)
	}
	cl, done, err := c.connect(e)
	if err != nil {
		return err
	}
	defer done()
	show := newBackupShown(e, c.Quiet, "backed up")
	w := &backups.Writer{
		Client:   cl,
		Timeout:  c.Timeout,
		Progress: show.progress,
		Warn: func(format string, args ...any) {
			show.end()
			fmt.Fprintf(e.stderr, "quorate: "+format+"\n", args...)
		},
	}
	reports := &backups.Reporter{Client: cl, Timeout: c.Timeout, Every: c.ExpectEvery}
	storeDone := func(store string, written *backups.Written, err error) {
		show.end()
		if err != nil {
			w.Warn("store %s: %v", store, explainSilence(err))
		}
		if written != nil {
			c.printWritten(e, written)
		}
	}
	report := func(store string, f *client.BackupFile) bool { return reports.Report(e.ctx, store, f) }
	err = c.write(e, w, backups.Run{
		Dir: c.All, Continue: c.Continue != "", Every: c.ExpectEvery, Done: storeDone, Report: report,
	})
	show.end()
	switch unnoted := reports.Err(); {
	case err == nil && c.ExpectEvery != nil:
		return unnoted
	case unnoted != nil:
		w.Warn("%v", unnoted)
	}
	return asUsage(err)
}

func (c *backupCmd) check() error {
	const forms = "quorate backup STORE FILE, quorate backup --continue FILE, or quorate backup --all DIR [--continue]"
	one := c.All == "" && c.Continue == ""
	switch {
	case bucket.IsS3(c.File) || bucket.IsS3(c.Continue):
		return usagef("a bucket takes the backup of a whole cluster: quorate backup --all s3://BUCKET/PREFIX")
	case c.All == "" && c.isContinuous(""):
		return usagef("--follow, --keep-for, --encrypt-to and their like go with --all DIR, " +
			"or --all s3://BUCKET/PREFIX")
	case c.Keep != nil && (c.All == "" || *c.Keep < 1):
		return usagef("--keep goes with --all DIR, and is 1 or more")
	case c.ExpectEvery != nil && *c.ExpectEvery != 0 &&
		(*c.ExpectEvery < time.Second || *c.ExpectEvery > api.MaxBackupEvery):
		return usagef("--expect-every is 0, or from 1s to %s", shell.Days(api.MaxBackupEvery))
	case one && (c.Store == "" || c.File == "" && c.ExpectEvery == nil), !one && c.Store != "", c.All == "-",
		c.Continue != "" && (c.Continue == "-") != (c.All != ""):
		return usagef("expected %s", forms)
	case backups.IsFolder(c.Continue):
		return usagef("%s is a folder; expected %s", c.Continue, forms)
	case c.File == "" || c.File == "-":
		return nil
	}
	return backups.Target{Path: c.File, Force: c.Force}.Check()
}

// write performs the kind of backup that the arguments select, and passes each store's result to run's callbacks.
func (c *backupCmd) write(e *env, w *backups.Writer, run backups.Run) (err error) {
	var written *backups.Written
	switch {
	case c.All != "":
		if c.Keep != nil {
			run.Keep = *c.Keep
		}
		unchanged, err := w.All(e.ctx, run)
		if unchanged > 0 && !c.Quiet {
			fmt.Fprintf(e.stderr, "%s had no change since the last backup\n", english.Count(unchanged, "store"))
		}
		return err
	case c.File == "-":
		return c.pipe(e, w, func() { run.Done(c.Store, nil, nil); run.Report(c.Store, nil) })
	case c.Continue != "":
		written, err = w.Continue(e.ctx, c.Continue)
	case c.File != "":
		written, err = w.Full(e.ctx, c.Store, backups.Target{Path: c.File, Force: c.Force})
	default:
		return c.expect(e, w.Client)
	}
	if err == nil {
		run.Done(written.Store, written, nil)
		run.Report(written.Store, written.Backup)
	}
	return err
}

// pipe writes the backup to standard output. It cannot be read back, so it is not reported as a good backup.
func (c *backupCmd) pipe(e *env, w *backups.Writer, done func()) error {
	store := w.Client.Store(c.Store)
	if _, err := c.answers(e, store); err != nil {
		return err
	}
	sum, err := store.Backup(e.ctx, e.stdout, client.BackupOptions{Progress: w.Progress})
	done()
	if err == nil {
		fmt.Fprintf(e.stderr, "%s is backed up: %s, %s\n",
			c.Store, english.Count(sum.Events, "event"), english.Count(sum.Keys, "key"))
	}
	return err
}

// expect tells the cluster how often a backup is expected, without writing one.
func (c *backupCmd) expect(e *env, cl *client.Client) error {
	ctx, cancel := context.WithTimeout(e.ctx, c.Timeout)
	defer cancel()
	ms := c.ExpectEvery.Milliseconds()
	res, err := cl.ReportBackup(ctx, c.Store, api.BackupReportRequest{EveryMS: &ms})
	if err != nil {
		return err
	}
	return c.print(e, res, func(w *tabwriter.Writer) {
		fmt.Fprintf(w, "no backup was made; the last one of %s: %s\n", c.Store, backupStatus(&res.BackupStatus))
	})
}

func backupStatus(s *api.BackupStatus) string {
	last, expected := "none is known", "no alert"
	if s.Last != nil {
		last = fmt.Sprintf("%s, at position %d", rewind.Stamp(s.Last.Time.Truncate(time.Second)), s.Last.Position)
	}
	if s.Current {
		last += ", and no change since"
	} else if s.Continuous != "" {
		last = fmt.Sprintf("continuous, to %s, up to %s", s.Continuous, rewind.Stamp(s.Since.Truncate(time.Second)))
	}
	if s.Continuous != "" && s.EveryMS == 0 {
		return last
	} else if s.EveryMS > 0 {
		expected = "expected every " + shell.Days(s.Every())
	}
	return last + "; " + expected
}

// printWritten prints what was written. A failure to print is recorded by the standard output wrapper and
// reported later, so the other stores are still backed up.
func (c *backupCmd) printWritten(e *env, b *backups.Written) {
	c.print(e, b, func(w *tabwriter.Writer) {
		holds := english.Count(b.Events, "event") + ", " + english.Count(b.Keys, "key")
		if b.Part > 0 {
			holds = english.Count(b.NewEvents, "new event")
		}
		fmt.Fprintf(w, "%s is backed up to %s at position %d: %s\n", b.Store, b.File, b.Position, holds)
		for _, path := range b.Deleted {
			fmt.Fprintf(w, "deleted %s\n", path)
		}
	})
}

func asUsage(err error) error {
	if errors.As(err, new(backups.UsageError)) {
		return usageError{err}
	}
	return err
}
