package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/backups/archive"
	"github.com/quorate/quorate/internal/backups/restore"
	"github.com/quorate/quorate/internal/backups/rewind"
	"github.com/quorate/quorate/internal/base/english"
)

// restoreAll restores a whole cluster, or checks its backup.
func (c *restoreCmd) restoreAll(e *env, point *rewind.Point) error {
	if len(c.Stores) > 0 { // kong would take an empty value for no flag
		c.Stores = strings.Split(strings.ReplaceAll(strings.Join(c.Stores, ","), " ", ""), ",")
	}
	request := restore.Request{Stores: c.Stores, Point: point, Config: true}
	for _, pattern := range c.Stores {
		if err := api.CheckPattern(pattern); err != nil {
			return usagef("--stores: %s", err.Description)
		}
	}
	if len(c.Stores) == 0 {
		request.Stores = []string{"*"}
	}
	var cl *client.Client
	if !c.Check { // before the download, which may be long
		connected, done, err := c.connect(e)
		if err != nil {
			return err
		}
		defer done()
		ctx, cancel := context.WithTimeout(e.ctx, c.Timeout)
		defer cancel()
		if err := restore.Reachable(ctx, connected); err != nil {
			return err
		}
		cl = connected
	}
	source, err := c.openSource(e, c.All, request)
	if err != nil {
		return err
	}
	defer source.Close()
	if err := c.checkSource(source); err != nil {
		return err
	}
	show := newShown(e, c.Quiet)
	r := &restore.Cluster{Source: source, Client: cl, Timeout: c.Timeout, NoVerify: c.NoVerify}
	r.Progress = func(r *restore.Result) {
		show.tell(func() string {
			return fmt.Sprintf("%d of %s done, with %s", r.Restored+len(r.Failed), english.Count(r.Stores, "store"),
				english.Count(r.Events, "event"))
		})
	}
	r.Warn = func(format string, args ...any) {
		show.end()
		fmt.Fprintf(e.stderr, "quorate: "+format+"\n", args...)
	}
	r.IsShutOut = func() bool { return errors.Is(cl.Conn().LastError(), nats.ErrAuthorization) }
	warnOfSource(source, r.Warn)
	result, err := r.Run(e.ctx)
	if show.end(); err != nil && result.Restored > 0 && !c.Check {
		return remarkf(err, "%d of %s restored; run it again to resume", result.Restored,
			english.Are(result.Stores, "store"))
	} else if err != nil {
		return err
	}
	if err := c.print(e, result, func(w *tabwriter.Writer) { c.printResult(w, result) }); err != nil {
		return err
	}
	return result.Err()
}

func (c *restoreCmd) checkSource(s *restore.Source) error {
	if !s.Earliest.IsZero() {
		return usagef("--up-to: the backup has the whole cluster from %s on", rewind.Stamp(s.Earliest))
	}
	for _, pattern := range c.Stores {
		if !slices.ContainsFunc(s.Stores, func(st *restore.Store) bool { return api.MatchStore(pattern, st.Name) }) &&
			!slices.ContainsFunc(s.LeftOut, func(l restore.LeftOut) bool { return api.MatchStore(pattern, l.Store) }) {
			return usagef("--stores: the backup has no store %s", pattern)
		}
	}
	return nil
}

// warnOfSource says what the backup cannot know.
func warnOfSource(s *restore.Source, warn func(format string, args ...any)) {
	if len(s.Others) > 0 {
		warn("warning: another cluster has written to the folder before; to restore that one, rename %s to %s",
			someOf(s.Others), archive.CatalogueFile)
	}
	if c := s.Catalogue; c != nil && len(c.Stores) > 0 && !slices.Contains(c.Stores, "*") {
		warn("warning: the backup's user could read only the stores %s", strings.Join(c.Stores, ", "))
	}
	if s.Expired {
		warn("warning: --up-to is longer ago than --keep-for, so objects from then may have been pruned")
	}
	switch {
	case s.Catalogue == nil:
		warn("warning: the backup has no catalogue, as those of 0.4.0 do not; it has no users or settings, and every " +
			"store that has a folder comes back, even if it was deleted or erased; select them with --stores")
	case s.Config.Time.IsZero():
		warn("warning: the backup has no users, settings, schemas or followers of patterns, " +
			"since it could not read them")
	case s.ConfigIsBehind:
		warn("warning: the backup could not read users, settings, schemas or followers of patterns after %s; "+
			"repeat the later changes, and above all remove again the users that were removed",
			rewind.Stamp(s.Config.Time.Truncate(time.Millisecond)))
	}
	if s.Config.FollowersUnknown {
		warn("warning: the backup may lack followers of patterns, since its cluster did not know them all, as during " +
			"an upgrade; start or rebuild each of them before you rely on a proof of an erasure. If that cluster was " +
			"being restored, the backup may lack stores and users too")
	}
	if len(s.OutdatedSchemas) > 0 {
		warn("warning: schemas come back as of %s, and these were added, changed or deleted later: %s",
			rewind.Stamp(s.Config.Time.Truncate(time.Millisecond)), strings.Join(s.OutdatedSchemas, ", "))
	}
	if len(s.OutdatedUsers) > 0 {
		warn("warning: users come back as they were at that time, and these were changed or removed later: %s",
			someOf(s.OutdatedUsers))
	}
}

