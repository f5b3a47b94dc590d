package node

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/server/overview"
)

// foldFor is the period within which identical log messages about stores are counted together.
const foldFor = 3 * time.Second

// folded is a log handler that keeps a thousand stores from drowning out what matters. Of the lines with the
// same message about different stores within foldFor, it writes the first overview.NamedStores, and then one
// line with the number of the others. It always writes errors, and at level debug it writes everything.
type folded struct {
	slog.Handler
	lines *lines
	store bool // the logger has a "store" attribute, so all its lines are about a store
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
	if about && r.Level < slog.LevelError && !h.Enabled(ctx, slog.LevelDebug) &&
		h.lines.count(line{r.Level, r.Message}) > overview.NamedStores {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

// count returns how many lines have had this message, including the current one. The first call schedules the
// line that reports how many were suppressed.
func (l *lines) count(what line) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.counts[what]++
	if l.counts[what] == 1 {
		time.AfterFunc(foldFor, func() { l.reportSuppressed(what) })
	}
	return l.counts[what]
}

func (l *lines) reportSuppressed(what line) {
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
