package erasure

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// awaits reports whether the reply has a follower to wait for.
func (p Patience) awaits(res *api.ErasedResponse) bool {
	return slices.ContainsFunc(res.Followers, func(f api.ErasureFollower) bool {
		return f.State == api.FollowerOwing || p.Unknown && f.State == api.FollowerUnknown
	})
}

// PrintFollowers writes a line for each view, feed and subscription, with a tab after its name. unknown
// is why the list may be incomplete.
func PrintFollowers(w io.Writer, followers []api.ErasureFollower, unknown string, now time.Time) {
	for _, f := range followers {
		kind, says := "subscription", f.State
		if f.View {
			kind = "view"
		}
		switch f.State {
		case api.FollowerOwing:
			says = "owing" + since(f.Since.In(now.Location()), now) + ": it may still have the data"
		case api.FollowerUnknown:
			says = "unknown: " + cmp.Or(f.Reason, "it does not report that it follows erasures")
		}
		fmt.Fprintf(w, "%s %s\t%s\n", kind, f.Name, says)
	}
	if unknown != "" {
		fmt.Fprintf(w, "other followers\tunknown: %s\n", unknown)
	}
}

// WarnOfUnlisted prints the subscriptions that are not registered as followers. A subscription may be
// unregistered only because it has not run since a restore. This is just a hint, so nothing is printed if the
// subscriptions cannot be listed.
func WarnOfUnlisted(ctx context.Context, w io.Writer, s *client.Store, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	subs, _ := s.Subscriptions(ctx)
	var names []string
	for _, sub := range subs {
		if sub.Erasures == "" {
			names = append(names, sub.Name)
		}
	}
	if len(names) > 0 {
		fmt.Fprintf(w, "quorate: not checked, since they have not registered as followers of erasures: %s\n",
			strings.Join(names, ", "))
	}
}

// Unfollowed returns an error unless every follower is known to be done.
func Unfollowed(res *api.ErasedResponse) error {
	if res.Followers == nil {
		return errors.New("the reply does not list the followers: " +
			"the store is deleted, or the user may not list subscriptions")
	}
	var names []string
	remove := "quorate subscription delete " + res.Store + " NAME"
	for _, f := range res.Followers {
		if f.State != api.FollowerDone {
			names = append(names, f.Name+" ("+f.State+")")
			if f.Pattern != "" {
				remove = "quorate follower delete " + f.Name
			}
		}
	}
	// Until an upgrade is finished, the proof passes as it does with the last release.
	unknown := res.FollowersUnknown
	if len(names) == 0 && unknown != "" && !strings.HasPrefix(unknown, api.UnknownUntilUpgraded) {
		return errors.New("there may be other followers: " + unknown)
	}
	if len(names) == 0 {
		return nil
	}
	return fmt.Errorf("not followed by %s; start or repair them, or remove one that is out of use: %s",
		strings.Join(names, ", "), remove)
}
