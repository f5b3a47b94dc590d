package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"text/tabwriter"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/base/shell"
	"github.com/quorate/quorate/internal/schema"
	"github.com/quorate/quorate/internal/sink"
)

type schemaCheckCmd struct {
	clientFlags
	Store string `arg:"" pattern:"" help:"A store, or a pattern in quotes, such as 'tenant-*'."`
	File  string `arg:"" help:"The schema's file, as for schema put."`
	Quiet bool   `help:"Show no progress."`
}

// maxFindings bounds the kinds of violations, and the unnamed types, that a check lists.
const maxFindings = 1000

// schemaReport is the result of a check. It counts each event's first violation, as a node reports it.
type schemaReport struct {
	Stores     int               `json:"stores"`
	Events     uint64            `json:"events"`
	Misfits    uint64            `json:"misfits"` // events that do not fit
	Violations []*finding        `json:"violations"`
	Unnamed    map[string]uint64 `json:"unnamed_types"` // events that fit, of types that the file does not name
	Unread     []string          `json:"unread_stores"`

	file  *schema.File
	found map[[3]string]*finding // by type, path and rule
}

// finding is all events of one type that break one rule at one path.
type finding struct {
	Type    string `json:"type"`
	Path    string `json:"path"` // with * for each index
	Rule    string `json:"rule"`
	Events  uint64 `json:"events"`
	Message string `json:"message"` // of the first event
	// The first event is the one with the lowest position in the store whose name comes first.
	Store    string `json:"first_store"`
	Position uint64 `json:"first_position"`
}

func (r *schemaReport) add(store string, e *api.Event) {
	r.Events++
	v := new(schema.Checker).CheckEvent(r.file, &api.NewEvent{Type: e.Type, Data: e.Data, DataBase64: e.DataBase64})
	if v == nil {
		if !r.file.Names(e.Type) && (r.Unnamed[e.Type] > 0 || len(r.Unnamed) < maxFindings) {
			r.Unnamed[e.Type]++
		}
		return
	}
	r.Misfits++
	key := [3]string{e.Type, v.Place, v.Rule}
	f := r.found[key]
	if f == nil && len(r.found) == maxFindings {
		return
	} else if f == nil {
		f = &finding{Type: key[0], Path: key[1], Rule: key[2]}
		r.found[key], r.Violations = f, append(r.Violations, f)
	}
	if f.Events++; f.Store == "" || store < f.Store {
		f.Store, f.Position, f.Message = store, e.Position, v.Message
	}
}

func (c *schemaCheckCmd) Run(e *env) error {
	file, _, err := readSchema(e, c.File)
	if err != nil {
		return err
	}
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		stores := cl.Across(c.Store)
		heads, err := stores.Heads(ctx)
		if err != nil {
			return err
		} else if len(heads) == 0 {
			return api.ErrStoreNotFound.With("no store that you may read matches %s, so nothing was checked", c.Store)
		}
		who, err := cl.Whoami(ctx)
		if err != nil {
			return err
		}
		r := &schemaReport{
			Violations: []*finding{}, Unnamed: map[string]uint64{}, Unread: []string{},
			file: file, found: map[[3]string]*finding{},
		}
		if err := c.read(e, stores, heads, r); err != nil {
			return err
		}
		slices.SortFunc(r.Violations, func(a, b *finding) int {
			return cmp.Or(cmp.Compare(a.Type, b.Type), cmp.Compare(a.Path, b.Path), cmp.Compare(a.Rule, b.Rule))
		})
		switch err := c.print(e, r, func(w *tabwriter.Writer) { r.print(w) }); {
		case err != nil:
			return err
		case len(r.Unread) > 0:
			return fmt.Errorf("%d of %s could not be read to the end, so it is unknown whether all events fit",
				len(r.Unread), english.Count(r.Stores, "store"))
		case r.Misfits > 0:
			return errors.New("the stored events do not all fit")
		case who.User != "" && !slices.ContainsFunc(who.Grants, func(g api.Grant) bool {
			return !g.Role.OfStores() || api.IncludesPatterns(g.Stores, []string{c.Store})
		}):
			return fmt.Errorf("user %s may not see every store that matches %s, so it is unknown whether all events "+
				"fit; give a pattern of its roles", who.User, c.Store)
		}
		return nil
	})
}

// read takes as long as the stores need. heads has them as they were at the start.
func (c *schemaCheckCmd) read(e *env, stores *client.Across, heads map[string]api.Head, r *schemaReport) error {
	show, unread := newShown(e, c.Quiet), map[string]error{}
	views := &client.Views{Stores: stores, BatchSize: patternPage, OnStuck: func(string, error) {}}
	views.Apply = func(_ context.Context, b client.StoreBatch) error {
		for i := range b.Events {
			r.add(b.Store, &b.Events[i])
		}
		show.tell(func() string { return english.Count(r.Events, "event") + " checked" })
		return nil
	}
	err := views.CatchUp(e.ctx)
	show.end()
	if stuck, is := errors.AsType[*client.StuckError](err); is {
		for _, s := range stuck.Stores {
			unread[s.Store] = sink.WithRole(s.Err)
		}
	} else if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(e.ctx, c.Timeout)
	defer cancel()
	after, err := stores.Heads(ctx)
	if err != nil {
		return err
	}
	for store, h := range heads {
		if after[store].Incarnation != h.Incarnation {
			unread[store] = errors.New("it was deleted during the check")
		}
	}
	r.Stores = max(len(heads), views.Status().Stores)
	r.Unread = append(r.Unread, slices.Sorted(maps.Keys(unread))...)
	for _, store := range r.Unread[:min(len(r.Unread), mostListed)] {
		fmt.Fprintf(e.stderr, "quorate: store %s cannot be read: %v\n", store, unread[store])
	}
	return nil
}

func (r *schemaReport) print(w io.Writer) {
	if r.Misfits > 0 {
		fmt.Fprintln(w, "TYPE\tEVENTS\tFIRST IN\tAT POSITION\tVIOLATION")
	}
	for _, f := range r.Violations {
		fmt.Fprintf(w, "%s\t%d\t%s\t%d\t%s\n", shell.Cell(f.Type), f.Events, f.Store, f.Position, shell.Cell(f.Message))
	}
	if len(r.Violations) == maxFindings {
		fmt.Fprintf(w, "Only the first %d kinds of violations are listed.\n", maxFindings)
	}
	var unnamed []string
	for _, typ := range slices.Sorted(maps.Keys(r.Unnamed)) {
		unnamed = append(unnamed, fmt.Sprintf("%s (%d)", shell.Cell(typ), r.Unnamed[typ]))
	}
	if unnamed != nil {
		fmt.Fprintf(w, "The file admits these types without naming them: %s.\n", someOf(unnamed))
	}
	fmt.Fprintf(w, "Checked %s in %s; misfits: %d.\n",
		english.Count(r.Events, "event"), english.Count(r.Stores, "store"), r.Misfits)
}
