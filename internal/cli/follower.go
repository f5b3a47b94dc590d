package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/base/shell"
)

type followerCmd struct {
	List   followerListCmd   `cmd:"" help:"List the consumers, views and feeds of patterns, with their progress."`
	Delete followerDeleteCmd `cmd:"" help:"Retire a follower that is out of use, and delete its subscription in each store."`
}

type followerListCmd struct{ clientFlags }

func (c *followerListCmd) Run(e *env) error {
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		list, err := cl.Followers(ctx)
		if err != nil {
			return err
		}
		return c.print(e, list, func(w *tabwriter.Writer) {
			fmt.Fprintln(w,
				"FOLLOWER\tPATTERN\tKIND\tUSER\tSTORES\tLAG\tPARKED\tSTUCK\tERASURES OWED\tLAST SEEN\tID\tDESTINATION")
			for _, f := range list {
				kind, lag, owed := "consumer", fmt.Sprint(f.Lag), fmt.Sprint(f.Owed)
				if f.View {
					kind = "view"
				}
				if f.Unsure > 0 {
					lag += " (" + english.Count(f.Unsure, "store") + " unsure)"
				}
				if !f.Erasures && !f.Dropped {
					owed = "not followed"
				} else if f.Rewound {
					owed = "unknown"
				} else if f.Unknown > 0 {
					owed = strings.TrimPrefix(owed+", unknown in "+english.Count(f.Unknown, "store"), "0, ")
				}
				fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%d\t%s\t%d\t%d\t%s\t%s\t%s\t%s\n", f.Name, f.Stores, kind,
					shell.Cell(cmp.Or(f.User, "-")),
					f.Covers, lag, f.Parked, max(f.Stuck, f.Failing), owed, f.Seen.Local().Format(time.DateTime), f.ID,
					shell.Cell(f.Destination))
			}
		})
	})
}

type followerDeleteCmd struct {
	clientFlags
	Name string `arg:"" help:"The follower."`
	ID   string `help:"Which one, if several have the name." env:"-"`
	Yes  bool   `help:"Do not ask before deleting its subscriptions. Only a terminal is asked." env:"-"`
}

func (c *followerDeleteCmd) Run(e *env) error {
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		all, err := cl.Followers(ctx)
		if err != nil {
			return err
		}
		f, err := c.choose(all)
		if err == nil {
			err = c.confirm(e, f)
		}
		if err != nil {
			return err
		}
		stores, err := storesWith(e.ctx, cl, f.Stores, f.Name, c.Timeout,
			func(b *api.Backlog) bool { return b.View == f.View })
		if err != nil {
			return remarkf(err, "nothing was deleted")
		}
		candidates := len(stores)
		deleted, err := deleteSubscriptions(e, cl, f.Name, c.Timeout, onlyOf(stores, f, all))
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(e.ctx, c.Timeout)
		defer cancel()
		if _, err := cl.DeleteFollower(ctx, f.Name, api.FollowerDeleteRequest{ID: f.ID}); err != nil {
			return err
		}
		return c.print(e, struct {
			api.Follower
			DeletedIn []string `json:"deleted_in"`
		}{f.Follower, deleted}, func(w *tabwriter.Writer) {
			fmt.Fprintf(w, "follower %s of %s is retired, and its subscription is deleted in %s\n",
				f.Name, f.Stores, english.Count(len(deleted), "store"))
			if kept := candidates - len(deleted); kept > 0 && f.Shared {
				fmt.Fprintf(w, "it stays in %s, since another user's follower has this name; "+
					"a cluster admin can delete it there\n", english.Count(kept, "store"))
			}
			if f.Owed > 0 {
				fmt.Fprintf(w, "it owed erasures in %s, so its destination may keep erased data\n",
					english.Count(f.Owed, "store"))
			}
			if f.Unknown > 0 {
				fmt.Fprintf(w, "it is not known to have followed erasures in %s, so its destination may keep "+
					"erased data\n", english.Count(f.Unknown, "store"))
			}
		})
	})
}

func (c *followerDeleteCmd) choose(all []api.FollowerProgress) (*api.FollowerProgress, error) {
	found := slices.DeleteFunc(slices.Clone(all), func(f api.FollowerProgress) bool {
		return f.Name != c.Name || c.ID != "" && f.ID != c.ID
	})
	switch len(found) {
	case 0:
		return nil, api.ErrConfigNotFound.With("there is no such follower %.80q; quorate follower list shows them; "+
			"only a cluster admin may retire those of other users", c.Name)
	case 1:
		return &found[0], nil
	}
	return nil, usagef("%d followers have the name %s; choose one with --id, as quorate follower list shows it",
		len(found), c.Name)
}

func (c *followerDeleteCmd) confirm(e *env, f *api.FollowerProgress) error {
	if c.Yes || !e.typed {
		return nil
	}
	fmt.Fprintf(e.stderr, "Follower %s of %s last reported at %s. Proofs of erasures will not wait for it, and a "+
		"consumer or feed of this name would begin again at the first event.\nTo retire it, type its name: ",
		f.Name, f.Stores, f.Seen.Local().Format(time.DateTime))
	return e.awaitName(f.Name, "that is not the follower's name; nothing was deleted")
}

// onlyOf leaves out the stores whose subscription of that name is not the follower's, or also serves another.
func onlyOf(stores []string, f *api.FollowerProgress, all []api.FollowerProgress) []string {
	return slices.DeleteFunc(stores, func(store string) bool {
		return f.Shared || !f.Reaches(store) || slices.ContainsFunc(all, func(other api.FollowerProgress) bool {
			return other.ID != f.ID && other.Name == f.Name && other.Reaches(store)
		})
	})
}

// retire makes the cluster forget the followers of a pattern that have this name, and that is selects.
func retire(e *env, cl *client.Client, name, pattern string, timeout time.Duration, is func(api.Follower) bool) error {
	ctx, cancel := context.WithTimeout(e.ctx, timeout)
	defer cancel()
	all, err := cl.Followers(ctx)
	for _, f := range all {
		switch {
		case err != nil, f.Name != name, f.Stores != pattern:
		case is(f.Follower):
			_, err = cl.DeleteFollower(ctx, name, api.FollowerDeleteRequest{ID: f.ID})
		case f.Destination != "":
			fmt.Fprintf(e.stderr, "quorate: note: the follower %s stays, which writes to %s; if that is the same, "+
				"retire it with quorate follower delete %[1]s --id %[3]s\n", name, shell.Cell(f.Destination), f.ID)
		}
	}
	return notRetired(err, name)
}

// notRetired adds advice to the error with which retiring a follower has failed, if it has.
func notRetired(err error, name string) error {
	if err == nil || errors.Is(err, api.ErrFeature) { // no follower is registered before an upgrade is finished
		return nil
	}
	return remarkf(err, "the cluster lists the follower until: quorate follower delete %s", name)
}
