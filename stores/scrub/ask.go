package scrub

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores/fsm"
)

// Question asks a node for its progress with a store's erasures. A node that has not finished starts the
// work.
type Question struct {
	Store
	// The last erasure to report on; if 0, only Open and Cut are answered.
	Erasures uint64        `json:"erasures,omitempty"`
	Hash     api.Digest    `json:"hash,omitzero"`      // the hash of that erasure
	NamedAt  uint64        `json:"named_at,omitempty"` // see fsm.Gone
	Earlier  []wal.GroupID `json:"earlier,omitempty"`  // deleted stores that had the same name
	// List asks instead for the erasures that the group's folders in removed/ have.
	List *fsm.ErasureQuery `json:"list,omitempty"`
	// Survey asks instead what the node has of each of these deleted stores.
	Survey []wal.GroupID `json:"survey,omitempty"`
	// Cuts asks instead which of these stores have deleted events.
	Cuts []wal.GroupID `json:"cuts,omitempty"`
	// Item asks instead for an event of the store's replicas that have moved away.
	Item *itemQuestion `json:"item,omitempty"`
	// Deleted is set if the store is deleted. Unsure is set if it may have had further erasures.
	Deleted bool `json:"deleted,omitempty"`
	Unsure  bool `json:"unsure,omitempty"`
	// ErasedAt asks instead about the stores with this name that were erased as a whole, up to this position
	// of the config store.
	ErasedAt uint64 `json:"erased_at,omitempty"`
}

type answer struct {
	Open     bool            `json:"open"` // the node has a replica; for List, a readable one
	Cut      bool            `json:"cut"`  // the replica has deleted events
	Node     api.ErasureNode `json:"node"`
	Erasures []api.Erasure   `json:"erasures,omitempty"`
	Last     uint64          `json:"last,omitempty"`
	Partial  bool            `json:"partial,omitempty"` // for List: the node's replicas were damaged or incomplete
	Busy     bool            `json:"busy,omitempty"`    // for List: the node's replica is not in removed/ yet
	Logged   uint64          `json:"logged,omitempty"`  // for List: see loggedFile
	Found    []found         `json:"found,omitempty"`   // for Survey
	// Deleted is set if the field Node describes a deleted store. Compat 0.4.0: nodes of that release check
	// this.
	Deleted bool                 `json:"deleted,omitempty"`
	Cuts    map[wal.GroupID]bool `json:"cuts,omitzero"`   // for Cuts: only the stores that the node has
	Moved   bool                 `json:"moved,omitempty"` // for Item: the node has a replica that has moved away
	Item    []byte               `json:"item,omitempty"`
	err     error
}

// Ask sends q to each of the nodes, and returns their answers in the same order.
func (s *Scrubber) Ask(ctx context.Context, nodes []api.NodeInfo, q Question) []api.ErasureNode {
	ids, states := make([]string, len(nodes)), make([]api.ErasureNode, len(nodes))
	for i := range nodes {
		ids[i] = nodes[i].ServerID
	}
	for i, a := range s.askAll(ctx, ids, q) {
		states[i] = a.Node
		switch {
		case a.err == nil:
		case !nodes[i].Up:
			states[i] = api.ErasureNode{State: api.ErasureDown, Since: nodes[i].Seen}
		default:
			states[i] = api.ErasureNode{State: api.ErasurePending, Reason: "it does not answer"}
		}
		states[i].Name = nodes[i].Name
	}
	return states
}

// Listing is a page of a deleted store's erasures.
type Listing struct {
	Erasures []api.Erasure
	Last     uint64
	Found    bool // a node that answers has a replica in removed/
	Complete bool // a majority of the voters have a replica, and their logs had no further erasure
}

// ListDeleted returns erasures of a deleted store, from the replica with the most erasures. voters names the
// nodes that had a vote when the store was deleted. It waits a moment for nodes that are still closing their
// replicas.
func (s *Scrubber) ListDeleted(ctx context.Context, store Store, voters []string, q fsm.ErasureQuery) Listing {
	for began := time.Now(); ; {
		var l Listing
		peers, complete, busy := s.Host.Peers(), 0, false
		answers := s.askAll(ctx, peers, Question{Store: store, List: &q})
		for _, a := range answers {
			if a.Open && a.Last >= l.Last {
				l = Listing{Erasures: a.Erasures, Last: a.Last, Found: true}
			}
		}
		for i, a := range answers {
			if !slices.Contains(voters, raftnode.ServerName(peers[i])) {
				continue
			}
			busy = busy || a.Busy
			if a.Open && !a.Partial && !a.Busy && a.Logged <= l.Last {
				complete++
			}
		}
		l.Complete = complete > len(voters)/2
		if l.Complete || !busy || time.Since(began) > askWithin || watch.Pause(ctx, roundPause) != nil {
			return l
		}
	}
}

