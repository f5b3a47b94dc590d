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
		s := e.to.resolved()
		if c.shapes[s] == nil {
			c.shapes[s] = c.unfold(s)
		}
		c.meter.charge(workPerValue * (2 + len(c.shapes[s])))
		shapes = append(shapes, c.shapes[s]...)
	}
	return shapes
}

// unfold returns a shape for each alternative of the first union with tags among s and its parts, or else s alone.
func (c *comparison) unfold(s *subschema) (shapes []edge) {
	c.meter.charge(workPerValue + 20*len(s.edges))
	if s.kinds == 0 {
		s = new(*s)
		s.kinds = s.declared
	}
	if keyword := unionKeyword(s); keyword != "" && s.Required == nil {
		return c.shapesOf(s.under(keyword))
	}
	groups := [][]edge{s.under("oneOf"), s.under("anyOf")}
	for _, part := range s.under("$ref", "allOf") {
		groups = append(groups, []edge{part})
	}
	for _, group := range groups {
		inner := c.shapesOf(group)
		if len(inner) < 2 || !slices.ContainsFunc(inner, func(e edge) bool { return len(c.tags.of(e.to).values) > 0 }) {
			continue
		}
		rest := new(*s)
		rest.edges = slices.DeleteFunc(slices.Clone(s.edges), func(e edge) bool {
			return e == group[0] || len(group) > 1 && e.keyword == group[0].keyword
		})
		for _, e := range inner {
			c.meter.charge(workPerPair)
			shape := only(anyKind)
			shape.edges = []edge{{keyword: "allOf", to: rest}, {keyword: "allOf", to: e.to}}
			shapes = append(shapes, edge{to: shape})
		}
		return shapes
	}
	return []edge{{to: s}}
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
// which the two agree are enough to recognize old. intended is the new version's discriminator.
func (x switches) mistake(next, old edge, stored []edge, intended string) bool {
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
		if x.isObject(other) && x.differ(other.to, old.to, x.among, everyTag) {
			if hasRival = true; !x.differ(other.to, old.to, x.among, agrees) {
				return false
			}
		}
	}
	if hasRival || intended != "" {
		return hasRival || agrees(intended)
	}
	// Nothing shows which of its constants a reader looks at.
	tags := x.tags.of(old.to).values
	isShared := func(tag string) bool { return len(tags[tag].list) == 1 && agrees(tag) }
	return slices.ContainsFunc(sortedKeys(tags), isShared)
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
