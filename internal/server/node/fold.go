package node

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/server/overview"
)

// foldFor is how long lines about stores that say the same are counted together.
const foldFor = 3 * time.Second

// folded is a log handler that keeps a thousand stores from hiding what matters: of the lines that
// say the same of one store each, within foldFor, the first overview.NamedStores are written, then
// one with the number of the others. Errors are always written, and at level debug everything is.
type folded struct {
	slog.Handler
	lines *lines
	store bool // the logger names a store, whatever it says
}

type lines struct {
	out    slog.Handler
	mu     sync.Mutex // guards counts
	counts map[line]int
}

type line struct {
	level   slog.Level
	message string
}

func fold(log *slog.Logger) *slog.Logger {
	return slog.New(&folded{Handler: log.Handler(), lines: &lines{out: log.Handler(), counts: make(map[line]int)}})
}

// Handle implements slog.Handler.
func (h *folded) Handle(ctx context.Context, r slog.Record) error {
	about := h.store
	r.Attrs(func(a slog.Attr) bool {
		about = about || a.Key == "store"
		return !about
	})
	if about && r.Level < slog.LevelError && !h.Enabled(ctx, slog.LevelDebug) && h.lines.count(line{r.Level, r.Message}) > overview.NamedStores {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

// count returns how many lines have said it, this one among them, and sees to it that the others
// are told of.
func (l *lines) count(what line) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.counts[what]++
	if l.counts[what] == 1 {
		time.AfterFunc(foldFor, func() { l.tell(what) })
	}
	return l.counts[what]
}

func (l *lines) tell(what line) {
	l.mu.Lock()
	more := l.counts[what] - overview.NamedStores
	delete(l.counts, what)
	l.mu.Unlock()
	if more > 0 {
		r := slog.NewRecord(time.Now(), what.level, what.message, 0)
		r.Add("more_stores", more)
		l.out.Handle(context.Background(), r)
	}
}

// WithAttrs implements slog.Handler.
func (h *folded) WithAttrs(attrs []slog.Attr) slog.Handler {
	n := &folded{Handler: h.Handler.WithAttrs(attrs), lines: h.lines, store: h.store}
	for _, a := range attrs {
		n.store = n.store || a.Key == "store"
	}
	return n
}

// WithGroup implements slog.Handler.
func (h *folded) WithGroup(name string) slog.Handler {
	return &folded{Handler: h.Handler.WithGroup(name), lines: h.lines, store: h.store}
}
