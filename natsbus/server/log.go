package server

import (
	"context"
	"fmt"
	"log/slog"
	"regexp"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// serverLogger forwards the server's log, and signals each line to Server.tick. The server's notices about
// routes and startup are logged at debug level, because the node logs what matters itself.
type serverLogger struct {
	log    *slog.Logger
	logged chan struct{}
	// fatal has capacity 1, and receives the server's fatal error. The server itself keeps running, but
	// does nothing.
	fatal chan string
	// routes limits the log to one refused node a minute, since each retries every second.
	routes  *rate.Limiter
	trouble *hubTrouble // receives the lines about the hub

	refusals *refusals // receives the lines about refused subscriptions
}

func newServerLogger(log *slog.Logger, refusals *refusals) *serverLogger {
	return &serverLogger{
		log: log, logged: make(chan struct{}, 1), fatal: make(chan string, 1),
		routes: rate.NewLimiter(rate.Every(time.Minute), 1), trouble: &hubTrouble{}, refusals: refusals,
	}
}

func (l *serverLogger) pass(level slog.Level, f string, v []any) {
	line := fmt.Sprintf(f, v...)
	l.refusals.note(line)
	if l.trouble.note(line, level >= slog.LevelWarn) {
		l.log.Debug("nats: " + line)
		return
	}
	l.log.Log(context.Background(), level, "nats: "+line)
	select {
	case l.logged <- struct{}{}:
	default:
	}
}

func (l *serverLogger) Noticef(f string, v ...any) { l.pass(slog.LevelDebug, f, v) }

func (l *serverLogger) Warnf(f string, v ...any) { l.pass(slog.LevelDebug, f, v) }

func (l *serverLogger) Errorf(f string, v ...any) {
	level := slog.LevelWarn
	if strings.HasPrefix(f, "Error trying to connect to route") { // logged every second, for every node that is down
		level = slog.LevelDebug
	}
	if strings.Contains(f, "handshake error") && len(v) > 0 && v[0] == "route" && !l.routes.Allow() {
		// A refused node retries every second, so this line would flood the log.
		level = slog.LevelDebug
	}
	if strings.Contains(f, "Unknown account") { // the account of a user who is connected only to another node
		return
	}
	l.pass(level, f, v)
}

func (l *serverLogger) Fatalf(f string, v ...any) {
	l.pass(slog.LevelError, f, v)
	select {
	case l.fatal <- fmt.Sprintf(f, v...):
	default:
	}
}

func (l *serverLogger) Debugf(string, ...any) {}

func (l *serverLogger) Tracef(string, ...any) {}

// hubTrouble remembers why the last try to connect to the hub has failed.
type hubTrouble struct {
	mu  sync.Mutex
	why string
}

// varying matches the parts of a log line that differ between attempts, such as the connection and the count.
var varying = regexp.MustCompile(`^.*lid:\d+(/\S+)? - | \(attempt \d+\)|:\d+->`)

// note records a line of the server's log if it is about a leaf connection, and reports whether it is.
func (t *hubTrouble) note(line string, isError bool) bool {
	if !strings.Contains(line, "lid:") && !strings.Contains(strings.ToLower(line), "leafnode") {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if strings.Contains(line, "connection created") {
		t.why = ""
	}
	if isError || t.why == "" && strings.Contains(line, "connection closed") { // some disconnects log nothing else
		t.why = varying.ReplaceAllString(line, "")
	}
	return true
}

// reason returns why the last try has failed, or "" while a try is in progress.
func (t *hubTrouble) reason() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.why
}

// HubTrouble returns why the last try to connect to the hub has failed, or "" during a try.
func (s *Server) HubTrouble() string { return s.trouble.reason() }

// The server does not report a lost route, but it writes a line to its log at once. So after each log line,
// Tick fires more often for a while.
const (
	tickFast = 25 * time.Millisecond
	fastFor  = time.Second
	tickCalm = 250 * time.Millisecond
)

// Tick returns a channel that is closed when routes and subscriptions should be checked again: within
// tickFast of a lost route, and every tickCalm.
func (s *Server) Tick() <-chan struct{} { return s.ticks.Next() }

// tick closes the channels that Tick returns, until the server is closed.
func (s *Server) tick() {
	var logged time.Time
	for {
		pause := tickCalm
		if time.Since(logged) < fastFor {
			pause = tickFast
		}
		select {
		case <-s.logged:
			logged = time.Now()
		case <-time.After(pause):
		case <-s.closed:
			return
		}
		s.login.resumption.note()
		s.Links() // detects a peer of an old release, even while the node does not serve
		s.ticks.Notify()
		s.checkBacklog(true)
	}
}
