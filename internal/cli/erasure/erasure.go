// Package erasure waits until the nodes have scrubbed an erased stream or store and its followers have
// acknowledged the erasure, and prints their progress.
package erasure

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/watch"
)

const askAgain = 250 * time.Millisecond

// Patience is how long Await waits.
type Patience struct {
	Wait      time.Duration // in total
	Followers time.Duration // how much of Wait may be spent waiting for followers once the nodes are done
	Unknown   bool          // also wait for followers in state unknown, as they briefly are after a restore
	Down      bool          // also wait for nodes that are down
	Timeout   time.Duration // for each request
}

// Await polls until no node is still scrubbing and no follower has yet to acknowledge the erasure, or until
// the time in p is up. If stream is empty, it covers all erasures of the store.
func Await(ctx context.Context, s *client.Store, stream string, p Patience) (*api.ErasedResponse, error) {
	return await(ctx, s, api.ErasedRequest{Stream: stream}, p)
}

// AwaitDeleted is like Await, for the newest deleted store of that name that has such an erasure, or else for
// one that may have had it. It returns nil if the nodes know of no such store.
func AwaitDeleted(
	ctx context.Context, cl *client.Client, store, stream string, p Patience,
) (found *api.ErasedResponse) {
	ask, cancel := context.WithTimeout(ctx, p.Timeout)
	defer cancel()
	history, err := cl.StoreHistory(ask, store, api.ConfigHistoryRequest{Backward: true})
	if err != nil {
		return nil
	}
	for _, change := range history.Changes {
		if change.Kind != "deleted" {
			continue
		}
		res, err := await(ctx, cl.Store(store), api.ErasedRequest{Stream: stream, Deleted: change.Incarnation}, p)
		if err == nil && len(res.Erasures) > 0 {
			return res
		}
		if err == nil && !res.Complete && found == nil {
			found = res
		}
	}
	return found
}

// WarnOfDeleted warns if a deleted store of the name has an erasure that the proof of all erasures lacks.
func WarnOfDeleted(
	ctx context.Context, w io.Writer, cl *client.Client, proof *api.ErasedResponse, timeout time.Duration,
) {
	earlier := AwaitDeleted(ctx, cl, proof.Store, "", Patience{Timeout: timeout})
	covered := make(map[string]bool, len(proof.Erasures))
	for _, x := range proof.Erasures {
		covered[string(x.Hash[:])] = true
	}
	isUncovered := func(x api.Erasure) bool { return !covered[string(x.Hash[:])] }
	if earlier != nil && slices.ContainsFunc(earlier.Erasures, isUncovered) {
		fmt.Fprintf(w, "quorate: not checked: the erasures of incarnation %d of %s, which is deleted, and whose "+
			"followers may have missed them; name a stream, or run quorate store erase --deleted %[2]s\n",
			earlier.Incarnation, proof.Store)
	}
}

func await(ctx context.Context, s *client.Store, r api.ErasedRequest, p Patience) (*api.ErasedResponse, error) {
	ask := func(r api.ErasedRequest) (*api.ErasedResponse, error) {
		ctx, cancel := context.WithTimeout(ctx, p.Timeout)
		defer cancel()
		return s.Erased(ctx, r)
	}
	var before []api.Erasure
	r.Limit = api.MaxErasures
	var nodesDone time.Time
	for end := time.Now().Add(p.Wait); ; {
		res, err := ask(r)
		if err != nil {
			return nil, err
		}
		if n := uint64(len(res.Erasures)); r.Stream == "" && r.After+n < res.Last {
			before, r.After = append(before, res.Erasures...), r.After+n
			continue
		}
		working := awaitsNodes(res.Nodes, p.Down)
		if !working && nodesDone.IsZero() {
			nodesDone = time.Now()
		}
		working = working || p.awaits(res) && time.Since(nodesDone) < p.Followers
		if !working || time.Now().After(end) || watch.Pause(ctx, askAgain) != nil {
			res.Erasures = slices.Insert(res.Erasures, 0, before...)
			return res, nil
		}
	}
}

