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

func ownTags(s *subschema) tagSet {
	tags := tagSet{map[string]*valueSet{}, setOf(s.Required)}
	for _, e := range s.tags() {
		tags.values[e.name] = e.to.values
	}
	return tags
}

// addTags changes and returns tags.
func (c *comparison) addTags(tags, other tagSet) tagSet {
	c.meter.charge(4 * workPerField * (1 + len(other.values) + len(other.required)))
	for name, values := range other.values {
		if own := tags.values[name]; own == nil || len(values.list) < len(own.list) {
			tags.values[name] = values
		}
	}
	maps.Copy(tags.required, other.required)
	return tags
}

// commonTags returns what holds for each of the alternatives.
func (c *comparison) commonTags(choices []edge) tagSet {
	first, common := c.tags.of(choices[0].to), tagSet{map[string]*valueSet{}, map[string]bool{}}
	for name := range first.values {
		all, isRequired := new(valueSet), true
		for _, e := range choices {
			tags := c.tags.of(e.to)
			if c.meter.charge(workPerValue); all != nil && tags.values[name] != nil {
				c.meter.charge(workPerValue * len(tags.values[name].list))
				all.add(tags.values[name].list...)
			} else {
				all = nil
			}
			isRequired = isRequired && tags.required[name]
		}
		if all != nil {
			common.values[name] = all
		}
		if isRequired {
			common.required[name] = true
		}
	}
	return common
}

func (c *comparison) overlap(a, b *valueSet) bool {
	c.meter.charge(workPerField * len(a.list))
	return slices.ContainsFunc(a.list, func(m member) bool { return b.keys[m.key] })
}
