package cli

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/base/shell"
	"github.com/quorate/quorate/internal/server/recovery"
)

type recoverCmd struct {
	Data       string   `help:"The stopped node's directory." default:"data" placeholder:"DIR"`
	Lost       []string `type:"name" help:"Nodes whose disks are gone for good; repeat for more, or separate them by commas." placeholder:"NAME" env:"-"`
	Survey     []string `help:"Without a value: print this disk's survey. With a file: another disk's survey; repeat for more." placeholder:"FILE" alone:"-" env:"-"`
	BringBack  []string `type:"name" help:"Stores that go back to a replica that has moved away, even if they have newer ones; repeat for more." placeholder:"STORE" env:"-"`
	AcceptLoss bool     `help:"Carry out the recovery. Without this flag, the command only shows what it would do." env:"-"`
}

// Help returns the text that is shown in addition to the flags' help.
func (c *recoverCmd) Help() string {
	return "It is needed only for stores that have lost the majority of their replicas. See " +
		documentURL("docs/operations/recovering.md") + "."
}

// Run works on a stopped node's disk, and does not contact the cluster.
func (c *recoverCmd) Run(e *env) error {
	write := slices.Contains(c.Survey, "-")
	if write && (len(c.Survey) > 1 || len(c.Lost)+len(c.BringBack) > 0 || c.AcceptLoss) {
		return usagef("--survey without a file prints what this disk has, and takes no other flags than --data; " +
			"to recover, name the files: --survey n1.json")
	}
	disk, err := recovery.Open(c.Data)
	if err != nil {
		return err
	}
	defer disk.Close()
	if write {
		s, err := disk.Survey()
		if err != nil {
			return err
		}
		return s.Write(e.stdout)
	}
	surveys := make([]*recovery.Survey, len(c.Survey))
	for i, file := range c.Survey {
		if surveys[i], err = readSurvey(file); err != nil {
			return fmt.Errorf("survey %s: %w", file, err)
		}
	}
	decision, err := disk.Decide(surveys, c.Lost, c.BringBack...)
	if err != nil {
		return err
	}
	self := recovery.Names([]string{disk.ServerID()})[0]
	for _, store := range decision.WentBack {
		fmt.Fprintf(e.stdout, "Store %s has gone back already, and no replica has moved away since. "+
			"To go further back, restore a backup.\n", store)
	}
	if decision.Done {
		fmt.Fprintf(e.stdout, "%s is recovered already, and nothing was changed. %s\n", self, whatNext(decision))
		return nil
	}
	printLoss(e.stdout, decision)
	if !c.AcceptLoss {
		fmt.Fprintf(e.stdout, "\nNothing was changed. To do it, run the same command with --accept-loss on %s.\n",
			nodeNames(decision.Left))
		return nil
	}
	if err := disk.Recover(decision); err != nil {
		return fmt.Errorf("%w; run the same command again before you start the node", err)
	}
	fmt.Fprintf(e.stdout, "\n%s is recovered. %s\n", self, whatNext(decision))
	return nil
}

// maxSurvey limits the size of a survey file. It allows 10 KiB for each of 100,000 stores.
const maxSurvey = 1 << 30

func readSurvey(file string) (*recovery.Survey, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, err := shell.OpenRecord(f, maxSurvey) // some shells write UTF-16
	if err != nil {
		return nil, err
	}
	return recovery.ReadSurvey(text)
}

const namesInALine = 8

