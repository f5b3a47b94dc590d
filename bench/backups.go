package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/quorate/quorate/api"
	quorateclient "github.com/quorate/quorate/client"
)

const (
	busyTenants   = 1000
	manySnapshots = 4000 // in each hundredth of those
	backupEvery   = 10 * time.Second
)

// backupRun measures a continuous backup to a folder, and the restore from it.
type backupRun struct {
	bench                         *bench
	stores                        int
	idle, uploads, awake, restore *result
	point, perStore, perRound     *result

	q       *quorate
	process processes
}

// continuousBackup measures many stores that sleep, and then fewer that change.
func (b *bench) continuousBackup(ctx context.Context, stores int) {
	row := func(name, unit string) *result {
		return newResult(topicStores, "continuous backup: "+name, unit).lower()
	}
	none, all := goal{AtMost: 1, Strict: true}, thousands(stores)
	r := &backupRun{
		bench: b, stores: stores,
		idle: row(all+" stores at rest", "cores").goal(atMost(0.01)).
			note("the process and the three nodes, less the nodes without it"),
		uploads: row("uploads meanwhile", "objects").goal(none),
		awake:   row("awake meanwhile", "stores").goal(none),
		restore: row("restore --all of those", "s").goal(atMost(300)).note("two events a store; into three nodes"),
		point: row("the oldest recovery point", "s").goal(atMost(15)).
			note("--every 10s, while 1,000 stores each get an event and a snapshot in each round"),
		perRound: row("uploads a round", "objects").goal(atMost(1)),
		perStore: row("processor time for a changed store", "ms").goal(atMost(1)).
			note("the process and the three nodes; every hundredth store has 4,000 snapshots"),
	}
	for _, part := range []struct {
		rows   []*result
		asleep bool
		run    func(context.Context) error
	}{
		{[]*result{r.idle, r.uploads, r.awake, r.restore}, true, r.measureIdle},
		{[]*result{r.point, r.perRound, r.perStore}, false, r.measureBusy},
	} {
		if stores == 0 || ctx.Err() != nil || !b.wanted(part.rows...) || b.late(part.rows...) {
			continue
		}
		r.q = r.cluster("backed-up", part.asleep)
		r.process = processes{dir: filepath.Join(b.dir, "backup"), size: 1}
		err := errors.Join(r.q.start(ctx), r.process.prepare(1))
		if err == nil {
			err = part.run(ctx)
		}
		if err != nil {
			fail(ctx, r.q, err, slices.DeleteFunc(slices.Clone(part.rows), func(row *result) bool {
				return len(row.Values[r.q.name()]) > 0
			})...)
		}
		r.process.stop()
		r.q.stop()
		b.add(ctx, part.rows...)
	}
}

func (r *backupRun) cluster(dir string, sleepsSoon bool) *quorate {
	return &quorate{
		dir:    filepath.Join(r.bench.dir, dir),
		binary: r.bench.quorate, title: nameQuorate, sleepsSoon: sleepsSoon,
	}
}

func (r *backupRun) makeStores(ctx context.Context, n int) error {
	r.bench.progress("continuous backup: making %s", count(n, "store"))
	return all(n, r.bench.makers, func(i int) error {
		return eventually(ctx, "the store is made", func() error { return r.q.tenant(ctx, i, `{"after":2}`) },
			func(error) bool { return true })
	})
}

type backupStatus struct {
	Point   time.Time `json:"recovery_point"`
	Uploads int
}

func (r *backupRun) status(ctx context.Context) (s backupStatus) {
	raw, _ := get(ctx, "http://"+r.process.addr(0, 0)+"/readyz") // the zero value is no progress
	json.Unmarshal(raw, &s)
	return s
}

// covers waits until the backup has all writes up to now.
func (r *backupRun) covers(ctx context.Context, now time.Time) error {
	for ; r.status(ctx).Point.Before(now); wait(ctx, 20*time.Millisecond) {
		if time.Since(now) > time.Minute+time.Duration(r.stores)*20*time.Millisecond || ctx.Err() != nil {
			return errors.New("the backup has not caught up")
		}
	}
	return nil
}

func (r *backupRun) start(ctx context.Context) error {
	now := time.Now()
	err := r.process.run(0, r.q.binary, "backup", "--all", r.process.data(0), "--follow", "--every",
		backupEvery.String(),
		"--keep-for", "14d", "--server", r.q.natsURLs(), "--http", r.process.addr(0, 0))
	if err != nil {
		return err
	}
	return r.covers(ctx, now)
}

