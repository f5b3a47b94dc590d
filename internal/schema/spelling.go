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

// family is the subschemas that may apply to the same value, directly or through others.
type family struct {
	names       map[string]bool // of the fields that they have rules for
	hasPatterns bool            // one has patternProperties
}

// findFamilies sets the family of each subschema.
func findFamilies(all []*subschema) {
	near := map[*subschema][]*subschema{}
	for _, s := range all {
		for _, e := range s.edges {
			if e.inPlace() {
				near[s], near[e.to] = append(near[s], e.to), append(near[e.to], s)
			}
		}
	}
	for _, first := range all {
		f := &family{names: map[string]bool{}}
		for todo := []*subschema{first}; len(todo) > 0; {
			s := todo[len(todo)-1]
			if todo = todo[:len(todo)-1]; s.family == nil {
				s.family, f.hasPatterns = f, f.hasPatterns || s.PatternProperties != nil
				for _, name := range s.namedFields() {
					f.names[name] = true
				}
				todo = append(todo, near[s]...)
			}
		}
	}
}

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

// foldedFields returns the named fields of s by the result of fold. It is nil if s has rules for all other names.
func (s *subschema) foldedFields() (folded map[string]string) {
	rest := s.child("additionalProperties")
	if s.isTop || s.PatternProperties != nil || rest != nil && !rest.isAnything() {
		return nil
	}
	for _, name := range s.namedFields() {
		if folded == nil {
			folded = map[string]string{}
		}
		folded[fold(name)] = cmp.Or(folded[fold(name)], name)
	}
	return folded
}

// misspelling is a field whose name differs only in case from the one that is meant.
type misspelling struct{ name, meant string }

// identity tells the objects of an event apart, since a guard does not know where its value is.
func identity(fields object) uintptr { return reflect.ValueOf(fields).Pointer() }

// noteSpellings records the first misspelling in the object.
func (g *guard) noteSpellings(fields object) {
	for name := range fields {
		if g.family.names[name] {
			continue
		}
		g.meter.charge(workPerField + 25*len(name))
		if meant, is := g.folded[fold(name)]; is {
			g.meter.charge(workPerObject)
			if first, has := g.misspelt[identity(fields)]; !has || name < first.name {
				g.misspelt[identity(fields)] = misspelling{name, meant}
			}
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
		if found, is := m.misspelt[identity(v)]; is {
			return &flaw{[]step{{found.name, true}},
				"differs only in case from " + shorten(found.meant, 80) + ", and some readers take it for that field"}
		}
		m.meter.charge(5 * workPerField * len(v))
		for _, name := range sortedKeys(v) {
			if f := m.firstMisspelling(v[name]); f != nil {
				return f.within(step{token: name})
			}
		}
	}
	return nil
}
