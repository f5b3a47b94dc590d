package overview

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/watch"
)

// Claim is what a node says of a store that it leads.
type Claim struct {
	Store       string    `json:"store"`
	Incarnation uint64    `json:"incarnation"`
	Term        uint64    `json:"term"`
	Since       time.Time `json:"since"`
	Previous    string    `json:"previous,omitempty"` // node that led before, as this one knew
	Reason      string    `json:"reason,omitempty"`
	Over        bool      `json:"over,omitempty"` // it leads the store no longer
}

// Facts are how a node is.
type Facts struct {
	Started time.Time `json:"started"`
	Free    uint64    `json:"free"`              // bytes of the data disk
	Total   uint64    `json:"total"`             // of the same
	Damaged []string  `json:"damaged,omitempty"` // stores whose replicas are set aside there
	Behind  []string  `json:"behind,omitempty"`  // stores whose replicas there miss much
	Copying int       `json:"copying,omitempty"` // replicas on their way to it

	// Nodes of earlier builds do not say what follows.
	Full         bool          `json:"full,omitempty"`         // the data disk is below its reserve
	Differing    []string      `json:"differing,omitempty"`    // stores whose replicas differ, and no majority agrees
	Trouble      string        `json:"trouble,omitempty"`      // what keeps it from serving
	Certificates []Certificate `json:"certificates,omitempty"` // that it shows others, or trusts
	Hub          string        `json:"hub,omitempty"`          // why it has no connection to the hub
	HubSince     time.Time     `json:"hub_since,omitzero"`
}

// Certificate is one that ends.
type Certificate struct {
	Name  string    `json:"name"`
	Until time.Time `json:"until"`
}

// Report is what a node answers the one that watches.
type Report struct {
	Process uint64  `json:"process"` // another number after a restart
	Seq     uint64  `json:"seq"`     // of the newest change in Leads
	Whole   bool    `json:"whole"`   // Leads is all that the node leads; else what has changed
	Leads   []Claim `json:"leads"`
	Facts   Facts   `json:"facts"`
}

// reportQuestion asks for a report.
type reportQuestion struct {
	Process uint64 `json:"process"` // as the last report said; 0: there was none
	Seq     uint64 `json:"seq"`
}

// ledger keeps what this node leads, and in which order that has changed.
type ledger struct {
	process uint64

	mu      sync.Mutex // guards what follows
	seq     uint64
	entries map[string]ledgerEntry // by store; those that are over stay until the store is forgotten
	changed watch.Signal           // seq grows
}

type ledgerEntry struct {
	seq uint64
	Claim
}

func newLedger() *ledger {
	return &ledger{process: rand.Uint64() | 1, entries: make(map[string]ledgerEntry)}
}

// note takes a change of what this node leads.
func (l *ledger) note(c Claim) {
	l.mu.Lock()
	defer l.mu.Unlock()
	old, known := l.entries[c.Store]
	if !known && c.Over || known && (old.Over && c.Over || old.Claim == c || old.Incarnation > c.Incarnation) {
		return
	}
	l.seq++
	l.entries[c.Store] = ledgerEntry{l.seq, c}
	l.changed.Notify()
}

// report waits for a change after what was asked for, until ctx is done, and returns it.
func (l *ledger) report(ctx context.Context, q reportQuestion) Report {
	for {
		l.mu.Lock()
		if q.Process == l.process && q.Seq == l.seq {
			changed := l.changed.Next()
			l.mu.Unlock()
			select {
			case <-changed:
				continue
			case <-ctx.Done():
				return Report{Process: l.process, Seq: q.Seq}
			}
		}
		r := Report{Process: l.process, Seq: l.seq, Whole: q.Process != l.process}
		for _, e := range l.entries {
			if r.Whole && !e.Over || !r.Whole && e.seq > q.Seq {
				r.Leads = append(r.Leads, e.Claim)
			}
		}
		l.mu.Unlock()
		return r
	}
}
