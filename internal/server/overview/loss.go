package overview

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
)

// Giving up a disk is permanent, so it requires proof: what a node reported before it died may show that a
// store is at risk, but never that it is safe.

// Loss is what giving up a disk may cost. The lists are in name order.
type Loss struct {
	Stores []string          // stores for which live replicas do not prove that they survive without the disk
	Copies []api.StoreCopies // the remaining copies of the first MostCopies stores
	// Stopped counts those of the stores that have no majority. The others have one, but with replicas
	// that may be damaged.
	Stopped int
	// Recoverable is set if a copy is left of a store that has no majority.
	Recoverable bool
}

const (
	// MostCopies bounds Loss.Copies.
	MostCopies = 1000
	// Loss checks several times, since moving replicas and changing records are briefly inconsistent.
	lossRounds = 4
	lossAgain  = 100 * time.Millisecond
)

// Loss asks the nodes which replicas they have at this moment, and finds the stores that may be lost with the
// disk.
func (s *Service) Loss(ctx context.Context, serverID string) (loss Loss) {
	c := s.hear(ctx)
	var doubtful []api.StoreRecord
	for r := range s.cfg.Records("") {
		if c.endangers(&r, serverID) {
			doubtful = append(doubtful, r)
		}
	}
	for round := 1; round < lossRounds && len(doubtful) > 0 && ctx.Err() == nil; round++ {
		watch.Pause(ctx, lossAgain)
		c = s.hear(ctx)
		doubtful = slices.DeleteFunc(doubtful, func(r api.StoreRecord) bool {
			now, exists := s.cfg.Record(r.Store)
			return !exists || !c.endangers(&now, serverID)
		})
	}
	remnants := s.askRemnants(ctx, doubtful[:min(len(doubtful), MostCopies)])
	backups := s.backupPositions()
	for i, r := range doubtful {
		copies := c.copies(&r, serverID, remnants)
		copies.Backup = backups[r.Store]
		loss.Stores = append(loss.Stores, r.Store)
		if i < MostCopies {
			loss.Copies = append(loss.Copies, copies)
		}
		if !c.continuesWithout(&r, serverID, true) {
			loss.Stopped++
			loss.Recoverable = loss.Recoverable ||
				len(copies.Sound)+len(copies.Moved)+len(copies.Damaged)+len(copies.Partial) > 0
		}
	}
	return loss
}

// backupPositions returns the position that each store's last good backup reaches.
func (s *Service) backupPositions() map[string]uint64 {
	positions := make(map[string]uint64)
	if s.cfg.Backups == nil {
		return positions
	}
	for _, b := range s.cfg.Backups() {
		if b.Last != nil {
			positions[b.Store] = b.Last.Position
		}
	}
	return positions
}

// hearing is a roll in which only the nodes that have just answered count as up.
type hearing struct {
	disks []disk
	wasOn func(store, node string) bool
}

func (s *Service) hear(ctx context.Context) hearing {
	answered := s.gather(ctx, true)
	c, _ := s.count(s.cfg.Nodes())
	h := hearing{slices.Clone(c.disks), s.cfg.WasOn}
	for i := range h.disks {
		h.disks[i].up = h.disks[i].up && answered[h.disks[i].id]
	}
	return h
}

// endangers reports whether a store may be lost with the disk.
func (c hearing) endangers(r *api.StoreRecord, serverID string) bool {
	return c.involves(r, serverID) && !c.continuesWithout(r, serverID, false)
}

// involves reports whether the disk may have a replica of the store that votes. A replica that was being
// copied may have arrived since.
func (c hearing) involves(r *api.StoreRecord, serverID string) bool {
	own, named, settled := absent, false, false
	for i := range c.disks {
		d := &c.disks[i]
		has, voters := d.replicaOf(r)
		named = named || slices.Contains(voters, serverID)
		if d.id == serverID {
			own = has
		} else {
			settled = settled || d.up && has == sound && sameSet(voters, r.Members)
		}
	}
	switch {
	case own == absent:
		return false
	case named:
		return true
	case own == outdated:
		return !settled && c.wasOn(r.Store, nodeOf(serverID))
	}
	return c.wasOn(r.Store, nodeOf(serverID))
}