func (r *backupRun) used() time.Duration { return r.q.cpu() + r.process.cpu() }

func (r *backupRun) cores(ctx context.Context) float64 {
	wait(ctx, r.bench.rest)
	before, began := r.used(), time.Now()
	wait(ctx, max(r.bench.idle, backupEvery))
	return (r.used() - before).Seconds() / time.Since(began).Seconds()
}

func (r *backupRun) measureIdle(ctx context.Context) error {
	if err := errors.Join(r.makeStores(ctx, r.stores), r.q.awaitSleep(ctx)); err != nil {
		return err
	}
	alone := r.cores(ctx)
	if err := r.start(ctx); err != nil {
		return err
	}
	before := r.status(ctx)
	r.idle.took(ctx, r.q, max(r.cores(ctx)-alone, 0), nil)
	r.uploads.took(ctx, r.q, float64(r.status(ctx).Uploads-before.Uploads), nil)
	awake, err := r.q.gauge(ctx, "quorate_stores_awake")
	if err != nil {
		return err
	}
	r.awake.took(ctx, r.q, float64(slices.Max(awake)-1), nil) // minus the config store, which never sleeps
	r.process.kill(0)
	r.q.stop()
	r.bench.progress("continuous backup: restoring")
	r.q = r.cluster("restored", false)
	if err := r.q.start(ctx); err != nil {
		return err
	}
	began := time.Now()
	out, err := exec.CommandContext(ctx, r.q.binary, "restore", "--all", r.process.data(0), "--json", "--quiet",
		"--server", r.q.natsURLs()).CombinedOutput()
	var result struct{ Events int }
	if err != nil || json.Unmarshal(out, &result) != nil || result.Events != 2*r.stores {
		return fmt.Errorf("the restore ends with %v: %.500s", err, out)
	}
	r.restore.took(ctx, r.q, time.Since(began).Seconds(), nil)
	return nil
}

// change gives the stream of a store an event and a snapshot.
func (r *backupRun) change(ctx context.Context, store int, stream string) error {
	st := r.q.reader.Store(fmt.Sprint("b", store))
	res, err := st.Append(ctx, stream, []api.NewEvent{{Type: "Benchmarked", Data: payloadOf(256)}}, quorateclient.Any)
	if err == nil {
		_, err = st.PutSnapshot(ctx, stream, api.SnapshotPutRequest{Version: res.Version, Data: payloadOf(256)})
	}
	return err
}

func (r *backupRun) measureBusy(ctx context.Context) error {
	stores := min(busyTenants, r.stores)
	changeAll := func() error { return all(stores, 32, func(i int) error { return r.change(ctx, i, "w0") }) }
	if err := errors.Join(r.makeStores(ctx, stores), all(stores/100*manySnapshots, 64, func(i int) error {
		return r.change(ctx, i%(stores/100)*100, fmt.Sprint("s", i))
	}), r.start(ctx)); err != nil {
		return err
	}
	before, rounds, oldest := r.status(ctx), 0, time.Duration(0)
	for point := before.Point; rounds < r.bench.rounds && ctx.Err() == nil; rounds++ {
		if err := changeAll(); err != nil {
			return err
		}
		for was := point; point.Equal(was) && oldest < time.Minute; wait(ctx, 20*time.Millisecond) {
			oldest, point = max(oldest, time.Since(point)), r.status(ctx).Point
		}
	}
	r.point.took(ctx, r.q, oldest.Seconds(), nil)
	r.perRound.took(ctx, r.q, float64(r.status(ctx).Uploads-before.Uploads)/float64(rounds), nil)
	for range r.bench.rounds { // the process is held up, so that its round comes apart from the writes
		r.process.cmds[0].Process.Signal(syscall.SIGSTOP)
		if err := changeAll(); err != nil {
			return err
		}
		wait(ctx, backupEvery)
		used, now := r.used(), time.Now()
		r.process.cmds[0].Process.Signal(syscall.SIGCONT)
		err := r.covers(ctx, now)
		r.perStore.took(ctx, r.q, 1000*(r.used()-used).Seconds()/float64(stores), err)
	}
	return nil
}
