package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/backups"
	"github.com/quorate/quorate/internal/backups/rewind"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/base/shell"
	"github.com/quorate/quorate/internal/cli/erasure"
)

type backupCmd struct {
	clientFlags
	Store       string         `arg:"" optional:"" help:"The store."`
	File        string         `arg:"" optional:"" help:"The file to write; - for standard output. An existing file is not replaced."`
	Continue    string         `help:"Write the changes since the backup in FILE to a new part next to it. After --all DIR, without a FILE: do so for every store that has changed." placeholder:"FILE" alone:"-" env:"-"`
	All         string         `help:"Back up all stores into this folder. An interrupted run resumes." placeholder:"DIR" env:"-"`
	Keep        *int           `help:"With --all: when a store has a new full backup, keep its newest N with their parts, and delete older ones." placeholder:"N" env:"-"`
	ExpectEvery *time.Duration `help:"Raise an alert unless there is a good backup this often, such as 24h; 0 turns that off." placeholder:"DURATION"`
	Force       bool           `help:"Replace an existing file. Only regular files are replaced."`
	Quiet       bool           `help:"Do not print progress." short:"q"`
}

// Run writes backups, and tells the cluster about each one that it has verified by reading it back.
func (c *backupCmd) Run(e *env) error {
	if err := c.check(); err != nil {
		return asUsage(err)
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
	if err := c.answers(e, store); err != nil {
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
	}
	if s.EveryMS > 0 {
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

type restoreCmd struct {
	clientFlags
	Store    string   `arg:"" help:"The store, which must be empty or not exist yet."`
	File     []string `arg:"" sep:"none" help:"The backup file, whose parts are found automatically; a folder of backup --all; or - for standard input. For --up-to, the backups from before and after that point."`
	UpTo     string   `help:"Restore the store as it was at a time, such as '2026-03-04 14:00', or at a position. A time without a zone is local." placeholder:"TIME|POSITION" env:"-"`
	Check    bool     `help:"Only verify the backup, and show what would be restored. Needs no cluster, and does not touch STORE."`
	Report   bool     `help:"With --check: report this to the cluster as a good backup of STORE. For backups that went through a pipe." env:"-"`
	Erased   string   `type:"existingfile" help:"Also omit the erased streams in this file, which is the output of quorate stream erased --json." placeholder:"FILE"`
	NoVerify bool     `help:"Do not read the restored events back."`
	Quiet    bool     `help:"Do not print progress." short:"q"`
}

// Run reads the whole backup before it sends anything.
func (c *restoreCmd) Run(e *env) error {
	if c.Report && (!c.Check || c.UpTo != "") {
		return usagef("--report goes with --check, and without --up-to")
	}
	files := &backups.Reader{Stdin: e.stdin}
	defer files.Close()
	backup, rewound, err := c.open(e, files)
	if err != nil {
		return asUsage(err)
	}
	what := map[string]any{
		"header": backup.Header, "summary": backup.Summary, "sha256": backup.SHA256, "files": backup.Files,
	}
	if rewound != nil {
		what["up_to"] = rewound
	}
	var leftOut client.LeftOut
	o := client.RestoreOptions{LeftOut: func(l client.LeftOut) { leftOut, what["left_out"] = l, l }}
	o.Subscriptions = func(restarted, kept []string) { noteSubscriptions(e, c.Store, restarted, kept) }
	if o.Erased, err = c.erased(e, files, &backup.Header); err != nil {
		return err
	}
	for _, bad := range files.Skipped {
		fmt.Fprintf(e.stderr, "quorate: skipped %v\n", bad)
	}
	verdict, before := c.File[0]+" is intact:", false
	if !c.Check {
		before, err = c.restore(e, backup, o)
		verdict, what["restored_before"] = c.Store+" is restored from", before
	} else if c.Report {
		err = c.report(e, backup.Files.Last())
	}
	if err != nil {
		return err
	}
	return c.print(e, what, func(w *tabwriter.Writer) {
		if before {
			fmt.Fprintf(w, "%s was restored from this backup before, so nothing was changed: later appends, "+
				"deletes and truncations remain; to get the backup's state, restore into another store\n", c.Store)
			return
		}
		c.printSummary(w, verdict, backup, rewound)
		if c.Check && len(o.Erased) > 0 {
			fmt.Fprintf(w, "A restore would leave out %s that --erased or later backups list.\n",
				english.Count(erasure.CountStreams(o.Erased), "erased stream"))
		}
		erasure.PrintLeftOut(w, &leftOut, backup.Files.Last().Moment)
	})
}

func (c *restoreCmd) printSummary(w *tabwriter.Writer, verdict string, b *client.Backup, rewound *rewind.Report) {
	h, sum, of := b.Header, b.Summary, ""
	if rewound == nil {
		of = ", of " + b.Files.Last().Moment.Format(time.RFC3339)
	}
	fmt.Fprintf(w, "%s store %s of cluster %s at position %d%s: %s, %s\n", verdict, h.Store, h.Cluster, sum.Position,
		of, english.Count(sum.Events, "event"), english.Count(sum.Keys, "key"))
	switch {
	case rewound != nil:
		rewound.Print(w)
	case c.Check && (len(b.Files) > 1 || backups.IsFolder(c.File[0])):
		for _, f := range b.Files {
			fmt.Fprintf(w, "  %s\t%s\tposition %d\n", f.Name, rewind.Stamp(f.Moment), f.Summary.Position)
		}
	}
}

// open finds the files, checks them, and returns the state that is asked for.
func (c *restoreCmd) open(e *env, files *backups.Reader) (*client.Backup, *rewind.Report, error) {
	var point *rewind.Point
	if c.UpTo != "" {
		p, err := rewind.ParsePoint(c.UpTo, time.Local)
		if err != nil {
			return nil, nil, usagef("--up-to %v", err)
		}
		point = &p
	}
	backup, err := files.Open(e.ctx, c.Store, c.File, point)
	if err != nil || point == nil {
		return backup, nil, err
	}
	return rewind.To(backup, *point)
}

// erased returns the erasures of --erased, and of a folder's later backups.
func (c *restoreCmd) erased(e *env, files *backups.Reader, h *client.BackupHeader) (all []api.Erasure, err error) {
	if c.Erased != "" {
		if all, err = erasure.ReadFile(c.Erased, h.Store, c.Store); err != nil {
			return nil, usagef("--erased: %w", err)
		}
	}
	if c.UpTo == "" || !backups.IsFolder(c.File[0]) {
		return all, nil
	}
	later, err := files.LaterErasures(e.ctx, c.File[0], c.Store, h)
	return append(all, later...), err
}

// restore sends the backup. before is true if the store had already been restored from it.
func (c *restoreCmd) restore(e *env, backup *client.Backup, o client.RestoreOptions) (before bool, err error) {
	cl, done, err := c.connect(e)
	if err != nil {
		return false, err
	}
	defer done()
	if err := c.reaches(e, cl); err != nil {
		return false, err
	}
	show := newBackupShown(e, c.Quiet, "restored")
	o.Progress, o.NoVerify, o.RestoredBefore = show.progress, c.NoVerify, func() { before = true }
	o.OptionDropped = func(option string, why *api.Error) {
		fmt.Fprintf(e.stderr, "quorate: created %s without --%s (%s); set it with quorate store update\n",
			c.Store, option, why.Description)
	}
	var kept bool
	o.IncarnationKept = func() { kept = true }
	err = cl.Restore(e.ctx, c.Store, backup, o)
	show.end()
	if err == nil && !before && kept {
		fmt.Fprintf(e.stderr, "quorate: warning: %s keeps its incarnation, since this user may not recreate it; "+
			"clients of the original may miss events without an error, so have them read from the beginning, or "+
			"delete the store and restore it with the role provisioner too\n", c.Store)
	}
	if err == nil && !before {
		c.noteIfErased(e, cl, backup)
		c.noteOtherCluster(e, cl, &backup.Header)
		c.noteSharedPushes(e, cl, backup.Header.Store)
	}
	if p := show.progressed; err != nil && p.Events > 0 && !p.Check {
		err = remarkf(err, "the restore is at position %d of %d; run it again to resume", p.Events, p.Target)
	}
	return before, err
}

// noteIfErased prints a note if the store was erased after the backup was taken.
func (c *restoreCmd) noteIfErased(e *env, cl *client.Client, b *client.Backup) {
	ctx, cancel := context.WithTimeout(e.ctx, c.Timeout)
	defer cancel()
	proof, err := cl.StoreErased(ctx, b.Header.Store, api.StoreErasedRequest{ListOnly: true})
	if err == nil && proof.Erasure.Incarnation >= b.Header.Incarnation && proof.Erasure.Time.After(b.Header.Time) {
		fmt.Fprintf(e.stderr, "quorate: note: the restore has succeeded, and has brought back the events of store %s, "+
			"which was erased at %s\n", b.Header.Store, rewind.Stamp(proof.Erasure.Time.Truncate(time.Second)))
	}
}

// noteOtherCluster prints a note if the store has moved. The backup of an idle store is older than its followers.
func (c *restoreCmd) noteOtherCluster(e *env, cl *client.Client, h *client.BackupHeader) {
	ctx, cancel := context.WithTimeout(e.ctx, c.Timeout)
	defer cancel()
	if who, err := cl.Whoami(ctx); err == nil && who.Cluster != h.Cluster && c.Store == h.Store {
		fmt.Fprintf(e.stderr, "quorate: note: proofs of erasures do not wait for the views and feeds that began after "+
			"%s in the backup's cluster, until they have run against this one\n",
			rewind.Stamp(h.Time.Truncate(time.Second)))
	}
}

// noteSubscriptions prints what has become of a backup's subscriptions.
func noteSubscriptions(e *env, store string, restarted, kept []string) {
	if len(restarted) > 0 {
		fmt.Fprintf(e.stderr, "quorate: note: these consumers of patterns get the store from its first event: %s\n",
			strings.Join(restarted, ", "))
	}
	if len(kept) > 0 {
		fmt.Fprintf(e.stderr, "quorate: note: these subscriptions continue where the backup has them: %s; to have "+
			"all events delivered again, run quorate subscription delete %s NAME. Their consumers are not told, so "+
			"rebuild any read model that has events from after the backup\n", strings.Join(kept, ", "), store)
	}
}

// noteSharedPushes prints the subscriptions of a restored copy that push to the consumers of the original store.
func (c *restoreCmd) noteSharedPushes(e *env, cl *client.Client, original string) {
	if original == c.Store {
		return
	}
	ctx, cancel := context.WithTimeout(e.ctx, c.Timeout)
	defer cancel()
	subs, err := cl.Store(c.Store).Subscriptions(ctx)
	if err != nil {
		fmt.Fprintf(e.stderr, "quorate: note: the restore has succeeded, but its subscriptions could not be listed "+
			"(%v); check whether they push to the consumers of store %s\n", err, original)
	}
	for _, s := range subs {
		if subject := s.Config.DeliverSubject; subject != "" {
			fmt.Fprintf(e.stderr, "quorate: note: subscription %s pushes to %s, as it did in store %s, "+
				"so consumers there may get events again; to stop that, run quorate subscription delete %s %[1]s\n",
				s.Name, subject, original, c.Store)
		}
	}
}

// reaches checks, within the time limit, that the cluster can be asked about the store, which need not exist.
func (c *restoreCmd) reaches(e *env, cl *client.Client) error {
	ctx, cancel := context.WithTimeout(e.ctx, c.Timeout)
	defer cancel()
	_, err := cl.StoreRecord(ctx, c.Store)
	if errors.Is(err, api.ErrConfigNotFound) {
		return nil
	}
	return err
}

func (c *restoreCmd) report(e *env, f *client.BackupFile) error {
	if f.Header.Store != c.Store {
		return fmt.Errorf("%s is a backup of store %s, not of %s", f.Name, f.Header.Store, c.Store)
	}
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		reports := &backups.Reporter{Client: cl, Timeout: c.Timeout}
		reports.Report(ctx, c.Store, f)
		return reports.Err()
	})
}
