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

// hangups are the SIGHUPs that the process gets. By itself one ends nothing: hooks that renew
// certificates send it to whatever runs. It also comes when a terminal is closed. Then a command ends
// as with Ctrl-C, and a node goes on.
type hangups struct {
	signals  chan os.Signal
	terminal bool // the process was started from one, and not with nohup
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

// closing is how long a shell that ends may take to leave its terminal: it hangs up on its jobs before.
const closing = time.Second

// endWithTerminal calls end when the terminal is closed. It returns with ctx.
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

// renewOnHangup has a node read its certificates again at each SIGHUP.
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

// outliveReaders has a node go on when the program that read its log has ended, such as the tee behind
// it, which Ctrl-C ends first. Without this the next line in the log would end the node on the spot.
func outliveReaders() { signal.Ignore(syscall.SIGPIPE) }
