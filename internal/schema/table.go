package schema

import (
	"bytes"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/quorate/quorate/api"
)

// Version is one version of a schema. Its file is compiled when it is first needed.
type Version struct {
	api.SchemaRecord
	violations *atomic.Uint64 // of all versions of the name
	source     *source
}

// source is a file that is compiled once.
type source struct {
	raw  []byte
	once sync.Once
	file *File
	err  *api.Error
}

// Violations returns how many appends have not fitted the schemas of this name while this node led their stores.
func (v *Version) Violations() uint64 { return v.violations.Load() }

// Table is all schemas at one moment. It never changes.
type Table struct {
	named map[string]*Version
	exact map[string]*Version // by the names of stores
	gate  gate
	// newest is shared by a node's tables. A put compiles its file, which then comes again as a change of the
	// configuration.
	newest *atomic.Pointer[source]
}

// NewTable returns an empty table for one node.
func NewTable() *Table {
	return &Table{gate: make(gate, min(runtime.GOMAXPROCS(0), 4)), newest: new(atomic.Pointer[source])}
}

// With returns the table with this version in place of the earlier one of its name. A deletion removes that.
func (t *Table) With(r api.SchemaRecord) *Table {
	next := &Table{named: map[string]*Version{}, exact: map[string]*Version{}, gate: t.gate, newest: t.newest}
	maps.Copy(next.named, t.named)
	v := &Version{SchemaRecord: r, violations: new(atomic.Uint64), source: t.newest.Load()}
	if v.source == nil || !bytes.Equal(v.source.raw, r.Schema) {
		v.source = &source{raw: r.Schema}
		t.newest.Store(v.source)
	}
	if old := t.named[r.Name]; old != nil {
		v.violations = old.violations
	}
	if next.named[r.Name] = v; r.Deleted {
		delete(next.named, r.Name)
	}
	for _, v := range next.named {
		for _, store := range v.Stores {
			if !api.IsPattern(store) {
				next.exact[store] = v
			}
		}
	}
	return next
}

// Named returns the schema with the name, or nil.
func (t *Table) Named(name string) *Version { return t.named[name] }

// All returns the schemas in name order.
func (t *Table) All() []*Version {
	return slices.SortedFunc(maps.Values(t.named), func(a, b *Version) int { return strings.Compare(a.Name, b.Name) })
}

// Of returns the schema of a store, or nil. An exact name wins over a pattern, and no two patterns overlap.
func (t *Table) Of(store string) *Version {
	if v := t.exact[store]; v != nil {
		return v
	}
	matches := func(pattern string) bool { return api.MatchStore(pattern, store) }
	for _, v := range t.named {
		if slices.ContainsFunc(v.Stores, matches) {
			return v
		}
	}
	return nil
}

// Compile returns the compiled file of one of the table's versions, or why it cannot be used.
func (t *Table) Compile(v *Version) (*File, *api.Error) {
	s := v.source
	s.once.Do(func() {
		t.gate <- struct{}{}
		defer func() { <-t.gate }()
		s.file, s.err = Compile(s.raw)
	})
	return s.file, s.err
}

// File is Compile for a version that is stored, and so has compiled once.
func (t *Table) File(v *Version) (*File, *api.Error) {
	f, err := t.Compile(v)
	if err != nil {
		return nil, api.ErrInternal.With("version %d of schema %s does not compile on this node; put a new one: %s",
			v.Version, v.Name, err.Description)
	}
	return f, nil
}

// Admit returns why an append's events do not fit the version, or nil. It counts a violation, and does only that if
// the version warns. It adds its work to that of the request.
func (t *Table) Admit(request *Checker, v *Version, events []api.NewEvent) *api.Error {
	if request.exhausted() && v.Warn { // it is not known to fit
		v.violations.Add(1)
		return nil
	} else if request.exhausted() {
		return api.ErrOverloaded.With("the earlier appends of the request have used up its time for schema %s; "+
			"nothing was written; send this one again", v.Name)
	}
	c := Checker{gate: t.gate}
	f, err := t.File(v)
	for i := 0; err == nil && i < len(events); i++ {
		if c.exhausted() {
			err = api.ErrTooLarge.With("the events take too long to check against schema %s; "+
				"split the append; nothing was written", v.Name)
		} else if found := c.CheckEvent(f, &events[i]); found != nil {
			err = api.ErrSchemaViolation.With("events[%d] (%s): %s; nothing was written; see version %d of schema %s",
				i, events[i].Type, found.Message, v.Version, v.Name)
			err.Violation = &api.SchemaViolation{
				Schema: v.Name, Version: v.Version, Event: i, Type: events[i].Type, Path: found.Path, Rule: found.Rule,
			}
		}
	}
	if request.work, request.bytes = request.work+c.work, request.bytes+c.bytes; err != nil {
		v.violations.Add(1)
	}
	if v.Warn {
		return nil
	}
	return err
}

// Registry holds a node's present Table. The zero value is empty.
type Registry struct {
	// Lags, unless it is nil, reports whether the node is known to have missed a change.
	Lags func() bool

	table    atomic.Pointer[Table]
	position atomic.Uint64
}

// Publish replaces the table. position is that of its last change in the configuration.
func (r *Registry) Publish(t *Table, position uint64) {
	if len(t.named) == 0 {
		t = nil
	}
	r.table.Store(t)
	r.position.Store(position)
}

// Table returns nil while there is no schema.
func (r *Registry) Table() *Table { return r.table.Load() }

// Position returns the one that was published last.
func (r *Registry) Position() uint64 { return r.position.Load() }
