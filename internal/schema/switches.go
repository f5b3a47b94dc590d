package schema

import (
	"cmp"
	"slices"
)

// This file finds the tags by which readers tell the alternatives of a union apart.

// tagFilter reports whether a tag counts.
type tagFilter func(tag string) bool

func everyTag(string) bool { return true }

func onlyTag(name string) tagFilter { return func(tag string) bool { return tag == name } }

// shapesOf returns the alternatives that readers meet in stored events: also the retired ones, and those of a union
// within.
func (c *comparison) shapesOf(all []edge) (shapes []edge) {
	for _, e := range all {
		c.meter.charge(3 * workPerValue)
		if e.to = e.to.resolved(); e.to.kinds == 0 {
			e.to = new(*e.to)
			e.to.kinds = e.to.declared
		}
		if keyword := unionKeyword(e.to); keyword != "" && e.to.Required == nil {
			shapes = append(shapes, c.shapesOf(e.to.under(keyword))...)
		} else {
			shapes = append(shapes, e)
		}
	}
	return shapes
}

// switches are the required tags of a union, which readers may look at.
type switches struct {
	*comparison
	discriminator string
	required      map[string]bool // around the union
	among         kinds
}

// tell reports whether every value of b has something that tells it from a.
func (x switches) tell(a, b edge, counts tagFilter) bool {
	return x.differ(a.to, b.to, x.among, func(tag string) bool {
		return counts(tag) && (x.required[tag] || x.tags.of(b.to.resolved()).required[tag])
	})
}

func (x switches) isObject(e edge) bool { return x.kinds.of(e.to)&x.among&kindObject != 0 }

// mistake reports whether a reader of the stored alternatives may take a new one for old. That is so if the tags in
// which the two agree are enough to recognize old.
func (x switches) mistake(next, old edge, stored []edge) bool {
	if x.discriminator != "" {
		return !x.tell(old, next, onlyTag(x.discriminator))
	} else if x.tell(old, next, func(string) bool { return false }) {
		return false
	} else if !x.tell(old, next, everyTag) {
		return true
	}
	agrees := func(tag string) bool { return !x.tell(old, next, onlyTag(tag)) }
	hasRival := false
	for _, other := range stored {
		if x.isObject(other) && x.tell(other, old, everyTag) {
			if hasRival = true; !x.tell(other, old, agrees) {
				return false
			}
		}
	}
	return hasRival
}

// alone returns the tags that each tell all objects among the alternatives apart, and whether there are several.
// With a discriminator, only that counts.
func (x switches) alone(all []edge) (names []string, several bool) {
	objects, seen, distinct := 0, map[string]*valueSet{}, map[string]int{}
	for _, e := range all {
		if !x.isObject(e) {
			continue
		}
		objects++
		tags := x.tags.of(e.to.resolved())
		for name, values := range tags.values {
			if x.meter.charge(workPerField); !x.required[name] && !tags.required[name] {
				continue
			}
			seen[name] = cmp.Or(seen[name], new(valueSet))
			distinct[name] += oneIf(!x.overlap(values, seen[name]))
			x.meter.charge(workPerValue * len(values.list))
			seen[name].add(values.list...)
		}
	}
	return slices.DeleteFunc(sortedKeys(distinct), func(name string) bool {
		return distinct[name] < objects || cmp.Or(x.discriminator, name) != name
	}), objects > 1
}
