package heads

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/base/watch"
)

const (
	pageWeight = 10_000                // rows and backlogs in one answer to a node: 2 MB at most
	followWait = 10 * time.Second      // how long a long-polling question waits
	followGap  = 10 * time.Millisecond // pause between long polls, so that one answer covers many changes
	// A node counts as missing if its answer is this much later than Question.Wait allows.
	answerAfter = 2 * time.Second
	// Pause before a second look for leaders, since a store that falls asleep or wakes briefly has none.
	lookTwice = 100 * time.Millisecond
	askAgain  = 250 * time.Millisecond
)

// Question asks another node for the rows that have changed in its table.
type Question struct {
	After    Mark          `json:"after"`
	Wait     time.Duration `json:"wait,omitempty"`
	Standing bool          `json:"standing,omitempty"` // include Standing in the answer
}

// Answer is a node's reply to a Question.
type Answer struct {
	Page
	Standing Standing `json:"standing,omitzero"`
}

// Standing lists, by ID, a node's replicas that have no sleep record to confirm their rows.
type Standing struct {
	// stores that the node serves as leader, so their rows include every acknowledged write
	Led   []uint64 `json:"led,omitempty"`
	Other []uint64 `json:"other,omitempty"`
}

// Config is what a Gatherer needs.
type Config struct {
	Table    *Table
	Standing func() Standing
	// Voters returns the server ids of the other voters, by whether they are up.
	Voters func() (up, down []string)
	Ask    func(ctx context.Context, serverID string, q Question) (*Answer, error)
}

// Gatherer fills a node's table with the rows of the other voters, as long as clients ask. Its
// methods may be called concurrently.
type Gatherer struct {
	cfg           Config
	ctx           context.Context
	quick, strict watch.Round[Gathered]

	mu      sync.Mutex // guards what follows, and the peers
	peers   map[string]*peer
	waiters int
}

type peer struct {
	followed bool // a goroutine is long-polling this peer
	silent   bool // the last question to this peer failed
}

// NewGatherer returns a gatherer whose work ends with ctx.
func NewGatherer(ctx context.Context, cfg Config) *Gatherer {
	return &Gatherer{cfg: cfg, ctx: ctx, peers: map[string]*peer{}}
}

// Answer replies to another node's question. It returns at the latest when ctx is done.
func (g *Gatherer) Answer(ctx context.Context, q Question) *Answer {
	a := new(Answer)
	if q.Standing { // read first, so that the rows are at least as new as the leaderships
		a.Standing = g.cfg.Standing()
	}
	ctx, cancel := context.WithTimeout(ctx, min(q.Wait, followWait))
	defer cancel()
	a.Page = g.cfg.Table.Await(ctx, Query{
		After: q.After, Limit: pageWeight, Weight: func(r *Row) int { return 1 + len(r.Backlogs) }, own: true,
	})
	return a
}

// Gathered reports how complete the table is.
type Gathered struct {
	Missing []string        // server ids of the voters that have not answered
	Unled   map[uint64]bool // IDs of the awake stores that none of the answering nodes leads
}

// Gather returns once the table has every row that the other voters had at the time of the call. With strict,
// it also finds the stores that have no leader.
func (g *Gatherer) Gather(ctx context.Context, strict bool) (Gathered, error) {
	round := &g.quick
	if strict {
		round = &g.strict
	}
	return round.Await(ctx, func() (Gathered, error) {
		got := g.gather(strict)
		if len(got.Unled) == 0 || watch.Pause(g.ctx, lookTwice) != nil {
			return got, nil
		}
		// A store counts as leaderless only if both rounds found no leader. Either round's leader has all
		// writes from before the call.
		first, again := got.Unled, g.gather(strict)
		maps.DeleteFunc(again.Unled, func(id uint64, _ bool) bool { return !first[id] })
		return again, nil
	})
}

