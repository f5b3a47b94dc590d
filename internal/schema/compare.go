package schema

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"math/big"
	"slices"
)

const (
	maxBreaks      = 20
	maxCompareWork = 60_000_000
	workPerPair    = 3000 // of subschemas, apart from their edges
)

// compareFiles returns the changes from one file to the next that can break writers or readers. It allows only what it
// understands: new types, new optional fields, more values and wider bounds.
func compareFiles(old, next *File) (breaks []string, work int64) {
	c, finished := compareWithin(maxCompareWork,
		func(c *comparison) { c.value(pair{old: old.root, next: next.root}, spot{}) })
	if breaks = append(breaks, c.breaks...); !finished {
		breaks = append(breaks, "the two versions are too complex to compare")
	}
	return breaks, c.meter.used - (maxWork - maxCompareWork)
}

// compareWithin runs a comparison until it has done so much work.
func compareWithin(work int64, run func(*comparison)) (c *comparison, finished bool) {
	c = &comparison{
		meter: &meter{used: maxWork - work, next: maxWork}, kinds: admittedKinds(),
		defaults: map[*subschema]*valueSet{}, done: map[compared]bool{}, outlines: outlines{},
		shapes: map[*subschema][]shape{},
	}
	c.few = c.fewValues()
	c.tags = summary[tagSet]{own: c.ownTags, both: c.addTags, either: c.commonTags}
	return c, withinWork(func() { run(c) })
}

// firstOf shortens a list of breaks for a reply.
func firstOf(breaks []string) []string {
	if len(breaks) <= maxBreaks {
		return breaks
	}
	return append(breaks[:maxBreaks], fmt.Sprintf("and %d more", len(breaks)-maxBreaks))
}

// pair is what applies to a value before and after. If exact is set, the two must admit the same values.
type pair struct {
	old, next *subschema
	exact     bool
}

// spot is where in an event a pair applies.
type spot struct {
	typ, path string
	depth     int          // 0 for the top of the file
	retired   bool         // the value is no longer allowed, so only its parts show its types
	around    []*subschema // the old subschemas through which the value has been reached, the outermost first
	beside    []*subschema // old subschemas that apply to the value too, from other parts of what contains it
}

func (at spot) within(name string) spot {
	if at.depth == 0 {
		return spot{typ: shorten(name, 80), depth: 1}
	}
	return spot{typ: at.typ, path: shorten(at.path+"/"+escapeToken.Replace(name), 200), depth: at.depth + 1}
}

// compared identifies a call of comparison.value.
type compared struct {
	pair
	beside string
}

type comparison struct {
	meter    *meter
	kinds    *summary[kinds]
	few      summary[*valueSet]
	tags     summary[tagSet]
	defaults map[*subschema]*valueSet
	outlines outlines
	shapes   map[*subschema][]shape
	done     map[compared]bool
	order    []compared // of done
	breaks   []string
}

func (c *comparison) add(at spot, format string, args ...any) {
	c.meter.charge(2 * workPerNumber)
	subject := at.typ + ": " + cmp.Or(at.path, "the data")
	if at.depth == 0 {
		subject = "the top of the file"
	}
	c.breaks = append(c.breaks, subject+" "+fmt.Sprintf(format, args...))
}

// try reports whether the pair is compatible, and leaves no trace if it is not.
func (c *comparison) try(compare func(pair, spot), p pair, at spot) bool {
	breaks, done := len(c.breaks), len(c.order)
	defer func() { c.breaks = c.breaks[:breaks] }() // also if the work runs out
	if compare(p, at); len(c.breaks) == breaks {
		return true
	}
	for _, key := range c.order[done:] {
		delete(c.done, key)
	}
	c.order = c.order[:done]
	return false
}

// value compares all that applies to a value. Readers rely on its JSON types. A pair that is shared, or recursive, is
// compared once.
func (c *comparison) value(p pair, at spot) {
	c.meter.charge(workPerValue)
	c.assumptions(p, at)
	if at.depth == 1 && p.old.isAnything() && !p.next.isAnything() && !p.next.isNothing() {
		c.add(at, "could be any bytes, and gets rules")
		return
	}
	p.old, p.next = p.old.resolved(), p.next.resolved()
	key := compared{pair: p}
	for _, s := range at.beside {
		c.meter.charge(workPerValue + len(key.beside))
		key.beside += fmt.Sprintf("%p", s)
	}
	if c.done[key] {
		return
	}
	c.done[key], c.order = true, append(c.order, key)
	if was, is := widen(c.kinds.of(p.old)), widen(c.kinds.of(p.next)); was != is && at.depth > 0 && was != 0 {
		c.changes(at, was, is)
	} else if p.exact || !p.old.isVoid() {
		at.retired = was == 0
		c.part(p, at)
	}
}

