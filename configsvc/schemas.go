package configsvc

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/schema"
	"github.com/quorate/quorate/stores/replica"
)

// A schema has a stream of the config store, whose events each hold a whole version.
const (
	schemaStream       = "schema." // followed by its name
	eventSchemaChanged = "SchemaChanged"
	eventSchemaDeleted = "SchemaDeleted"
)

// schemaChange is the data of both event types. A deletion has the stores of the last version, and no file.
type schemaChange struct {
	Stores []string        `json:"stores"`
	Warn   bool            `json:"warn,omitempty"`
	Forced bool            `json:"forced,omitempty"`
	By     string          `json:"by,omitempty"`
	Schema json.RawMessage `json:"schema,omitempty"`
}

func schemaOf(e *api.Event) (api.SchemaRecord, error) {
	var c schemaChange
	err := json.Unmarshal(e.Data, &c)
	if e.Type != eventSchemaChanged && e.Type != eventSchemaDeleted {
		err = fmt.Errorf("config event %d of %s has the unknown type %q: this node needs a newer version",
			e.Position, e.Stream, e.Type)
	}
	return api.SchemaRecord{
		Name: strings.Clone(strings.TrimPrefix(e.Stream, schemaStream)), Version: e.Version, Time: e.Time, By: c.By,
		Stores: c.Stores, Warn: c.Warn, Forced: c.Forced, Deleted: e.Type == eventSchemaDeleted, Schema: c.Schema,
	}, err
}

func (p *projection) applySchema(e api.Event) error {
	r, err := schemaOf(&e)
	p.position, p.schemasAt, p.schemas = e.Position, e.Position, p.schemas.With(r)
	return err
}

// Schemas records the schemas of events.
type Schemas struct {
	s      *Service
	turn   sync.Mutex // held while a schema changes; guards judged
	judged uint64     // the Position that the change is based on
}

// Table returns the schemas in this node's copy of the configuration.
func (x *Schemas) Table() *schema.Table {
	x.s.mu.Lock()
	defer x.s.mu.Unlock()
	return x.s.state.schemas
}

// Position returns that of the last change of a schema in this node's copy of the configuration.
func (x *Schemas) Position() uint64 {
	x.s.mu.Lock()
	defer x.s.mu.Unlock()
	return x.s.state.schemasAt
}

// SchemaUser is the user who asks about schemas.
type SchemaUser struct {
	Name       string   `json:"name,omitempty"`
	Provisions []string `json:"provisions"` // the patterns of the stores whose schemas it may change
	Sees       []string `json:"-"`          // those in which it has a role
}

// SchemaUserOf returns the user with these grants.
func SchemaUserOf(name string, grants []api.Grant) SchemaUser {
	u := SchemaUser{
		Name: name, Provisions: allowing(grants,
			api.Subject{Store: api.ConfigStore, Class: api.ClassWrite, Verb: "put"}),
	}
	for _, g := range grants {
		if u.Sees = append(u.Sees, g.Stores...); !g.Role.OfStores() {
			u.Sees = append(u.Sees, "*")
		}
	}
	return u
}

func (u SchemaUser) mayChange(name string, stores []string) *api.Error {
	if api.IncludesPatterns(u.Provisions, stores) {
		return nil
	}
	return api.ErrForbidden.With("user %s may not change schema %s, which needs the role provisioner for all of its "+
		"stores, as they are and as they would be; a cluster admin can allow it: quorate auth grant", u.Name, name)
}

// shown returns what the user may know of the record, without its file.
func (u SchemaUser) shown(r api.SchemaRecord) (_ api.SchemaRecord, visible bool) {
	if !api.IncludesPatterns(u.Provisions, r.Stores) && !slices.Contains(u.Sees, "*") {
		r.By = ""
	}
	r.Schema, r.Stores = nil, slices.DeleteFunc(slices.Clone(r.Stores), func(stores string) bool {
		return !slices.ContainsFunc(u.Sees, func(own string) bool { return api.PatternsOverlap(own, stores) })
	})
	return r, len(r.Stores) > 0
}

