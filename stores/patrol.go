package stores

import (
	"context"
	"encoding/json"
	"errors"
	"hash/fnv"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/internal/base/watch"
)

// Patrol verifies every replica of the node, asleep or awake, once in Config.VerifyEvery. It takes
// one at a time, and leaves damage to the usual repairs. See DESIGN.md, "The patrol".
type Patrol struct {
	m    *Manager
	kick chan struct{} // signals that a replica was verified outside the schedule

	timetable timetable // only run uses timetable and saved
	saved     time.Time // when the timetable was last saved

	mu    sync.Mutex // guards stats
	stats PatrolStats
}

// PatrolStats is what a node reports of its verifications.
type PatrolStats struct {
	Every          time.Duration // 0 if the patrol is off
	Oldest         time.Time     // every replica was verified or created after this time; zero if not known yet
	Sound, Damaged uint64        // checks since the start, by their result
}

const (
	patrolFile = "patrol.json"
	// VerifyEvery is the default of Config.VerifyEvery.
	VerifyEvery = 30 * 24 * time.Hour
	patrolLook  = time.Minute // the longest interval between checks for due replicas
)

// Stats returns the patrol's progress.
func (p *Patrol) Stats() PatrolStats {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stats
}

func (p *Patrol) path() string { return filepath.Join(p.m.cfg.Dir, patrolFile) }

// now returns the time without a monotonic reading: the timetable follows the wall clock, also across a
// suspend.
func (p *Patrol) now() time.Time { return p.m.cfg.Stamp().UTC().Round(0) }

// run verifies replicas until the manager closes. The slots must exist before it starts, or their replicas
// would be skipped.
func (p *Patrol) run(ctx context.Context) {
	every := max(p.m.cfg.VerifyEvery, 0)
	p.load()
	look := patrolLook
	if every > 0 {
		look = min(look, max(every/100, 10*time.Millisecond))
	}
	tick := time.NewTicker(look)
	defer tick.Stop()
	for ticked := false; ctx.Err() == nil; {
		now := p.now()
		if p.timetable.follow(every, now) {
			p.save()
		}
		if due := p.survey(now); ticked && len(due) > 0 {
			p.takeTurns(ctx, due, now)
			p.survey(now)
		} else if len(due) == 0 && now.After(p.timetable.Through) {
			p.timetable.Through = now
		}
		select {
		case <-tick.C:
			ticked = true
		case <-p.kick:
			ticked = false
			watch.Pause(ctx, min(look, time.Second)) // let further kicks accumulate
		case <-ctx.Done():
		}
	}
}

func (p *Patrol) load() {
	raw, err := os.ReadFile(p.path())
	if err == nil {
		err = json.Unmarshal(raw, &p.timetable)
	}
	if err != nil || p.timetable.Every < 0 {
		p.timetable = timetable{}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		p.m.cfg.Logger.Warn("the patrol begins a new round, since its file cannot be read",
			"file", p.path(), "error", err)
	}
	h := fnv.New64a()
	h.Write([]byte(p.m.cfg.Node.ServerID()))
	p.timetable.shift = h.Sum64() * golden
}

// save writes the timetable. If that fails, some replicas are merely verified again after a restart.
func (p *Patrol) save() {
	p.saved = time.Now()
	if err := disk.WriteJSON(p.path(), &p.timetable); err != nil {
		p.m.cfg.Logger.Warn("the patrol's progress is not saved", "error", err)
	}
}

// turn is a replica that is due.
type turn struct {
	slot     *slot
	id       uint64
	at       time.Time
	verified time.Time // when the replica was last verified
}