// askAll asks the servers concurrently.
func (s *Scrubber) askAll(ctx context.Context, servers []string, q Question) []answer {
	ctx, cancel := context.WithTimeout(ctx, askWithin)
	defer cancel()
	answers := make([]answer, len(servers))
	var wg sync.WaitGroup
	for i, id := range servers {
		wg.Go(func() { // ends with ctx
			raw, err := json.Marshal(q)
			if err == nil {
				raw, err = s.Node.CallOwner(ctx, id, raw)
			}
			if err == nil {
				err = json.Unmarshal(raw, &answers[i])
			}
			answers[i].err = err
		})
	}
	wg.Wait()
	return answers
}

func (s *Scrubber) onCall(body []byte) ([]byte, error) {
	var q Question
	if err := json.Unmarshal(body, &q); err != nil {
		return nil, err
	}
	switch {
	case q.ErasedAt > 0:
		return json.Marshal(answer{Node: s.stateOfErased(q.Name, q.ErasedAt)})
	case q.Cuts != nil:
		return json.Marshal(answer{Cuts: s.cuts(q.Cuts)})
	case q.Item != nil:
		return json.Marshal(s.movedItem(q))
	case q.List != nil:
		return json.Marshal(s.listAside(q))
	case q.Survey != nil:
		all, err := s.find(q.Survey)
		if err != nil {
			return nil, err
		}
		return json.Marshal(answer{Found: all})
	case q.Deleted:
		kept, left := s.leftOfDeleted(q)
		return json.Marshal(answer{Deleted: true, Node: s.describe(Store{Group: q.Group}, s.Now().UTC(), kept, left)})
	}
	r := s.Host.Replica(q.Store)
	a := answer{Open: r != nil, Cut: r != nil && r.Machine.Gone().Last() > 0}
	if q.Erasures > 0 {
		a.Node = s.state(q, r)
	}
	return json.Marshal(a)
}

func (s *Scrubber) listAside(q Question) answer {
	busy := s.has(storesDir, q.Group.String()) // checked first, because the folder moves from there to removed/
	folders, _ := s.aside(func(id wal.GroupID) bool { return id == q.Group })
	a := s.listIn(folders[q.Group], *q.List)
	a.Busy = busy
	return a
}

// listIn lists the erasures of the folder that has the most.
func (s *Scrubber) listIn(folders []string, q fsm.ErasureQuery) answer {
	a := answer{Partial: true}
	for _, folder := range folders {
		if s.Host.Differed(filepath.Join(s.Dir, folder)) {
			continue
		}
		list, last, err := s.erasuresIn(folder, q)
		if err != nil {
			continue
		}
		a.Partial = a.Partial && (s.has(folder, damagedFile) || s.has(folder, joinFile))
		a.Logged = max(a.Logged, s.loggedIn(folder))
		if last >= a.Last {
			a.Open, a.Erasures, a.Last = true, list, last
		}
	}
	return a
}

// state returns this node's progress with the erasures. r is nil if the node has no replica.
func (s *Scrubber) state(q Question, r *Replica) api.ErasureNode {
	since, left := s.goneSince(q, r)
	var kept []string
	if left == nil {
		kept, left = s.kept(q)
	}
	return s.describe(q.Store, since, kept, left)
}

// describe builds this node's answer. If work is left, it schedules the work and reports the reason.
// Otherwise it lists the kept folders, if any.
func (s *Scrubber) describe(store Store, since time.Time, kept []string, left error) api.ErasureNode {
	switch {
	case left != nil:
		s.Look(store)
		s.mu.Lock()
		defer s.mu.Unlock()
		return api.ErasureNode{
			State: api.ErasurePending, Reason: cmp.Or(s.why[store], cmp.Or(s.logError, left).Error()),
		}
	case len(kept) > 0:
		if len(kept) > 3 {
			kept = append(kept[:3], fmt.Sprint(len(kept)-3, " more"))
		}
		return api.ErasureNode{
			State: api.ErasureKept,
			Reason: strings.Join(kept, ", ") + " may have it, beside events that are nowhere else; " +
				"delete that by hand, or if the store was deleted, use quorate store erase --deleted",
		}
	}
	return api.ErasureNode{State: api.ErasureGone, Since: since}
}

func (s *Scrubber) goneSince(q Question, r *Replica) (time.Time, error) {
	if r == nil {
		return s.Now().UTC(), s.leftOfFormer(q.Store)
	}
	done := r.Machine.Scrubbed()
	switch gone := r.Machine.Gone(); {
	case gone.Erasures < q.Erasures:
		return done.Time, errors.New("its replica is catching up")
	case done.Erasures < q.Erasures || done.Entry < max(q.NamedAt, gone.NamedAt):
		return done.Time, errAtWork
	}
	// A replica that skipped an erasure under an earlier release numbers the later erasures differently.
	own, _, err := r.Machine.Erasures(fsm.ErasureQuery{After: q.Erasures - 1, Limit: 1})
	if len(own) == 0 || q.Hash != (api.Digest{}) && own[0].Hash != q.Hash {
		return done.Time, cmp.Or(err, errors.New("its replica has other erasures than the one that asks"))
	}
	return done.Time, s.leftOfReplica(q.Store, r, done.Entry)
}
