package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/base/shell"
	"github.com/quorate/quorate/internal/schema"
)

type schemaCmd struct {
	Put     schemaPutCmd     `cmd:"" help:"Set the JSON Schema that the events of stores must fit."`
	Check   schemaCheckCmd   `cmd:"" help:"Report which stored events do not fit a file. Changes nothing."`
	Get     schemaGetCmd     `cmd:"" help:"Print a schema's file, or its event types."`
	List    schemaListCmd    `cmd:"" help:"List the schemas, with their stores."`
	History schemaHistoryCmd `cmd:"" help:"List the versions of a schema."`
	Delete  schemaDeleteCmd  `cmd:"" help:"Stop checking events against a schema."`
}

type schemaPutCmd struct {
	clientFlags
	Name            string   `arg:"" help:"The schema's name."`
	File            string   `arg:"" help:"A JSON Schema whose properties are the event types, as JSON or YAML; - for standard input."`
	Store           []string `help:"A store, or a pattern such as 'tenant-*'; repeat for more. Default: the schema's present stores." type:"name" placeholder:"STORE" nonempty:"" env:"-"`
	Warn            bool     `help:"Only count the appends that do not fit, and write them." env:"-"`
	Force           bool     `help:"Allow a change that can break writers or readers." env:"-"`
	Plan            bool     `help:"Print what would happen, and change nothing."`
	ExpectedVersion *int64   `help:"Replace only this version of the schema; none: only create it."`
}

// maxSchemaText bounds a file with its white space and comments.
const maxSchemaText = 16 * api.MaxSchemaBytes

// readSchema returns the JSON of a file, compiled and as text. It prints the file's warnings.
func readSchema(e *env, path string) (*schema.File, json.RawMessage, error) {
	in := e.stdin
	if path != "-" {
		found, err := shell.ExistingFile(path)
		if err != nil {
			return nil, nil, usagef("%v", err)
		}
		f, err := os.Open(found)
		if err != nil {
			return nil, nil, err
		}
		defer f.Close()
		in = f
	}
	var text, raw []byte
	var warnings []string
	in, err := shell.OpenText(in)
	if err == nil {
		text, err = io.ReadAll(io.LimitReader(in, maxSchemaText+1))
	}
	if len(text) > maxSchemaText {
		err = fmt.Errorf("it has more than %d MiB; is it the right file?", maxSchemaText>>20)
	} else if err == nil {
		raw, warnings, err = schema.FromText(text, slices.Contains([]string{".yaml", ".yml"},
			strings.ToLower(filepath.Ext(path))))
	}
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", path, err)
	}
	file, refused := schema.Compile(raw)
	if refused != nil {
		return nil, nil, refused
	}
	for _, warning := range append(warnings, file.Warnings...) {
		fmt.Fprintln(e.stderr, "quorate: warning:", shell.Cell(warning))
	}
	return file, api.CompactJSON(raw), nil
}

func (c *schemaPutCmd) Run(e *env) error {
	if err := api.CheckSchemaName(c.Name); err != nil {
		return usagef("%s", err.Description)
	}
	_, raw, err := readSchema(e, c.File)
	if err != nil {
		return err
	}
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		res, err := cl.PutSchema(ctx, c.Name, api.SchemaPutRequest{
			Stores: c.Store, Schema: raw, Warn: c.Warn, Force: c.Force, Plan: c.Plan,
			ExpectedVersion: c.ExpectedVersion,
		})
		if err != nil {
			return err
		}
		if res.Created && res.Version > 0 {
			fmt.Fprintf(e.stderr, "quorate: note: schema %s was deleted, so the file is not compared with its earlier "+
				"versions; quorate schema check shows whether the stored events fit\n", res.Name)
		}
		c.noteStores(ctx, e, cl, res.Stores)
		return c.print(e, res, func(w *tabwriter.Writer) {
			state, misfits := "is at", "refused"
			if res.Unchanged {
				state = "is unchanged at"
			} else if res.Planned {
				state = "would be at"
			}
			if c.Warn {
				misfits = "only counted"
			}
			others := map[string]string{
				api.OthersRefused: "do not fit", api.OthersChecked: "must fit its general rules",
				api.OthersUnchecked: "are not checked",
			}[res.OtherTypes]
			fmt.Fprintf(w, "schema %s %s version %d, with %s, for %s\n", res.Name, state, res.Version,
				english.Count(res.Types, "event type"), strings.Join(res.Stores, ", "))
			fmt.Fprintf(w, "appends that do not fit are %s; other event types %s\n", misfits,
				others)
			printBreaks(w, res)
		})
	})
}

// noteStores points out a name or pattern that no store has, since it may be mistyped, and the stores of a pattern that
// have a schema of their own.
func (c *schemaPutCmd) noteStores(ctx context.Context, e *env, cl *client.Client, stores []string) {
	others, _ := cl.Schemas(ctx, api.SchemasRequest{}) // this is only a note
	for _, other := range others {
		own := slices.DeleteFunc(other.Stores, func(store string) bool {
			return api.IsPattern(store) || !api.IncludesPatterns(stores, []string{store})
		})
		if other.Name != c.Name && len(own) > 0 {
			fmt.Fprintf(e.stderr, "quorate: note: schema %s wins in %s\n", other.Name, strings.Join(own, ", "))
		}
	}
	for _, pattern := range stores {
		page, err := cl.Heads(ctx, api.HeadsRequest{Stores: pattern, Limit: 1})
		if err == nil && page.End && !slices.ContainsFunc(page.Heads, func(h api.Head) bool { return !h.Dropped }) {
			fmt.Fprintf(e.stderr, "quorate: note: no store matches %s yet\n", pattern)
		}
	}
}

