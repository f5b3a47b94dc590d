package client

import (
	"context"
	"errors"
	"slices"

	"github.com/quorate/quorate/api"
)

// mostInHeader is how many names fill half of a backup's header at most.
const mostInHeader = maxHeader / 2 / (api.MaxStoreName + len(`"",`))

// erasureFollowers returns the value of BackupHeader.Followers.
func (s *Store) erasureFollowers(ctx context.Context) (names []string, _ error) {
	subs, err := s.Subscriptions(ctx)
	for _, sub := range subs {
		if sub.ID != 0 && sub.Erasures != "" && !sub.Config.View && len(names) < mostInHeader {
			names = append(names, sub.Name)
		}
	}
	return names, err
}

// registerFollowers makes the proofs of erasures wait for the backup's followers, before those have run again. A
// copy under another name has none. It is safe to repeat.
func (s *Store) registerFollowers(ctx context.Context, h *BackupHeader) error {
	for i := 0; s.name == h.Store && i < len(h.Followers); i++ {
		asking, cancel := context.WithTimeout(ctx, askPatience)
		_, err := s.AckErased(asking, h.Followers[i], api.ErasedAckRequest{})
		cancel()
		if err != nil && !errors.Is(err, api.ErrSubscriptionNotFound) {
			return err
		}
	}
	return nil
}

// restartFollowers deletes the subscriptions that a backup has brought for consumers of patterns, if those
// consumers do not have the events. Their next fetch creates them again. It is safe to repeat.
func (s *Store) restartFollowers(ctx context.Context, b *Backup, o RestoreOptions) error {
	ctx, cancel := context.WithTimeout(ctx, askPatience)
	defer cancel()
	record, err := s.client.StoreRecord(ctx, s.name)
	if err != nil {
		return err
	}
	lacks := func(string) bool { return true }
	if s.name == b.Header.Store {
		proof, err := s.client.StoreErased(ctx, s.name, api.StoreErasedRequest{ListOnly: true})
		if errors.Is(err, api.ErrConfigNotFound) {
			return nil
		} else if err != nil || proof.Erasure.Incarnation < b.Header.Incarnation {
			return err
		}
		lacks = func(name string) bool { // it has been told of the erasure, or will be
			return slices.Contains(proof.Followers, name) ||
				slices.ContainsFunc(proof.Awaited, func(f api.ErasureFollower) bool {
					return f.Name == name && f.State == api.FollowerOwing
				})
		}
	}
	subs, err := s.Subscriptions(ctx)
	var restarted, kept []string
	for _, sub := range subs {
		switch {
		case err != nil, sub.ID == 0, sub.Config.View, sub.Created.After(record.Created): // not from the backup
		case sub.Config.DeliverSubject != "": // it has no consumer of a pattern
		case sub.Pattern == "", !lacks(sub.Name):
			kept = append(kept, sub.Name)
		default:
			_, err = s.Subscription(sub.Name).Delete(ctx)
			restarted = append(restarted, sub.Name)
		}
	}
	if err == nil && o.Subscriptions != nil && len(restarted)+len(kept) > 0 {
		o.Subscriptions(restarted, kept)
	}
	return err
}