// assumptions compares the defaults.
func (c *comparison) assumptions(p pair, at spot) {
	was, is := c.defaultsOf(p.old), c.defaultsOf(p.next)
	if c.meter.charge(workPerField * len(was.list)); !maps.Equal(was.keys, is.keys) && !p.old.isVoid() {
		how := ""
		if from, to := cmp.Or(was.String(), "none"), cmp.Or(is.String(), "none"); from != to { // both are shortened
			how = ", from " + from + " to " + to
		}
		c.add(at, "changes its default, which readers assume for stored events%s", how)
	}
}

// defaultsOf returns the subschema's own default, or else those of its parts and alternatives.
func (c *comparison) defaultsOf(s *subschema) *valueSet {
	if c.defaults[s] == nil {
		set := new(valueSet)
		if c.defaults[s] = set; s.assumed != nil {
			if s.assumed.kind != kindNull { // readers treat a missing field like null anyway
				set.add(*s.assumed)
			}
			return set
		}
		for _, e := range s.under("$ref", "allOf", "anyOf", "oneOf") {
			inner := c.defaultsOf(e.to).list
			c.meter.charge(workPerValue * (1 + len(inner)))
			set.add(inner...)
		}
	}
	return c.defaults[s]
}

func (c *comparison) changes(at spot, was, is kinds) {
	if is == 0 {
		c.add(at, "is no longer allowed")
	} else {
		c.add(at, "changes from %s to %s", was, is)
	}
}

// widen makes an enum of fractions a number.
func widen(k kinds) kinds {
	if k&kindFraction != 0 {
		return k | kindNumber
	}
	return k
}

// part compares two subschemas. Its result depends on what applies around them.
func (c *comparison) part(p pair, at spot) {
	p.old, p.next = p.old.resolved(), p.next.resolved()
	if at.depth > 0 && p.old.Properties != nil && p.next.Properties != nil && p.old.isMap() && !p.next.isMap() {
		c.add(at, "is no longer a map, which may have a field's name in another case")
	}
	if !p.exact && at.depth > 0 {
		// Only one side gets parts. If each became a part of itself, the same pair would come again.
		if whole := c.withPartsOf(withTypesApart(p.old, p.next), p.next); whole != p.old {
			p.old = whole
		} else {
			p.next = c.withPartsOf(p.next, p.old)
		}
	} else if !p.exact && p.old.parts() == nil && p.next.parts() != nil && p.next.Properties == nil {
		part := p.old // the top is split into parts
		p.old = only(anyKind)
		p.old.edges = []edge{{keyword: "allOf", to: part}}
	}
	p.old, p.next = c.asAlternative(p.old, p.next), c.asAlternative(p.next, p.old)
	old, next := p.old, p.next
	c.meter.charge(workPerPair + workPerValue*(len(old.edges)+len(next.edges)+len(old.Required)+len(next.Required)))
	at.around = append(slices.Clip(at.around), old)
	// An enum may have gained a type, and the top of a file is always an object.
	if was, is := old.kinds, next.kinds; at.depth > 0 && old.values == nil && next.values == nil &&
		(c.kinds.of(old)&^is != 0 || p.exact && was != is) {
		c.changes(at, was, is)
		return
	}
	if was, is := widen(old.declared), widen(next.declared); at.retired && was != is {
		c.changes(at, was, is)
		return
	}
	c.values(p, at)
	c.text(p, at)
	c.bounds(p, at)
	c.fields(p, at)
	c.alternatives(p, at, "anyOf")
	c.alternatives(p, at, "oneOf")
	c.lists(p, at, p.exact, "allOf", "$ref")
	for _, keyword := range []string{
		"not", "if", "then", "else", "dependentSchemas", "contains", "unevaluatedItems", "unevaluatedProperties",
	} {
		// Like additionalProperties, false may go.
		if rest := p.old.child(keyword); p.exact || rest != noOtherField || p.next.child(keyword) != nil {
			c.lists(p, at, true, keyword)
		}
	}
	c.lists(p, at, p.exact, "propertyNames")
}

func (c *comparison) values(p pair, at spot) {
	was, is := p.old.values, p.next.values
	switch {
	case was == nil && is == nil:
	case was == nil:
		c.add(at, "is limited to %s", is)
	case is == nil && (p.exact || was.kinds()&^p.next.kinds != 0):
		c.add(at, "is no longer one of %s", was)
	case is != nil:
		lost := new(valueSet)
		for _, v := range was.list {
			if c.meter.charge(2 * workPerField); !is.keys[v.key] {
				lost.add(v)
			}
		}
		if lost.list != nil {
			c.add(at, "loses the value %s", lost)
		} else if p.exact && len(is.list) > len(was.list) {
			c.add(at, "has other values")
		}
	}
}

func (c *comparison) text(p pair, at spot) {
	was, is := p.old, p.next
	if was.format != is.format {
		c.add(at, "changes its format from %.40s to %.40s", cmp.Or(was.format, "none"), cmp.Or(is.format, "none"))
	}
	if was.content != is.content {
		c.add(at, "has another contentEncoding or contentMediaType")
	}
	if (was.pattern == nil) != (is.pattern == nil) || was.pattern != nil && was.pattern.source != is.pattern.source {
		c.add(at, "has another pattern")
	}
}

