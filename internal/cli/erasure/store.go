package erasure

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/watch"
)

// StoreReport is the proof of a store's erasure, with the users that still name the store.
type StoreReport struct {
	*api.StoreErasedResponse
	Users        []string `json:"users,omitzero"`
	UsersUnknown string   `json:"users_unknown,omitempty"` // why the users could not be listed
	// Unchecked lists the consumers of patterns that may have had the store's events, and ask for no erasures.
	Unchecked []string `json:"unchecked,omitempty"`
}

// StoreWait specifies what AwaitStore waits for.
type StoreWait struct {
	Wait      time.Duration
	Followers []string      // followers that must acknowledge the erasure
	All       bool          // so must all followers of patterns
	Grace     time.Duration // without All, how much of Wait is spent on those that owe it
	ListOnly  bool          // do not ask the nodes
	Down      bool          // also wait for nodes that are down
	Timeout   time.Duration // for each request
}

// AwaitStore polls until no node is still scrubbing and the followers have acknowledged, or the time is up.
func AwaitStore(ctx context.Context, cl *client.Client, store string, p StoreWait) (*StoreReport, error) {
	for end, grace := time.Now().Add(p.Wait), time.Now().Add(p.Grace); ; {
		ask, cancel := context.WithTimeout(ctx, p.Timeout)
		res, err := cl.StoreErased(ask, store, api.StoreErasedRequest{ListOnly: p.ListOnly})
		cancel()
		if err != nil {
			return nil, err
		}
		r := &StoreReport{StoreErasedResponse: res}
		working := awaitsNodes(res.Nodes, p.Down) || res.Followers != nil && len(r.missing(p.Followers)) > 0 ||
			slices.ContainsFunc(res.Awaited, func(f api.ErasureFollower) bool {
				return p.All || f.State == api.FollowerOwing && time.Now().Before(grace)
			})
		if !working || !time.Now().Before(end) || watch.Pause(ctx, askAgain) != nil {
			if p.All && r.FollowersUnknown == "" {
				r.checkFollowersKnown(ctx, cl, p.Timeout)
			}
			r.findUsers(ctx, cl, p.Timeout)
			r.findUnchecked(ctx, cl, p.Timeout)
			return r, nil
		}
	}
}

// findUsers looks for grants that name the store exactly. Patterns are ignored, since they cover other stores too.
func (r *StoreReport) findUsers(ctx context.Context, cl *client.Client, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	list, err := cl.Users(ctx)
	switch {
	case errors.Is(err, api.ErrForbidden):
		r.UsersUnknown = "only a cluster admin may list users"
	case err != nil:
		r.UsersUnknown = err.Error()
	default:
		r.Users = []string{}
		for _, u := range list.Users {
			if slices.ContainsFunc(u.Grants, func(g api.Grant) bool {
				return slices.Contains(g.Stores, r.Erasure.Store)
			}) {
				r.Users = append(r.Users, u.User)
			}
		}
	}
}

// findUnchecked is only a hint, so it lists none if the followers cannot be listed.
func (r *StoreReport) findUnchecked(ctx context.Context, cl *client.Client, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	all, _ := cl.Followers(ctx)
	for _, f := range all {
		if !f.View && !f.Dropped && f.Reaches(r.Erasure.Store) && f.Created.Before(r.Erasure.Time) {
			r.Unchecked = append(r.Unchecked, f.Name)
		}
	}
}

// Awaiting returns the incarnation of a store whose erasure is known to await its own follower of the name, or 0.
func Awaiting(ctx context.Context, cl *client.Client, store, follower string) uint64 {
	if api.IsPattern(store) {
		return 0
	}
	proof, err := cl.StoreErased(ctx, store, api.StoreErasedRequest{ListOnly: true})
	if err != nil || !slices.ContainsFunc(proof.Awaited, func(f api.ErasureFollower) bool {
		return f.Name == follower && f.Pattern == ""
	}) {
		return 0
	}
	return proof.Erasure.Incarnation
}

// missing returns those of the followers that are not known to be done.
func (r *StoreReport) missing(followers []string) []string {
	return slices.DeleteFunc(slices.Clone(followers), func(name string) bool {
		return slices.Contains(r.Followers, name) &&
			!slices.ContainsFunc(r.Awaited, func(f api.ErasureFollower) bool { return f.Name == name })
	})
}

// PrintStoreErasure prints what is erased.
func PrintStoreErasure(w io.Writer, e api.StoreErasure) {
	fmt.Fprintf(w, "Store %s is erased forever, up to incarnation %d.\n", e.Store, e.Incarnation)
}

