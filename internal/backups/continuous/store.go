package continuous

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/backups/archive"
)

// store is the work on a store that exists, or whose last erasures are yet to be read.
type store struct {
	*archive.Life
	head api.Head // as of the last round
	// behind is a time by which the backup has all acknowledged writes, unless it has all those of the last round.
	behind time.Time
	next   *archive.Base // a full backup that is uploaded, and replaces Base once a section has caught up from it
	// The hash of the options, and the number of erasures, when that backup began.
	nextOptions, nextErasures uint64
	read                      time.Time // the point of the last section

	// The first of each pair is about sections, and the second about full backups.
	busy, fullBusy   bool      // it has a task, or a section that awaits its pack
	err, fullErr     error     // why the last task has failed
	tried, fullTried time.Time // when that task ran
	fullFailing      time.Time // since when each full backup has failed
}

// smallStore is up to how many events a new store begins with a section, which needs no upload of its own.
const smallStore = 10_000

func (p *Process) storeOf(l *archive.Life) *store {
	s := p.stores[l.Key]
	if s == nil {
		s = &store{Life: l}
		p.stores[l.Key] = s
	}
	return s
}

// hasHead reports whether the head is known to be the store's present one.
func (s *store) hasHead() bool { return !s.head.Unsure && s.head.Incarnation == s.Incarnation }

// isCurrent reports whether the store's head proves that the backup has all of it.
func (p *Process) isCurrent(s *store) bool {
	h, tip := &s.head, &s.Tip
	same := h.History.Same(tip.History) || // Compat 0.4.0: its nodes know no histories
		!h.History.Differs(tip.History) && h.Applied == tip.Applied && h.Position == tip.Position &&
			!s.read.Before(p.survey.Connected)
	return same && s.hasHead() && h.Erasures == s.Listed &&
		s.Base != nil && !s.Broken && s.Options == p.survey.Options(s.Key)
}

// plan queues the tasks of a round.
func (p *Process) plan(point time.Time, heads map[string]api.Head) {
	previous := p.point
	p.point = point
	p.tasks.clear()
	for key, l := range p.catalogue.Lives {
		if !l.Deleted.IsZero() {
			if s := p.stores[key]; s != nil && l.Base != nil && l.Until.IsZero() {
				l.Until = cmp.Or(s.behind, previous)
			}
			if l.Base == nil || l.Settled || !l.Erased.IsZero() {
				delete(p.stores, key)
			} else if s := p.storeOf(l); !s.busy {
				p.tasks.slow.waiting = append(p.tasks.slow.waiting, s)
			}
			continue
		}
		s := p.storeOf(l)
		if s.head = heads[l.Store]; p.isCurrent(s) {
			s.behind, s.err = time.Time{}, nil
		} else if s.behind.IsZero() && s.Base == nil {
			s.behind = l.Created
		} else if s.behind.IsZero() {
			s.behind = cmp.Or(previous, l.Created)
		}
		// If the cluster has gone back in time, events that the backup has only as deleted may be back.
		if !s.behind.IsZero() && s.behind.Before(p.survey.Who.Started) && s.Base != nil {
			p.renew(s)
		}
		if s.next != nil && s.next.Mark.Time.Before(p.survey.Who.Started) && (s.Renew || s.Base == nil) {
			s.next = nil
		}
		p.queue(s)
	}
	p.tasks.sort()
}

func (p *Process) queue(s *store) {
	t := &p.tasks
	continues := s.next != nil || s.Base != nil && !s.Broken || s.Base == nil && s.head.Position <= smallStore
	switch {
	case s.busy || !continues || s.behind.IsZero() && s.next == nil:
	case s.err != nil || !s.hasHead(): // it may keep a worker waiting
		t.slow.waiting = append(t.slow.waiting, s)
	default:
		t.quick.waiting = append(t.quick.waiting, s)
	}
	due := !continues || s.Renew || s.Base != nil && p.isDue(s.Base, p.FullEvery*23/24)
	// If the store has gone back in time during the last try, the backup lacks its writes until the next one.
	mayTry := s.fullErr == nil || errors.Is(s.fullErr, client.ErrBackupDiverged) ||
		time.Since(s.fullTried) > p.FullEvery/1440
	if due && s.next == nil && !s.fullBusy && mayTry {
		t.full.waiting = append(t.full.waiting, s)
	}
}

// isDue reports whether the store has changed since the base, for longer than the limit.
func (p *Process) isDue(b *archive.Base, limit time.Duration) bool {
	return !b.Since.IsZero() && p.point.Sub(b.Since) >= limit
}

// wantsRound reports whether another round would get further.
func (p *Process) wantsRound() bool {
	for _, s := range p.stores {
		if s.Deleted.IsZero() && s.err == nil && s.fullErr == nil && (s.next != nil || s.Renew) {
			return true
		}
	}
	return false
}

// renew asks for a full backup.
func (p *Process) renew(s *store) {
	if !s.Renew {
		s.Renew, s.Listed = true, 0
		p.log.touch(s.Life, nil)
	}
}

// lose records that the backup has the store only up to a time, and cannot be continued.
func (p *Process) lose(s *store, upTo time.Time) {
	p.renew(s)
	p.log.touch(s.Life, nil)
	upTo = cmp.Or(upTo, s.Created)
	s.Broken, s.behind = true, slices.MinFunc([]time.Time{upTo, cmp.Or(s.behind, upTo)}, time.Time.Compare)
}

// section is the result of a task that catches up with a store.
type section struct {
	store    *store
	point    time.Time     // of the round in which the task began
	base     *archive.Base // set if the section begins a new one
	from, to client.BackupMark
	options  uint64
	data     archive.Spool
}

