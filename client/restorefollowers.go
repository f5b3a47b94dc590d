package client

import (
	"context"
	"errors"
	"slices"

	"github.com/quorate/quorate/api"
)

// mostInHeader is how many names fill a quarter of a backup's header at most.
const mostInHeader = maxHeader / 4 / (api.MaxStoreName + len(`"",`))

// noteFollowers sets the header's Followers, Views and Patterns.
func (s *Store) noteFollowers(ctx context.Context, h *BackupHeader) error {
	subs, err := s.Subscriptions(ctx)
	for _, sub := range subs {
		if sub.ID != 0 && sub.Erasures != "" && !sub.Config.View && len(h.Followers) < 2*mostInHeader {
			h.Followers = append(h.Followers, sub.Name)
		}
		if sub.ID == 0 && sub.Config.View && len(h.Views) < mostInHeader/4 {
			h.Views = append(h.Views, sub.Name)
		}
		if sub.ID != 0 && sub.Pattern != "" && len(h.Patterns) < mostInHeader/2 {
			if h.Patterns == nil {
				h.Patterns = map[string]string{}
			}
			h.Patterns[sub.Name] = sub.Pattern
		}
	}
	return err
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
	return s.registerViews(ctx, h)
}

// registerViews is registerFollowers for the views that only the backup's cluster knows.
func (s *Store) registerViews(ctx context.Context, h *BackupHeader) error {
	if s.name != h.Store || len(h.Views) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, askPatience)
	defer cancel()
	if cluster, err := s.client.clusterID(ctx); err != nil || cluster == h.Cluster {
		return err
	}
	subs, err := s.Subscriptions(ctx)
	for _, name := range h.Views {
		if err == nil && !slices.ContainsFunc(subs, func(sub api.SubscriptionInfo) bool { return sub.Name == name }) {
			_, err = s.ReportView(ctx, name, api.ViewRequest{})
		}
	}
	return err
}

// restartFollowers makes the followers of patterns that lack the restored events begin at the first one. It is safe
// to repeat. early is the api.RestoreRequest.Restart that the restore has ended with.
func (s *Store) restartFollowers(ctx context.Context, b *Backup, early []string, o RestoreOptions) error {
	ctx, cancel := context.WithTimeout(ctx, askPatience)
	defer cancel()
	subs, err := s.Subscriptions(ctx)
	if err == nil {
		subs, err = s.deleteRetired(ctx, b, subs, o)
	}
	for i := range subs {
		sub := &subs[i]
		// The follower's user may get its role for this store later, and a consumer may be started for a copy.
		if was := b.Header.Patterns[sub.Name]; was != "" && (api.MatchStore(was, s.name) || !sub.Config.View) {
			sub.Pattern = was
		}
		// A view's entry from the backup proves nothing, and the events' times hide that they are new here.
		reported := sub.ID != 0 && (sub.Erasures == api.FollowerDone || sub.Erasures == api.FollowerOwing)
		if err == nil && sub.Config.View && sub.Pattern != "" && !reported {
			_, err = s.ReportView(ctx, sub.Name, api.ViewRequest{})
		}
	}
	if err != nil {
		return err
	}
	return s.restartConsumers(ctx, b, subs, early, o)
}

// deleteRetired deletes the entries of followers that were retired since the backup, as quorate follower delete
// has done in the stores that existed. It returns the others.
func (s *Store) deleteRetired(
	ctx context.Context, b *Backup, subs []api.SubscriptionInfo, o RestoreOptions,
) (rest []api.SubscriptionInfo, _ error) {
	h := &b.Header
	if cluster, err := s.client.clusterID(ctx); err != nil || cluster != h.Cluster || s.name != h.Store ||
		len(h.Patterns) == 0 {
		return subs, err
	}
	proof, err := s.replaced(ctx, h, o)
	if err != nil {
		return nil, err
	}
	var restarted []string
	for _, sub := range subs {
		// A view that has lost its role does not count in a store that replaces an erased one, but may have its data.
		awaited := sub.Config.View && proof != nil &&
			slices.ContainsFunc(proof.Awaited, func(f api.ErasureFollower) bool { return f.Name == sub.Name })
		successor := sub.Registered.After(b.Summary.Time) && !sub.Config.View // a view has its own checkpoints
		if h.Patterns[sub.Name] == "" || sub.ID == 0 || sub.Created.After(b.Summary.Time) ||
			sub.Pattern != "" && !successor || awaited {
			rest = append(rest, sub)
		} else if _, err := s.Subscription(sub.Name).Delete(ctx); err != nil {
			return nil, err
		} else if !sub.Config.View {
			restarted = append(restarted, sub.Name)
		}
	}
	if len(restarted) > 0 && o.Subscriptions != nil {
		o.Subscriptions(restarted, nil)
	}
	return rest, nil
}