// Print prints the nodes' progress, and what still contains or names the store.
func (r *StoreReport) Print(w io.Writer) {
	nodes := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0) // the followers' names do not widen its column
	PrintNodes(nodes, r.Nodes, time.Now())
	nodes.Flush()
	switch {
	case r.Exists:
		fmt.Fprintf(w, "A later store of this name exists (incarnation %d), and is not erased.\n", r.Later)
	case r.Later > 0:
		fmt.Fprintf(w, "A later store of this name is deleted (incarnation %d), and is not erased.\n", r.Later)
	}
	if len(r.Followers) > 0 {
		fmt.Fprintf(w, "Followers that have acknowledged it: %s.\n", strings.Join(r.Followers, ", "))
	}
	PrintFollowers(w, r.Awaited, r.FollowersUnknown, time.Now())
	if len(r.Unchecked) > 0 {
		fmt.Fprintf(w, "Consumers that ask for no erasures, and keep what they have had: %s.\n",
			strings.Join(r.Unchecked, ", "))
	}
	switch users := strings.Join(r.Users, ", "); {
	case r.UsersUnknown != "":
		fmt.Fprintf(w, "Users may still name it; that was not checked: %s.\n", r.UsersUnknown)
	case users == "":
		fmt.Fprintln(w, "No user has a role that names it.")
	case r.Exists:
		fmt.Fprintf(w, "Users that still name it: %s. Their roles apply to the later store.\n", users)
	default:
		fmt.Fprintf(w, "Users that still name it: %s. Remove them, or revoke their roles.\n", users)
	}
	PrintBackups(w, api.Erasure{Time: r.Erasure.Time})
	for _, destination := range r.Continuous {
		fmt.Fprintf(w, "The continuous backup to %q has it; with --keep-for, for that period and --full-every. "+
			"Once it has seen the erasure, it does not restore the store, not even to an earlier time.\n", destination)
	}
	if b := r.Backup; b != nil {
		fmt.Fprintf(w, "The last one that was reported is of %s, at position %d.\n",
			b.Time.Local().Format(toMinute), b.Position)
	} else if r.Later == 0 && r.Continuous == nil { // a later store's report would replace this one's
		fmt.Fprintln(w, "The cluster knows of no backup.")
	}
}

// checkFollowersKnown notices a reply that lists no followers of patterns because its node has none. Compat 0.4.0.
func (r *StoreReport) checkFollowersKnown(ctx context.Context, cl *client.Client, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if _, err := cl.Followers(ctx); errors.Is(err, api.ErrFeature) {
		r.FollowersUnknown = api.UnknownUntilUpgraded
	}
}

// Unfinished returns an error unless every node is done, and the followers have acknowledged. With all,
// that includes every follower of a pattern.
func (r *StoreReport) Unfinished(followers []string, all bool) error {
	for _, f := range r.Awaited {
		if all && !slices.Contains(followers, f.Name) {
			followers = append(slices.Clip(followers), f.Name)
		}
	}
	again := "wait for that with: " + WaitCommand(r.Erasure.Store, followers)
	switch nodes, missing := notGone(r.Nodes), r.missing(followers); {
	case len(nodes) > 0:
		return fmt.Errorf("not gone yet from the files of %s; %s", strings.Join(nodes, ", "), again)
	case all && r.FollowersUnknown != "":
		return errors.New(r.FollowersUnknown)
	case (len(missing) > 0 || all) && r.Followers == nil:
		return errors.New("the reply does not list the followers: " +
			"the user may neither erase the store nor list its subscriptions")
	case len(missing) > 0 && r.Exists:
		return fmt.Errorf("not acknowledged by %s; check the spelling, and that it runs; "+
			"if it is a consumer that already reads the later store, it is not told of this erasure, "+
			"and keeps the earlier store's data until you remove it", strings.Join(missing, ", "))
	case len(missing) > 0:
		return fmt.Errorf("not acknowledged yet by %s; check the spelling, and that it runs; %s",
			strings.Join(missing, ", "), again)
	}
	return nil
}

// WaitCommand returns the command that waits for the nodes, and for these followers.
func WaitCommand(store string, followers []string) string {
	command := "quorate store erased --wait 1m "
	for _, name := range followers {
		command += "--follower=" + name + " "
	}
	return command + Argument(store)
}

// Argument formats a store's name as the last word of a command line, such that it is not taken for a flag.
func Argument(store string) string {
	if strings.HasPrefix(store, "-") {
		return "-- " + store
	}
	return store
}
