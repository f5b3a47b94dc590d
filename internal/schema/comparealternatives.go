package schema

import (
	"maps"
	"slices"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// unionKeyword returns anyOf or oneOf if s consists of that, and otherwise "".
func unionKeyword(s *subschema) string {
	if len(s.asserts) == 1 && s.values == nil && (s.asserts[0] == "anyOf" || s.asserts[0] == "oneOf") {
		return s.asserts[0]
	}
	return ""
}

// asAlternative returns s as the only alternative of a union, if the other is a union and s is none.
func (c *comparison) asAlternative(s, other *subschema) *subschema {
	keyword := unionKeyword(other)
	if keyword == "" || s.under("anyOf", "oneOf") != nil {
		return s
	}
	// A discriminator is required around the union. That is no change if s requires it.
	required := slices.DeleteFunc(slices.Clone(other.Required),
		func(name string) bool { return !c.tags.of(s).required[name] })
	return &subschema{
		Schema: &jsonschema.Schema{Required: required}, asserts: other.asserts, kinds: anyKind, declared: anyKind,
		edges: []edge{{keyword: keyword, to: s}},
	}
}

// withTypesApart turns a list of types into a union, if the other subschema is one.
func withTypesApart(s, other *subschema) *subschema {
	keyword := unionKeyword(other)
	if keyword == "" || s.Types == nil || s.values != nil || slices.ContainsFunc(s.edges, edge.inPlace) {
		return s
	}
	union := only(anyKind)
	union.asserts = other.asserts
	for _, k := range []kinds{kindString, kindNumber, kindBoolean, kindObject, kindArray, kindNull} {
		one := new(*s)
		if one.kinds, one.declared = s.kinds&k, s.declared&k; one.kinds == 0 {
			continue
		} else if k == kindNull || k == kindBoolean { // no keyword applies to these
			one = only(k)
		}
		union.edges = append(union.edges, edge{keyword: keyword, to: one})
	}
	if len(union.edges) < 2 {
		return s
	}
	return union
}

// only returns a subschema that admits all values of the JSON types.
func only(k kinds) *subschema {
	return &subschema{Schema: &jsonschema.Schema{}, asserts: []string{"type"}, kinds: k, declared: k}
}

// alternatives finds a successor for each old alternative, in any order. A new one is allowed if readers can tell it
// from the others, like a new value of an enum.
func (c *comparison) alternatives(p pair, at spot, keyword string) {
	was, is := p.old.under(keyword), p.next.under(keyword)
	kinds := p.old.kinds | p.next.kinds
	before := switches{c, p.old.discriminator, setOf(p.old.Required), kinds}
	after := switches{c, p.next.discriminator, setOf(p.next.Required), kinds}
	distinct := true
	for i := 0; keyword == "oneOf" && i < len(is); i++ {
		distinct = distinct && !slices.ContainsFunc(is[:i], func(other edge) bool {
			return !after.tell(other, is[i], everyTag) && !after.tell(is[i], other, everyTag)
		})
	}
	if was == nil || is == nil || p.exact || !distinct {
		c.lists(p, at, true, keyword)
		return
	}
	// What has never been allowed may go. What is retired must stay.
	was = slices.DeleteFunc(was, func(e edge) bool { return e.to.isVoid() })
	isRetired := func(e edge) bool { return c.kinds.of(e.to) == 0 }
	taken, successors := make([]bool, len(is)), make([]int, len(was))
	for i, old := range was {
		at := at
		at.retired = at.retired || isRetired(old)
		found, likely := false, -1
		for n := 0; n < len(is) && !found; n++ {
			if j := (i + n) % len(is); isRetired(old) && isRetired(is[j]) ||
				!c.differ(old.to, is[j].to, anyKind, everyTag) {
				if found = c.try(c.part, pair{old: old.to, next: is[j].to}, at); found || likely < 0 {
					likely = j
				}
			}
		}
		if successors[i] = likely; likely < 0 {
			c.add(at, "loses an alternative of %s", keyword)
		} else if taken[likely] = true; !found {
			c.part(pair{old: old.to, next: is[likely].to}, at) // it gives the reasons
		}
	}
	isEnum := func(e edge) bool { return e.to.resolved().values != nil }
	areBlurred := func(a, b edge) bool { return !(isEnum(a) && isEnum(b)) && !c.differ(a.to, b.to, kinds, everyTag) }
	for i, j := range successors { // one that overlaps another must not grow, or it would admit what that refuses
		overlaps := false
		c.meter.charge(20 * len(successors))
		for other, k := range successors {
			overlaps = overlaps || j >= 0 && k >= 0 && other != i && (k != j && areBlurred(is[k], is[j]) ||
				k == j && areBlurred(was[other], was[i]))
		}
		if overlaps && !c.try(c.part, pair{was[i].to, is[j].to, true}, at) {
			c.add(at, "has alternatives of %s that readers cannot tell apart, and one of them changes", keyword)
			return
		}
	}
	stored, breaks := c.shapesOf(was), len(c.breaks)
	reader := switches{c, before.discriminator, after.required, kinds}
	for j, next := range is {
		if !taken[j] && slices.ContainsFunc(stored, func(old edge) bool {
			return !(isEnum(old) && isEnum(next)) && reader.mistake(next, old, stored, after.discriminator)
		}) {
			c.add(at, "gets an alternative of %s that readers cannot tell from an earlier one", keyword)
		}
	}
	// One tag may tell the alternatives apart, and another those of a union within.
	for _, level := range [][2][]edge{{stored, c.shapesOf(is)}, {was, is}} {
		if tags, several := before.alone(level[0]); len(c.breaks) == breaks && several {
			kept, several := after.alone(level[1])
			for _, tag := range tags {
				if c.meter.charge(10 * len(kept)); several && !slices.Contains(kept, tag) {
					c.add(at, "has alternatives of %s that %.40q no longer tells apart", keyword, tag)
				}
			}
		}
	}
}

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
	c.meter.charge(2 * workPerField * (1 + len(other.values) + len(other.required)))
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
