package node

import (
	"context"
	"log/slog"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/server/cluster"
	"github.com/quorate/quorate/raftnode"
)

const (
	movesWithin = 30 * time.Second      // the longest that logMember waits for leaderships to move
	movesPause  = time.Second           // the wait ends early if none moves for this long
	movesLook   = 50 * time.Millisecond // interval between checks; longer if a check of all stores is slow
	// Leaderships that moved this long before a planned stop count as caused by it, since a stopping node
	// hands them over first.
	movesBefore = 10 * time.Second
)

// memberSeen publishes and logs that another member has come up or gone down.
func (n *Node) memberSeen(c cluster.Change) {
	if n.stopping.Load() {
		return
	}
	if !n.serving.Load() {
		n.cfg.Logger.Info("member seen", "member", c.Name, "up", c.Up)
		return
	}
	n.config.Load().Look() // the member may be in another zone
	now := time.Now()
	subject := api.Subjects{Prefix: n.cfg.Prefix}.MemberEvent(c.Name)
	n.bus.Publisher.Publish(subject, cluster.NewMemberEvent(c.Name, n.cfg.Name, c.Up, now))
	n.memberLines.add(c.Name, func() { n.logMember(c, now) }) // ends within movesWithin, or sooner if the node stops
}

// memberLines keeps the log's lines about each member in order, so that the last line shows its current
// state. Changes are reported one at a time, so it needs no lock.
type memberLines struct {
	last map[string]chan struct{} // by member; closed when the line is written
}

// add calls write in the background, once the member's earlier lines are written.
func (l *memberLines) add(member string, write func()) {
	if l.last == nil {
		l.last = make(map[string]chan struct{})
	}
	earlier, written := l.last[member], make(chan struct{})
	l.last[member] = written
	go func() {
		defer close(written)
		if earlier != nil {
			<-earlier
		}
		write()
	}()
}

// logMember logs one line about a member that has gone down or come back, for people who are looking for the
// cause of trouble. It first waits until the affected stores have leaders again.
func (n *Node) logMember(c cluster.Change, when time.Time) {
	if n.stopping.Load() {
		return
	}
	looked := time.Now()
	m, last := movesOf(n.leaderships(), c, when), when
	took := time.Since(looked)
	for m.waiting > 0 && time.Since(when) < movesWithin && time.Since(last) < movesPause {
		time.Sleep(max(movesLook, 50*took))
		if n.stopping.Load() {
			return
		}
		before, began := m, time.Now()
		m = movesOf(n.leaderships(), c, when)
		if m != before {
			last = time.Now()
		}
		took = time.Since(began)
	}
	what, level := "a member is down", slog.LevelWarn
	switch {
	case c.Up:
		what = "a member is back"
	case c.Left: // a planned stop
		what, level = "a member was stopped", slog.LevelInfo
	}
	with := []any{
		"member", c.Name, "leaderships_moved", m.moved, "without_leader", m.leaderless,
		"within", last.Sub(when).Round(time.Millisecond),
	}
	if c.Up && c.After > 0 {
		with = append(with, "was_away", c.After.Round(time.Second))
	}
	if c.Note != "" && !c.Up {
		with = append(with, "note", c.Note)
	}
	n.cfg.Logger.Log(context.Background(), level, what, with...)
}

func (n *Node) leaderships() []raftnode.Leadership {
	open := n.stores.All()
	all := make([]raftnode.Leadership, len(open))
	for i, s := range open {
		all[i] = s.Seen()
	}
	return all
}

// moves counts the effects on the stores of a member coming up or going down.
type moves struct {
	moved      int // stores that have another leader
	leaderless int // stores that have no leader
	waiting    int // stores that have no leader, or whose leader is still the member that is down
}

// movesOf counts the moves for a change that was seen at the given time.
func movesOf(all []raftnode.Leadership, c cluster.Change, when time.Time) (m moves) {
	from := c.Last
	if c.Left {
		from = when.Add(-movesBefore)
	}
	for _, l := range all {
		switch {
		case l.Reason == raftnode.ReasonAsleep, l.Reason == raftnode.ReasonWake: // not caused by the member
		case l.Leader == "":
			m.leaderless++
			m.waiting++
		case c.Up && l.Since.After(when):
			m.moved++
		case !c.Up && raftnode.ServerName(l.Leader) == c.Name:
			m.waiting++
		case !c.Up && raftnode.ServerName(l.Previous) == c.Name && l.Since.After(from):
			m.moved++
		}
	}
	return m
}
