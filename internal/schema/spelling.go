package schema

import (
	"cmp"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// To Go's encoding/json and to ASP.NET, a field Total is total. To a schema it is another field, and avoids the rules
// of total. So it is refused. Under not and if, an ordinary error would let the event pass, so it is noted apart.

// fold returns the same text for names that Go's encoding/json takes for one.
func fold(name string) string { return strings.ToLower(strings.ToUpper(name)) }

// namedFields returns the names of the fields that s itself has rules for.
func (s *subschema) namedFields() []string {
	names := slices.Clone(s.Required)
	for _, e := range s.under("properties", "dependentSchemas") {
		names = append(names, e.name)
	}
	for _, name := range sortedKeys(s.DependentRequired) {
		names = append(append(names, name), s.DependentRequired[name]...)
	}
	return names
}

// spellings has the names of the fields that one subschema has rules for.
type spellings struct {
	exact    map[string]bool
	folded   map[string]string // by the result of fold
	patterns []*matcher
	isMap    bool // it has rules for all other names, and admits some
}

func (m *metered) spellingsOf(s *subschema) (x spellings) {
	if s.isTop {
		return x
	}
	if names := s.namedFields(); len(names) > 0 {
		x.exact, x.folded = setOf(names), map[string]string{}
		for _, name := range names {
			x.folded[fold(name)] = cmp.Or(x.folded[fold(name)], name)
		}
	}
	for _, e := range s.under("patternProperties") {
		x.patterns = append(x.patterns, m.matcherOf(e.pattern))
	}
	rest := s.child("additionalProperties")
	x.isMap = rest != nil && !rest.isAnything() && !rest.isNothing()
	return x
}

func (x *spellings) describes(name string) bool {
	return x.isMap || x.exact[name] ||
		slices.ContainsFunc(x.patterns, func(p *matcher) bool { return p.MatchString(name) })
}

// misspellings are the fields of one event whose names differ only in case from one that a subschema has. A first
// validation notes them. If there are any, a second one clears those that another subschema of their object describes.
type misspellings struct {
	meant    map[uintptr]map[string]string // by the identity of an object, and a field's name
	clearing bool
}

// identity tells the objects of an event apart, since a guard does not know where its value is.
func identity(fields object) uintptr { return reflect.ValueOf(fields).Pointer() }

func (g *guard) checkSpellings(fields object) {
	found, id := &g.misspelt, identity(fields)
	if found.clearing {
		for name := range found.meant[id] {
			if g.meter.charge(workPerField + len(name)); g.names.describes(name) {
				delete(found.meant[id], name)
			}
		}
		return
	}
	if g.names.exact == nil || g.isClosed() {
		return
	}
	g.meter.charge(workPerField * len(fields))
	for name := range fields {
		if g.names.exact[name] {
			continue
		}
		g.meter.charge(workPerField + 25*len(name))
		if meant, is := g.names.folded[fold(name)]; is {
			if g.meter.charge(workPerObject); found.meant == nil {
				found.meant = map[uintptr]map[string]string{}
			}
			if found.meant[id] == nil {
				found.meant[id] = map[string]string{}
			}
			found.meant[id][name] = meant
		}
	}
}

// firstMisspelling returns the one that comes first in the value, or nil.
func (m *metered) firstMisspelling(v value) *flaw {
	m.meter.charge(workPerField)
	switch v := v.(type) {
	case []value:
		for i, item := range v {
			if f := m.firstMisspelling(item); f != nil {
				return f.within(step{strconv.Itoa(i), true})
			}
		}
	case object:
		m.meter.charge(5 * workPerField * len(v))
		for _, name := range sortedKeys(v) {
			if meant, is := m.misspelt.meant[identity(v)][name]; is {
				return &flaw{[]step{{name, true}},
					"differs only in case from " + shorten(meant, 80) + ", and some readers take it for that field"}
			}
			if f := m.firstMisspelling(v[name]); f != nil {
				return f.within(step{token: name})
			}
		}
	}
	return nil
}
