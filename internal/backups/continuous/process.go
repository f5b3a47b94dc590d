// Package continuous backs up all stores of a cluster in rounds, each of which uploads one pack.
//
// One goroutine owns all state. It hands tasks to workers, and puts their results into packs. ../DESIGN.md has the
// reasons.
package continuous

import (
	"cmp"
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

// lastRound is how long a process that is asked to stop may take for its last round.
const lastRound = 5 * time.Second

// Follow backs up until asked is done, and then runs a last round. It waits out any error but a Refusal,
// or a connection that is closed for good.
func (p *Process) Follow(asked context.Context) error {
	ctx, cancel := context.WithCancel(context.WithoutCancel(asked))
	defer context.AfterFunc(asked, func() { watch.Pause(ctx, lastRound); cancel() })()
	var reporting sync.WaitGroup
	defer p.stop(cancel, &reporting)
	reporting.Go(func() { p.reportAlways(ctx) })
	for asked.Err() == nil {
		began := time.Now()
		err := p.round(ctx, began.Add(min(p.Every, max(3*time.Second, p.Every/2))))
		if conn := p.Client.Conn(); conn.IsClosed() {
			return fmt.Errorf("the connection to the cluster is closed for good: %w", cmp.Or(conn.LastError(), err))
		} else if errors.As(err, new(Refusal)) {
			return err
		} else if errors.As(p.upkeep.err, new(Refusal)) {
			return p.upkeep.err
		}
		pause := p.Every
		if p.failed(ctx, err); err != nil {
			pause = min(pause, longestPause)
		} else if time.Since(p.upkeep.began) >= p.FullEvery/48 {
			p.beginUpkeep(ctx)
		}
		between, end := context.WithDeadline(asked, began.Add(pause))
		p.failed(ctx, p.work(ctx, between.Done(), func() bool { return false }))
		<-between.Done()
		end()
	}
	return p.finish(ctx)
}

// finish returns an error unless it has backed up every write that was acknowledged before the call.
func (p *Process) finish(ctx context.Context) (err error) {
	for range mostRounds {
		if err = p.round(ctx, time.Now().Add(lastRound/2)); err != nil {
			break
		}
		s := p.Status()
		if s.Behind == 0 {
			p.Log.Info("stopped", "recovery_point", s.RecoveryPoint)
			return nil
		}
		err = errors.New(english.Are(s.Behind, "store") + " behind")
		if p.work(ctx, nil, p.tasks.idle) != nil {
			break
		}
	}
	if errors.Is(err, context.Canceled) {
		err = errors.New("the bucket or the cluster is slow")
	}
	if point := p.Status().RecoveryPoint; !point.IsZero() {
		return fmt.Errorf("stopped, and writes after %s may not be backed up: %v", point.Format(time.RFC3339), err)
	}
	return fmt.Errorf("stopped before its first round: %v", err)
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
			p.work(ctx, nil, p.tasks.idle)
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
	if s := p.Status(); s.Stuck == 0 && s.Behind > 0 {
		return errors.Join(fmt.Errorf("%s not backed up; run it again", english.Are(s.Behind, "store")), err)
	} else if s.Stuck > 0 {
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
	done, until := p.tasks.idle, ctx
	if !deadline.IsZero() {
		limited, cancel := context.WithDeadline(ctx, deadline)
		defer cancel()
		done, until = p.tasks.quick.idle, limited
	}
	if err := p.work(ctx, until.Done(), done); err != nil {
		return err
	}
	return p.publish(ctx)
}

// look begins a round. Every write that was acknowledged before its point is in the heads.
func (p *Process) look(ctx context.Context) error {
	began := time.Now()
	point, err := p.survey.Begin(ctx)
	if err != nil {
		return err
	}
	if p.catalogue == nil {
		if err := p.resume(ctx); err != nil {
			return err
		}
	}
	if err := p.owner().mayFollow(p.catalogue.Cluster, nil); err != nil {
		return err
	}
	p.catalogue.Stores = p.owner().stores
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
		p.Log.Warn("users, settings, schemas and the followers of patterns are not backed up", "reason", now)
	}
	for _, l := range changed {
		if p.log.touch(l, nil); l.Base == nil && p.stores[l.Key] != nil { // it may be another store of that key
			p.stores[l.Key].next, p.stores[l.Key].behind = nil, time.Time{}
		}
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
	if err := p.owner().mayFollow(state.Cluster, state.Stores); err != nil {
		return err
	}
	if len(state.Recipients) == 0 && len(p.Keys.Names) > 0 {
		p.Log.Warn("the earlier objects stay in clear until --keep-for prunes them; " +
			"to have none, give another prefix and delete this one")
	}
	p.catalogue, p.point = state.Catalogue, state.Point
	p.log.exists.Store(true)
	p.log.resume(log, state)
	for _, l := range p.catalogue.Lives {
		if len(state.Lost) > 0 { // those objects may have had erasures
			l.Listed, l.Settled = 0, false
		}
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
	p.logSettings(ctx)
	return nil
}

func (p *Process) beginEmpty(ctx context.Context) error {
	for o, err := range p.Bucket.List(ctx, "") {
		if err != nil {
			return err
		}
		if _, isFull := archive.ParseFull(o.Name); isFull || isOtherBackup(o.Name) {
			return Refusal{fmt.Errorf("%s has no continuous backup, but other backups such as %s; "+
				"give an empty folder or prefix", p.Bucket, o.Name)}
		}
	}
	p.Log.Warn("the destination is empty, so a new backup begins")
	p.catalogue = archive.NewCatalogue(p.survey.Who.Cluster)
	p.logSettings(ctx)
	return nil
}

func (p *Process) logSettings(ctx context.Context) {
	p.Log.Info("backing up", "cluster", p.catalogue.Cluster, "encrypted", len(p.Keys.Names) > 0, "keep_for",
		p.KeepFor.String())
	if p.KeepFor == 0 {
		p.Log.Warn("without --keep-for nothing is deleted, so erased data stays in the backup")
	} else if p.Bucket.KeepsDeleted(ctx) {
		p.Log.Warn("the bucket has versioning, so erased data stays in it until a rule expires noncurrent versions")
	}
}

// work runs tasks until done returns true, or passed is closed.
func (p *Process) work(ctx context.Context, passed <-chan struct{}, done func() bool) error {
	for {
		if p.log.isFull() {
			if err := p.publish(ctx); err != nil {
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
			return ctx.Err()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
