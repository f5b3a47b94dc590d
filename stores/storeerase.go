package stores

import (
	"context"
	"errors"
	"slices"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores/scrub"
)

// Erased is one incarnation of a store that is erased.
type Erased = scrub.Erased

// Erase schedules the removal of the stores from every file of the node. Reconcile or Follow must already
// have been called with their deletion. Erase does not block.
func (m *Manager) Erase(stores []Erased) { m.scrubber.Erase(stores) }

// StoreErased asks the nodes for their progress with the erasure of a store.
func (m *Manager) StoreErased(
	ctx context.Context, e api.StoreErasure, nodes []api.NodeInfo,
) (_ []api.ErasureNode, gone bool) {
	states := m.scrubber.Ask(ctx, nodes, scrub.Question{Store: scrub.Store{Name: e.Store}, ErasedAt: e.Position})
	return states, allGone(states)
}

func allGone(nodes []api.ErasureNode) bool {
	return !slices.ContainsFunc(nodes, func(n api.ErasureNode) bool { return n.State != api.ErasureGone })
}

func (h scrubHost) Discard(groups []wal.GroupID) error {
	m := h.m
	config, open := m.Get(api.ConfigStore)
	if !open {
		return errors.New("its replica of the configuration is not open")
	}
	// A starting node reads the config store's state file. If that file lacked the erasure, the node would
	// reopen the erased store, and a node that missed the erasure could send it the data again.
	if err := config.Machine.Flush(); err != nil {
		return err
	}
	m.following.Lock() // SetAsideUnknown moves the same folders
	defer m.following.Unlock()
	var err error
	for _, id := range groups {
		err = errors.Join(err, m.folders.setAside(id.String()))
	}
	if err != nil || !slices.ContainsFunc(groups, m.cfg.Node.LogTraces) {
		return err
	}
	logged, err := m.cfg.Node.LoggedGroups()
	erased := make(map[wal.GroupID]bool, len(groups))
	for _, id := range groups {
		erased[id] = true
	}
	for _, id := range logged {
		if erased[id] {
			err = errors.Join(err, m.cfg.Node.RemoveLog(id))
		}
	}
	return err
}
