package schema

import (
	"cmp"
	"slices"
	"strconv"
)

// This file compares the fields, items and alternatives of two subschemas.

func propertiesOf(s *subschema) map[string]*subschema {
	all := map[string]*subschema{}
	for _, e := range s.under("properties") {
		all[e.name] = e.to
	}
	return all
}

func (c *comparison) fields(p pair, at spot) {
	was, is := propertiesOf(p.old), propertiesOf(p.next)
	wasRequired, isRequired := setOf(p.old.Required), setOf(p.next.Required)
	for _, name := range p.next.Required {
		if !wasRequired[name] {
			c.add(at.within(name), "becomes required")
		}
	}
	for _, name := range p.old.Required {
		if !isRequired[name] && (is[name] != nil || was[name] == nil) {
			c.add(at.within(name), "becomes optional")
		}
	}
	for _, name := range sortedKeys(was) {
		switch {
		case is[name] != nil:
			c.value(pair{was[name], is[name], p.exact}, at.within(name))
		case at.depth == 0:
			c.breaks = append(c.breaks, "the type "+shorten(name, 80)+" is removed")
		default:
			c.add(at.within(name), "is removed")
		}
	}
	rest := p.old.child("additionalProperties")
	for _, name := range sortedKeys(is) {
		switch {
		case was[name] != nil:
		case p.exact:
			c.add(at.within(name), "is new")
		case rest != nil && !rest.isAnything() && !rest.isNothing() && p.old.under("patternProperties") == nil:
			c.value(pair{old: rest, next: is[name]}, at.within(name)) // it was an entry of a map
		case !is[name].isAnything() && c.declares(at.around[0], name, at.around, map[*subschema]bool{}):
			c.add(at.within(name), "gets further rules")
		}
	}
	c.others(p, at)
}

// declares reports whether old writers may send the field, by s or by what applies with it. Of alternatives, it looks
// only at the one on the path, if one is.
func (c *comparison) declares(s *subschema, name string, path []*subschema, seen map[*subschema]bool) bool {
	if s = s.resolved(); seen[s] {
		return false
	}
	seen[s] = true
	c.meter.charge(workPerValue + 10*(len(s.edges)+len(s.Required)))
	if slices.Contains(s.Required, name) {
		return true
	}
	isOnPath := func(e edge) bool { return slices.Contains(path, e.to.resolved()) }
	hasChosen := slices.ContainsFunc(s.under("anyOf", "oneOf"), isOnPath)
	return slices.ContainsFunc(s.edges, func(e edge) bool {
		switch e.keyword {
		case "properties":
			return e.name == name && !e.to.isNothing()
		case "patternProperties":
			c.meter.charge(10 * len(e.pattern.source))
			return newMatcher(e.pattern, c.meter).MatchString(name)
		case "anyOf", "oneOf":
			if hasChosen && !isOnPath(e) {
				return false
			}
		}
		return e.inPlace() && c.declares(e.to, name, path, seen)
	})
}

// others compares what applies to the fields that are not named.
func (c *comparison) others(p pair, at spot) {
	wasPatterns, isPatterns := p.old.under("patternProperties"), p.next.under("patternProperties")
	if !slices.EqualFunc(wasPatterns, isPatterns, func(a, b edge) bool { return a.name == b.name }) {
		c.add(at, "changes patternProperties")
	} else {
		for i, e := range wasPatterns {
			c.value(pair{e.to, isPatterns[i].to, p.exact}, at.within(e.name))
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
	default:
		c.value(pair{cmp.Or(was, anything), cmp.Or(is, anything), p.exact}, at.within("*"))
	}
}

func tracksEvaluated(s *subschema) bool {
	return s.under("unevaluatedProperties", "unevaluatedItems") != nil
}

func (c *comparison) items(p pair, at spot) {
	was, is := p.old.under("prefixItems"), p.next.under("prefixItems")
	wasRest, isRest := p.old.child("items"), p.next.child("items")
	if len(was) != len(is) || (wasRest == nil) != (isRest == nil) && slices.ContainsFunc(at.around, tracksEvaluated) {
		c.add(at, "has other items")
		return
	}
	for i := range was {
		c.value(pair{was[i].to, is[i].to, p.exact}, at.within(strconv.Itoa(i)))
	}
	if at.depth > 0 {
		c.value(pair{cmp.Or(wasRest, anything), cmp.Or(isRest, anything), p.exact}, at.within("*"))
	}
}

// alternatives finds a successor for each old alternative, in any order. A new one is allowed if readers can tell it
// from the others, like a new value of an enum.
func (c *comparison) alternatives(p pair, at spot, keyword string) {
	was, is := p.old.under(keyword), p.next.under(keyword)
	if was == nil || is == nil || p.exact || keyword == "oneOf" && !c.areDistinct(is) {
		c.lists(p, at, true, keyword)
		return
	}
	isEmpty := func(e edge) bool { return c.kinds.of(e.to) == 0 }
	was = slices.DeleteFunc(was, isEmpty)
	taken := make([]bool, len(is))
	for i, old := range was {
		found, likely := false, -1
		for n := 0; n < len(is) && !found; n++ {
			if j := (i + n) % len(is); !c.differ(old.to, is[j].to) {
				if found = c.try(pair{old: old.to, next: is[j].to}, at); found || likely < 0 {
					likely = j
				}
			}
		}
		if likely < 0 {
			c.add(at, "loses an alternative of %s", keyword)
			continue
		}
		taken[likely] = true
		c.part(pair{old: old.to, next: is[likely].to}, at) // it gives the reasons, unless it was found
	}
	for j, next := range is {
		if !taken[j] && next.to.resolved().values == nil &&
			slices.ContainsFunc(was, func(old edge) bool { return !c.differ(old.to, next.to) }) {
			c.add(at, "gets an alternative of %s that readers cannot tell from an earlier one", keyword)
		}
	}
}

func (c *comparison) areDistinct(choices []edge) bool {
	for i, a := range choices {
		if slices.ContainsFunc(choices[:i], func(b edge) bool { return !c.differ(a.to, b.to) }) {
			return false
		}
	}
	return true
}

// differ reports whether no value fits both, as their JSON types, values or tags show. A tag counts although it is
// optional, since Pydantic writes one with a default so.
func (c *comparison) differ(a, b *subschema) bool {
	a, b = a.resolved(), b.resolved()
	c.meter.charge(workPerField)
	common := c.kinds.of(a) & c.kinds.of(b)
	if common == 0 || a.values != nil && b.values != nil && !c.overlap(a.values, b.values) {
		return true
	}
	theirs := c.tagsOf(b)
	return common == kindObject && slices.ContainsFunc(c.tagsOf(a), func(tag edge) bool {
		c.meter.charge(5 * len(theirs))
		i := slices.IndexFunc(theirs, func(other edge) bool { return other.name == tag.name })
		return i >= 0 && !c.overlap(tag.to.values, theirs[i].to.values)
	})
}

func (c *comparison) tagsOf(s *subschema) []edge {
	tags, known := c.tags[s]
	if !known {
		tags = s.tags()
		c.tags[s] = tags
	}
	return tags
}

func (c *comparison) overlap(a, b *valueSet) bool {
	for key := range a.keys {
		if b.keys[key] {
			return true
		}
		c.meter.charge(workPerField + len(key)/8)
	}
	return false
}