// awaitsNodes reports whether a node is still at work. With down, a node that is down counts too.
func awaitsNodes(nodes []api.ErasureNode, down bool) bool {
	return slices.ContainsFunc(nodes, func(n api.ErasureNode) bool {
		return n.State == api.ErasurePending || down && n.State == api.ErasureDown
	})
}

// notGone names the nodes that are not done.
func notGone(nodes []api.ErasureNode) (names []string) {
	for _, n := range nodes {
		if n.State != api.ErasureGone {
			names = append(names, n.Name)
		}
	}
	return names
}

// PrintList prints a store's erasures, and the progress of nodes and followers.
func PrintList(w io.Writer, res *api.ErasedResponse, deleted bool) {
	if deleted {
		fmt.Fprintf(w, "Incarnation %d of %s is deleted. Its files are in removed/ of the nodes.\n",
			res.Incarnation, res.Store)
		if !res.Complete {
			fmt.Fprintln(w, "Too few of them are left to know all its erasures.")
		}
	} else if len(res.Erasures) == 0 {
		fmt.Fprintf(w, "no stream of %s was erased\n", res.Store)
	}
	if len(res.Erasures) > 0 {
		fmt.Fprintln(w, "NUMBER\tERASED\tSHA-256 OF THE NAME")
		for _, x := range res.Erasures {
			fmt.Fprintf(w, "%d\t%s\t%x\n", x.Number, x.Time.Local().Format(time.DateTime), x.Hash)
		}
		fmt.Fprintln(w)
	}
	PrintNodes(w, res.Nodes, time.Now())
	PrintFollowers(w, res.Followers, res.FollowersUnknown, time.Now())
}

// PrintNodes writes a line for each node, with a tab after its name.
func PrintNodes(w io.Writer, nodes []api.ErasureNode, now time.Time) {
	for _, n := range nodes {
		says := "not yet: " + n.Reason
		switch n.State {
		case api.ErasureGone:
			says = "gone from every file"
		case api.ErasureKept:
			says = "kept: " + n.Reason
		case api.ErasureDown:
			says = "down" + since(n.Since.In(now.Location()), now) + "; it erases when it is back"
		}
		fmt.Fprintf(w, "%s\t%s\n", n.Name, says)
	}
}

const toMinute = "2006-01-02 15:04"

func since(t, now time.Time) string {
	switch {
	case t.IsZero():
		return ""
	case t.Format(time.DateOnly) == now.Format(time.DateOnly):
		return " since " + t.Format("15:04")
	}
	return " since " + t.Format(toMinute)
}

// PrintBackups prints which backups still contain the erased data. The time is rounded up.
func PrintBackups(w io.Writer, e api.Erasure) {
	fmt.Fprintf(w, "Backups that were made before %s still have it.\n",
		e.Time.Add(time.Minute).Local().Format(toMinute))
}

// Unfinished returns an error unless every node is done.
func Unfinished(res *api.ErasedResponse, stream string) error {
	names := notGone(res.Nodes)
	if len(names) == 0 {
		return nil
	}
	return fmt.Errorf("not gone yet from the files of %s; check again with: quorate stream erased %s",
		strings.Join(names, ", "), strings.TrimSpace(res.Store+" "+stream))
}

// Mentions reports whether a subscription's name or config has the stream's name in it.
func Mentions(sub api.SubscriptionInfo, stream string) bool {
	config, _ := json.Marshal(sub.Config)
	name, _ := json.Marshal(stream)
	text := regexp.QuoteMeta(string(name[1 : len(name)-1]))
	// Match neither a part of a longer word nor the name of a field.
	return regexp.MustCompile(`[^\pL\pN_]` + text + `([^\pL\pN_"]|"[^:])`).
		MatchString(" " + sub.Name + " " + string(config))
}