// Put creates or replaces a schema. This node must lead the config store. It returns the position that other nodes must
// reach to have this version.
func (x *Schemas) Put(
	ctx context.Context, name string, by SchemaUser, r api.SchemaPutRequest,
) (_ *api.SchemaResponse, position uint64, _ *api.Error) {
	x.turn.Lock()
	defer x.turn.Unlock()
	table, old, err := x.current(ctx, name, by, r.ExpectedVersion)
	if err != nil {
		return nil, 0, err
	}
	next := api.SchemaRecord{
		Name: name, Stores: slices.Compact(slices.Sorted(slices.Values(r.Stores))), Warn: r.Warn, By: by.Name,
		Schema: api.CompactJSON(r.Schema),
	}
	switch {
	case r.Stores == nil && old == nil:
		return nil, 0, api.ErrBadRequest.With("schema %s is new, so it needs stores (--store), such as tenant-*",
			name)
	case r.Stores == nil:
		next.Stores = old.Stores
	case old == nil && len(table.All()) >= api.MaxSchemas:
		return nil, 0, api.ErrTooLarge.With("the cluster has %d schemas, and no more are possible; "+
			"let one serve several stores, or delete some", api.MaxSchemas)
	}
	if err := by.mayChange(name, next.Stores); err != nil {
		return nil, 0, err
	}
	after := table.With(next)
	file, err := after.Compile(after.Named(name))
	if err != nil {
		return nil, 0, err
	}
	res := &api.SchemaResponse{
		Type: api.TypeSchema, Name: name, Stores: next.Stores, Created: old == nil, Planned: r.Plan,
		Types: file.Types(), OtherTypes: file.OtherTypes(), Warnings: file.Warnings,
	}
	if old != nil && old.Warn == next.Warn && slices.Equal(old.Stores, next.Stores) &&
		bytes.Equal(old.Schema, next.Schema) {
		res.Version, res.Unchanged = old.Version, true
		return res, x.s.Version(), nil
	}
	if res.Breaks, err = table.Change(after, name, r.Force); err != nil {
		return nil, 0, err
	}
	position, err = x.write(ctx, next, res)
	return res, position, err
}

// Delete removes a schema, and returns as Put does.
func (x *Schemas) Delete(
	ctx context.Context, name string, by SchemaUser, r api.SchemaDeleteRequest,
) (_ *api.SchemaResponse, position uint64, _ *api.Error) {
	x.turn.Lock()
	defer x.turn.Unlock()
	table, old, err := x.current(ctx, name, by, r.ExpectedVersion)
	if err != nil {
		return nil, 0, err
	} else if old == nil {
		return nil, 0, errNoSchema(name)
	}
	last := api.SchemaRecord{Name: name, Stores: old.Stores, By: by.Name, Deleted: true}
	res := &api.SchemaResponse{Type: api.TypeSchema, Name: name, Stores: old.Stores, Deleted: true}
	if res.Breaks, err = table.Change(table.With(last), name, r.Force); err != nil {
		return nil, 0, err
	}
	position, err = x.write(ctx, last, res)
	return res, position, err
}

func errNoSchema(name string) *api.Error {
	return api.ErrConfigNotFound.With("there is no schema %s; quorate schema list shows those of your stores", name)
}

// current returns the newest table, and the schema in it that the user is about to change, if it exists.
func (x *Schemas) current(
	ctx context.Context, name string, by SchemaUser, expected *int64,
) (*schema.Table, *schema.Version, *api.Error) {
	if err := x.s.Refresh(ctx); err != nil {
		return nil, nil, err
	}
	x.judged = x.Position()
	table, actual := x.Table(), api.ExpectNoStream
	old := table.Named(name)
	if old != nil {
		if err := by.mayChange(name, old.Stores); err != nil {
			return nil, nil, err
		}
		actual = int64(old.Version)
	}
	return table, old, checkVersion("schema "+name, actual, expected)
}

