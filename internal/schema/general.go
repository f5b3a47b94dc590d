package schema

import "slices"

// generalRules finds the rules that apply to a field or an event type without naming it.
type generalRules struct {
	*metered
	outlines outlines
}

func newGeneralRules() *generalRules {
	x := &generalRules{newMetered(anything), outlines{}}
	x.meter.start(nil)
	x.visit = workToVisit
	return x
}

// partsOf returns those that have such rules, among s and what it always applies to the same value.
func (x *generalRules) partsOf(s *subschema) (parts []*subschema) {
	seen := map[*subschema]bool{s: true}
	for all := []*subschema{s}; len(all) > 0; all = all[1:] {
		x.meter.charge(workPerValue + 10*len(all[0].edges))
		if x.outlines.of(all[0]).general != nil {
			parts = append(parts, all[0])
		}
		for _, e := range all[0].under("$ref", "allOf") {
			if !seen[e.to] {
				seen[e.to], all = true, append(all, e.to)
			}
		}
	}
	return parts
}

func (x *generalRules) of(parts []*subschema, name string) (rules []*subschema) {
	for _, part := range parts {
		for _, e := range x.outlines.of(part).general {
			x.meter.charge(workToVisit)
			switch {
			case e.keyword == "propertyNames" && x.copyOf(e.to).Validate(name) != nil:
				return []*subschema{nothing}
			case e.to.isAnything():
			case e.keyword == "patternProperties" && x.matcherOf(e.pattern).MatchString(name),
				e.keyword == "additionalProperties" && !x.covers(part, name),
				e.keyword == "unevaluatedProperties" && !x.evaluates(part, name):
				rules = append(rules, e.to)
			}
		}
	}
	return rules
}

// covers reports whether the part has the name among its properties, or a pattern that matches it.
func (x *generalRules) covers(part *subschema, name string) bool {
	return part.Properties[name] != nil || slices.ContainsFunc(x.outlines.of(part).general, func(e edge) bool {
		x.meter.charge(workPerField)
		return e.pattern != nil && x.matcherOf(e.pattern).MatchString(name)
	})
}

// evaluates reports whether another rule may take the name away from the part's unevaluatedProperties.
func (x *generalRules) evaluates(part *subschema, name string) bool {
	x.meter.charge(workToVisit)
	takes := func(inner *subschema) bool { return inner.UnevaluatedProperties != nil || x.evaluates(inner, name) }
	o := x.outlines.of(part)
	return part.AdditionalProperties != nil || x.covers(part, name) || slices.ContainsFunc(o.parts, takes) ||
		slices.ContainsFunc(o.unions, func(u choices) bool { return slices.ContainsFunc(u.list, takes) })
}