// continuesWithout reports whether live replicas prove that the store has a majority without the disk.
// Those that may be damaged count only withSuspects.
//
// Replicas may name different sets of voters, and do not report which set is the newest. So either the live
// replicas are a majority of every set, or a majority of one set names exactly that set, in which case no
// newer set is committed.
func (c hearing) continuesWithout(r *api.StoreRecord, serverID string, withSuspects bool) bool {
	type witness struct {
		id     string
		voters []string
		counts bool
	}
	var live []witness
	for i := range c.disks {
		d := &c.disks[i]
		if has, voters := d.replicaOf(r); has == sound && d.up && d.id != serverID {
			live = append(live, witness{d.id, voters, withSuspects || !d.suspects(r)})
		}
	}
	ofEach := len(live) > 0
	for _, w := range live {
		present, agreeing := 0, 0
		for _, other := range live {
			if other.counts && slices.Contains(w.voters, other.id) {
				present++
				if sameSet(other.voters, w.voters) {
					agreeing++
				}
			}
		}
		if isMajority(agreeing, len(w.voters)) {
			return true
		}
		ofEach = ofEach && isMajority(present, len(w.voters))
	}
	return ofEach
}

func sameSet(a, b []string) bool {
	return len(a) == len(b) && !slices.ContainsFunc(a, func(id string) bool { return !slices.Contains(b, id) })
}

// copies lists what the other disks have of a store.
func (c hearing) copies(r *api.StoreRecord, serverID string, remnants map[string]Remnants) api.StoreCopies {
	copies := api.StoreCopies{Store: r.Store}
	for i := range c.disks {
		d := &c.disks[i]
		other, answered := remnants[d.id]
		if folder := other.Moved[r.ID]; folder != "" {
			copies.Moved = append(copies.Moved, api.MovedReplica{Node: nodeOf(d.id), Folder: folder})
		}
		switch has, _ := d.replicaOf(r); {
		case d.id == serverID:
		case !d.up || has == outdated || (has == absent || has == joining) && !answered:
			if c.involves(r, d.id) || c.wasOn(r.Store, nodeOf(d.id)) {
				copies.Unknown = append(copies.Unknown, nodeOf(d.id))
			}
		case has == failed || d.suspects(r):
			copies.Damaged = append(copies.Damaged, nodeOf(d.id))
		case includes(other.Partial, r.ID):
			copies.Partial = append(copies.Partial, nodeOf(d.id))
		case has == sound:
			copies.Sound = append(copies.Sound, nodeOf(d.id))
		}
	}
	return copies
}

// Remnants are a node's copies of stores that do not count as replicas. Stores are identified by the IDs of
// their records.
type Remnants struct {
	Moved   map[uint64]string `json:"moved,omitempty"`   // the folder of the last replica that has left the node
	Partial []uint64          `json:"partial,omitempty"` // replicas that have partly arrived
}

// remnantsQuestion is the question of AskRemnants.
type remnantsQuestion struct {
	Stores []uint64 `json:"stores"`
}

// askRemnants returns the remnants of the stores, by the server ids of the nodes that have answered.
func (s *Service) askRemnants(ctx context.Context, records []api.StoreRecord) map[string]Remnants {
	if len(records) == 0 {
		return nil
	}
	var q remnantsQuestion
	for _, r := range records {
		q.Stores = append(q.Stores, r.ID)
	}
	var mu sync.Mutex // guards answers
	answers := make(map[string]Remnants)
	askEach(ctx, s.cfg.Nodes(), func(ctx context.Context, n api.NodeInfo) {
		var found Remnants
		if n.ServerID == s.cfg.Server {
			found = s.cfg.Remnants(q.Stores)
		} else if s.ask(ctx, n.ServerID, AskRemnants, q, &found) != nil {
			return
		}
		mu.Lock()
		defer mu.Unlock()
		answers[n.ServerID] = found
	})
	return answers
}
