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
	movesWithin = 30 * time.Second      // so long a member's death or return waits at most for leaderships to move before it is logged
	movesPause  = time.Second           // and only so long when none moves
	movesLook   = 50 * time.Millisecond // between looks whether they have; longer where there are so many that a look takes long
	movesBefore = 10 * time.Second      // leaderships that moved so long before a goodbye belong to it: a node that is stopped hands over first
)

// memberSeen publishes and logs that another member comes or goes.
func (n *Node) memberSeen(c cluster.Change) {
	if n.stopping.Load() {
		return
	}
	if !n.serving.Load() {
		n.cfg.Logger.Info("member seen", "member", c.Name, "up", c.Up)
		return
	}
	n.config.Load().Look() // it may be in another zone
	now := time.Now()
	subject := api.Subjects{Prefix: n.cfg.Prefix}.MemberEvent(c.Name)
	n.bus.Publisher.Publish(subject, cluster.NewMemberEvent(c.Name, n.cfg.Name, c.Up, now))
	n.memberLines.add(c.Name, func() { n.logMember(c, now) }) // ends within movesWithin, and soon when the node stops
}

// memberLines keeps the log's lines about each member in order, so that the last one tells its state.
// Changes are reported one at a time, so it needs no lock.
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

// logMember logs one line about a member that has gone or come back, for people who look for the
// cause of trouble: as soon as the stores concerned have leaders again.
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
		if m = movesOf(n.leaderships(), c, when); m != before {
			last = time.Now()
		}
		took = time.Since(began)
	}
	what, level := "a member is down", slog.LevelWarn
	switch {
	case c.Up:
		what = "a member is back"
	case c.Left: // somebody wants it
		what, level = "a member was stopped", slog.LevelInfo
	}
	with := []any{"member", c.Name, "leaderships_moved", m.moved, "without_leader", m.leaderless, "within", last.Sub(when).Round(time.Millisecond)}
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

// moves is what a member's coming or going did to the stores.
type moves struct {
	moved      int // they have another leader
	leaderless int // they have none
	waiting    int // they have none, or still the one that is gone
}

// movesOf counts for a change that was seen then.
func movesOf(all []raftnode.Leadership, c cluster.Change, when time.Time) (m moves) {
	from := c.Last
	if c.Left {
		from = when.Add(-movesBefore)
	}
	for _, l := range all {
		switch {
		case l.Reason == raftnode.ReasonAsleep, l.Reason == raftnode.ReasonWake: // the member has no part in that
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
