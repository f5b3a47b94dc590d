package cli

import (
	"bufio"
	"cmp"
	"context"
	"encoding/csv"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/alecthomas/kong"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/base/shell"
)

// storeUsageFlags are the flags of store list for showing usage.
type storeUsageFlags struct {
	Pattern string `arg:"" optional:"" pattern:"" help:"With --usage: only these stores, such as 'tenant-*'."`
	Usage   bool   `help:"Show events, bytes, last write, lag and parked events. No store is woken." env:"-"`
	Sort    string `help:"With --usage: name, or the largest first by events, bytes, last-write, lag, parked or trouble." enum:"name,events,bytes,last-write,lag,parked,trouble" default:"name" env:"-"`
	Reverse bool   `help:"With --usage: reverse the order." env:"-"`
	Limit   int    `help:"With --usage: only the first N stores. Default: all." placeholder:"N" env:"-"`
	CSV     bool   `name:"csv" help:"With --usage: print CSV, with exact numbers." env:"-"`
}

// asked reports whether the command line is about usage.
func (f *storeUsageFlags) asked(line *kong.Context) bool { return f.Usage || f.needsUsage(line) != "" }

// needsUsage returns the name of a typed flag or argument that requires --usage, or "". A flag from a
// variable or the file does not count, since it may be meant for another command.
func (f *storeUsageFlags) needsUsage(line *kong.Context) string {
	for _, p := range line.Path {
		if p.Flag != nil && !p.Resolved && slices.Contains([]string{"sort", "reverse", "limit", "csv"}, p.Flag.Name) {
			return "--" + p.Flag.Name
		}
	}
	if f.Pattern != "" {
		return "a pattern"
	}
	return ""
}

func (f *storeUsageFlags) listUsage(e *env, line *kong.Context, common *clientFlags) error {
	switch {
	case !f.Usage:
		return usagef("%s needs --usage", f.needsUsage(line))
	case f.CSV && common.JSON:
		return usagef("give --csv or --json, not both")
	case f.Limit < 0:
		return usagef("--limit is %d; give 1 or more, or leave it out", f.Limit)
	}
	r := api.UsageRequest{
		Stores:  f.Pattern,
		Sort:    api.UsageSort(strings.ReplaceAll(f.Sort, "-", "_")),
		Reverse: f.Reverse,
		Limit:   f.Limit,
	}
	return common.with(e, func(ctx context.Context, cl *client.Client) error {
		res, err := cl.Usage(ctx, r)
		if err != nil {
			return err
		}
		if n := res.Totals.Unsure; n > 0 {
			fmt.Fprintf(e.stderr, "quorate: the figures of %s may be out of date, "+
				"for lack of a leader or of replicas that answer; they are marked unsure\n", english.Count(n, "store"))
		}
		switch {
		case common.JSON:
			return printJSON(e, res.Stores)
		case f.CSV:
			return writeUsageCSV(e.stdout, res.Stores)
		}
		out := bufio.NewWriterSize(e.stdout, 64<<10) // tabwriter writes each cell separately
		writeUsageTable(out, res)
		return out.Flush()
	})
}

// troublesOf lists a store's troubles, each with its subscription.
func troublesOf(u *api.StoreUsage) []string {
	var all []string
	for _, t := range u.Troubles {
		text := strings.ReplaceAll(string(t.Kind), "_", " ")
		if t.Subscription != "" {
			text += " (" + t.Subscription + ")"
		}
		all = append(all, text)
	}
	if u.Unsure {
		all = append(all, "unsure")
	}
	return all
}

func writeUsageTable(out io.Writer, res *api.UsageResponse) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "STORE\tEVENTS\tBYTES\tLAST WRITE\tLAG\tPARKED\tTROUBLE")
	for i := range res.Stores {
		u, written := &res.Stores[i], "-"
		if !u.LastWrite.IsZero() {
			written = u.LastWrite.UTC().Format(time.DateTime)
		}
		fmt.Fprintf(w, "%s\t%d\t%d\t%s\t%d\t%d\t%s\n", u.Store, u.Events, u.Bytes, written, u.Lag, u.Parked,
			cmp.Or(shell.Cell(strings.Join(troublesOf(u), ", ")), "-"))
	}
	w.Flush() // out.Flush returns any error
	t := res.Totals
	fmt.Fprintf(out, "\n%s, %s, %s; %d in trouble\n",
		english.Count(t.Stores, "store"), english.Count(t.Events, "event"), english.Count(t.Bytes, "byte"), t.InTrouble)
}

func writeUsageCSV(out io.Writer, stores []api.StoreUsage) error {
	w := csv.NewWriter(out)
	// w.Error, below, returns any error of these writes.
	w.Write([]string{
		"store", "events", "bytes", "last_write", "lag", "lag_of", "parked", "failing", "troubles", "unsure",
	})
	for _, u := range stores {
		written, kinds := "", make([]string, len(u.Troubles))
		if !u.LastWrite.IsZero() {
			written = u.LastWrite.UTC().Format(time.RFC3339)
		}
		for i, t := range u.Troubles {
			kinds[i] = string(t.Kind)
		}
		w.Write([]string{
			asText(u.Store), strconv.FormatUint(u.Events, 10), strconv.FormatInt(u.Bytes, 10), written,
			strconv.FormatUint(u.Lag, 10), asText(u.LagOf),
			strconv.FormatUint(u.Parked, 10), strconv.FormatUint(u.Failing, 10),
			strings.Join(kinds, " "), strconv.FormatBool(u.Unsure),
		})
	}
	w.Flush()
	return w.Error()
}

// asText adds an apostrophe to keep a spreadsheet from reading a name as a formula. Names cannot contain
// apostrophes, so a program can safely remove it.
func asText(name string) string {
	if strings.IndexAny(name, "=+-@") == 0 {
		return "'" + name
	}
	return name
}
