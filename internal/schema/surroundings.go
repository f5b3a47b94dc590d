package schema

import "slices"

// surroundings are the old subschemas that apply to one value. A field that is new in one of them is no new field if
// another has it.
type surroundings struct {
	*comparison
	all []*subschema
}

// surroundingsOf leaves out the alternatives beside one through which the value was reached.
func (c *comparison) surroundingsOf(at spot) surroundings {
	x, seen := surroundings{comparison: c}, map[*subschema]bool{}
	var add func(s *subschema)
	add = func(s *subschema) {
		c.meter.charge(workPerField)
		if s = s.resolved(); seen[s] {
			return
		}
		c.meter.charge(2*workPerValue + 20*len(at.around))
		seen[s], x.all = true, append(x.all, s)
		o := c.outlines.of(s)
		for _, part := range o.parts {
			add(part)
		}
		for _, union := range o.unions {
			chosen := slices.DeleteFunc(slices.Clone(at.around), func(s *subschema) bool { return !union.has[s] })
			if len(chosen) == 0 {
				chosen = union.list
			}
			for _, choice := range chosen {
				add(choice)
			}
		}
	}
	for _, s := range append(at.around[:1:1], at.beside...) {
		add(s)
	}
	return x
}

func (x surroundings) without(s *subschema) surroundings {
	x.all = slices.DeleteFunc(slices.Clone(x.all), func(other *subschema) bool { return other == s })
	return x
}

// with returns the spot with the subschemas beside its own.
func (at spot) with(all []*subschema, own *subschema) spot {
	for _, s := range all {
		if s != own && !s.isAnything() && !slices.Contains(at.beside, s.resolved()) {
			at.beside = append(at.beside, s.resolved())
		}
	}
	return at
}

// collect returns the subschemas that admit something, of the edges that apply. Of the properties, it looks only at
// the candidates.
func (x surroundings) collect(
	candidates func(*outline) []edge, applies func(s *subschema, e edge) bool,
) (found []*subschema) {
	for _, s := range x.all {
		o := x.outlines.of(s)
		for _, edges := range [][]edge{candidates(o), o.general} {
			x.meter.charge(workPerField + 20*len(edges))
			for _, e := range edges {
				if applies(s, e) && !e.to.isNothing() {
					x.meter.charge(workPerField + len(found))
					found = append(found, e.to)
				}
			}
		}
	}
	return found
}

func (x surroundings) matches(p *pattern, name string) bool {
	x.meter.charge(workPerObject + 10*(len(p.source)+len(p.prog.Inst)))
	return newMatcher(p, x.meter).MatchString(name)
}

// ofField returns what declares the field, or has rules for it.
func (x surroundings) ofField(name string) []*subschema {
	return x.collect(func(o *outline) []edge { return o.named(name) }, func(s *subschema, e edge) bool {
		switch e.keyword {
		case "properties":
			return true
		case "patternProperties":
			return x.matches(e.pattern, name)
		case "additionalProperties", "unevaluatedProperties":
			return s.Properties[name] == nil && !e.to.isAnything()
		}
		return false
	})
}

// ofFields returns what may apply to the fields that match the pattern, or to any if it is nil.
func (x surroundings) ofFields(p *pattern) []*subschema {
	return x.collect(func(o *outline) []edge { return o.properties }, func(_ *subschema, e edge) bool {
		return e.keyword == "properties" && (p == nil || x.matches(p, e.name)) ||
			e.keyword == "patternProperties" || e.keyword == "additionalProperties" ||
			e.keyword == "unevaluatedProperties"
	})
}

// ofItems returns what may apply to an item, beside own's items or prefixItems.
func (x surroundings) ofItems(own *subschema) []*subschema {
	return x.collect(func(*outline) []edge { return nil }, func(s *subschema, e edge) bool {
		return e.keyword == "contains" ||
			s != own && (e.keyword == "items" || e.keyword == "prefixItems" || e.keyword == "unevaluatedItems")
	})
}

// needs reports whether the field is required, always or together with another, or may be in the objects of an enum.
func (x surroundings) needs(name string) bool {
	return slices.ContainsFunc(x.all, func(s *subschema) bool {
		for given, needed := range s.DependentRequired {
			if x.meter.charge(workPerField + 10*len(needed)); given == name || slices.Contains(needed, name) {
				return true
			}
		}
		x.meter.charge(10 * len(s.Required))
		return slices.Contains(s.Required, name) || s.values != nil && s.kinds&kindObject != 0
	})
}
