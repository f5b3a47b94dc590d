package schema

import (
	"slices"
	"strings"
)

// outline sorts the edges of a subschema, so that the work for one field or alternative does not grow with the others.
type outline struct {
	properties []edge       // in the order of their names
	general    []edge       // the other rules for fields and items
	parts      []*subschema // what applies to the same value, apart from the alternatives
	unions     []choices
}

// named returns the property with the name, if there is one.
func (o *outline) named(name string) []edge {
	i, has := slices.BinarySearchFunc(o.properties, name,
		func(e edge, name string) int { return strings.Compare(e.name, name) })
	if !has {
		return nil
	}
	return o.properties[i : i+1]
}

// choices are the resolved alternatives of anyOf or oneOf.
type choices struct {
	list []*subschema
	has  map[*subschema]bool
}

// outlines remembers the outline of each subschema.
type outlines map[*subschema]*outline

func (known outlines) of(s *subschema) *outline {
	if known[s] != nil {
		return known[s]
	}
	o := new(outline)
	for i, e := range s.edges {
		switch {
		case e.keyword == "properties":
			o.properties = append(o.properties, e)
		case e.keyword == "anyOf" || e.keyword == "oneOf":
			if i == 0 || s.edges[i-1].keyword != e.keyword { // the edges of a keyword are adjacent
				o.unions = append(o.unions, choices{})
			}
			union := &o.unions[len(o.unions)-1]
			union.list = append(union.list, e.to.resolved())
			put(&union.has, e.to.resolved(), true)
		case e.inPlace():
			o.parts = append(o.parts, e.to)
		default:
			o.general = append(o.general, e)
		}
	}
	known[s] = o
	return o
}
