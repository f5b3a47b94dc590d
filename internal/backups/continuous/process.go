// Package continuous backs up all stores of a cluster in rounds, each of which uploads one pack.
//
// One goroutine owns all state. It hands tasks to workers, and puts their results into packs. ../DESIGN.md has the
// reasons.
package continuous

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/backups/archive"
	"github.com/quorate/quorate/internal/backups/bucket"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/base/watch"
)

// Config is what a Process needs.
type Config struct {
	Client  *client.Client
	Timeout time.Duration // of a request about the configuration
	Bucket  bucket.Bucket
	Keys    archive.PublicKeys
	Log     *slog.Logger

	Every   time.Duration // between rounds
	KeepFor time.Duration // 0 deletes nothing
	// FullEvery is within how long a store that has changed gets a full backup. Catalogues are written 24 times as
	// often, and objects are verified and pruned 48 times as often.
	FullEvery time.Duration
	// Expect is after how long without progress the cluster counts the backup as overdue; 0 means never. If it is nil,
	// the cluster is not told of the backup.
	Expect *time.Duration
}

// Process is a continuous backup. Only Status may be called concurrently.
type Process struct {
	Config
	survey archive.Survey
	status status

	catalogue *archive.Catalogue // with the changes that are not published yet
	stores    map[archive.Key]*store
	point     time.Time // when the last round began, by the cluster's clock
	looked    time.Time // the same by this process's clock
	log       logWriter
	tasks     tasks
	upkeep    upkeep
}

// New returns a process that has not contacted anything yet.
func New(c Config) *Process {
	p := &Process{Config: c, survey: archive.Survey{Client: c.Client, Timeout: c.Timeout}}
	p.log.writer, p.log.touched = strings.ToLower(rand.Text()[:8]), make(map[archive.Key]*archive.Life)
	p.tasks.results, p.stores = make(chan func()), make(map[archive.Key]*store)
	return p
}

// Refusal is an error that running for longer cannot fix.
type Refusal struct{ error }

// Follow backs up until ctx is done. It returns only a Refusal, and waits out any other error.
func (p *Process) Follow(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var reporting sync.WaitGroup
	defer p.stop(cancel, &reporting)
	reporting.Go(func() { p.reportAlways(ctx) })
	for ctx.Err() == nil {
		began := time.Now()
		err := p.round(ctx, began.Add(min(p.Every, max(3*time.Second, p.Every/2))))
		if errors.As(err, new(Refusal)) {
			return err
		}
		pause := p.Every
		if p.failed(ctx, err); err != nil {
			pause = min(pause, longestPause)
		} else if time.Since(p.upkeep.began) >= p.FullEvery/48 {
			p.beginUpkeep(ctx)
		}
		p.work(ctx, began.Add(pause), func() bool { return false })
	}
	return nil
}

// mostRounds bounds the rounds of Once. A store may need one to find that it has diverged, one for its full backup, and
// one to record that. The last is for a full backup that the upkeep has found missing.
const mostRounds = 6

// Once returns when every store is backed up or has failed, and old objects are pruned.
func (p *Process) Once(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer p.stop(cancel, new(sync.WaitGroup))
	p.log.patience = 3
	for range mostRounds {
		if err := p.round(ctx, time.Time{}); err != nil {
			return err
		}
		if !p.wantsRound() && p.upkeep.began.IsZero() {
			p.beginUpkeep(ctx)
			p.work(ctx, time.Time{}, p.tasks.idle)
			if err := p.publish(ctx); err != nil {
				return err
			}
		}
		if !p.wantsRound() {
			break
		}
	}
	err := errors.Join(ctx.Err(), p.upkeep.err)
	if p.Expect != nil {
		err = errors.Join(err, p.report(ctx))
	}
	if s := p.Status(); s.Stuck > 0 {
		first := s.StuckStores[0]
		return errors.Join(fmt.Errorf("%d of %s failed; the first is %s: %s",
			s.Stuck, english.Count(s.Stores, "store"), first.Store, first.Reason), err)
	}
	return err
}

func (p *Process) stop(cancel func(), others *sync.WaitGroup) {
	cancel()
	others.Wait()
	for p.tasks.running > 0 {
		p.tasks.finish(<-p.tasks.results)
	}
	p.log.drop()
}

// round finds the stores that have changed, and publishes their sections. It waits for those until the deadline, or
// for all tasks if that is zero.
func (p *Process) round(ctx context.Context, deadline time.Time) error {
	if err := p.look(ctx); err != nil {
		return err
	}
	done := p.tasks.quick.idle
	if deadline.IsZero() {
		done = p.tasks.idle
	}
	if err := p.work(ctx, deadline, done); err != nil {
		return err
	}
	return p.publish(ctx)
}

