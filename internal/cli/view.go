package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/base/shell"
	"github.com/quorate/quorate/internal/cli/erasure"
	"github.com/quorate/quorate/internal/sink"
	"github.com/quorate/quorate/internal/sink/sqlview"
)

type viewCmd struct {
	Run     viewRunCmd     `cmd:"" help:"Create the tables of a file of SQL, and keep them in step with a store, or with all stores of a pattern. A second process stands by."`
	Rebuild viewRebuildCmd `cmd:"" help:"Build new tables alongside those in use, and switch to them in one transaction."`
	Status  viewStatusCmd  `cmd:"" help:"List the views of a store or a pattern: position, lag, parked events, stuck stores, why one has stopped."`
	Delete  viewDeleteCmd  `cmd:"" help:"Drop a view's tables, and remove it from the store's list of subscriptions."`
}

// workerFlags are the flags of commands that follow a store until they are stopped.
type workerFlags struct {
	logFlags
	HTTP string `name:"http" help:"Serve /healthz, /readyz and /metrics there." env:"QUORATE_WORKER_HTTP" host:"127.0.0.1" port:"8230" placeholder:"HOST:PORT"`
}

// viewFlags name a store and a database.
type viewFlags struct {
	clientFlags
	Store    string `arg:"" pattern:"" help:"A store, or a pattern in quotes, such as 'tenant-*'."`
	Database string `required:"" secret:"" type:"name" help:"PostgreSQL, as postgres://user@host/database. PGPASSWORD and ~/.pgpass apply." placeholder:"URL"`
}

func (f *viewFlags) database() (*sqlview.Database, error) {
	db, err := sqlview.ParseDatabase(f.Database)
	if err != nil {
		return nil, usagef("--database: %v", err)
	}
	return db, nil
}

type viewJobFlags struct {
	viewFlags
	SQL      string `arg:"" name:"file" type:"path" help:"The SQL file: statements that create the tables, then those for each event under headings \"-- on TYPE\"; see docs/guides/views.md."`
	Name     string `type:"name" help:"The view's name. Default: the file's name without its extension." env:"QUORATE_VIEW_NAME" placeholder:"NAME"`
	Schema   string `type:"name" help:"The schema of the tables. Default: unchanged; initially the user's own schema or public." placeholder:"NAME"`
	OnError  string `enum:"stop,park" default:"stop" help:"When the database refuses an event: stop, or park it in the table quorate.parked and continue."`
	NoReport bool   `help:"Do not report the view's position to the store, for example in a local test."`
	workerFlags
}

func (f *viewJobFlags) job(e *env) (j *sqlview.Job, err error) {
	name := cmp.Or(f.Name, strings.TrimSuffix(filepath.Base(f.SQL), filepath.Ext(f.SQL)))
	j = &sqlview.Job{
		Store: f.Store, Name: name, Schema: f.Schema, Park: f.OnError == "park",
		Report: !f.NoReport, Timeout: f.Timeout,
	}
	if j.File, err = sqlview.ReadFile(f.SQL); err != nil {
		return nil, err
	}
	if api.IsPattern(f.Store) {
		if err := j.File.CheckForPattern(); err != nil {
			return nil, err
		}
	}
	if api.CheckSubscriptionName(name) != nil {
		return nil, usagef("%q cannot be the name of a view; give --name with 1 to %d of A-Z a-z 0-9 _ -",
			name, api.MaxStoreName)
	}
	if err := sqlview.CheckSchema(f.Schema); err != nil {
		return nil, usagef("--schema: %v", err)
	}
	if j.Database, err = f.database(); err != nil {
		return nil, err
	}
	cl, _, err := f.connect(e)
	if err != nil {
		return nil, err
	}
	j.Client = cl
	j.Monitor = &sink.Monitor{
		Kind: "view", Store: f.Store, Name: name, Log: f.logger(e).With("store", f.Store, "view", name),
	}
	return j, nil
}

type viewRunCmd struct{ viewJobFlags }

func (c *viewRunCmd) Run(e *env) error {
	j, err := c.job(e)
	if err == nil {
		err = j.Monitor.Run(e.ctx, c.HTTP, j.Run)
	}
	if e.ctx.Err() != nil {
		return nil
	}
	return err
}

type viewRebuildCmd struct {
	viewJobFlags
	AllowStuck bool `help:"For a pattern: put the new tables into use although they lack events of stores that are stuck."`
}

