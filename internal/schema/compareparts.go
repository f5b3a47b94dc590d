package schema

import (
	"cmp"
	"slices"
	"strconv"
)

// This file compares the fields and items of two subschemas.

func propertiesOf(s *subschema) map[string]*subschema {
	all := map[string]*subschema{}
	for _, e := range s.under("properties") {
		all[e.name] = e.to
	}
	return all
}

// withPartsOf returns s with as many parts under $ref and allOf as the other has. The added ones have no rules, so a
// new part may bring optional fields. If a part of the other has the place of s in the file, s becomes that part.
func (c *comparison) withPartsOf(s, other *subschema) *subschema {
	parts, k := other.under("$ref", "allOf"), c.kinds.of(s)
	at := slices.IndexFunc(parts, func(e edge) bool { return e.to.resolved().Location == s.Location })
	has := len(s.under("$ref", "allOf"))
	if k != kindObject || at < 0 && has >= len(parts) {
		return s
	}
	whole := new(*s)
	if whole.edges = slices.Clone(s.edges); at >= 0 {
		whole, has = only(k), 0
	}
	for i, e := range parts[has:] {
		if e.to = only(k | c.kinds.of(e.to)); i == at {
			e.to = s
		}
		whole.edges = append(whole.edges, e)
	}
	return whole
}

func (c *comparison) fields(p pair, at spot) {
	was, is := propertiesOf(p.old), propertiesOf(p.next)
	wasRequired, isRequired := setOf(p.old.Required), setOf(p.next.Required)
	for _, name := range p.next.Required {
		switch {
		case wasRequired[name], name == p.next.discriminator && c.tags.of(p.old).required[name]:
		case is[name] != nil && is[name].assumed != nil:
			c.add(at.within(name), "becomes required, although it has a default, which the store does not fill in")
		default:
			c.add(at.within(name), "becomes required")
		}
	}
	for _, name := range p.old.Required {
		if !isRequired[name] && (is[name] != nil || was[name] == nil) {
			c.add(at.within(name), "becomes optional")
		}
	}
	around := c.surroundingsOf(at)
	for _, name := range sortedKeys(was) {
		switch {
		case is[name] != nil:
			c.value(pair{was[name], is[name], p.exact}, at.within(name).with(around.ofField(name), was[name]))
		case at.depth == 0:
			c.breaks = append(c.breaks, "the type "+shorten(name, 80)+" is removed")
		default:
			c.add(at.within(name), "is removed")
		}
	}
	for _, name := range sortedKeys(is) {
		if was[name] != nil {
			continue
		}
		switch earlier := around.ofField(name); {
		case p.exact:
			c.add(at.within(name), "is new")
		case p.old.isClosed(): // no value that fitted has it
		case at.depth == 0 && len(earlier) == 1 && slices.Equal(earlier[0].asserts, []string{"type"}) &&
			earlier[0] == p.old.child("additionalProperties"): // it was as good as unchecked
		case len(earlier) == 1 && earlier[0] == p.old.child("additionalProperties"): // it was an entry of a map
			c.value(pair{old: earlier[0], next: is[name]}, at.within(name))
		case len(earlier) > 0 || !is[name].isAnything() && around.needs(name):
			c.add(at.within(name), "gets further rules")
		case around.needs(name): // it may get a format or a default
			c.value(pair{old: anything, next: is[name]}, at.within(name))
		}
	}
	c.others(p, at, around)
	c.items(p, at, around)
}

// others compares what applies to the fields that are not named.
func (c *comparison) others(p pair, at spot, around surroundings) {
	wasPatterns, isPatterns := p.old.under("patternProperties"), p.next.under("patternProperties")
	if !slices.EqualFunc(wasPatterns, isPatterns, func(a, b edge) bool { return a.name == b.name }) {
		c.add(at, "changes patternProperties")
	} else {
		for i, e := range wasPatterns {
			c.value(pair{e.to, isPatterns[i].to, p.exact}, at.within(e.name).with(around.ofFields(e.pattern), e.to))
		}
	}
	was, is := p.old.child("additionalProperties"), p.next.child("additionalProperties")
	switch {
	case is != nil && is.isNothing() && (was == nil || !was.isNothing()) && at.depth == 0:
		c.add(at, "refuses unknown event types")
	case is != nil && is.isNothing() && (was == nil || !was.isNothing()):
		c.add(at, "refuses unknown fields")
	case (was == nil) != (is == nil) && slices.ContainsFunc(at.around, tracksEvaluated):
		c.add(at, "changes additionalProperties")
	case was != nil || is != nil:
		c.value(pair{cmp.Or(was, anything), cmp.Or(is, anything), p.exact},
			at.within("*").with(around.without(p.old).ofFields(nil), was))
	}
}

func hasRules(s *subschema) bool { return s != nil && !s.isAnything() }

func tracksEvaluated(s *subschema) bool {
	return s.under("unevaluatedProperties", "unevaluatedItems") != nil
}

func (c *comparison) items(p pair, at spot, around surroundings) {
	was, is := p.old.under("prefixItems"), p.next.under("prefixItems")
	wasRest, isRest := p.old.child("items"), p.next.child("items")
	if p.old.Contains != nil && (p.old.DraftVersion == 2020) != (p.next.DraftVersion == 2020) && p.next.isTracked {
		c.add(at, "has contains, which counts for unevaluatedItems only in draft 2020-12")
	}
	if len(was) != len(is) || (wasRest == nil) != (isRest == nil) && slices.ContainsFunc(at.around, tracksEvaluated) {
		c.add(at, "has other items")
		return
	}
	if least := *cmp.Or(p.next.MinItems, new(0)); least < min(len(was), *cmp.Or(p.old.MinItems, new(0))) {
		c.add(at.within(strconv.Itoa(least)), "becomes optional")
	}
	for i := range was {
		c.value(pair{was[i].to, is[i].to, p.exact},
			at.within(strconv.Itoa(i)).with(around.ofItems(p.old), nil))
	}
	if at.depth > 0 && (wasRest != nil || isRest != nil) {
		c.value(pair{cmp.Or(wasRest, anything), cmp.Or(isRest, anything), p.exact},
			at.within("*").with(around.ofItems(p.old), nil))
	}
}