// printLoss prints what a recovery would lose, and then what it would do.
func printLoss(w io.Writer, d *recovery.Decision) {
	without := ""
	if len(d.LostDisks()) > 0 {
		without = ", without the lost disks of " + lostNames(d)
	}
	fmt.Fprintf(w, "The cluster continues with %s%s. This cannot be undone:\n\n", nodeNames(d.Left), without)
	if len(d.LostDisks()) > 0 ||
		slices.ContainsFunc(d.Changes, func(c recovery.Change) bool { return c.On != "" && c.From == nil }) {
		fmt.Fprintln(w, "- Writes that were acknowledged are gone if only lost disks had them. "+
			"So are deletes and erasures: repeat them.")
		fmt.Fprintln(w, "- Writes that were never acknowledged may appear.")
		fmt.Fprintln(w, "- Other events get the positions of lost ones. Rebuild the read models that consumers "+
			"keep of these stores, which may still have the lost events.")
		fmt.Fprintln(w, "- Proofs of erasures do not wait for a view, feed or consumer that only lost disks knew of, "+
			"until it has run again. Check quorate follower list.")
		fmt.Fprintln(w, "- The lost disks must never be started with their data again. "+
			"Their nodes refuse to serve when they hear of this.")
	}
	for _, l := range []struct {
		stores []string
		words  string
	}{
		{d.Gone, "no disk that is left has it: delete it, and restore a backup"},
		{d.Damaged,
			"it continues with a damaged replica, since no sound one has as much: run quorate verify afterwards"},
		{d.Partial, "it continues with a replica that was still being copied, and may lack any number of events"},
		{d.Newer,
			"a damaged replica, which is left out and goes to removed/, may have newer entries, and those are gone"},
		{d.Forked, "a replica that has moved away has other events, from before an earlier recovery, " +
			"and is left out; --bring-back would continue with that one instead"},
	} {
		for _, store := range l.stores {
			fmt.Fprintf(w, "- Store %s: %s.\n", store, l.words)
		}
	}
	for _, u := range d.Unlisted {
		fmt.Fprintf(w, "- The store with the id %s on %s is newer than every usable replica of config, so the cluster "+
			"forgets it. Its folder is kept in removed/; restore a backup.\n", u.Group, nodeNames([]string{u.On}))
	}
	for _, c := range d.Changes {
		switch {
		case c.Rebuild:
			fmt.Fprintf(w,
				"- Store %s: its damaged state on %s is rebuilt from the log, which has all of its events.\n",
				c.Name, nodeNames([]string{c.On}))
		case c.From != nil:
			fmt.Fprintf(w, "- Store %s: it continues at position %d, with the replica that had moved away from %s. "+
				"Later writes are gone. Restore a backup instead if it is newer. "+
				"Otherwise repeat later deletes and erasures.\n", c.Name, c.From.Position, nodeNames([]string{c.On}))
		case c.On == "" && len(c.SetAside) > 0:
			fmt.Fprintf(w, "- Store %s: it has gone back to an old replica, so that of %s goes to removed/.\n",
				c.Name, nodeNames(c.SetAside))
		}
	}
	fmt.Fprintln(w)
	changes := slices.DeleteFunc(slices.Clone(d.Changes), func(c recovery.Change) bool {
		return c.On == "" || c.From != nil
	})
	if len(changes) > 0 {
		best := map[string]int{}
		for _, c := range changes {
			best[c.On]++
		}
		var where []string
		for _, id := range d.Left {
			if n := best[id]; n > 0 {
				where = append(where, fmt.Sprintf("%d on %s", n, nodeNames([]string{id})))
			}
		}
		fmt.Fprintf(w, "%s without a majority. Each continues with the newest log that is left: %s.\n",
			english.Are(len(changes), "store"), strings.Join(where, ", "))
		for some := range slices.Chunk(changes, namesInALine) {
			var names []string
			for _, c := range some {
				names = append(names, c.Name)
			}
			fmt.Fprintf(w, "  %s\n", strings.Join(names, " "))
		}
	}
	if d.Kept > 0 {
		fmt.Fprintf(w, "%s unaffected: a majority of the replicas is left.\n", english.Are(d.Kept, "store"))
	}
}

func whatNext(d *recovery.Decision) string {
	if len(d.Left) == 1 {
		return "Start its node as usual."
	}
	return fmt.Sprintf("Start the nodes as usual once the command has been run on %s, "+
		"each time with that disk's --data.", nodeNames(d.Left))
}

// lostNames lists the lost disks by node name, or by id if the node has a new disk.
func lostNames(d *recovery.Decision) string {
	var names []string
	for _, id := range d.LostDisks() {
		name := recovery.Names([]string{id})[0]
		if slices.Contains(recovery.Names(d.Left), name) {
			name = id
		}
		names = append(names, name)
	}
	return sentence(slices.Compact(names))
}

// nodeNames lists nodes by name, as in a sentence.
func nodeNames(ids []string) string { return sentence(recovery.Names(ids)) }

func sentence(all []string) string {
	last := len(all) - 1
	if last < 1 {
		return strings.Join(all, "")
	}
	return strings.Join(all[:last], ", ") + " and " + all[last]
}