// survey returns the replicas that are due, the earliest first, and records the oldest verification.
func (p *Patrol) survey(now time.Time) (due []turn) {
	t, oldest, stillMissed := &p.timetable, now, make(map[uint64]time.Time)
	for _, r := range p.replicas() {
		verified, checked := t.verified(r.id), time.UnixMicro(r.checked)
		_, missed := t.Missed[r.id]
		if checked.After(verified) && !checked.After(now.Add(clockSlack)) {
			verified, missed = checked, false
		}
		if verified.Before(oldest) {
			oldest = verified
		}
		if missed {
			stillMissed[r.id] = verified
		}
		switch {
		case t.Every == 0:
		case missed:
			due = append(due, turn{r.slot, r.id, t.Through, verified})
		case !t.nextTurn(r.id).After(now) && verified.Before(t.lastTurn(r.id, now)):
			due = append(due, turn{r.slot, r.id, t.nextTurn(r.id), verified})
		}
	}
	t.Missed = stillMissed
	p.mu.Lock()
	p.stats.Every, p.stats.Oldest = t.Every, oldest.UTC()
	p.mu.Unlock()
	slices.SortFunc(due, func(a, b turn) int { return a.at.Compare(b.at) })
	return due
}

type patrolled struct {
	slot    *slot
	id      uint64
	checked int64 // see slot.verified
}

// replicas lists the replicas that the patrol covers. A replica that is damaged or still being copied is left
// out, since a copy is verified when it arrives.
func (p *Patrol) replicas() []patrolled {
	p.m.mu.Lock()
	defer p.m.mu.Unlock()
	list := make([]patrolled, 0, len(p.m.slots))
	for _, sl := range p.m.slots {
		if sl.phase == awake || sl.phase == failed || sl.phase.sleeps() {
			list = append(list, patrolled{sl, sl.spec.ID, sl.verified})
		}
	}
	return list
}

// takeTurns verifies the replicas that were due at the given time.
func (p *Patrol) takeTurns(ctx context.Context, due []turn, at time.Time) {
	defer p.save()
	pace := pacer{ctx: ctx, resumed: time.Now()}
	for _, turn := range due {
		_, _, err := p.check(ctx, turn.slot, pace.pause)
		if ctx.Err() != nil {
			return
		}
		if err != nil && !IsDamage(err) {
			p.timetable.Missed[turn.id] = turn.verified
		}
		p.timetable.Through = turn.at
		if time.Since(p.saved) >= patrolLook {
			p.save()
			p.survey(p.now())
		}
		pace.pause()
	}
	if at.After(p.timetable.Through) {
		p.timetable.Through = at
	}
}

// check opens the replica without waking its store, and calls replica.Replica.Check. It returns the
// replica if it could be opened.
func (p *Patrol) check(ctx context.Context, sl *slot, pause func()) (s *Store, compared int, err error) {
	m, began := p.m, p.now()
	m.mu.Lock()
	name := sl.spec.Name
	s, err = m.openLocked(ctx, sl)
	m.mu.Unlock()
	if err == nil {
		compared, err = s.Check(ctx, pause)
	}
	if err != nil && !IsDamage(err) {
		m.cfg.Logger.Debug("a replica could not be verified", "store", name, "error", err)
		return s, 0, err
	}
	m.mu.Lock()
	sl.verified = began.UnixMicro()
	m.mu.Unlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil {
		p.stats.Damaged++
		m.cfg.Logger.Warn("a verification has found damage", "store", name, "error", err)
	} else {
		p.stats.Sound++
	}
	return s, compared, err
}

// refresh makes run recompute the oldest verification soon.
func (p *Patrol) refresh() {
	select {
	case p.kick <- struct{}{}:
	default:
	}
}

// pacer limits work to a fifth of the elapsed time.
type pacer struct {
	ctx     context.Context
	resumed time.Time
}

const (
	paceSlice  = 2 * time.Millisecond   // how long to work before a pause
	paceAtMost = 100 * time.Millisecond // the longest pause, since the state file may be held meanwhile
)

func (p *pacer) pause() {
	if worked := time.Since(p.resumed); worked >= paceSlice {
		watch.Pause(p.ctx, min(4*worked, paceAtMost))
		p.resumed = time.Now()
	}
}
