package continuous

import (
	"context"
	"slices"
	"time"
)

// A task runs in a goroutine of its own, and touches nothing of the process. It returns a function that records its
// result, which the process calls.
type task func(context.Context) func()

// tasks has a lane for each kind of task, so that neither full backups nor stores without a leader delay a round.
type tasks struct {
	quick, slow, full lane
	running           int
	results           chan func()
}

type lane struct {
	waiting []*store
	running int
}

// How many tasks of each lane run at once.
const (
	quickWorkers = 32
	slowWorkers  = 8
	fullWorkers  = 4
)

func (l *lane) idle() bool { return len(l.waiting)+l.running == 0 }

func (t *tasks) idle() bool {
	return t.running == 0 && t.quick.idle() && t.slow.idle() && t.full.idle()
}

func (t *tasks) clear() { t.quick.waiting, t.slow.waiting, t.full.waiting = nil, nil, nil }

// sort puts those stores first that have waited longest.
func (t *tasks) sort() {
	byTime := func(l *lane, at func(*store) time.Time) {
		slices.SortFunc(l.waiting, func(a, b *store) int { return at(a).Compare(at(b)) })
	}
	byTime(&t.quick, func(s *store) time.Time { return s.behind })
	byTime(&t.slow, func(s *store) time.Time { return s.tried })
	byTime(&t.full, func(s *store) time.Time { return s.fullTried })
}

func (t *tasks) start(ctx context.Context, run task, ended func()) {
	t.running++
	go func() {
		record := run(ctx)
		t.results <- func() { ended(); record() }
	}()
}

func (t *tasks) finish(record func()) {
	t.running--
	record()
}

// dispatch starts as many tasks as the lanes have room for.
func (p *Process) dispatch(ctx context.Context) {
	fill := func(l *lane, workers int, of func(*store) task) {
		for ; len(l.waiting) > 0 && l.running < workers; l.waiting = l.waiting[1:] {
			l.running++
			p.tasks.start(ctx, of(l.waiting[0]), func() { l.running-- })
		}
	}
	read := func(s *store) task {
		if s.tried = time.Now(); !s.Deleted.IsZero() {
			return p.settle(s)
		}
		return p.catchUp(s)
	}
	fill(&p.tasks.quick, quickWorkers, read)
	fill(&p.tasks.slow, slowWorkers, read)
	fill(&p.tasks.full, fullWorkers, p.backUp)
}
