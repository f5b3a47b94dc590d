package cli

import (
	"fmt"
	"io"
	"time"

	"github.com/mattn/go-isatty"

	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/base/shell"
)

// showEvery is how often the progress line is updated.
const showEvery = time.Second

// shown displays a progress line on standard error, if that is a terminal.
type shown struct {
	out   io.Writer
	began time.Time
	last  time.Time
	width int // of the line currently displayed
	quiet bool

	log       io.Writer // standard error if it is not a terminal, otherwise nil
	explained time.Time
	reason    string
}

func newShown(e *env, quiet bool) *shown {
	s := &shown{out: unescaped(e.stderr), began: time.Now(), last: time.Now()} // unescaped to let \r through
	if s.quiet = quiet; quiet || !isTerminal(e.stderr) {
		s.out = io.Discard
	}
	if !isTerminal(e.stderr) {
		s.log, s.explained = e.stderr, s.began
	}
	return s
}

// isTerminal reports whether w writes to a terminal.
func isTerminal(w io.Writer) bool {
	f, ok := fileOf(w)
	return ok && isatty.IsTerminal(f.Fd())
}

// say replaces the progress line, at most once every showEvery.
func (s *shown) say(line func() string) {
	now := time.Now()
	if now.Sub(s.last) < showEvery {
		return
	}
	text := shell.Cell(line())
	fmt.Fprintf(s.out, "\r%-*s", s.width, text)
	s.last, s.width = now, len(text)
}

// tellEvery is how often tell logs the progress if standard error is not a terminal.
const tellEvery = 10 * time.Second

// tell is like say, for work that is long enough to be followed in a log.
func (s *shown) tell(line func() string) {
	s.say(line)
	if s.log != nil && !s.quiet && time.Since(s.explained) >= tellEvery {
		fmt.Fprintln(s.log, shell.Cell(line()))
		s.explained = time.Now()
	}
}

// explainEvery is how long a command may wait before it logs the reason, if standard error is not a terminal.
const explainEvery = 5 * time.Second

// explain logs what a command is waiting for, if standard error is not a terminal and say therefore prints
// nothing. It prints a new line only when the reason has changed.
func (s *shown) explain(reason string) {
	if s.log != nil && reason != s.reason && time.Since(s.explained) >= explainEvery {
		fmt.Fprintln(s.log, "waiting:", shell.Cell(reason))
		s.explained, s.reason = time.Now(), reason
	}
}

// rate returns n divided by the elapsed seconds.
func (s *shown) rate(n uint64) float64 { return float64(n) / time.Since(s.began).Seconds() }

func (s *shown) end() {
	if s.width > 0 {
		fmt.Fprintln(s.out)
	}
	s.width, s.began = 0, time.Now() // reset for the next progress line
}

// backupShown displays the progress of a backup or restore.
type backupShown struct {
	*shown
	verb  string
	check bool

	progressed client.BackupProgress // the latest progress report
}

func newBackupShown(e *env, quiet bool, verb string) *backupShown {
	return &backupShown{shown: newShown(e, quiet), verb: verb}
}

func (s *backupShown) progress(p client.BackupProgress) {
	s.progressed = p
	if p.Check != s.check { // a new phase restarts the rate
		s.check, s.began = p.Check, time.Now()
	}
	s.say(func() string {
		verb := s.verb
		if p.Check {
			verb = "read again"
		}
		return fmt.Sprintf("%d of %s %s, %.0f/s", p.Events, english.Count(p.Target, "event"), verb, s.rate(p.Events))
	})
}
