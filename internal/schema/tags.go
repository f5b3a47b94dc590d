package schema

import (
	"maps"
	"slices"
)

// This file finds the tags of objects: the fields that have one of a few values.

// differ reports whether no value of these kinds fits both, as their JSON types, their values or a tag that counts
// show.
func (c *comparison) differ(a, b *subschema, among kinds, counts tagFilter) bool {
	a, b = a.resolved(), b.resolved()
	c.meter.charge(workPerValue)
	common := among & c.kinds.of(a) & c.kinds.of(b)
	if common == 0 || a.values != nil && b.values != nil && !c.overlap(a.values, b.values) {
		return true
	}
	own, theirs := c.tags.of(a), c.tags.of(b)
	for name, values := range own.values {
		c.meter.charge(workPerField)
		if common == kindObject && theirs.values[name] != nil && !c.overlap(values, theirs.values[name]) &&
			counts(name) {
			return true
		}
	}
	return false
}

// tagSet has what is known of an object's fields, from all that applies to it.
type tagSet struct {
	values   map[string]*valueSet // of the fields that have one of a few values
	required map[string]bool
}

func (c *comparison) ownTags(s *subschema) tagSet {
	tags := tagSet{map[string]*valueSet{}, setOf(s.Required)}
	for _, e := range s.under("properties") {
		if c.meter.charge(workPerValue); c.kinds.of(e.to) != 0 && c.few.of(e.to) != nil {
			tags.values[e.name] = c.few.of(e.to)
		}
	}
	return tags
}

var onlyNull = func() *valueSet {
	set := new(valueSet)
	set.add(memberOf(nil))
	return set
}()

// fewValues finds a set that has all the values that fit a subschema, or nil.
func (c *comparison) fewValues() summary[*valueSet] {
	return summary[*valueSet]{
		own: func(s *subschema) *valueSet {
			if s.kinds == kindNull {
				return onlyNull
			}
			return s.values
		},
		both:   fewer,
		either: func(choices []edge) *valueSet { return c.joined(choices, c.few.of) },
	}
}

// joined returns the values that any of the alternatives has. It is nil if one of them has no set.
func (c *comparison) joined(choices []edge, valuesOf func(*subschema) *valueSet) *valueSet {
	c.meter.charge(workPerValue * len(choices))
	all := new(valueSet)
	for _, e := range choices {
		values := valuesOf(e.to)
		if values == nil {
			return nil
		}
		c.meter.charge(workPerValue * len(values.list))
		all.add(values.list...)
	}
	return all
}

// fewer returns the smaller set. nil stands for all values.
func fewer(a, b *valueSet) *valueSet {
	if a == nil || b != nil && len(b.list) < len(a.list) {
		return b
	}
	return a
}

// addTags changes and returns tags.
func (c *comparison) addTags(tags, other tagSet) tagSet {
	c.meter.charge(4 * workPerField * (1 + len(other.values) + len(other.required)))
	for name, values := range other.values {
		tags.values[name] = fewer(tags.values[name], values)
	}
	maps.Copy(tags.required, other.required)
	return tags
}

// commonTags returns what holds for each of the alternatives.
func (c *comparison) commonTags(choices []edge) tagSet {
	first, common := c.tags.of(choices[0].to), tagSet{map[string]*valueSet{}, map[string]bool{}}
	for name := range first.values {
		if all := c.joined(choices, func(s *subschema) *valueSet { return c.tags.of(s).values[name] }); all != nil {
			common.values[name] = all
		}
		if !slices.ContainsFunc(choices, func(e edge) bool { return !c.tags.of(e.to).required[name] }) {
			common.required[name] = true
		}
	}
	return common
}

func (c *comparison) overlap(a, b *valueSet) bool {
	c.meter.charge(workPerField * len(a.list))
	return slices.ContainsFunc(a.list, func(m member) bool { return b.keys[m.key] })
}
