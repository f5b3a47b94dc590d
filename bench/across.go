package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/quorate/quorate/api"
	quorateclient "github.com/quorate/quorate/client"
)

const (
	activeTenants = 100
	tenantAppends = 1000
	tenantsSQL    = `create table counts (store text primary key, n bigint);
-- on *
insert into counts select store, 1 from event on conflict (store) do update set n = counts.n + 1;
-- on $dropped
delete from counts using event where counts.store = event.store;`
)

// acrossRows are the report rows for one process that serves all stores, of which only a few are written to.
type acrossRows struct {
	stores                     int
	build, idle, awake, memory *result
	median, most               *result
	restart, opened            *result
	backup, usage, console     *result
}

func newAcrossRows(stores int) acrossRows {
	row := func(name, unit string) *result {
		return newResult(topicStores, "across "+thousands(stores)+" stores: "+name, unit).lower()
	}
	none := goal{AtMost: 1, Strict: true}
	return acrossRows{
		stores: stores,
		build:  row("a view is built", "s").note("two events a store; all stores sleep"),
		idle: row("a view and a consumer at rest", "cores").goal(atMost(0.01)).
			note("both processes and the three nodes, less the nodes without them"),
		awake: row("awake meanwhile", "stores").goal(none),
		median: row("from an acknowledged append to its row, median", "ms").goal(atMost(50)).
			note("one append at a time, to 100 awake stores in turn"),
		most: row("the same, 99 %", "ms").goal(atMost(250)),
		restart: row("the view restarts and has caught up", "s").goal(atMost(5)).
			note("100 stores have changed meanwhile"),
		opened:  row("unchanged stores that are opened for that", "stores").goal(none),
		memory:  row("the view's highest resident memory", "MB").goal(atMost(200)),
		backup:  row("backup --all --continue", "s").goal(atMost(10)).note("100 stores have changed"),
		usage:   row("store list --usage", "s").goal(atMost(2)),
		console: row("the console's first page", "ms").goal(atMost(200)),
	}
}

func (r acrossRows) all() []*result {
	return []*result{
		r.build, r.idle, r.awake, r.median, r.most, r.restart, r.opened, r.memory, r.backup, r.usage, r.console,
	}
}

// across measures views, consumers, backups and lists of all stores.
func (b *bench) across(ctx context.Context, stores int) {
	rows := newAcrossRows(stores)
	if stores == 0 || ctx.Err() != nil || !b.wanted(rows.all()...) || b.late(rows.all()...) {
		return
	}
	q := &quorate{
		dir:        filepath.Join(b.dir, "across"),
		binary:     b.quorate,
		title:      nameQuorate,
		sleepsSoon: true,
	}
	defer q.stop()
	r := &acrossRun{bench: b, acrossRows: rows, q: q, view: processes{dir: filepath.Join(q.dir, "view"), size: 1}}
	defer r.view.stop()
	if err := r.run(ctx); err != nil {
		fail(ctx, q, err, slices.DeleteFunc(rows.all(), func(row *result) bool {
			return len(row.Values[q.name()]) > 0
		})...)
	}
	b.add(ctx, rows.all()...)
}

// acrossRun measures the acrossRows on one cluster.
type acrossRun struct {
	bench *bench
	acrossRows
	q        *quorate
	view     processes
	database string
	db       *pgx.Conn
	events   int // total over all stores
}

func (r *acrossRun) run(ctx context.Context) error {
	pg, err := startPostgres(filepath.Dir(r.bench.dir))
	if err != nil {
		return err
	}
	defer pg.Close()
	if r.db, err = pgx.Connect(ctx, pg.URL); err != nil {
		return err
	}
	defer r.db.Close(ctx)
	r.database = pg.URL
	for _, step := range []struct {
		name string
		do   func(context.Context) error
	}{
		{"making the stores", r.makeTenants}, {"lists", r.measureLists}, {"building the view", r.measureBuild},
		{"following", r.measureFollowers}, {"restarts", r.measureRestarts}, {"backups", r.measureBackups},
	} {
		r.bench.progress("across %s: %s", count(r.stores, "store"), step.name)
		if err := step.do(ctx); err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
	}
	return nil
}

