package quoratetest

import (
	"log/slog"
	"strings"
	"sync"
)

const keptWarnings = 50

// warnings keeps the last warnings and errors that nodes have logged.
type warnings struct {
	mu    sync.Mutex // guards lines
	lines []string
}

// of returns the logger of a node.
func (w *warnings) of(node string) *slog.Logger {
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: slog.LevelWarn})).With("at", node)
}

// Write stores one log line.
func (w *warnings) Write(line []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lines = append(w.lines, string(line))
	if len(w.lines) > keptWarnings {
		w.lines = w.lines[1:]
	}
	return len(line), nil
}

func (w *warnings) String() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return strings.Join(w.lines, "")
}