// look begins a round. Every write that was acknowledged before its point is in the heads.
func (p *Process) look(ctx context.Context) error {
	began, recoveries := time.Now(), p.survey.Who.Recoveries
	point, err := p.survey.Begin(ctx)
	if err != nil {
		return err
	}
	if p.catalogue == nil {
		recoveries = p.survey.Who.Recoveries
		if err := p.resume(ctx); err != nil {
			return err
		}
	}
	if cluster := p.survey.Who.Cluster; cluster != p.catalogue.Cluster {
		return Refusal{fmt.Errorf("%s has the backup of cluster %s, and this is %s; give each cluster its own prefix, "+
			"also one that was restored from there", p.Bucket, p.catalogue.Cluster, cluster)}
	}
	p.tasks.recovered = p.tasks.recovered || recoveries != p.survey.Who.Recoveries
	asking, cancel := context.WithTimeout(ctx, p.Timeout+time.Duration(len(p.stores))*time.Millisecond)
	defer cancel()
	heads, err := p.Client.Across("*").Heads(asking)
	if err != nil {
		return err
	}
	unread := p.survey.Unread
	changed, config, err := p.survey.Update(ctx, p.catalogue, point)
	if err != nil {
		return err
	}
	if now := p.survey.Unread; now != nil && unread == nil {
		p.Log.Warn("users, settings and the followers of patterns are not backed up", "reason", now)
	}
	for _, l := range changed {
		p.log.touch(l, nil)
	}
	p.log.addConfig(config)
	p.looked = began
	p.plan(point, heads)
	return nil
}

// resume reads what the bucket has.
func (p *Process) resume(ctx context.Context) error {
	log, err := archive.Reader{Bucket: p.Bucket}.ListLog(ctx)
	if err != nil {
		return err
	}
	if len(log.Entries) == 0 {
		return p.beginEmpty(ctx)
	}
	state, err := log.StateAfter(ctx, log.Entries)
	switch {
	case errors.Is(err, archive.ErrNoCatalogue):
		return Refusal{fmt.Errorf("%s cannot be continued: %w; give another prefix", p.Bucket, err)}
	case errors.As(err, new(archive.Fatal)):
		return Refusal{err}
	case err != nil:
		return err
	case len(state.Recipients) > 0 && len(p.Keys.Names) == 0:
		return Refusal{fmt.Errorf("%s is encrypted; give --encrypt-to again, or another prefix", p.Bucket)}
	}
	p.catalogue, p.point = state.Catalogue, state.Point
	p.log.resume(log, state)
	for _, l := range p.catalogue.Lives {
		if !l.Deleted.IsZero() || l.Base == nil {
			continue
		}
		s := p.storeOf(l)
		s.behind = state.Behind[l.Store]
		if len(state.Damage) > 0 && !l.Base.Since.IsZero() {
			p.lose(s, l.Base.Mark.Time)
		} else if !slices.Equal(state.Recipients, p.Keys.Names) {
			p.renew(s)
		}
	}
	for _, bad := range state.Damage {
		p.Log.Error("an object is lost, so the stores that may need it get full backups", "object", bad)
	}
	p.warnOfKept(ctx)
	return nil
}

func (p *Process) beginEmpty(ctx context.Context) error {
	for o, err := range p.Bucket.List(ctx, "") {
		if err != nil {
			return err
		}
		if _, isFull := archive.ParseFull(o.Name); isFull || o.Name == archive.CatalogueFile {
			return Refusal{fmt.Errorf("%s has backups that are not continuous, such as %s; "+
				"give an empty folder or prefix",
				p.Bucket, o.Name)}
		}
	}
	p.catalogue = archive.NewCatalogue(p.survey.Who.Cluster)
	p.warnOfKept(ctx)
	return nil
}

func (p *Process) warnOfKept(ctx context.Context) {
	if p.KeepFor == 0 {
		p.Log.Warn("without --keep-for nothing is deleted, so erased data stays in the backup")
	} else if p.Bucket.KeepsDeleted(ctx) {
		p.Log.Warn("the bucket has versioning, so erased data stays in it until a rule expires noncurrent versions")
	}
}

// work runs tasks until done returns true, or until the deadline if there is one.
func (p *Process) work(ctx context.Context, deadline time.Time, done func() bool) error {
	var passed <-chan time.Time
	if !deadline.IsZero() {
		timer := time.NewTimer(time.Until(deadline))
		defer timer.Stop()
		passed = timer.C
	}
	for {
		if p.log.isFull() {
			if err := p.publish(ctx); err != nil {
				p.failed(ctx, err)
				watch.Pause(ctx, time.Until(deadline))
				return err
			}
		}
		if p.dispatch(ctx); done() {
			return nil
		}
		select {
		case result := <-p.tasks.results:
			p.tasks.finish(result)
		case <-passed:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
