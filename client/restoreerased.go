package client

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/quorate/quorate/api"
)

// LeftOut reports the erased streams that a restore has left out, and what it could not determine.
type LeftOut struct {
	InBackup int      `json:"in_backup"`         // erasures that the backup's files know of
	Since    int      `json:"since"`             // erasures found elsewhere
	Unknown  []string `json:"unknown,omitempty"` // reasons why some erased streams may have been restored
}

// Erasures returns the erasures that the newest file knows of.
func (c BackupChain) Erasures() (list []api.Erasure, _ error) {
	for k, err := range c.Keys() {
		if err != nil {
			return nil, err
		}
		if e, ok := k.Erasure(); ok {
			list = append(list, e)
		}
	}
	return list, nil
}

// markErasures raises the backup's format if the store has erasures, so that release 0.2.0 refuses the file
// as too new.
func (s *Store) markErasures(ctx context.Context, h *BackupHeader) error {
	res, err := s.Erased(ctx, api.ErasedRequest{ListOnly: true, Limit: 1})
	if err == nil && res.Last > 0 {
		h.Format = partFormat
	}
	return err
}

// leaveOut sends the store all erasures that can be found. It runs right before the end step of the restore,
// which carries them out.
func (r *restorer) leaveOut(ctx context.Context) error {
	// The key pages that were sent may come from an earlier file, which lacks the later erasures.
	all, err := r.backup.Files.Erasures()
	if err != nil {
		return err
	}
	found, unknown := r.erasedSince(ctx)
	ofOriginal, others, err := r.erasedInTarget(ctx)
	if err != nil {
		unknown = append(unknown, fmt.Sprintf("not all erasures of the original store are known (%v)", err))
	}
	own, seen := len(all), make(map[api.Digest]bool)
	all = slices.DeleteFunc(slices.Concat(all, found, ofOriginal, r.options.Erased), func(e api.Erasure) (twice bool) {
		twice, seen[e.Hash] = seen[e.Hash], true
		return twice
	})
	if slices.ContainsFunc(others, func(e api.Erasure) bool { return !seen[e.Hash] }) {
		unknown = append(unknown, fmt.Sprintf("an earlier store %s has erased streams, and may have had these events",
			r.store.name))
	}
	for some := range slices.Chunk(all, api.MaxErasures) {
		if _, err := r.step(ctx, api.RestoreRequest{Step: api.RestoreErased, Erased: some}); err != nil {
			return fmt.Errorf("leave erased streams out: %w", err)
		}
	}
	if r.options.LeftOut != nil {
		r.options.LeftOut(LeftOut{InBackup: own, Since: len(all) - own, Unknown: unknown})
	}
	return nil
}

// erasedInTarget returns the erasures of the deleted stores that have had the target's name, if the backup has another.
// Those of the store that the backup's one is a copy of apply. The others may be a stranger's. An error means that
// ofOriginal is incomplete.
func (r *restorer) erasedInTarget(ctx context.Context) (ofOriginal, others []api.Erasure, incomplete error) {
	h, name := &r.backup.Header, r.store.name
	if h.Store == name {
		return nil, nil, nil
	}
	asking, cancel := context.WithTimeout(ctx, askPatience)
	defer cancel()
	// A user who may not read the history of the name learns of no earlier store.
	cluster, _ := r.store.client.clusterID(asking)
	deleted, _, _ := r.store.client.heirsOf(ctx, &BackupHeader{Cluster: cluster, Store: name})
	for _, incarnation := range deleted {
		list, err := r.store.listErasures(ctx, api.ErasedRequest{ReadOptions: readLocally, Deleted: incarnation})
		if slices.ContainsFunc(h.SameAs, func(s api.SameAs) bool {
			return s.Cluster == cluster && s.Store == name && s.Incarnation == incarnation
		}) {
			ofOriginal, incomplete = list, err
		} else {
			others = append(others, list...)
		}
	}
	return ofOriginal, others, incomplete
}

var readLocally = api.ReadOptions{Consistency: api.Local}

// listErasures returns what it has found, also with an error.
func (s *Store) listErasures(ctx context.Context, q api.ErasedRequest) (found []api.Erasure, _ error) {
	ctx, cancel := context.WithTimeout(ctx, askPatience)
	defer cancel()
	for e, err := range s.erasures(ctx, q, 0) {
		if err != nil {
			return found, err
		}
		found = append(found, e)
	}
	return found, nil
}

// erasedSince fetches the erasures of the store that was backed up, and of all later stores of the same name.
func (r *restorer) erasedSince(ctx context.Context) (found []api.Erasure, unknown []string) {
	h := &r.backup.Header
	deleted, lives, err := r.store.client.heirsOf(ctx, h)
	if err != nil {
		return nil, []string{err.Error()}
	}
	list := func(q api.ErasedRequest) error {
		more, err := r.store.client.Store(h.Store).listErasures(ctx, q)
		found = append(found, more...)
		return err
	}
	for _, incarnation := range deleted {
		if err := list(api.ErasedRequest{ReadOptions: readLocally, Deleted: incarnation}); err != nil {
			unknown = append(unknown,
				fmt.Sprintf("store %s was deleted, and not all erasures of incarnation %d are known (%v)",
					h.Store, incarnation, err))
		}
	}
	if lives && h.Store != r.store.name {
		if err := list(api.ErasedRequest{}); err != nil {
			unknown = append(unknown, fmt.Sprintf("store %s does not report its latest erasures (%v)", h.Store, err))
			// Fall back to a local read, which may return some of the erasures.
			_ = list(api.ErasedRequest{ReadOptions: readLocally})
		}
	}
	return found, unknown
}

// heirsOf returns the deleted incarnations of a backup's store from the backup's incarnation onwards, and
// whether a store has the name now.
func (c *Client) heirsOf(ctx context.Context, h *BackupHeader) (deleted []uint64, lives bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, askPatience)
	defer cancel()
	if cluster, err := c.clusterID(ctx); err != nil {
		return nil, false, err
	} else if cluster != h.Cluster {
		return nil, false, errors.New("the backup is of another cluster")
	}
	changes, err := c.changesOf(ctx, h.Store)
	if err != nil {
		return nil, false, fmt.Errorf("the history of store %s cannot be read (%w)", h.Store, err)
	}
	for _, change := range changes {
		lives = change.Kind != "deleted"
		if !lives && change.Incarnation >= h.Incarnation {
			deleted = append(deleted, change.Incarnation)
		}
	}
	return slices.Compact(deleted), lives, nil // erasing a deleted store records its deletion a second time
}