// mostListed is how many names a line of the result has.
const mostListed = 20

func someOf(names []string) string {
	text := strings.Join(names[:min(len(names), mostListed)], ", ")
	if len(names) > mostListed {
		text += fmt.Sprintf(" and %d more, which --json lists", len(names)-mostListed)
	}
	return text
}

func (c *restoreCmd) printResult(w io.Writer, r *restore.Result) {
	stamp := func(t time.Time) string { return rewind.Stamp(t.Truncate(time.Millisecond)) }
	verb := "Restored"
	if c.Check {
		verb = "A restore would bring back"
	}
	fmt.Fprintf(w, "%s %d of %s, with %s.\n", verb, r.Restored, english.Count(r.Stores, "store"),
		english.Count(r.Events, "event"))
	if r.Before > 0 {
		fmt.Fprintf(w, "%s restored by an earlier run, and not touched.\n", english.Were(r.Before, "store"))
	}
	if !r.UsersOf.IsZero() {
		fmt.Fprintf(w, "%s %s, %s, %s of patterns and the settings, as of %s.\n", verb, english.Count(r.Users, "user"),
			english.Count(r.Schemas, "schema"), english.Count(r.Followers, "follower"), stamp(r.UsersOf))
	}
	leftOut := map[string][]string{}
	for _, l := range r.LeftOut {
		leftOut[l.Reason] = append(leftOut[l.Reason], l.Store)
	}
	for _, reason := range slices.Sorted(maps.Keys(leftOut)) {
		fmt.Fprintf(w, "Left out, as %s: %s.\n", reason, someOf(leftOut[reason]))
	}
	if len(r.Inexact) > 0 {
		fmt.Fprintf(w, "NOT EXACT: deletes or metadata from around that time are undone, or events are missing, "+
			"in %s. The restore of one store with --check shows which.\n", someOf(r.Inexact))
	}
	printTrouble(w, r)
	if !c.Check && r.Restored > r.Before {
		fmt.Fprintln(w, "Rebuild the SQL views of patterns. Other views stop if they have events that are lost. "+
			"Consumers and feeds of patterns continue, and are not told of lost events. "+
			"A pattern's feed to JetStream publishes all events again, with new ids.")
		fmt.Fprintln(w, "Erasures since the recovery point are undone, so repeat them.")
		fmt.Fprintln(w, "Note that "+laterFollowers+".")
		fmt.Fprintln(w, "Back this cluster up to a new folder or prefix. Nothing prunes the old one, "+
			"so delete it in time.")
	}
	for _, store := range slices.Sorted(maps.Keys(r.Behind))[:min(len(r.Behind), mostListed)] {
		fmt.Fprintf(w, "Store %s has its writes only up to %s.\n", store, stamp(r.Behind[store]))
	}
	if more := len(r.Behind) - mostListed; more > 0 {
		fmt.Fprintf(w, "So have %d more, which --json lists.\n", more)
	}
	switch except := len(r.Behind)+len(r.Failed) > 0; {
	case r.RecoveryPoint.IsZero():
		fmt.Fprintln(w, "Recovery point: unknown.")
	case except:
		fmt.Fprintf(w, "Recovery point of the other stores: %s.\n", stamp(r.RecoveryPoint))
	default:
		fmt.Fprintf(w, "Recovery point: %s.\n", stamp(r.RecoveryPoint))
	}
}

func printTrouble(w io.Writer, r *restore.Result) {
	for _, d := range r.Damage[:min(len(r.Damage), mostListed)] {
		affects := "It affects no store that is restored."
		if len(d.Stores) > 0 {
			affects = "It affects " + someOf(d.Stores) + "."
		}
		if d.Unknown {
			affects = "It may have had writes or erasures of any store."
		}
		fmt.Fprintf(w, "DAMAGE: %s: %s. %s\n", d.Object, d.Reason, affects)
	}
	for _, f := range r.Failed[:min(len(r.Failed), mostListed)] {
		what := "store " + f.Store
		if f.User != "" {
			what = "user " + f.User
		} else if f.Schema != "" {
			what = "schema " + f.Schema
		}
		fmt.Fprintf(w, "NOT RESTORED: %s: %s\n", what, f.Reason)
	}
	if len(r.Damage) > mostListed || len(r.Failed) > mostListed {
		fmt.Fprintf(w, "%s and %s in all, which --json lists.\n",
			english.Count(len(r.Damage), "damaged object"), english.Count(len(r.Failed), "failure"))
	}
}
