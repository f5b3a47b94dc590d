package overview

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	datadisk "github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/internal/base/watch"
)

// Claim is a node's statement that it leads a store.
type Claim struct {
	Store       string    `json:"store"`
	Incarnation uint64    `json:"incarnation"`
	Term        uint64    `json:"term"`
	Since       time.Time `json:"since"`
	Previous    string    `json:"previous,omitempty"` // the previous leader, as far as this node knew
	Reason      string    `json:"reason,omitempty"`
	Over        bool      `json:"over,omitempty"` // the node has stopped leading the store
}

func (c *Claim) asleep() bool { return c.Over && c.Reason == api.ReasonAsleep }

// Facts describe the state of a node.
type Facts struct {
	Started time.Time `json:"started"`
	Free    uint64    `json:"free"`              // free bytes of the data disk
	Total   uint64    `json:"total"`             // total bytes of the data disk
	Damaged []string  `json:"damaged,omitempty"` // stores whose replicas on the node are set aside as damaged
	Behind  []string  `json:"behind,omitempty"`  // stores whose replicas on the node lag
	Copying int       `json:"copying,omitempty"` // replicas being copied to it

	// Owed lists, by node, stores that fell asleep while that node was down, and have yet to wake.
	Owed      map[string][]string `json:"owed,omitempty"`
	Full      bool                `json:"full,omitempty"`      // the data disk is below its reserve
	Differing []string            `json:"differing,omitempty"` // stores whose replicas differ, and no majority agrees
	// DamagedAlone lists the stores in Differing that have only one replica, which stays open.
	DamagedAlone []string      `json:"damaged_alone,omitempty"`
	Trouble      string        `json:"trouble,omitempty"`      // what keeps it from serving
	Certificates []Certificate `json:"certificates,omitempty"` // the certificates that the node presents or trusts
	// Why the node's leaf connection to the NATS hub is down.
	Hub      string           `json:"hub,omitempty"`
	HubSince time.Time        `json:"hub_since,omitzero"`
	Unacked  []UnackedErasure `json:"debts,omitempty"` // the oldest unacknowledged erasures
	// Refused names some of the stores that are assigned to the node and do not fit on its disk.
	Refused []string `json:"refused,omitempty"`
}

// used returns how full the data disk is, in per cent; 0 if that is not known.
func (f *Facts) used() float64 { return datadisk.Used(f.Free, f.Total) }

// UnackedErasure identifies the follower with the oldest unacknowledged erasure in a store.
type UnackedErasure struct {
	Store        string    `json:"store"`
	Subscription string    `json:"subscription"`
	Since        time.Time `json:"since"`
}

// Certificate is a certificate with an expiry time.
type Certificate struct {
	Name  string    `json:"name"`
	Until time.Time `json:"until"`
}

// Report is a node's answer to the watcher.
type Report struct {
	Process uint64  `json:"process"` // changes with each restart
	Seq     uint64  `json:"seq"`     // the sequence number of the newest change in Leads
	Whole   bool    `json:"whole"`   // Leads is all that the node leads; otherwise the changes, oldest first
	Leads   []Claim `json:"leads"`
	Facts   Facts   `json:"facts"`

	Unled *Unled `json:"unled,omitempty"` // nil if unchanged since the last report
	// The stores of reportQuestion.Unsure that sleep at the node; Term is not set.
	Asleep []Claim `json:"asleep,omitempty"`
}

// Unled lists the stores that, at one node, are neither asleep nor have a leader.
type Unled struct {
	Waiting []string `json:"waiting,omitempty"` // awake, and waiting for a leader
	Closed  []string `json:"closed,omitempty"`  // their replicas cannot be opened
}

// reportQuestion asks for a report.
type reportQuestion struct {
	Process uint64 `json:"process"` // from the last report; 0 if there was none
	Seq     uint64 `json:"seq"`
	// Unsure lists stores whose leader is gone, although no node reports waiting for a leader.
	Unsure []string `json:"unsure,omitempty"`
}

const (
	// factsHold is how long reports reuse the same facts. Collecting facts visits every awake store, and
	// there may be hundreds of reports a second.
	factsHold = 250 * time.Millisecond
	wakeTime  = 500 * time.Millisecond // a store that has had no leader for longer is reported
)

// ownReport returns this node's report. It first waits for a change after q.Seq, until ctx is done.
func (s *Service) ownReport(ctx context.Context, q reportQuestion) Report {
	r := s.ledger.report(ctx, q)
	for _, store := range q.Unsure {
		if since, ok := s.cfg.Asleep(store); ok {
			r.Asleep = append(r.Asleep, Claim{Store: store, Since: since})
		}
	}
	last := &s.reported
	last.Lock()
	defer last.Unlock()
	if r.Whole || time.Since(last.at) >= factsHold {
		last.facts, last.at = s.facts(), time.Now()
		r.Unled = &Unled{Closed: s.cfg.Closed()}
		for _, l := range s.cfg.Awake(false) {
			if time.Since(l.Since).Abs() >= wakeTime {
				r.Unled.Waiting = append(r.Unled.Waiting, l.Store)
			}
		}
	}
	r.Facts = last.facts
	return r
}

// ledger records which stores this node leads, and the most recent changes to that set.
type ledger struct {
	process uint64

	mu      sync.Mutex // guards what follows
	seq     uint64
	leads   map[string]Claim // by store
	last    []Claim          // the changes up to seq
	changed watch.Signal     // notified when seq grows
}

func newLedger() *ledger {
	return &ledger{process: rand.Uint64() | 1, leads: make(map[string]Claim)}
}

// note records a change of what this node leads.
func (l *ledger) note(c Claim) {
	l.mu.Lock()
	defer l.mu.Unlock()
	old, known := l.leads[c.Store]
	if !known && c.Over && !c.asleep() || known && (old == c || old.Incarnation > c.Incarnation) {
		return
	}
	if c.Over {
		delete(l.leads, c.Store)
	} else {
		l.leads[c.Store] = c
	}
	if len(l.last) == 2*remembered {
		l.last = slices.Delete(l.last, 0, remembered)
	}
	l.seq, l.last = l.seq+1, append(l.last, c)
	l.changed.Notify()
}

// report waits for a change after q.Seq, until ctx is done, and returns the changes.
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
		missed := l.seq - q.Seq
		r := Report{Process: l.process, Seq: l.seq, Whole: q.Process != l.process || missed > uint64(len(l.last))}
		if r.Whole { // the caller may still consider stores awake that have just fallen asleep
			r.Leads = slices.DeleteFunc(slices.Clone(l.last), func(c Claim) bool { return !c.asleep() })
			r.Leads = slices.AppendSeq(r.Leads, maps.Values(l.leads))
		} else {
			r.Leads = slices.Clone(l.last[len(l.last)-int(missed):])
		}
		l.mu.Unlock()
		return r
	}
}
