package stores

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/scrub"
)

// EraseStream erases a stream; see Begin for what it returns and when done is called. The result is
// an *api.EraseResponse. The nodes scrub their files afterwards.
func (s *Store) EraseStream(stream string, r api.EraseRequest, done Done) *api.Error {
	if err := r.Check(); err != nil {
		return err
	}
	c, err := s.machine.Erase(stream, orAny(r.ExpectedVersion))
	if err != nil {
		return s.apiError(err)
	}
	c.Time = s.stamp()
	return s.propose(c, func(value any) any {
		v := value.(fsm.EraseResult)
		return &api.EraseResponse{Reply: api.Reply{Type: api.TypeErase}, Store: s.Name(), Erasure: v.Erasure, Changed: v.Changed}
	}, done)
}

// refuseErased keeps a command out of the log that names an erased stream. That lasts for ever, so
// the refusal needs no proof of leadership.
func (s *Store) refuseErased(command any) *api.Error {
	refused, err := s.machine.RefuseErased(command)
	if err != nil {
		return s.apiError(err)
	}
	return refused
}

// Erased lists the store's erasures, and asks the nodes how far they are. earlier are the deleted
// stores of its name.
func (m *Manager) Erased(ctx context.Context, s *Store, r api.ErasedRequest, nodes []api.NodeInfo, earlier []Spec) (*api.ErasedResponse, *api.Error) {
	res, err := m.listErased(ctx, s, r, earlier)
	if err != nil {
		return nil, err
	}
	q := scrub.Question{Store: s.spec.scrubbed(), Erasures: res.Last, NamedAt: s.machine.Gone().NamedAt}
	if n := len(res.Erasures); n > 0 {
		q.Erasures = res.Erasures[n-1].Number
	} else if r.Stream != "" {
		return nil, api.ErrStreamNotFound.With("stream %s was not erased from store %s; check the name, or erase it", r.Stream, s.Name())
	}
	if r.ListOnly || r.Deleted > 0 || q.Erasures == 0 {
		return res, nil
	}
	for _, spec := range earlier {
		q.Earlier = append(q.Earlier, spec.group())
	}
	for _, id := range s.group.Replicas() { // this node may not have heard of a new one yet
		if !slices.ContainsFunc(nodes, func(n api.NodeInfo) bool { return n.ServerID == id }) {
			nodes = append(slices.Clip(nodes), api.NodeInfo{Name: raftnode.ServerName(id), ServerID: id})
		}
	}
	res.Nodes = m.scrubber.Ask(ctx, nodes, q)
	res.Gone = !slices.ContainsFunc(res.Nodes, func(n api.ErasureNode) bool { return n.State != api.ErasureGone })
	return res, nil
}

func (m *Manager) listErased(ctx context.Context, s *Store, r api.ErasedRequest, earlier []Spec) (*api.ErasedResponse, *api.Error) {
	limit, refused := checkPage(r.Limit, 0, false)
	if refused == nil && r.Stream != "" {
		refused = api.CheckStreamName(r.Stream)
	}
	if refused == nil {
		refused = s.Catchup(ctx, r.ReadOptions)
	}
	if refused != nil {
		return nil, refused
	}
	q := fsm.ErasureQuery{Stream: r.Stream, After: r.After, Limit: min(limit, api.MaxErasures)}
	res := &api.ErasedResponse{Reply: api.Reply{Type: api.TypeErased}, Store: s.Name(), Incarnation: cmp.Or(r.Deleted, s.spec.Incarnation)}
	var err error
	found := r.Deleted == 0
	if found {
		res.Erasures, res.Last, err = s.machine.Erasures(q)
	} else if i := slices.IndexFunc(earlier, func(e Spec) bool { return e.Incarnation == r.Deleted }); i >= 0 {
		res.Erasures, res.Last, found = m.scrubber.ListDeleted(ctx, earlier[i].scrubbed(), q)
	}
	switch {
	case err != nil:
		return nil, s.apiError(err)
	case !found:
		return nil, api.ErrStoreNotFound.With("no node that answers has a deleted store %s of incarnation %d in removed/", s.Name(), r.Deleted)
	case res.Erasures == nil:
		res.Erasures = []api.Erasure{}
	}
	return res, nil
}

func (s Spec) scrubbed() scrub.Store { return scrub.Store{Name: s.Name, Group: s.group()} }

// scrubIfDue is called when a replica was listed: it may have an erasure from before.
func (m *Manager) scrubIfDue(s *Store) {
	if s.machine.Gone().Urgent() > s.machine.Scrubbed().Entry {
		m.scrubber.Look(s.spec.scrubbed())
	}
}

// endBefore implements scrub.Replica.EndBackups.
func (s *keySets) endBefore(entry uint64, force bool) (none bool) {
	s.mu.Lock()
	old := slices.DeleteFunc(slices.Clone(s.sets), func(set *keySet) bool { return set.head.Applied >= entry })
	s.mu.Unlock()
	if force {
		for _, set := range old {
			s.drop(set)
		}
	}
	return force || len(old) == 0
}

// scrubHost is the manager as its scrubber sees it.
type scrubHost struct{ *Manager }

var _ scrub.Host = scrubHost{}

func (m scrubHost) Stores() (all []scrub.Store) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, spec := range m.known {
		all = append(all, spec.scrubbed())
	}
	return all
}

func (m scrubHost) Replica(store scrub.Store) *scrub.Replica {
	s, ok := m.Get(store.Name)
	if !ok || s.spec.group() != store.Group {
		return nil
	}
	return &scrub.Replica{Group: s.group, Machine: s.machine, Scavenged: &s.scavenged, EndBackups: s.keySets.endBefore}
}

func (m scrubHost) spec(store scrub.Store) Spec {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.known[store.Name]
}

func (m scrubHost) Elsewhere(store scrub.Store) bool {
	spec := m.spec(store)
	_, err := os.Lstat(m.dir(spec))
	return spec.group() == store.Group && !m.here(spec) && errors.Is(err, fs.ErrNotExist)
}

func (m scrubHost) Leave(ctx context.Context, store scrub.Store) error {
	if spec := m.spec(store); spec.group() == store.Group {
		defer m.alone(spec)() // no replica is opened between the answer and the removal
		if st, err := m.ask(ctx, spec, raftnode.Leave); err == nil && !st.Member && !st.Votes && m.Elsewhere(store) {
			return m.cfg.Node.RemoveLog(store.Group)
		}
	}
	return errors.New("the store's leader has yet to confirm that it needs nothing of this node")
}

func (m scrubHost) Peers() []string { return m.peers(Spec{Members: []string{m.cfg.Node.ServerID()}}) }

func (m scrubHost) Differed(folder string) bool {
	why, err := os.ReadFile(filepath.Join(folder, damagedFile))
	return strings.Contains(string(why), errDiffers.Error()) || err != nil && !errors.Is(err, fs.ErrNotExist)
}
