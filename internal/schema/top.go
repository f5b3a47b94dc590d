package schema

import (
	"slices"

	"github.com/quorate/quorate/api"
)

// This file handles the top of a file, whose properties are the event types.

const topHint = `the top of the file must be an object whose properties are the event types, as in ` +
	`{"properties": {"OrderPlaced": {…}}}`

// envelope builds the top of a file, against which an event is checked as {type: data}.
type envelope struct {
	*builder
	file   *File
	copies map[*subschema]*subschema
}

// copyOf returns a part of the top without required, which would ask each event for all types.
func (x *envelope) copyOf(s *subschema) *subschema {
	if c := x.copies[s]; c != nil {
		return c
	}
	for _, keyword := range s.asserts {
		if !slices.Contains([]string{
			"type", "properties", "patternProperties", "additionalProperties", "unevaluatedProperties", "required",
			"propertyNames", "allOf", "$ref",
		}, keyword) || s.kinds&kindObject == 0 {
			x.refuse(s, "has %s, but %s", keyword, topHint)
		}
	}
	c := new(*s)
	c.Schema, c.edges, c.isChoice = new(*s.Schema), slices.Clone(s.edges), false
	c.Required, c.isTop, x.copies[s] = nil, true, c
	for i, e := range c.edges {
		switch {
		case e.inPlace():
			c.edges[i].to = x.copyOf(e.to)
		case e.keyword != "properties":
			x.file.describesOthers = x.file.describesOthers || !e.to.isAnything() && !e.to.isNothing() ||
				e.keyword == "patternProperties"
		case api.CheckEventType(e.name) != nil:
			x.refuse(s, "names a type that no event can have: %s", api.CheckEventType(e.name).Description)
		default:
			x.file.types[e.name] = append(x.file.types[e.name], e.to)
		}
	}
	return c
}