func printBreaks(w io.Writer, res *api.SchemaResponse) {
	for _, reason := range res.Breaks {
		fmt.Fprintln(w, "forced:", shell.Cell(reason))
	}
}

type schemaDeleteCmd struct {
	clientFlags
	Name            string `arg:"" help:"The schema."`
	Force           bool   `help:"Allow it although a store then gets a pattern's schema that can break its writers or readers." env:"-"`
	ExpectedVersion *int64 `help:"Delete only this version of the schema."`
}

func (c *schemaDeleteCmd) Run(e *env) error {
	if err := api.CheckSchemaName(c.Name); err != nil {
		return usagef("%s", err.Description)
	}
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		res, err := cl.DeleteSchema(ctx, c.Name,
			api.SchemaDeleteRequest{Force: c.Force, ExpectedVersion: c.ExpectedVersion})
		if err != nil {
			return err
		}
		noteSuccessors(ctx, e, cl, res.Stores)
		return c.print(e, res, func(w *tabwriter.Writer) {
			fmt.Fprintf(w, "schema %s of %s is deleted\n", res.Name, strings.Join(res.Stores, ", "))
			printBreaks(w, res)
		})
	})
}

// noteSuccessors points out the stores of a deleted schema that the pattern of another one matches.
func noteSuccessors(ctx context.Context, e *env, cl *client.Client, stores []string) {
	others, _ := cl.Schemas(ctx, api.SchemasRequest{}) // this is only a note
	for _, other := range others {
		taken := slices.DeleteFunc(slices.Clone(stores), func(store string) bool {
			return !api.IncludesPatterns(other.Stores, []string{store})
		})
		if len(taken) > 0 {
			fmt.Fprintf(e.stderr, "quorate: note: schema %s takes over in %s\n", other.Name, someOf(taken))
		}
	}
}

type schemaGetCmd struct {
	clientFlags
	Name    string  `arg:"" optional:"" help:"The schema."`
	Version *uint64 `arg:"" optional:"" help:"An earlier version of it."`
	Store   string  `help:"Get the schema that applies to this store, instead of naming it." type:"name" env:"-"`
	Types   bool    `help:"List the event types with their fields, instead of the file." env:"-"`
}

func (c *schemaGetCmd) Run(e *env) error {
	if (c.Name == "") == (c.Store == "") {
		return usagef("name a schema, or give --store")
	}
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		found, err := cl.Schemas(ctx, api.SchemasRequest{Name: c.Name, Store: c.Store, Version: c.Version,
			Types: c.Types})
		switch {
		case err != nil:
			return err
		case len(found) == 0:
			return api.ErrConfigNotFound.With("no schema applies to store %s", c.Store)
		case c.JSON || c.Types:
			return c.print(e, found[0], func(w *tabwriter.Writer) { printTypes(w, found[0].Types) })
		case found[0].Deleted:
			return api.ErrConfigNotFound.With("version %d has deleted schema %s, and has no file", *c.Version, c.Name)
		}
		var text bytes.Buffer
		if err := json.Indent(&text, found[0].Schema, "", "  "); err != nil {
			return err
		}
		_, err = fmt.Fprintln(e.stdout, &text)
		return err
	})
}

func printTypes(w io.Writer, types []api.EventSchema) {
	fmt.Fprintln(w, "TYPE\tFIELD\tKIND\tREQUIRED\tDESCRIPTION")
	for _, t := range types {
		name := shell.Cell(t.Name)
		fmt.Fprintf(w, "%s\t-\t%s\t-\t%s\n", name, shell.Cell(t.Kind), shell.Cell(t.Description))
		for _, f := range t.Fields {
			required := "no"
			if f.Required {
				required = "yes"
			}
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", name, shell.Cell(f.Path), shell.Cell(f.Kind), required,
				shell.Cell(f.Description))
		}
		if t.Cut {
			fmt.Fprintf(w, "%s\t…\t\t\tthe file has further fields\n", name)
		}
	}
}

type schemaListCmd struct{ clientFlags }

func (c *schemaListCmd) Run(e *env) error {
	return listSchemas(e, &c.clientFlags, api.SchemasRequest{})
}

type schemaHistoryCmd struct {
	clientFlags
	Name string `arg:"" help:"The schema."`
}

func (c *schemaHistoryCmd) Run(e *env) error {
	return listSchemas(e, &c.clientFlags, api.SchemasRequest{Name: c.Name, History: true})
}

func listSchemas(e *env, c *clientFlags, r api.SchemasRequest) error {
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		list, err := cl.Schemas(ctx, r)
		if err != nil {
			return err
		}
		return c.print(e, list, func(w *tabwriter.Writer) {
			fmt.Fprintln(w, "SCHEMA\tVERSION\tMODE\tFORCED\tTIME\tBY\tSTORES")
			for _, s := range list {
				mode, forced := "refuse", "no"
				if s.Deleted {
					mode = "deleted"
				} else if s.Warn {
					mode = "warn"
				}
				if s.Forced {
					forced = "yes"
				}
				fmt.Fprintf(w, "%s\t%d\t%s\t%s\t%s\t%s\t%s\n", s.Name, s.Version, mode, forced,
					s.Time.Local().Format(time.DateTime), shell.Cell(cmp.Or(s.By, "-")), strings.Join(s.Stores, ","))
			}
		})
	})
}