// makeTenants gives each store two events, and a subscription that has no events left to deliver.
func (r *acrossRun) makeTenants(ctx context.Context) error {
	if err := errors.Join(r.q.start(ctx), r.view.prepare(1)); err != nil {
		return err
	}
	r.events = 2 * r.stores
	err := all(r.stores, r.bench.makers, func(i int) error {
		if (i+1)%10_000 == 0 {
			r.bench.progress("%s made", count(i+1, "store"))
		}
		return eventually(ctx, "the store is made", func() error { return r.q.tenant(ctx, i, `{"after":2}`) },
			func(error) bool { return true })
	})
	return errors.Join(err, r.q.awaitSleep(ctx))
}

// command runs a quorate command, and returns its output and how many seconds it took.
func (r *acrossRun) command(ctx context.Context, args ...string) (string, float64, error) {
	began := time.Now()
	out, err := exec.CommandContext(ctx, r.q.binary, append(args, "--server", r.q.natsURLs())...).Output()
	if failed, is := errors.AsType[*exec.ExitError](err); is {
		err = fmt.Errorf("%w: %s", err, failed.Stderr)
	}
	return string(out), time.Since(began).Seconds(), err
}

func (r *acrossRun) measureLists(ctx context.Context) error {
	for range r.bench.rounds {
		out, took, err := r.command(ctx, "store", "list", "--usage")
		if lines := strings.Count(out, "\n"); err == nil && lines < r.stores {
			err = fmt.Errorf("the list has %d lines", lines)
		}
		r.usage.took(ctx, r.q, took, err)
		began := time.Now()
		page, err := get(ctx, "http://"+r.q.addr(0, 3)+"/console/")
		if err == nil && !strings.Contains(string(page), ">b0<") {
			err = errors.New("the page lists no stores")
		}
		r.console.took(ctx, r.q, 1000*time.Since(began).Seconds(), err)
	}
	return nil
}

// startView starts a view process, and returns how many seconds it took to count all events.
func (r *acrossRun) startView(ctx context.Context) (float64, error) {
	file, began := filepath.Join(r.q.dir, "counts.sql"), time.Now()
	err := os.WriteFile(file, []byte(tenantsSQL), 0o600)
	if err == nil {
		err = r.view.run(0, r.q.binary, "view", "run", "b*", file, "--database", r.database, "--server", r.q.natsURLs(),
			"--http", r.view.addr(0, 0))
	}
	for err == nil {
		if status, _ := get(ctx, "http://"+r.view.addr(0, 0)+"/readyz"); strings.Contains(string(status),
			`"following"`) {
			break
		}
		wait(ctx, 20*time.Millisecond)
		if time.Since(began) > time.Minute+time.Duration(r.stores)*20*time.Millisecond || ctx.Err() != nil {
			err = errors.New("the view has not caught up")
		}
	}
	took, counted := time.Since(began).Seconds(), 0
	if err == nil {
		err = r.db.QueryRow(ctx, "select sum(n) from counts").Scan(&counted)
	}
	if err == nil && counted != r.events {
		err = fmt.Errorf("the view has counted %d events of %d", counted, r.events)
	}
	return took, err
}

// stopView records the memory of the view process, and stops it.
func (r *acrossRun) stopView(ctx context.Context) {
	for _, mb := range r.view.memory(highest) {
		r.memory.took(ctx, r.q, mb, nil)
	}
	r.view.kill(0)
}

func (r *acrossRun) measureBuild(ctx context.Context) error {
	took, err := r.startView(ctx)
	if err == nil {
		r.build.took(ctx, r.q, took, nil)
		r.stopView(ctx)
	}
	return err
}

// cores returns how many cores the nodes, the view and this process use together once they are idle.
func (r *acrossRun) cores(ctx context.Context) float64 {
	wait(ctx, r.bench.rest)
	used := func() time.Duration { return r.q.cpu() + r.view.cpu() + ownCPU() }
	before, began := used(), time.Now()
	wait(ctx, r.bench.idle)
	return (used() - before).Seconds() / time.Since(began).Seconds()
}

func (r *acrossRun) measureFollowers(ctx context.Context) error {
	alone := r.cores(ctx)
	if _, err := r.startView(ctx); err != nil {
		return err
	}
	consuming, stop := context.WithCancel(ctx)
	var consumer sync.WaitGroup
	defer consumer.Wait()
	defer stop()
	consumer.Go(func() {
		for m, err := range r.q.reader.Across("b*").Subscription("mail", api.SubscriptionConfig{}).
			Messages(consuming, quorateclient.ConsumeOptions{}) {
			if err == nil {
				m.Ack()
			}
		}
	})
	r.idle.took(ctx, r.q, max(r.cores(ctx)-alone, 0), nil)
	awake, err := r.q.gauge(ctx, "quorate_stores_awake")
	if err != nil {
		return err
	}
	r.awake.took(ctx, r.q, float64(slices.Max(awake)-1), nil) // minus the config store, which never sleeps
	return r.measureLatency(ctx)
}

