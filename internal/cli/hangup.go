package cli

import (
	"context"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/quorate/quorate/internal/base/nodetls"
)

// hangups handles the process's SIGHUPs. A SIGHUP alone stops nothing, because certificate renewal hooks send
// it to any running process. If the terminal has also been closed, a command ends as with Ctrl-C, while a
// node keeps running.
type hangups struct {
	signals  chan os.Signal
	terminal bool // the process was started from a terminal, and not with nohup
}

func catchHangups() hangups {
	h := hangups{signals: make(chan os.Signal, 1), terminal: !signal.Ignored(syscall.SIGHUP) && hasTerminal()}
	signal.Notify(h.signals, syscall.SIGHUP)
	return h
}

// hasTerminal reports whether the process still has the terminal that it was started from.
func hasTerminal() bool {
	tty, err := os.Open("/dev/tty")
	if err == nil {
		tty.Close()
	}
	return err == nil
}

// closing is how long an exiting shell may take to release its terminal after it has sent SIGHUP to its jobs.
const closing = time.Second

// endWithTerminal calls end when the terminal is closed. It returns when ctx is done.
func (h hangups) endWithTerminal(ctx context.Context, end func()) {
	for {
		select {
		case <-h.signals:
		case <-ctx.Done():
			return
		}
		if !h.terminal {
			continue
		}
		select {
		case <-time.After(closing):
		case <-ctx.Done():
			return
		}
		if !hasTerminal() {
			end()
		}
	}
}

// renewOnHangup reloads a node's certificates on each SIGHUP.
func (e *env) renewOnHangup(files *nodetls.Files, log *slog.Logger) {
	for {
		select {
		case <-e.hangups.signals:
			files.Renew()
			log.Info("SIGHUP: the files of certificates were read again; the node continues")
		case <-e.ctx.Done():
			return
		}
	}
}

// outliveReaders keeps a node running after the program that reads its log has exited, such as a tee, which
// Ctrl-C ends first. Otherwise the next log line would kill the node with SIGPIPE.
func outliveReaders() { signal.Ignore(syscall.SIGPIPE) }
