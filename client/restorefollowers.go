package client

import (
	"context"
	"errors"

	"github.com/quorate/quorate/api"
)

// restartFollowers deletes the subscriptions that a backup has brought for consumers of patterns, if those
// consumers do not have the events. Their next fetch creates them again. It is safe to repeat.
func (s *Store) restartFollowers(ctx context.Context, b *Backup, o RestoreOptions) error {
	ctx, cancel := context.WithTimeout(ctx, askPatience)
	defer cancel()
	record, err := s.client.StoreRecord(ctx, s.name)
	if err != nil {
		return err
	}
	if s.name == b.Header.Store {
		proof, err := s.client.StoreErased(ctx, s.name, api.StoreErasedRequest{ListOnly: true})
		if errors.Is(err, api.ErrConfigNotFound) {
			return nil
		}
		// Consumers are not told of an erasure that comes after this store.
		if err != nil || proof.Erasure.Incarnation < b.Header.Incarnation || proof.Erasure.Position > record.ID {
			return err
		}
	}
	subs, err := s.Subscriptions(ctx)
	var restarted, kept []string
	for _, sub := range subs {
		switch {
		case err != nil, sub.ID == 0, sub.Config.View, sub.Created.After(record.Created): // not from the backup
		case sub.Pattern == "":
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