// catchUp returns the task that reads what has changed in the store.
func (p *Process) catchUp(s *store) task {
	sec := &section{store: s, point: p.point, base: s.next, from: s.Tip, options: p.survey.Options(s.Key)}
	if sec.base == nil && s.Base == nil {
		sec.base = new(archive.Base)
	}
	if sec.base != nil {
		sec.from = sec.base.Mark
	}
	o := client.SectionOptions{Cluster: p.catalogue.Cluster, Incarnation: s.Incarnation, From: sec.from}
	o.Options = sec.options != s.Options || s.next != nil && sec.options != s.nextOptions
	key, listed, known := s.Key, s.Listed, s.head.Erasures
	if known < listed {
		listed = 0
	}
	asks := known != s.Listed || !s.hasHead()
	s.busy = true
	return func(ctx context.Context) func() {
		var erasures archive.Erasures
		var err error
		if asks {
			erasures, err = p.survey.ReadErasures(ctx, key, listed, false)
		}
		if asks = asks && err == nil; err == nil {
			sec.to, err = p.Client.Store(key.Store).BackupSection(ctx, &sec.data, o)
		}
		return func() {
			if asks {
				s.Listed = erasures.Last
				p.log.touch(s.Life, s.AddErasures(erasures.List))
			}
			if err == nil {
				p.log.add(sec)
				return
			}
			sec.data.Close()
			s.busy = false
			p.sectionFailed(ctx, sec, err)
		}
	}
}

func (p *Process) sectionFailed(ctx context.Context, sec *section, err error) {
	switch s := sec.store; {
	case errors.Is(err, client.ErrBackupDiverged):
		p.Log.Warn("the store gets a full backup", "store", s.Store, "reason", err)
		if s.err = nil; sec.base != nil {
			s.next = nil
		}
		p.lose(s, cmp.Or(s.behind, sec.point))
	case errors.Is(err, api.ErrStoreNotFound) && s.err == nil, ctx.Err() != nil: // the next round finds it deleted
		s.err = err
	default:
		p.storeFailed(s.Store, s.err, err)
		s.err = err
	}
}

// advances reports whether the store has changed, if only in what no backup holds.
func (sec *section) advances() bool { return !sec.to.Time.Equal(sec.from.Time) }

// commit makes the section part of the catalogue, as of the pack with the given time.
func (p *Process) commit(sec *section, pack time.Time) {
	s := sec.store
	s.busy, s.err, s.read = false, nil, sec.point
	if sec.base != nil {
		s.Base, s.Tip, s.Renew, s.Broken = sec.base, sec.from, false, false
	}
	adopts := sec.base != nil && sec.base == s.next
	// A full backup may have the events of a stream that was erased while it was read, so it must not stay.
	if sec.advances() || adopts && max(s.head.Erasures, s.Listed) != s.nextErasures {
		s.Advance(sec.to, pack)
	}
	if adopts {
		s.next = nil
	}
	if sec.base != nil || sec.options != s.Options {
		s.Options = sec.options
		p.log.touch(s.Life, nil)
	}
	if s.Broken { // the upkeep has found damage meanwhile
		return
	}
	if s.behind = sec.point; sec.point.Equal(p.point) || p.isCurrent(s) {
		s.behind = time.Time{}
	}
}

// settle returns the task that reads the erasures of a deleted store.
func (p *Process) settle(s *store) task {
	key := s.Key
	s.busy = true
	return func(ctx context.Context) func() {
		erasures, err := p.survey.ReadErasures(ctx, key, 0, true)
		return func() {
			s.busy, s.Settled, s.Partial = false, ctx.Err() == nil, err != nil
			p.log.touch(s.Life, s.AddErasures(erasures.List))
		}
	}
}

// backUp returns the task that uploads a full backup.
func (p *Process) backUp(s *store) task {
	key := s.Key
	s.fullBusy, s.nextOptions, s.nextErasures = true, p.survey.Options(key), s.head.Erasures
	return func(ctx context.Context) func() {
		base, err := p.uploadFull(ctx, key)
		return func() {
			if err != nil && ctx.Err() == nil && s.Deleted.IsZero() {
				p.storeFailed(s.Store, s.fullErr, err)
			}
			if s.fullErr == nil {
				s.fullFailing = p.point
			}
			s.fullBusy, s.fullErr, s.fullTried, s.next = false, err, time.Now(), base
		}
	}
}

// uploadFull reads the backup back before it encrypts it, since it cannot do so afterwards.
func (p *Process) uploadFull(ctx context.Context, key archive.Key) (*archive.Base, error) {
	var plain, sealed archive.Spool
	defer plain.Close()
	defer sealed.Close()
	if _, err := p.Client.Store(key.Store).Backup(ctx, &plain, client.BackupOptions{}); err != nil {
		return nil, err
	}
	b, err := client.OpenBackup(plain.Reader(), plain.Size())
	if err != nil {
		return nil, err
	} else if b.Header.Incarnation != key.Incarnation {
		return nil, errors.New("the store was recreated")
	}
	data, encrypted := plain.Reader(), len(p.Keys.Names) > 0
	if encrypted {
		if err := p.Keys.Encrypt(&sealed, data); err != nil {
			return nil, err
		}
		plain.Close()
		data = sealed.Reader()
	}
	mark := b.Files.Last().Mark()
	base := &archive.Base{
		Object: archive.FullName(key.Store, mark.Time, p.log.writer, encrypted),
		Size:   data.Size(), SHA256: b.SHA256, Mark: mark,
	}
	if err := p.put(ctx, base.Object, data); err != nil {
		return nil, err
	}
	return base, nil
}
