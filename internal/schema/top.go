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

// topRules finds all that the top of a file applies to an event type.
type topRules struct {
	*metered
	file     *File
	outlines outlines
	parts    []*subschema // those of the top that have rules for types that they do not name
}

func topRulesOf(f *File) *topRules {
	x := &topRules{metered: newMetered(anything), file: f, outlines: outlines{}}
	x.meter.start(nil)
	x.visit = workToVisit
	x.add(f.root)
	return x
}

func (x *topRules) add(part *subschema) {
	if x.outlines[part] != nil {
		return
	}
	o := x.outlines.of(part)
	if o.general != nil {
		x.parts = append(x.parts, part)
	}
	for _, inner := range o.parts {
		x.add(inner)
	}
}

func (x *topRules) of(typ string) *subschema {
	rules := slices.Clone(x.file.types[typ])
	for _, part := range x.parts {
		for _, e := range x.outlines[part].general {
			x.meter.charge(workToVisit)
			switch {
			case e.keyword == "propertyNames" && x.copyOf(e.to).Validate(typ) != nil:
				return nothing
			case e.keyword == "patternProperties" && x.matcherOf(e.pattern).MatchString(typ),
				e.keyword == "additionalProperties" && !x.covers(part, typ),
				e.keyword == "unevaluatedProperties" && !x.evaluates(part, typ):
				rules = append(rules, e.to)
			}
		}
	}
	return joined("allOf", rules...)
}

// covers reports whether the part names the type, or has a pattern that matches it.
func (x *topRules) covers(part *subschema, typ string) bool {
	return part.Properties[typ] != nil || slices.ContainsFunc(x.outlines[part].general, func(e edge) bool {
		x.meter.charge(workPerField)
		return e.pattern != nil && x.matcherOf(e.pattern).MatchString(typ)
	})
}

// evaluates reports whether another rule takes the type away from the part's unevaluatedProperties.
func (x *topRules) evaluates(part *subschema, typ string) bool {
	x.meter.charge(workToVisit)
	return part.AdditionalProperties != nil || x.covers(part, typ) ||
		slices.ContainsFunc(x.outlines[part].parts, func(inner *subschema) bool {
			return inner.UnevaluatedProperties != nil || x.evaluates(inner, typ)
		})
}