// replaced returns nil if consumers may have the backup's events from a store of this name. Otherwise it returns the
// proof of the erasure that has made them forget those, which is empty if the store has another name than the backup's.
func (s *Store) replaced(ctx context.Context, h *BackupHeader, o RestoreOptions) (*api.StoreErasedResponse, error) {
	if s.name != h.Store {
		return new(api.StoreErasedResponse), nil
	}
	proof, err := s.client.StoreErased(ctx, s.name, api.StoreErasedRequest{ListOnly: true})
	if errors.Is(err, api.ErrConfigNotFound) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	// The incarnations of two clusters cannot be compared.
	if cluster, err := s.client.clusterID(ctx); err != nil ||
		(cluster == h.Cluster || o.WholeCluster) && proof.Erasure.Incarnation < h.Incarnation {
		return nil, err
	}
	return proof, nil
}

// lacksEvents reports whether the consumer of a pattern lacks the backup's events, or is about to forget them.
func (s *Store) lacksEvents(consumer string, h *BackupHeader, proof *api.StoreErasedResponse) bool {
	return s.name != h.Store || slices.Contains(proof.Followers, consumer) ||
		slices.ContainsFunc(proof.Awaited, func(f api.ErasureFollower) bool {
			// One that has missed the newest erasure may have followed an earlier one.
			return f.Name == consumer && (f.State == api.FollowerOwing || h.Incarnation < proof.Erasure.Incarnation)
		})
}

// toRestart returns the followers of patterns that the backup names, and that lack its events.
func (s *Store) toRestart(ctx context.Context, h *BackupHeader, o RestoreOptions) (names []string) {
	if len(h.Patterns) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, askPatience)
	defer cancel()
	proof, _ := s.replaced(ctx, h, o) // restartConsumers asks again, and reports an error
	for name := range h.Patterns {
		if slices.Contains(o.Restart, name) || proof != nil && s.lacksEvents(name, h, proof) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names[:min(len(names), api.MaxFollowers)]
}

// restartConsumers deletes the subscriptions that a backup has brought for consumers of patterns, if those
// consumers do not have the events. Their next fetch creates them again.
func (s *Store) restartConsumers(
	ctx context.Context, b *Backup, subs []api.SubscriptionInfo, early []string, o RestoreOptions,
) error {
	record, err := s.client.StoreRecord(ctx, s.name)
	if err != nil {
		return err
	}
	proof, err := s.replaced(ctx, &b.Header, o)
	if err != nil {
		return err
	}
	var kept []string
	restarted := slices.DeleteFunc(early, func(name string) bool {
		return slices.ContainsFunc(subs, func(sub api.SubscriptionInfo) bool {
			return sub.Name == name && (sub.Config.View || sub.Config.DeliverSubject != "")
		})
	})
	for _, sub := range subs {
		switch {
		case err != nil, sub.ID == 0, sub.Config.View:
		case sub.Created.After(record.Created) && sub.Created.After(b.Summary.Time): // not from the backup
		case sub.Config.DeliverSubject != "": // it has no consumer of a pattern
		case proof == nil: // the cluster cannot always tell whether it has been started over since the backup
			kept = append(kept, sub.Name)
		case sub.Pattern != "" && s.lacksEvents(sub.Name, &b.Header, proof):
			_, err = s.Subscription(sub.Name).Delete(ctx)
			restarted = append(restarted, sub.Name)
		// Its consumer may be one that creates no subscription.
		case slices.Contains(proof.Followers, sub.Name) && proof.FollowersUnknown != "":
			if _, err = s.Subscription(sub.Name).Delete(ctx); err == nil {
				_, err = s.Subscription(sub.Name).Create(ctx, sub.Config)
			}
			if errors.Is(err, api.ErrSubscriptionExists) {
				err = nil
			}
			restarted = append(restarted, sub.Name)
		default:
			kept = append(kept, sub.Name)
		}
	}
	if err == nil && o.Subscriptions != nil && len(restarted)+len(kept) > 0 {
		o.Subscriptions(restarted, kept)
	}
	return err
}
