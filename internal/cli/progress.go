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

// showEvery is how often progress is said.
const showEvery = time.Second

// shown says on standard error how far something is, now and then, when a person can see it.
type shown struct {
	out   io.Writer
	began time.Time
	last  time.Time
	width int // of the line that stands there

	log       io.Writer // standard error if it is no terminal; else nil
	explained time.Time
	reason    string
}

func newShown(e *env, quiet bool) *shown {
	s := &shown{out: unescaped(e.stderr), began: time.Now(), last: time.Now()} // for its \r
	if quiet || !isTerminal(e.stderr) {
		s.out = io.Discard
	}
	if !isTerminal(e.stderr) {
		s.log, s.explained = e.stderr, s.began
	}
	return s
}

// isTerminal reports whether a person reads what is written there.
func isTerminal(w io.Writer) bool {
	f, ok := fileOf(w)
	return ok && isatty.IsTerminal(f.Fd())
}

// say replaces the line, if the last one is old enough.
func (s *shown) say(line func() string) {
	now := time.Now()
	if now.Sub(s.last) < showEvery {
		return
	}
	text := shell.Cell(line())
	fmt.Fprintf(s.out, "\r%-*s", s.width, text)
	s.last, s.width = now, len(text)
}

// explainEvery is how long a command may wait before the log of a script says why.
const explainEvery = 5 * time.Second

// explain says what a command waits for where say is silent: in a line of its own, when that has changed.
func (s *shown) explain(reason string) {
	if s.log != nil && reason != s.reason && time.Since(s.explained) >= explainEvery {
		fmt.Fprintln(s.log, "waiting:", shell.Cell(reason))
		s.explained, s.reason = time.Now(), reason
	}
}

// rate is how many a second there were of n.
func (s *shown) rate(n uint64) float64 { return float64(n) / time.Since(s.began).Seconds() }

func (s *shown) end() {
	if s.width > 0 {
		fmt.Fprintln(s.out)
	}
	s.width, s.began = 0, time.Now() // for what is shown next
}

// backupShown shows a backup or restore.
type backupShown struct {
	*shown
	verb  string
	check bool

	progressed client.BackupProgress // the last that was told
}

func newBackupShown(e *env, quiet bool, verb string) *backupShown {
	return &backupShown{shown: newShown(e, quiet), verb: verb}
}

func (s *backupShown) progress(p client.BackupProgress) {
	s.progressed = p
	if p.Check != s.check { // which begins anew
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
