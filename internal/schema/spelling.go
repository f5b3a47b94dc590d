package schema

import (
	"slices"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// Go's encoding/json, ASP.NET and others ignore the case of a field's name. To them Total is total, although the
// schema says nothing about it. So such a field must fit the schema of the described one, and must not stand beside it.

// fold returns the same text for names that Go's encoding/json takes for one.
func fold(name string) string { return strings.ToLower(strings.ToUpper(name)) }

// spellings has the names of all properties of a file. Any other name in an event may be data.
type spellings struct {
	folded map[string][]string // by the result of fold
	rivals map[string][]string // for each name, its other spellings that no subschema has together with it
}

// maxSpellings bounds the spellings of one name that count as rivals, since each pair of them is looked at.
const maxSpellings = 8

func spellingsOf(all []*subschema) spellings {
	x := spellings{map[string][]string{}, map[string][]string{}}
	for _, s := range all {
		for _, e := range s.under("properties") {
			if _, known := x.rivals[e.name]; !known {
				x.rivals[e.name], x.folded[fold(e.name)] = nil, append(x.folded[fold(e.name)], e.name)
			}
		}
	}
	for _, names := range x.folded {
		for _, name := range names {
			if len(names) > 1 && len(names) <= maxSpellings {
				x.rivals[name] = slices.DeleteFunc(slices.Clone(names), func(other string) bool { return other == name })
			}
		}
	}
	for _, s := range all {
		for name := range s.Properties {
			x.rivals[name] = slices.DeleteFunc(x.rivals[name], func(n string) bool { return s.Properties[n] != nil })
		}
	}
	return x
}

// has reports whether a property has the name, in any case.
func (x spellings) has(name string) bool { return x.folded[fold(name)] != nil }

// rivalsOf returns the properties that some readers take the name for.
func (x spellings) rivalsOf(name string, m *meter) []string {
	rivals, known := x.rivals[name]
	if !known {
		m.charge(4 * len(name))
		rivals = x.folded[fold(name)]
	}
	m.charge(workPerField * len(rivals))
	return rivals
}

// respelt checks the fields of an object that are its subschema's properties in another case.
type respelt struct {
	*metered
	properties map[string]*jsonschema.Schema
}

func (x respelt) Validate(ctx *jsonschema.ValidatorContext, v value) {
	fields, _ := v.(object)
	if !x.hasRivals {
		return
	}
	for name, field := range fields {
		if x.meter.charge(2 * workPerField); x.properties[name] != nil {
			continue
		}
		for _, rival := range x.names.rivalsOf(name, &x.meter) {
			if s := x.properties[rival]; s != nil {
				x.meter.charge(3 * x.visit)
				if err := ctx.Validate(s, field, []string{name}); err != nil {
					ctx.AddErr(err)
				}
			}
		}
	}
}
