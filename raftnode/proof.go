package raftnode

import (
	"context"
	"fmt"
	"time"
)

// ProveLeadership returns nil if this replica led its group in the term at some time after the call began. In
// that case this replica knows every write that any leader acknowledged before the call. A leader needs this
// proof for every response that is not backed by a committed entry: its process may have been paused while
// the others elected a new leader, and it considers itself the leader until it sees their term.
//
// It asks a majority of the members, as for a linearizable read. Concurrent callers share rounds, with each
// other and with the reads of other members. While no majority answers it retries until ctx is done, and then
// returns ErrNoLeader. It returns ErrNotLeader if this replica does not, or does not any more, lead in the
// term.
func (g *Group) ProveLeadership(ctx context.Context, term uint64) error {
	for slow := false; ; {
		if err := g.servesIn(term); err != nil {
			return err
		}
		began := time.Now()
		_, err := g.answers.await(ctx)
		switch {
		case err == nil && time.Since(began) > stoodStill && !slow:
			slow = true // the process may have been paused while the answers were in transit
			continue
		case err == nil: // if the term is unchanged, the round began in that term
			return g.servesIn(term)
		case ctx.Err() != nil:
			return fmt.Errorf("%w: %w", ErrNoLeader, err)
		}
		again, cancel := context.WithTimeout(ctx, proveAgain)
		_, werr := g.WaitLeadership(again, func(l Leadership) bool { return l.Role != Serving || l.Term != term })
		cancel()
		if werr != nil && ctx.Err() != nil {
			return fmt.Errorf("%w: %w", ErrNoLeader, err)
		}
	}
}

const (
	proveAgain = 50 * time.Millisecond // pause before the next round, after one that reached no majority

	// stoodStill is longer than any healthy round takes, and shorter than the others need to replace a silent
	// leader (Timing.Silence).
	stoodStill = 250 * time.Millisecond
)

// servesIn returns nil when this replica serves in the term as far as it knows.
func (g *Group) servesIn(term uint64) error {
	if g.ctx.Err() != nil {
		return fmt.Errorf("%w: %w", ErrNotLeader, ErrClosed)
	}
	if view := g.Leadership(); view.Role != Serving || view.Term != term {
		return fmt.Errorf("%w in term %d; in term %d it is a %v and follows %q",
			ErrNotLeader, term, view.Term, view.Role, view.Leader)
	}
	return nil
}

// BegunAt returns when the leader appended the entries that the Machine is currently applying. Only the
// Machine, and code that it calls from ApplyBatch, may call it.
//
// For entries of a term in which this replica leads or led, the time is a free proof of leadership. A
// majority accepted the entries after that time, and they would have been lost if another leader had
// committed anything before it.
func (g *Group) BegunAt() time.Time { return g.applying.begun }

// HandedOver reports whether this replica led in the term and ended it with a leadership transfer, and how
// long ago. At that moment, this replica had every committed entry.
func (g *Group) HandedOver(term uint64) (since time.Duration, ok bool) {
	l := g.leadership
	l.mu.Lock()
	defer l.mu.Unlock()
	return time.Since(l.given.at), term != 0 && l.given.term == term
}
