package schema

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// This file finds what a value's subschemas say of each of its fields and items.

// child is a field or an item, named as in a path: .total, .*, [0] or [].
type child struct {
	field    *string      // its name, if it has one
	schema   *subschema   // nil if it is only required
	owners   []*subschema // those that have it
	required bool
	partial  bool // some values need not fit schema, such as those of an alternative that lacks the field
}

type children map[string]child

// fieldStep names a field in a path. One whose name is * is quoted, since .* stands for the entries of a map.
func fieldStep(name string) string {
	if name == "*" {
		return `."*"`
	}
	return "." + name
}

// family finds the children of one value.
type family struct {
	*describer
	above []*subschema // the owners through which the value was reached
	known map[*subschema]children
	// The value has a part from above, whose children are listed there. The others alone would mislead.
	isRecursive bool
}

var noKeywords = new(jsonschema.Schema)

// joined returns a subschema that has the others under allOf, the most specific first, or under anyOf.
func joined(keyword string, all ...*subschema) *subschema {
	if len(all) == 1 {
		return all[0]
	}
	s := &subschema{Schema: noKeywords, kinds: anyKind, asserts: []string{keyword}}
	for _, to := range all {
		s.edges = append(s.edges, edge{keyword: keyword, to: to})
	}
	return s
}

// ofWhole returns the children of a value or an alternative, with the rules that apply to them without naming them.
func (f *family) ofWhole(s *subschema) children {
	all, parts := f.of(s), f.general.partsOf(s)
	if parts == nil {
		return all
	}
	all = maps.Clone(all)
	for step, c := range all {
		if f.charge(step, c); c.field == nil {
			continue
		}
		if rules := f.general.of(parts, *c.field); rules != nil {
			f.left -= len(rules)
			all[step] = withAll([]child{c, {schema: joined("allOf", rules...)}})
		}
	}
	return all
}

func (f *family) of(s *subschema) children {
	f.left -= 1 + len(f.above)/64
	if slices.Contains(f.above, s) {
		f.isRecursive = true
		return nil
	}
	if found, is := f.known[s]; is || f.left < 0 {
		return found
	}
	parts := []children{f.own(s)}
	for _, e := range s.parts() {
		parts = append(parts, f.of(e.to))
	}
	parts = append(parts, f.ofAlternatives(s.under("anyOf")), f.ofAlternatives(s.under("oneOf")))
	for _, e := range s.under("then", "else", "dependentSchemas") {
		parts = append(parts, f.ofAlternatives([]edge{e, {to: anything}}))
	}
	if parts = slices.DeleteFunc(parts, func(c children) bool { return len(c) == 0 }); len(parts) == 1 {
		f.known[s] = parts[0]
	} else {
		f.known[s] = f.merge(parts, func(_ string, same []child) child { return withAll(same) })
	}
	return f.known[s]
}

// charge pays for a child in a map, with what is built for it.
func (f *family) charge(name string, c child) { f.left -= 8 + len(name)/32 + len(c.owners)/4 }

func (f *family) own(s *subschema) children {
	f.left -= 4 + len(s.edges)
	own, index := children{}, 0
	var others []*subschema
	hasRest := hasRules(s.child("additionalProperties"))
	add := func(name string, to *subschema) {
		own[name] = child{schema: to, owners: []*subschema{s}, partial: name == ".*" && !hasRest}
	}
	for _, e := range s.edges {
		switch {
		case e.keyword == "properties":
			own[fieldStep(e.name)] = child{field: new(e.name), schema: e.to, owners: []*subschema{s}}
		case e.keyword == "prefixItems":
			add(fmt.Sprintf("[%d]", index), e.to)
			index++
		case e.to.isNothing():
		case e.keyword == "items" && !e.to.isAnything():
			add("[]", e.to)
		case e.keyword == "additionalProperties" && hasRest || e.keyword == "patternProperties":
			others = append(others, e.to)
		}
	}
	if slices.ContainsFunc(others, func(s *subschema) bool { return !s.isAnything() }) {
		add(".*", joined("anyOf", others...))
	}
	for _, name := range s.Required {
		c := own[fieldStep(name)]
		c.field, c.required = new(name), true
		own[fieldStep(name)] = c
	}
	for name, c := range own {
		f.charge(name, c)
	}
	return own
}

// merge joins the children that have the same name.
func (f *family) merge(all []children, join func(name string, same []child) child) children {
	byName, merged := map[string][]child{}, children{}
	for _, some := range all {
		for name, c := range some {
			if f.charge(name, c); f.left < 0 {
				return nil
			}
			byName[name] = append(byName[name], c)
		}
	}
	for name, same := range byName {
		merged[name] = join(name, same)
	}
	return merged
}

// withAll joins what parts say of one child.
func withAll(same []child) (c child) {
	var sure, partial []*subschema
	for _, own := range same {
		c.field = cmp.Or(c.field, own.field)
		c.required, c.owners = c.required || own.required, append(c.owners, own.owners...)
		if own.schema != nil && own.partial {
			partial = append(partial, own.schema)
		} else if own.schema != nil {
			sure = append(sure, own.schema)
		}
	}
	switch {
	case sure != nil && partial != nil:
		c.schema = joined("allOf", append(sure, joined("anyOf", append(partial, anything)...))...)
	case sure != nil:
		c.schema = joined("allOf", sure...)
	case partial != nil:
		c.schema, c.partial = joined("anyOf", partial...), true
	}
	return c
}

func (f *family) ofAlternatives(choices []edge) children {
	var all []children
	objects, arrays := 0, 0
	for _, e := range choices {
		k := f.kinds.of(e.to)
		if k&kindObject != 0 {
			objects++
		}
		if k&kindArray != 0 {
			arrays++
		}
		if k&(kindObject|kindArray) != 0 {
			all = append(all, f.ofWhole(e.to))
		}
	}
	return f.merge(all, func(name string, same []child) (c child) {
		var schemas []*subschema
		required, could := 0, objects
		if strings.HasPrefix(name, "[") {
			could = arrays
		}
		for _, own := range same {
			c.partial, c.owners = c.partial || own.partial, append(c.owners, own.owners...)
			if own.required {
				required++
			}
			if own.schema != nil {
				schemas = append(schemas, own.schema)
			}
		}
		c.field = same[0].field
		if c.required = required > 0 && required >= could; schemas != nil {
			c.schema, c.partial = joined("anyOf", schemas...), c.partial || len(schemas) < could
		}
		return c
	})
}
