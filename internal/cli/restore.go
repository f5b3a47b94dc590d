package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/backups"
	"github.com/quorate/quorate/internal/backups/restore"
	"github.com/quorate/quorate/internal/backups/rewind"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/cli/erasure"
)

type restoreCmd struct {
	clientFlags
	Store    string   `arg:"" optional:"" help:"The store, which must be empty or not exist yet."`
	File     []string `arg:"" optional:"" sep:"none" help:"The backup file, whose parts are found automatically; a folder or a bucket of backup --all; or - for standard input. For --up-to, the backups from before and after that point."`
	From     string   `type:"name" help:"The store's name in the folder or the bucket. Default: STORE." placeholder:"NAME" env:"-"`
	All      string   `help:"Restore a whole cluster into an empty one, from this folder or from s3://BUCKET/PREFIX. An interrupted run resumes." placeholder:"SOURCE" env:"-"`
	Stores   []string `sep:"none" type:"name" help:"With --all: only the stores of these names or patterns, such as 'tenant-*'. Repeatable." placeholder:"PATTERN" env:"-"`
	Identity []string `sep:"none" help:"A file with the private key of an encrypted backup. Repeatable." placeholder:"FILE" env:"QUORATE_IDENTITY"`
	UpTo     string   `help:"Restore the store as it was at a time, such as '2026-03-04 14:00', or at a position. A time without a zone is local." placeholder:"TIME|POSITION" env:"-"`
	Check    bool     `help:"Only verify the backup, and show what would be restored. Needs no cluster, and does not touch STORE."`
	Report   bool     `help:"With --check: report this to the cluster as a good backup of STORE. For backups that went through a pipe." env:"-"`
	Erased   string   `type:"existingfile" help:"Also omit the erased streams in this file, which is the output of quorate stream erased --json." placeholder:"FILE"`
	NoVerify bool     `help:"Do not read the restored events back."`
	Quiet    bool     `help:"Do not print progress." short:"q"`
	bucketFlags
}

// Run reads the whole backup before it sends anything.
func (c *restoreCmd) Run(e *env) error {
	point, err := c.check()
	if err != nil {
		return err
	} else if c.All != "" {
		return asUsage(c.restoreAll(e, point))
	}
	from, done, err := c.open(e, point)
	if err != nil {
		return asUsage(err)
	}
	defer done()
	return c.finish(e, from)
}

func (c *restoreCmd) check() (*rewind.Point, error) {
	point, err := parsePoint(c.UpTo)
	switch all := c.All != ""; {
	case all && c.Store != "", !all && len(c.File) == 0:
		return nil, usagef("expected quorate restore STORE FILE, or quorate restore --all SOURCE")
	case c.Report && (!c.Check || c.UpTo != "" || all):
		return nil, usagef("--report goes with --check, and without --up-to or --all")
	case all && (c.From != "" || c.Erased != ""):
		return nil, usagef("--from and --erased are about one store, and do not go with --all")
	case all && point != nil && point.Position > 0:
		return nil, usagef("with --all, --up-to takes a time, since each store has positions of its own")
	case !all && len(c.Stores) > 0:
		return nil, usagef("--stores goes with --all SOURCE; --from names the backup of one store")
	}
	return point, err
}

// parsePoint returns nil for an empty --up-to.
func parsePoint(text string) (*rewind.Point, error) {
	if text == "" {
		return nil, nil
	}
	p, err := rewind.ParsePoint(text, time.Local)
	if err != nil {
		return nil, usagef("--up-to %v", err)
	}
	return &p, nil
}

// finish restores the state, or only describes it.
func (c *restoreCmd) finish(e *env, from *restore.Opened) (err error) {
	backup, rewound := from.Backup, from.Rewound
	what := map[string]any{
		"header": backup.Header, "summary": backup.Summary, "sha256": backup.SHA256, "files": backup.Files,
	}
	if rewound != nil {
		what["up_to"] = rewound
	}
	var leftOut client.LeftOut
	o := client.RestoreOptions{Erased: from.Erased,
		LeftOut: func(l client.LeftOut) { leftOut, what["left_out"] = l, l }}
	o.Subscriptions = func(restarted, kept []string) { noteSubscriptions(e, c.Store, restarted, kept) }
	if c.Erased != "" {
		listed, err := erasure.ReadFile(c.Erased, backup.Header.Store, c.Store)
		if err != nil {
			return usagef("--erased: %w", err)
		}
		o.Erased = append(listed, o.Erased...)
	}
	for _, warning := range from.Warnings {
		fmt.Fprintln(e.stderr, "quorate:", warning)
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
		erasure.PrintLeftOut(w, &leftOut, cmp.Or(from.ErasedBy, backup.Files.Last().Moment))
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
		c.noteLaterFollowers(e, cl, &backup.Header)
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

// noteLaterFollowers prints a note if the store has moved, or has gone back to a point. The backup of an idle store is
// older than its followers.
func (c *restoreCmd) noteLaterFollowers(e *env, cl *client.Client, h *client.BackupHeader) {
	ctx, cancel := context.WithTimeout(e.ctx, c.Timeout)
	defer cancel()
	if c.Store != h.Store {
		return
	}
	if c.UpTo != "" {
		fmt.Fprintln(e.stderr, "quorate: note: "+laterFollowers)
	} else if who, err := cl.Whoami(ctx); err == nil && who.Cluster != h.Cluster {
		fmt.Fprintf(e.stderr, "quorate: note: proofs of erasures do not wait for the views and feeds that began after "+
			"%s in the backup's cluster; start or rebuild those before you erase\n",
			rewind.Stamp(h.Time.Truncate(time.Second)))
	}
}

const laterFollowers = "proofs of erasures do not wait for a store's subscriptions, views and feeds that began after " +
	"the point; start or rebuild those before you rely on a proof"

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