func (c *viewRebuildCmd) Run(e *env) error {
	j, err := c.job(e)
	if err != nil {
		return err
	}
	j.AllowStuck = c.AllowStuck
	var built sqlview.Status
	err = j.Monitor.Run(e.ctx, c.HTTP, func(ctx context.Context) (err error) {
		built, err = j.Rebuild(ctx)
		return err
	})
	if err != nil && e.ctx.Err() != nil {
		return remarkf(context.Canceled, "the same command resumes from there")
	}
	if err != nil {
		return err
	}
	return c.print(e, built, func(w *tabwriter.Writer) {
		reach := fmt.Sprint("up to position ", built.Position)
		if api.IsPattern(c.Store) {
			reach = "from " + english.Count(built.Stores, "store")
		}
		fmt.Fprintf(w, "view %s is rebuilt %s, and its tables are in use\n", built.Name, reach)
		showViewTroubles(w, built)
	})
}

type viewStatusCmd struct{ viewFlags }

func (c *viewStatusCmd) Run(e *env) error {
	db, err := c.database()
	if err != nil {
		return err
	}
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		list, err := db.Views(ctx, cl, c.Store)
		if err != nil {
			return err
		}
		if len(list) == 0 {
			c.hintAtOthers(ctx, e, db)
		}
		return c.print(e, list, func(w *tabwriter.Writer) {
			heading, reach := "POSITION", func(s sqlview.Status) string { return fmt.Sprint(s.Position) }
			if api.IsPattern(c.Store) {
				heading, reach = "STORES\tSTUCK", func(s sqlview.Status) string {
					return fmt.Sprint(s.Stores, "\t", len(s.Stuck))
				}
			}
			fmt.Fprintf(w, "VIEW\tSTATE\t%s\tLAG\tPARKED\tSCHEMA\tUPDATED\n", heading)
			for _, s := range list {
				fmt.Fprintf(w, "%s\t%s\t%s\t%d\t%d\t%s\t%s\n", viewTitle(s), s.State, reach(s), s.Lag, s.Parked,
					shell.Cell(s.Schema), s.Updated.Format(time.DateTime))
			}
			showViewTroubles(w, list...)
		})
	})
}

// hintAtOthers names the stores and patterns whose views the user may have meant.
func (c *viewStatusCmd) hintAtOthers(ctx context.Context, e *env, db *sqlview.Database) {
	sources, _ := db.Sources(ctx, "") // errors are ignored, since the list is needed only for a hint
	sources = slices.DeleteFunc(sources, func(other string) bool {
		return !api.MatchStore(other, c.Store) && !api.MatchStore(c.Store, other) &&
			!(api.IsPattern(other) && api.IsPattern(c.Store))
	})
	if len(sources) > 0 {
		fmt.Fprintf(e.stderr, "quorate: a view belongs to its store or pattern as that was written, "+
			"and %s has none in this database; try quorate view status with '%s'\n",
			c.Store, strings.Join(sources[:min(len(sources), mostStuckShown)], "', '"))
	}
}

func viewTitle(s sqlview.Status) string {
	if s.Rebuild {
		return s.Name + " (rebuild)"
	}
	return s.Name
}

// mostStuckShown is how many of a view's stuck stores are named in the text output.
const mostStuckShown = 20

func showViewTroubles(w *tabwriter.Writer, list ...sqlview.Status) {
	show := func(about, text string) {
		fmt.Fprintf(w, "%s: ", about)
		for line := range strings.SplitSeq(text, "\n") {
			fmt.Fprintln(w, shell.Cell(line))
		}
	}
	for _, s := range list {
		s.Name = viewTitle(s)
		if s.Parked > 0 {
			fmt.Fprintf(w, "%s: %s parked; the table quorate.parked says why\n", s.Name, english.Are(s.Parked, "event"))
		}
		if s.Error != "" {
			show(s.Name, s.Error)
		}
		if n := len(s.Unsure); n > 0 {
			show(s.Name, fmt.Sprintf("the lag may be higher: it is unsure for %s, for lack of a leader, of replicas "+
				"that answer, or of a role for this user: %s", english.Count(n, "store"),
				strings.Join(s.Unsure[:min(n, mostStuckShown)], ", ")))
		}
		for _, stuck := range s.Stuck[:min(len(s.Stuck), mostStuckShown)] {
			show(fmt.Sprintf("%s: store %s is stuck since %s",
				s.Name, shell.Cell(stuck.Store), stuck.Since.Format(time.DateTime)), stuck.Reason)
		}
		if len(s.Stuck) > mostStuckShown {
			show(s.Name, english.Are(len(s.Stuck), "store")+" stuck; --json and the table quorate.stuck list all")
		}
	}
}

type viewDeleteCmd struct {
	viewFlags
	Name string `arg:"" help:"The view's name."`
}

