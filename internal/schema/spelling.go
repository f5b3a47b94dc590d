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
	isMap    bool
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
	x.isMap = s.isMap()
	return x
}

// isMap reports whether s has rules for all names that it does not list, and admits some.
func (s *subschema) isMap() bool {
	rest := s.child("additionalProperties")
	if rest == nil && !slices.ContainsFunc(s.edges, edge.inPlace) { // a part could keep a field from it
		rest = s.child("unevaluatedProperties")
	}
	return hasRules(rest) && !rest.isNothing()
}

func (x *spellings) describes(name string) bool {
	return x.isMap || x.exact[name] ||
		slices.ContainsFunc(x.patterns, func(p *matcher) bool { return p.MatchString(name) })
}

// misspellings are the fields of one event whose names differ only in case from one that a subschema has. A first
// validation notes them. If there are any, a second one notes those that another subschema of their object describes.
// The notes of an alternative that fails are dropped if another fits.
type misspellings struct {
	notes []misspelling                 // of the validation that runs
	meant map[uintptr]map[string]string // the result of the first, by object and name
	// attempts counts the enclosing subschemas of if, not and contains, where a wrong tag does not refuse the event.
	attempts int
}

type misspelling struct {
	object      uintptr // see identity
	name, meant string
}

func (x *misspellings) isExcusing() bool { return x.meant != nil }

// identity tells the objects of an event apart, since a guard does not know where its value is.
func identity(fields object) uintptr { return reflect.ValueOf(fields).Pointer() }

func (m *metered) noteSpelling(note misspelling) {
	m.meter.charge(workPerObject)
	m.misspelt.notes = append(m.misspelt.notes, note)
}

func (m *metered) forgetSpellings(from, to int) {
	if from < to {
		m.meter.charge(5 * (len(m.misspelt.notes) - to))
		m.misspelt.notes = slices.Delete(m.misspelt.notes, from, to)
	}
}

func (g *guard) checkSpellings(fields object) {
	id := identity(fields)
	if g.misspelt.isExcusing() {
		for name := range g.misspelt.meant[id] {
			if g.meter.charge(workPerField + len(name)); g.names.describes(name) {
				g.noteSpelling(misspelling{object: id, name: name})
			}
		}
		return
	}
	if g.names.exact == nil {
		return
	}
	g.meter.charge(workPerField * len(fields))
	for name := range fields {
		if g.names.exact[name] {
			continue
		}
		g.meter.charge(workPerField + 25*len(name))
		if meant, is := g.names.folded[fold(name)]; is {
			g.noteSpelling(misspelling{id, name, meant})
		}
	}
}

// unexcused follows the first validation. It returns the first misspelling that nothing describes, or nil.
func (m *metered) unexcused(typ string, data value) *flaw {
	found := &m.misspelt
	if len(found.notes) == 0 {
		return nil
	}
	found.meant = map[uintptr]map[string]string{}
	for _, n := range found.notes {
		if found.meant[n.object] == nil {
			found.meant[n.object] = map[string]string{}
		}
		found.meant[n.object][n.name] = max(found.meant[n.object][n.name], n.meant) // whatever their order
	}
	found.notes = found.notes[:0]
	m.root.Validate(object{typ: data}) // its verdict is the same
	for _, n := range found.notes {
		delete(found.meant[n.object], n.name)
	}
	return m.firstMisspelling(data)
}

// firstMisspelling returns the one that comes first in the value, or nil.
func (m *metered) firstMisspelling(v value) *flaw {
	m.meter.charge(workPerField)
	switch v := v.(type) {
	case []value:
		for i, item := range v {
			if f := m.firstMisspelling(item); f != nil {
				return f.within(step{token: strconv.Itoa(i), isIndex: true})
			}
		}
	case object:
		m.meter.charge(5 * workPerField * len(v))
		for _, name := range sortedKeys(v) {
			if meant, is := m.misspelt.meant[identity(v)][name]; is {
				return &flaw{[]step{{token: name, isPublic: true}},
					"differs only in case from " + shorten(meant, 80) + ", and some readers take it for that field"}
			}
			if f := m.firstMisspelling(v[name]); f != nil {
				return f.within(step{token: name})
			}
		}
	}
	return nil
}
