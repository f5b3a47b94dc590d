package scrub

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores/fsm"
)

// Question asks a node how far it is with a store's erasures. One that is not done gets to work.
type Question struct {
	Store
	Erasures uint64        `json:"erasures,omitempty"` // up to this number; 0: only Open and Cut are asked
	NamedAt  uint64        `json:"named_at,omitempty"` // see fsm.Gone
	Earlier  []wal.GroupID `json:"earlier,omitempty"`  // deleted stores of the name
	// List asks instead for the erasures that the group's folders in removed/ have.
	List *fsm.ErasureQuery `json:"list,omitempty"`
}

type answer struct {
	Open     bool            `json:"open"` // the node has a replica; of List: one that can be read
	Cut      bool            `json:"cut"`  // something has gone from it
	Node     api.ErasureNode `json:"node"`
	Erasures []api.Erasure   `json:"erasures,omitempty"`
	Last     uint64          `json:"last,omitempty"`
	err      error
}

// Ask returns what each of the nodes says.
func (s *Scrubber) Ask(ctx context.Context, nodes []api.NodeInfo, q Question) []api.ErasureNode {
	ids, said := make([]string, len(nodes)), make([]api.ErasureNode, len(nodes))
	for i := range nodes {
		ids[i] = nodes[i].ServerID
	}
	for i, a := range s.askAll(ctx, ids, q) {
		switch said[i] = a.Node; {
		case a.err == nil:
		case !nodes[i].Up:
			said[i] = api.ErasureNode{State: api.ErasureDown, Since: nodes[i].Seen}
		case errors.Is(a.err, raftnode.ErrNoOwnerCalls):
			said[i] = api.ErasureNode{State: api.ErasurePending, Reason: "it runs a version that cannot erase; upgrade it"}
		default:
			said[i] = api.ErasureNode{State: api.ErasurePending, Reason: "it does not answer"}
		}
		said[i].Name = nodes[i].Name
	}
	return said
}

// ListDeleted returns erasures of a deleted store, from the replica that had got farthest. found is
// false if no node that answers has one.
func (s *Scrubber) ListDeleted(ctx context.Context, store Store, q fsm.ErasureQuery) (list []api.Erasure, last uint64, found bool) {
	for _, a := range s.askAll(ctx, s.Host.Peers(), Question{Store: store, List: &q}) {
		if a.Open && a.Last >= last {
			list, last, found = a.Erasures, a.Last, true
		}
	}
	return list, last, found
}

// askAll asks the servers side by side.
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
	if q.List != nil {
		return json.Marshal(s.listAside(q))
	}
	r := s.Host.Replica(q.Store)
	a := answer{Open: r != nil, Cut: r != nil && r.Machine.Gone().Last() > 0}
	if q.Erasures > 0 {
		a.Node = s.state(q, r)
	}
	return json.Marshal(a)
}

func (s *Scrubber) listAside(q Question) (a answer) {
	folders, _, _ := s.asideOf(q.Group)
	for _, folder := range folders {
		if list, last, err := fsm.ErasuresOnDisk(filepath.Join(s.Dir, folder, stateFile), *q.List); err == nil && last >= a.Last {
			a = answer{Open: true, Erasures: list, Last: last}
		}
	}
	return a
}

// state says how far this node is. r is nil if it has no replica.
func (s *Scrubber) state(q Question, r *Replica) api.ErasureNode {
	since, left := s.goneSince(q, r)
	var kept []string
	if left == nil {
		kept, left = s.kept(q)
	}
	switch {
	case left != nil:
		s.Look(q.Store)
		s.mu.Lock()
		defer s.mu.Unlock()
		return api.ErasureNode{State: api.ErasurePending, Reason: cmp.Or(s.why[q.Store], cmp.Or(s.logError, left).Error())}
	case len(kept) > 0:
		if len(kept) > 3 {
			kept = append(kept[:3], fmt.Sprint(len(kept)-3, " more"))
		}
		return api.ErasureNode{State: api.ErasureKept, Reason: strings.Join(kept, ", ") + " may have it, beside events that are nowhere else; delete that by hand"}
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
	return done.Time, s.leftOfReplica(q.Store, r, done.Entry)
}