// bound is a lower or an upper limit; at is nil if there is none.
type bound struct {
	at        *big.Rat
	exclusive bool
}

// tighter returns 1 if a admits less than b, and -1 if it admits more. sign is 1 for lower limits, and -1 for upper.
func tighter(a, b bound, sign int) int {
	if a.at == nil || b.at == nil {
		return oneIf(a.at != nil) - oneIf(b.at != nil)
	}
	return cmp.Or(sign*a.at.Cmp(b.at), oneIf(a.exclusive)-oneIf(b.exclusive))
}

func oneIf(is bool) int {
	if is {
		return 1
	}
	return 0
}

func numberBound(inclusive, exclusive *big.Rat, sign int, k kinds) bound {
	a, b := bound{at: inclusive}, bound{exclusive, true}
	if exclusive != nil && exclusive.IsInt() && k&kindFraction == 0 { // for integers, > 0 is >= 1
		b = bound{at: new(big.Rat).Add(exclusive, big.NewRat(int64(sign), 1))}
	}
	if tighter(b, a, sign) > 0 {
		return b
	}
	return a
}

func (c *comparison) bounds(p pair, at spot) {
	was, is := p.old, p.next
	least := func(s *subschema) bound { return numberBound(s.Minimum, s.ExclusiveMinimum, 1, s.kinds) }
	most := func(s *subschema) bound { return numberBound(s.Maximum, s.ExclusiveMaximum, -1, s.kinds) }
	rise := func(from, to *int, absent int) int { return cmp.Compare(*cmp.Or(to, &absent), *cmp.Or(from, &absent)) }
	for _, b := range []struct {
		name   string
		change int // as from tighter
	}{
		{"minimum", tighter(least(is), least(was), 1)},
		{"maximum", tighter(most(is), most(was), -1)},
		{"minLength", rise(was.MinLength, is.MinLength, 0)},
		{"maxLength", -rise(was.MaxLength, is.MaxLength, math.MaxInt)},
		{"minItems", rise(was.MinItems, is.MinItems, 0)},
		{"maxItems", -rise(was.MaxItems, is.MaxItems, math.MaxInt)},
		{"minProperties", rise(was.MinProperties, is.MinProperties, 0)},
		{"maxProperties", -rise(was.MaxProperties, is.MaxProperties, math.MaxInt)},
		{"minContains", rise(was.MinContains, is.MinContains, 1)},
		{"maxContains", -rise(was.MaxContains, is.MaxContains, math.MaxInt)},
	} {
		if b.change > 0 || b.change < 0 && p.exact {
			c.add(at, "gets a stricter %s", b.name)
		}
	}
	if a, b := was.MultipleOf, is.MultipleOf; (a == nil) != (b == nil) || a != nil && a.Cmp(b) != 0 {
		if p.exact || b != nil && (a == nil || !new(big.Rat).Quo(a, b).IsInt()) {
			c.add(at, "gets a stricter multipleOf")
		}
	}
	if was.UniqueItems != is.UniqueItems {
		c.add(at, "changes uniqueItems")
	}
	if !maps.EqualFunc(was.DependentRequired, is.DependentRequired,
		func(a, b []string) bool { return maps.Equal(setOf(a), setOf(b)) }) {
		c.add(at, "changes dependentRequired")
	}
}

func setOf(names []string) map[string]bool {
	set := make(map[string]bool, len(names))
	for _, name := range names {
		set[name] = true
	}
	return set
}

// lists compares the subschemas of the keywords one by one.
func (c *comparison) lists(p pair, at spot, exact bool, keywords ...string) {
	was, is := p.old.under(keywords...), p.next.under(keywords...)
	for at.depth == 0 && !exact && keywords[0] == "allOf" && len(was) < len(is) { // a new part may bring new types
		was = append(was, edge{keyword: "allOf", to: anything})
	}
	if !slices.EqualFunc(was, is, func(a, b edge) bool { return a.name == b.name }) {
		c.add(at, "has a change under %s", keywords[0])
		return
	}
	for i := range was {
		apart := spot{typ: at.typ, path: at.path, depth: at.depth + 2}
		if !exact && was[i].inPlace() {
			c.partAmong(was[i].to, is[i:], at)
		} else if !c.try(c.value, pair{was[i].to, is[i].to, exact}, apart) {
			c.add(at, "has a change under %s", keywords[0])
			return
		}
	}
}

// partAmong finds the successor of a part, and moves it to the front. If there is none, the first gives the reasons.
func (c *comparison) partAmong(old *subschema, next []edge, at spot) {
	for j := 0; j < len(next) && len(next) > 1; j++ {
		if c.try(c.part, pair{old: old, next: next[j].to}, at) {
			next[0], next[j] = next[j], next[0]
			return
		}
	}
	c.part(pair{old: old, next: next[0].to}, at)
}
