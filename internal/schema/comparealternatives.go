package schema

import (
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

// unionChange is the change of one anyOf or oneOf.
type unionChange struct {
	reader
	keyword    string
	at         spot
	was, is    []edge
	successors []int // in is, for each of was; -1 for none
}

// alternatives finds a successor for each old alternative, in any order. A new one is allowed if readers can tell it
// from the others, like a new value of an enum.
func (c *comparison) alternatives(p pair, at spot, keyword string) {
	was, is := p.old.under(keyword), p.next.under(keyword)
	if was == nil || is == nil || p.exact {
		c.lists(p, at, true, keyword)
		return
	}
	u := &unionChange{
		reader:  reader{comparison: c, required: setOf(p.next.Required), among: p.old.kinds | p.next.kinds},
		keyword: keyword, at: at, is: is,
		// What has never been allowed may go. What is retired must stay.
		was: slices.DeleteFunc(was, func(e edge) bool { return e.to.isVoid() }),
	}
	breaks := len(c.breaks)
	if u.findSuccessors(); len(c.breaks) == breaks && u.keepsOverlaps() {
		u.keepsReaders(p.old.discriminator, p.next.discriminator)
	}
}

func (u *unionChange) isRetired(e edge) bool { return u.kinds.of(e.to) == 0 }

// contested returns which alternatives of a oneOf may fit the same value as another, which then fits neither.
func (u *unionChange) contested() []bool {
	contested := make([]bool, len(u.is))
	for i := 0; u.keyword == "oneOf" && i < len(u.is); i++ {
		for j, other := range u.is[:i] {
			if u.meter.charge(2); !(contested[i] && contested[j]) &&
				!u.tells(other.to, u.is[i].to, everyTag) && !u.tells(u.is[i].to, other.to, everyTag) {
				contested[i], contested[j] = true, true
			}
		}
	}
	return contested
}

// findSuccessors reports the old alternatives that have none. A contested alternative must be an old one, unchanged.
func (u *unionChange) findSuccessors() {
	contested, kept := u.contested(), make([]bool, len(u.is))
	for i, old := range u.was {
		at := u.at
		at.retired = at.retired || u.isRetired(old)
		found, likely := false, -1
		for n := 0; n < len(u.is) && !found; n++ {
			if j := (i + n) % len(u.is); u.isRetired(old) && u.isRetired(u.is[j]) ||
				!u.differ(old.to, u.is[j].to, anyKind, everyTag) {
				if found = u.try(u.part, pair{old.to, u.is[j].to, contested[j]}, at); found || likely < 0 {
					likely = j
				}
			}
		}
		switch u.successors = append(u.successors, likely); {
		case likely < 0:
			u.add(at, "loses an alternative of %s", u.keyword)
		case found:
			kept[likely] = true
		case contested[likely]:
			u.add(u.at, "has a change under oneOf")
			return
		default:
			u.part(pair{old: old.to, next: u.is[likely].to}, at) // it gives the reasons
		}
	}
	for j := range u.is {
		if contested[j] && !kept[j] {
			u.add(u.at, "has a change under oneOf")
			return
		}
	}
}

// keepsOverlaps reports an alternative that overlaps another and grows, since it may admit what that one refuses.
func (u *unionChange) keepsOverlaps() bool {
	overlap := func(a, b edge) bool { return !areEnums(a.to, b.to) && !u.differ(a.to, b.to, u.among, everyTag) }
	gainsTags := false // otherwise those that overlapped still do
	for i, j := range u.successors {
		gainsTags = gainsTags || len(u.tags.of(u.is[j].to).values) > len(u.tags.of(u.was[i].to).values)
	}
	for i, j := range u.successors {
		overlaps := false
		u.meter.charge(20 * len(u.successors))
		for other, k := range u.successors {
			overlaps = overlaps || other != i &&
				(k != j && overlap(u.is[k], u.is[j]) || (k == j || gainsTags) && overlap(u.was[other], u.was[i]))
		}
		if overlaps && !u.try(u.part, pair{u.was[i].to, u.is[j].to, true}, u.at) {
			u.add(u.at, "has alternatives of %s that readers cannot tell apart, and one of them changes", u.keyword)
			return false
		}
	}
	return true
}

// keepsReaders reports a new or changed shape that readers may mistake for a stored one. It gets the discriminators of
// the two versions.
func (u *unionChange) keepsReaders(before, after string) {
	replaced := make([][]shape, len(u.is))
	for i, j := range u.successors {
		shapes := u.shapesOf(before, u.was[i])
		u.stored, replaced[j] = append(u.stored, shapes...), append(replaced[j], shapes...)
	}
	for j, e := range u.is {
		earlier := replaced[j]
		for i, next := range u.shapesOf(after, e) {
			isKept := earlier != nil && !u.isObject(next)
			for n := 0; n < len(earlier) && !isKept; n++ {
				isKept = u.keepsTags(earlier[(i+n)%len(earlier)], next)
			}
			if isKept || !u.isMisled(next, earlier) {
				continue
			} else if earlier == nil {
				u.add(u.at, "gets an alternative of %s that readers cannot tell from an earlier one", u.keyword)
			} else {
				u.add(u.at, "changes an alternative of %s, so that readers may take it for another", u.keyword)
			}
			return
		}
	}
}