// write appends the record, unless the response is a plan, and sets the response's version.
func (x *Schemas) write(ctx context.Context, r api.SchemaRecord, res *api.SchemaResponse) (uint64, *api.Error) {
	config, typ := x.s.store.Load(), eventSchemaChanged
	if r.Deleted {
		typ = eventSchemaDeleted
	}
	if res.Planned {
		last, err := config.ReadStream(ctx, schemaStream+r.Name, api.ReadStreamRequest{Backward: true, Limit: 1})
		if errors.Is(err, api.ErrStreamNotFound) {
			return 0, nil
		} else if err == nil {
			res.Version = last.Events[0].Version + 1
		}
		return 0, err
	}
	data, failed := api.Marshal(schemaChange{r.Stores, r.Warn, len(res.Breaks) > 0, r.By, r.Schema})
	if failed != nil {
		return 0, api.AsError(failed)
	}
	// The condition fails if another leader has changed a schema since this one was judged.
	written, err := config.Append(&replica.Append{
		Stream: schemaStream + r.Name, Expected: api.ExpectAny, Events: []api.NewEvent{{Type: typ, Data: data}},
		Conditions: []api.Condition{{
			Query: &api.Query{Items: []api.QueryItem{{Types: []string{eventSchemaChanged, eventSchemaDeleted}}}},
			After: x.judged,
		}},
	})
	if errors.Is(err, api.ErrCondition) {
		return 0, api.ErrNotReady.With("another schema has just changed; nothing was written; retry")
	} else if err != nil {
		return 0, err
	}
	res.Version = written.Version
	return written.Position, nil
}

// Read answers a request for schemas.
func (x *Schemas) Read(ctx context.Context, by SchemaUser, r api.SchemasRequest) (*api.SchemasResponse, *api.Error) {
	if err := x.s.Catchup(ctx, r.ReadOptions); err != nil {
		return nil, err
	}
	res := &api.SchemasResponse{Type: api.TypeSchemas, Schemas: []api.SchemaRecord{}}
	if r.History || r.Version != nil {
		return res, x.readVersions(ctx, by, r, res)
	}
	table := x.Table()
	found := table.All()
	if r.Store != "" {
		if !(api.Grant{Stores: by.Sees}).Covers(r.Store) {
			return nil, api.ErrForbidden.With("user %s has no role in store %s", by.Name, r.Store)
		}
		found = []*schema.Version{table.Of(r.Store)}
	} else if r.Name != "" {
		found = []*schema.Version{table.Named(r.Name)}
	}
	for _, v := range slices.DeleteFunc(found, func(v *schema.Version) bool { return v == nil }) {
		record, visible := by.shown(v.SchemaRecord)
		switch {
		case !visible:
			continue
		case r.Types:
			file, err := table.File(v)
			if err != nil {
				return nil, err
			}
			record.Types, record.OtherTypes = file.Describe(), file.OtherTypes()
		case r.Name != "" || r.Store != "":
			record.Schema = v.Schema
		}
		res.Schemas = append(res.Schemas, record)
	}
	if r.Name != "" && len(res.Schemas) == 0 {
		return nil, errNoSchema(r.Name)
	}
	return res, nil
}

func (x *Schemas) readVersions(
	ctx context.Context, by SchemaUser, r api.SchemasRequest, res *api.SchemasResponse,
) *api.Error {
	q := api.ReadStreamRequest{ReadOptions: r.ReadOptions, Backward: true, From: r.Version, Limit: 1}
	if r.History {
		q.Limit = 50
	}
	page, err := x.s.store.Load().ReadStream(ctx, schemaStream+r.Name, q)
	if errors.Is(err, api.ErrStreamNotFound) {
		return errNoSchema(r.Name)
	} else if err != nil {
		return err
	}
	for _, e := range page.Events {
		whole, err := schemaOf(&e)
		if err != nil {
			return api.AsError(err)
		}
		record, visible := by.shown(whole)
		if res.Next = nil; r.History && e.Version > 0 {
			res.Next = new(e.Version - 1)
		} else if !r.History {
			record.Schema, visible = whole.Schema, visible && e.Version == *r.Version
		}
		if visible {
			res.Schemas = append(res.Schemas, record)
		}
	}
	if len(res.Schemas) == 0 && r.Version == nil && res.Next == nil {
		return errNoSchema(r.Name)
	} else if !r.History && len(res.Schemas) == 0 {
		return api.ErrConfigNotFound.With("schema %s has no version %d; quorate schema history lists them",
			r.Name, *r.Version)
	}
	return nil
}