func (g *Gatherer) gather(strict bool) Gathered {
	up, down := g.voters()
	standings, errs := make([]Standing, len(up)+1), make([]error, len(up))
	var wg sync.WaitGroup
	for i, id := range up {
		wg.Go(func() { standings[i], errs[i] = g.pull(id, Question{Standing: strict}) }) // each page has a time limit
	}
	if strict {
		standings[len(up)] = g.cfg.Standing()
	}
	wg.Wait()
	got := Gathered{Missing: down}
	for i, err := range errs {
		if err != nil {
			got.Missing = append(got.Missing, up[i])
		}
	}
	unled := make(map[uint64]bool)
	for _, s := range standings {
		for _, id := range s.Other {
			unled[id] = true
		}
	}
	for _, s := range standings {
		for _, id := range s.Led {
			delete(unled, id)
		}
	}
	got.Unled = unled
	return got
}

// AskAll is like Gather, but also asks the voters that count as down, as all do for a node without Raft traffic.
func (g *Gatherer) AskAll(ctx context.Context) {
	ids := slices.Concat(g.voters())
	pulled := make(chan struct{}, len(ids))
	for _, id := range ids {
		go func() { _, _ = g.pull(id, Question{}); pulled <- struct{}{} }() // each page has a time limit
	}
	for range ids {
		select {
		case <-pulled:
		case <-ctx.Done():
		}
	}
}

// voters returns the other voters, and passes them to the table.
func (g *Gatherer) voters() (up, down []string) {
	up, down = g.cfg.Voters()
	g.cfg.Table.setVoters(up, down)
	return up, down
}

// pull copies all of a node's changes into the table.
func (g *Gatherer) pull(id string, q Question) (standing Standing, _ error) {
	for {
		q.After = g.cfg.Table.markOf(id)
		ctx, cancel := context.WithTimeout(g.ctx, q.Wait+answerAfter)
		a, err := g.cfg.Ask(ctx, id, q)
		cancel()
		g.mu.Lock()
		g.peerLocked(id).silent = err != nil
		g.mu.Unlock()
		if err != nil {
			return Standing{}, err
		}
		if q.Standing {
			standing = a.Standing
		}
		if g.cfg.Table.take(id, q.After, a.Page) && a.End {
			return standing, nil
		}
		q = Question{}
	}
}

func (g *Gatherer) peerLocked(id string) *peer {
	if g.peers[id] == nil {
		g.peers[id] = new(peer)
	}
	return g.peers[id]
}

// Follow keeps the table in step with the other voters until stop is called.
func (g *Gatherer) Follow() (stop func()) {
	g.mu.Lock()
	g.waiters++
	g.mu.Unlock()
	g.followVoters()
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.waiters--
	}
}

// followVoters starts a goroutine for each voter that has none.
func (g *Gatherer) followVoters() {
	up, down := g.cfg.Voters()
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, id := range slices.Concat(up, down) {
		if p := g.peerLocked(id); !p.followed && g.waiters > 0 {
			p.followed = true
			go g.follow(id, p) // ends with the last waiter, or with ctx
		}
	}
}

func (g *Gatherer) follow(id string, p *peer) {
	for {
		pause := followGap
		if _, err := g.pull(id, Question{Wait: followWait}); err != nil {
			pause = askAgain
		}
		closed := watch.Pause(g.ctx, pause) != nil
		up, down := g.voters()
		g.mu.Lock()
		again := !closed && g.waiters > 0 && slices.Contains(slices.Concat(up, down), id)
		p.followed = again
		g.mu.Unlock()
		if !again {
			return
		}
	}
}

// Missing returns the server ids of the voters that are down, or have not answered their last
// question.
func (g *Gatherer) Missing() []string {
	up, down := g.cfg.Voters()
	g.mu.Lock()
	defer g.mu.Unlock()
	return append(down, slices.DeleteFunc(up, func(id string) bool { return !g.peerLocked(id).silent })...)
}
