package overview

import (
	"context"
	"encoding/json"
	"hash/fnv"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
)

// Holdings lists the replicas of a node whose state differs from what their stores' records specify. It is
// empty in a healthy cluster, however many stores there are. Stores are identified by the IDs of their
// records, in ascending order.
type Holdings struct {
	Joining []uint64 `json:"joining,omitempty"` // still being copied to the node
	Failed  []uint64 `json:"failed,omitempty"`  // damaged, or cannot be opened
	Suspect []uint64 `json:"suspect,omitempty"` // they may be damaged or differ from the others, and may still vote
	// Voters lists the sound replicas that are to leave the node, or whose voters differ from the
	// record. The key is the server ids of their voters, sorted and separated by spaces.
	Voters map[string][]uint64 `json:"voters,omitempty"`
}

func (h *Holdings) empty() bool {
	return len(h.Joining)+len(h.Failed)+len(h.Suspect)+len(h.Voters) == 0
}

// inventory is a node's answer to AskHoldings.
type inventory struct {
	Holdings
	Digest   uint64 `json:"digest"`   // a digest of the holdings, which are omitted if the caller has the same
	Position uint64 `json:"position"` // the version of the store records with which the holdings were compared
	Starting bool   `json:"starting,omitempty"`
}

type holdingsQuestion struct {
	Digest uint64 `json:"digest"`          // the digest of the holdings that the caller already has
	Fresh  bool   `json:"fresh,omitempty"` // a cached answer will not do
}

// ownInventory caches this node's inventory, which every other node asks for.
type ownInventory struct {
	mu   sync.Mutex // guards what follows
	last inventory
	next time.Time // when last expires
}

func (s *Service) inventory(q holdingsQuestion) inventory {
	if !s.started.Load() {
		return inventory{Starting: true}
	}
	own := &s.own
	own.mu.Lock()
	defer own.mu.Unlock()
	if began := time.Now(); q.Fresh || !began.Before(own.next) {
		own.last = inventory{}
		own.last.Holdings, own.last.Position = s.cfg.Holdings()
		digest := fnv.New64a()
		json.NewEncoder(digest).Encode(own.last.Holdings) // cannot fail: it has only numbers and strings
		own.last.Digest, own.next = digest.Sum64(), began.Add(censusShare*time.Since(began))
	}
	answer := own.last
	if answer.Digest == q.Digest {
		answer.Holdings = Holdings{}
	}
	return answer
}

// keepCount keeps the census up to date until ctx is done.
func (s *Service) keepCount(ctx context.Context) {
	for ctx.Err() == nil {
		s.gather(ctx, false)
		s.count(s.cfg.Nodes())
		s.counted.Store(true)
		watch.Pause(ctx, lookEvery)
	}
}

// gather asks the nodes that are up for their inventories, and returns the server ids of those that have
// answered. The last inventory of any other node is kept.
func (s *Service) gather(ctx context.Context, fresh bool) (answered map[string]bool) {
	c, nodes := &s.census, s.cfg.Nodes()
	c.mu.Lock()
	before := c.inventories
	c.mu.Unlock()
	var mu sync.Mutex // guards news and answered
	news, answered := make(map[string]*inventory), make(map[string]bool)
	askEach(ctx, nodes, func(ctx context.Context, n api.NodeInfo) {
		id := n.ServerID
		last := before[id]
		q := holdingsQuestion{Fresh: fresh}
		if last != nil {
			q.Digest = last.Digest
		}
		var now inventory
		if id == s.cfg.Server {
			now = s.inventory(q)
		} else if s.ask(ctx, id, AskHoldings, q, &now) != nil {
			return
		}
		mu.Lock()
		defer mu.Unlock()
		answered[id] = true
		if last != nil && now.Digest == last.Digest {
			if now.Position == last.Position && now.Starting == last.Starting {
				return
			}
			now.Holdings = last.Holdings
		}
		news[id] = &now
	})
	if len(news) == 0 {
		return answered
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, last := range c.inventories {
		// Keep an inventory that a concurrent call has stored meanwhile, unless this call asked for fresh
		// answers, which are never older.
		keep := news[id] == nil || !fresh && last != before[id]
		if keep && slices.Contains(serverIDs(nodes), id) {
			news[id] = last
		}
	}
	if !maps.Equal(news, c.inventories) {
		c.inventories, c.roll = news, nil
	}
	return answered
}

// gatherWithin is how long the nodes have to answer a question that goes to all of them.
const gatherWithin = time.Second

// askEach calls ask concurrently for the nodes that are up, and waits for the calls.
func askEach(ctx context.Context, nodes []api.NodeInfo, ask func(context.Context, api.NodeInfo)) {
	ctx, cancel := context.WithTimeout(ctx, gatherWithin)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, n := range nodes {
		if n.Up {
			wg.Go(func() { ask(ctx, n) }) // ends with ctx
		}
	}
}

// ask sends a question to another node, and decodes its answer.
func (s *Service) ask(ctx context.Context, serverID, what string, question, answer any) error {
	raw, err := json.Marshal(question)
	if err == nil {
		raw, err = s.cfg.Ask(ctx, serverID, what, raw)
	}
	if err != nil {
		return err
	}
	return json.Unmarshal(raw, answer)
}
