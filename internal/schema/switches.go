package schema

import (
	"maps"
	"slices"
)

// This file decides whether readers can tell the alternatives of a union apart.

// shape is an alternative as readers meet it in stored events. It may be retired, or in a union within.
type shape struct {
	*subschema
	switchedBy []string // the discriminators of the unions around it
}

// shapesOf returns the shapes of the alternatives of a union with the discriminator, or with none if that is "".
func (c *comparison) shapesOf(discriminator string, all ...edge) (shapes []shape) {
	for _, e := range all {
		s := e.to.resolved()
		if _, known := c.shapes[s]; !known && !s.isVoid() {
			c.shapes[s] = c.unfold(c.revived(s))
		}
		for _, x := range c.shapes[s] {
			if c.meter.charge(2 * workPerValue); discriminator != "" {
				x.switchedBy = append(slices.Clip(x.switchedBy), discriminator)
			}
			shapes = append(shapes, x)
		}
	}
	return shapes
}

// revived returns a retired subschema as it was, whether it has the not itself or in a part.
func (c *comparison) revived(s *subschema) *subschema {
	if c.kinds.of(s) != 0 {
		return s
	} else if s.isVoid() {
		return anything
	}
	c.meter.charge(workPerPair + workPerField*len(s.edges))
	was := new(*s)
	was.kinds, was.edges = s.declared, slices.Clone(s.edges)
	for i, e := range was.edges {
		if slices.Contains([]string{"$ref", "allOf", "anyOf", "oneOf"}, e.keyword) {
			was.edges[i].to = c.revived(e.to.resolved())
		}
	}
	return was
}

// unfold returns a shape for each alternative of the first union with tags among s and its parts, or else s alone.
func (c *comparison) unfold(s *subschema) (shapes []shape) {
	c.meter.charge(workPerValue + 20*len(s.edges))
	if keyword := unionKeyword(s); keyword != "" && s.Required == nil {
		return c.shapesOf("", s.under(keyword)...)
	}
	groups := [][]edge{s.under("oneOf"), s.under("anyOf")}
	for _, part := range s.under("$ref", "allOf") {
		groups = append(groups, []edge{part})
	}
	hasTags := func(x shape) bool { return len(c.tags.of(x.subschema).values) > 0 }
	for _, group := range groups {
		inner := c.shapesOf(s.discriminator, group...)
		if len(inner) < 2 || !slices.ContainsFunc(inner, hasTags) {
			continue
		}
		rest := new(*s)
		rest.edges = slices.DeleteFunc(slices.Clone(s.edges), func(e edge) bool {
			return e == group[0] || len(group) > 1 && e.keyword == group[0].keyword
		})
		for _, x := range inner {
			c.meter.charge(workPerPair)
			whole := only(anyKind)
			whole.edges = []edge{{keyword: "allOf", to: rest}, {keyword: "allOf", to: x.subschema}}
			shapes = append(shapes, shape{whole, x.switchedBy})
		}
		return shapes
	}
	if s.discriminator != "" {
		return []shape{{s, []string{s.discriminator}}}
	}
	return []shape{{subschema: s}}
}

// tagFilter reports whether a tag counts.
type tagFilter func(tag string) bool

func everyTag(string) bool { return true }

func onlyTags(names ...string) tagFilter {
	return func(tag string) bool { return slices.Contains(names, tag) }
}

// reader is a program that was written for the stored shapes of a union, and meets those of its next version.
type reader struct {
	*comparison
	stored   []shape
	required map[string]bool // around the union
	among    kinds           // the JSON types that are allowed there
}

// tells reports whether every value of b has something that tells it from a.
func (r reader) tells(a, b *subschema, counts tagFilter) bool {
	return r.differ(a, b, r.among, func(tag string) bool {
		return counts(tag) && (r.required[tag] || r.tags.of(b.resolved()).required[tag])
	})
}

func (r reader) isObject(x shape) bool { return r.kinds.of(x.subschema)&r.among&kindObject != 0 }

// agreeing returns the tags that do not tell next from old.
func (r reader) agreeing(next, old shape) tagFilter {
	return func(tag string) bool { return !r.tells(old.subschema, next.subschema, onlyTags(tag)) }
}

// shared returns the tags in which the two agree. One that has several values in both is taken for data.
func (r reader) shared(next, old shape) []string {
	was, is := r.tags.of(old.subschema).values, r.tags.of(next.subschema).values
	r.meter.charge(workPerValue * len(was))
	return slices.DeleteFunc(sortedKeys(was), func(tag string) bool {
		return is[tag] == nil || min(len(was[tag].list), len(is[tag].list)) > 1 || !r.agreeing(next, old)(tag)
	})
}

// mistakes reports whether the reader may take a value of next for one of old. It looks at old's discriminators, or
// else at any tags that are enough to recognize old.
func (r reader) mistakes(next, old shape) bool {
	tells := func(counts tagFilter) bool { return r.tells(old.subschema, next.subschema, counts) }
	if tells(onlyTags(old.switchedBy...)) || areEnums(old.subschema, next.subschema) {
		return false
	} else if old.switchedBy != nil || !tells(everyTag) {
		return true
	}
	shared, hasRival := r.shared(next, old), false
	for _, other := range r.stored {
		differs := func(counts tagFilter) bool { return r.differ(other.subschema, old.subschema, r.among, counts) }
		if !r.isObject(other) || !differs(everyTag) {
			continue
		}
		hasRival = true
		lacks := func(tag string) bool { return r.tags.of(other.subschema).values[tag] == nil }
		if !differs(r.agreeing(next, old)) && !slices.ContainsFunc(shared, lacks) {
			return false // to tell these two apart, the reader looks at a tag in which next differs
		}
	}
	if !hasRival && next.switchedBy != nil {
		return !tells(onlyTags(next.switchedBy...))
	}
	return hasRival || len(shared) > 0
}

// isMisled reports whether a shape of the next version can be mistaken for a stored one in a new way. It replaces some
// of the earlier ones, or none.
func (r reader) isMisled(next shape, earlier []shape) bool {
	differ := func(a, b shape) bool { return r.differ(a.subschema, b.subschema, r.among, everyTag) }
	earlier = slices.DeleteFunc(slices.Clone(earlier), func(x shape) bool { return differ(x, next) })
	return slices.ContainsFunc(r.stored, func(old shape) bool {
		return r.mistakes(next, old) && !slices.ContainsFunc(earlier, func(x shape) bool {
			losesTag := r.tells(old.subschema, x.subschema, r.agreeing(next, old))
			return !differ(x, old) || differ(next, old) && r.mistakes(x, old) && !losesTag
		})
	})
}

// keepsTags reports whether next has all tags of old, with the same values.
func (r reader) keepsTags(old, next shape) bool {
	r.meter.charge(workPerValue)
	kept := r.tags.of(next.subschema).values
	keeps := r.isObject(old)
	for tag, values := range r.tags.of(old.subschema).values { // to the end, so that the work is always the same
		r.meter.charge(workPerField * (1 + len(values.list)))
		keeps = keeps && kept[tag] != nil && maps.Equal(kept[tag].keys, values.keys)
	}
	return keeps
}

func areEnums(a, b *subschema) bool { return a.resolved().values != nil && b.resolved().values != nil }