// active returns the ith of the stores that are written to.
func (r *acrossRun) active(i int) *quorateclient.Store {
	some := min(activeTenants, r.stores)
	return r.q.reader.Store(fmt.Sprint("b", i%some*r.stores/some))
}

func (r *acrossRun) write(ctx context.Context, st *quorateclient.Store) (position uint64, _ error) {
	res, err := st.Append(ctx, "w0", []api.NewEvent{{Type: "Benchmarked", Data: payloadOf(256)}}, quorateclient.Any)
	if err != nil {
		return 0, err
	}
	r.events++
	return res.Position, nil
}

func (r *acrossRun) writeActive(ctx context.Context) error {
	for i := range activeTenants {
		if _, err := r.write(ctx, r.active(i)); err != nil {
			return err
		}
	}
	return nil
}

func (r *acrossRun) measureLatency(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	if err := r.writeActive(ctx); err != nil {
		return err
	}
	took := make([]float64, tenantAppends)
	for i := range took {
		position, err := r.write(ctx, r.active(i))
		began := time.Now()
		for n := uint64(0); err == nil && n < position; {
			wait(ctx, time.Millisecond)
			err = r.db.QueryRow(ctx, "select n from counts where store = $1", r.active(i).Name()).Scan(&n)
		}
		if err != nil {
			return err
		}
		took[i] = 1000 * time.Since(began).Seconds()
	}
	slices.Sort(took)
	r.median.took(ctx, r.q, percentile(took, 50), nil)
	r.most.took(ctx, r.q, percentile(took, 99), nil)
	return nil
}

func (r *acrossRun) measureRestarts(ctx context.Context) error {
	defer r.stopView(ctx)
	for range min(r.bench.rounds, 3) {
		r.stopView(ctx)
		if err := errors.Join(r.writeActive(ctx), r.q.awaitSleep(ctx)); err != nil {
			return err
		}
		stop := r.watchOpenStores(ctx)
		took, err := r.startView(ctx)
		opened := stop()
		if err != nil {
			return err
		}
		r.restart.took(ctx, r.q, took, nil)
		r.opened.took(ctx, r.q, float64(max(opened-activeTenants-1, 0)), nil) // the config store is open too
	}
	return nil
}

// watchOpenStores counts the stores for which a node opens a replica, until stop is called. A replica stays
// open for at least a second.
func (r *acrossRun) watchOpenStores(ctx context.Context) (stop func() int) {
	ctx, cancel := context.WithCancel(ctx)
	opened := make(map[string]bool)
	var watching sync.WaitGroup
	watching.Go(func() {
		for last := false; !last; wait(ctx, 250*time.Millisecond) {
			last = ctx.Err() != nil
			for _, cmd := range r.q.cmds {
				files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", cmd.Process.Pid))
				for _, file := range files {
					if path, _ := os.Readlink(file); filepath.Base(path) == "store.db" {
						opened[filepath.Base(filepath.Dir(path))] = true
					}
				}
			}
		}
	})
	return func() int {
		cancel()
		watching.Wait()
		return len(opened)
	}
}

func (r *acrossRun) measureBackups(ctx context.Context) error {
	if !r.bench.wanted(r.backup) {
		return nil
	}
	dir := filepath.Join(r.q.dir, "backups")
	if _, _, err := r.command(ctx, "backup", "--all", dir, "--quiet", "--expect-every", "1h"); err != nil {
		return err
	}
	for range min(r.bench.rounds, 3) {
		if err := r.writeActive(ctx); err != nil {
			return err
		}
		out, took, err := r.command(ctx, "backup", "--all", dir, "--continue", "--quiet", "--expect-every", "1h")
		if files := strings.Count(out, "\n"); err == nil && files != min(activeTenants, r.stores) {
			err = fmt.Errorf("it has written %d files", files)
		}
		r.backup.took(ctx, r.q, took, err)
	}
	return nil
}