func (c *viewDeleteCmd) Run(e *env) error {
	db, err := c.database()
	if err != nil {
		return err
	}
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		sources, err := db.Sources(ctx, c.Name)
		if err != nil {
			return err
		}
		missing := fmt.Errorf("this database has no view %s of store %s; quorate view status lists those that it has",
			c.Name, c.Store)
		if !slices.Contains(sources, c.Store) {
			return missing
		}
		stores, err := c.listedIn(ctx, cl, sources)
		if err == nil {
			err = c.mayUnlist(ctx, cl, stores)
		}
		if err != nil {
			return remarkf(err, "nothing was deleted")
		}
		ctx, cancel := context.WithTimeout(e.ctx, c.Timeout) // a store without a leader may have used up the timeout
		defer cancel()
		if deleted, err := db.Delete(ctx, c.Store, c.Name); err != nil || !deleted {
			return cmp.Or(err, missing)
		}
		if err := cmp.Or(c.retire(e, cl, db), c.unlist(e.ctx, cl, stores)); err != nil {
			return err
		}
		awaited := erasure.Awaiting(ctx, cl, c.Store, c.Name) > 0
		return c.print(e, map[string]any{"store": c.Store, "view": c.Name, "deleted": true}, func(w *tabwriter.Writer) {
			fmt.Fprintf(w, "view %s is deleted, with its tables\n", c.Name)
			if awaited { // this database may have had only a copy
				fmt.Fprintf(w, "the store's erasure awaits a follower of this name; if no other has it, run: "+
					"quorate subscription delete %s %s\n", c.Store, c.Name)
			}
		})
	})
}

// listedIn returns the stores that may list the view. A store has only one entry for each view name, so
// stores that another of the sources also covers are left out.
func (c *viewDeleteCmd) listedIn(
	ctx context.Context, cl *client.Client, sources []string,
) (stores []string, err error) {
	stores = []string{c.Store}
	if api.IsPattern(c.Store) {
		stores, err = storesWith(ctx, cl, c.Store, c.Name, c.Timeout, func(b *api.Backlog) bool { return b.View })
	}
	return slices.DeleteFunc(stores, func(store string) bool {
		return slices.ContainsFunc(sources, func(other string) bool {
			return other != c.Store && api.MatchStore(other, store)
		})
	}), err
}

// mayUnlist fails if the user is known to lack the role to remove one of the view's entries.
func (c *viewDeleteCmd) mayUnlist(ctx context.Context, cl *client.Client, stores []string) error {
	who, err := cl.Whoami(ctx)
	if err != nil || who.User == "" {
		return nil
	}
	for _, store := range stores {
		if api.May(who.Grants,
			api.Subject{Store: store, Class: api.ClassWrite, Verb: "subscription.delete", Name: c.Name}) {
			continue
		}
		if info, err := cl.Store(store).Subscription(c.Name).Info(ctx); err == nil && info.Config.View ||
			errors.Is(err, api.ErrForbidden) {
			return api.ErrForbidden.With("user %s may not remove the view from the list of store %s; "+
				"a cluster admin allows it with: quorate auth grant %[1]s --role admin --store '%[3]s'",
				who.User, store, c.Store)
		}
	}
	return nil
}

// unlist removes the view from the lists of the stores, which wakes them.
func (c *viewDeleteCmd) unlist(ctx context.Context, cl *client.Client, stores []string) error {
	var first error
	var left []string
	for _, store := range stores {
		asking, cancel := context.WithTimeout(ctx, c.Timeout)
		err := unlistView(asking, cl.Store(store).Subscription(c.Name))
		cancel()
		if err != nil {
			first, left = cmp.Or(first, err), append(left, store)
		}
	}
	switch len(left) {
	case 0:
		return nil
	case 1:
		return remarkf(first,
			"the tables are dropped; the store lists the view until: quorate subscription delete %s %s",
			left[0], c.Name)
	}
	return remarkf(first,
		"the tables are dropped; %d stores list the view until: quorate subscription delete STORE %s; the first are %s",
		len(left), c.Name, strings.Join(left[:min(len(left), mostStuckShown)], ", "))
}

// unlistView removes a view from its store's list. A subscription of that name stays.
func unlistView(ctx context.Context, entry *client.Subscription) error {
	info, err := entry.Info(ctx)
	if err == nil && info.Config.View {
		_, err = entry.Delete(ctx)
	}
	if errors.Is(err, api.ErrSubscriptionNotFound) || errors.Is(err, api.ErrStoreNotFound) {
		return nil
	}
	return err
}

// retire makes the cluster forget the view of a pattern that has written to this database.
func (c *viewDeleteCmd) retire(e *env, cl *client.Client, db *sqlview.Database) error {
	if !api.IsPattern(c.Store) {
		return nil
	}
	destination, err := db.Destination(e.ctx)
	if err != nil {
		return err
	}
	return retire(e, cl, c.Name, c.Store, c.Timeout, func(f api.Follower) bool { return f.Destination == destination })
}
