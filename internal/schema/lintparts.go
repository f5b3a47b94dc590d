package schema

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// This file has the warnings that depend on several subschemas.

// misapplied warns of keywords for a JSON type that the value cannot have.
func (l *lint) misapplied(all []*subschema) {
	known, whole := kindsCache{}, map[*subschema]kinds{} // for a part, what the subschema around it admits
	for _, s := range all {
		admitted := cmp.Or(whole[s], anyKind) & known.of(s)
		for _, e := range s.edges {
			if e.inPlace() && e.keyword != "$ref" {
				whole[e.to] |= admitted
			}
		}
		for _, keyword := range s.asserts {
			if k := appliesTo[keyword]; k != 0 && admitted != 0 && admitted&k == 0 {
				l.add(s, "has %s, which is ignored unless the value is %s", keyword, k)
			}
		}
	}
}

// closedParts warns of a field that one part of a subschema describes and another refuses, as far as that is quickly
// seen.
func (l *lint) closedParts(all []*subschema) {
	compareWithin(maxCompareWork/10, func(c *comparison) {
		warned := map[*subschema]bool{}
		for _, s := range all {
			for _, closed := range c.partsOf(s, "$ref", "allOf") {
				if !closed.isClosed() || warned[closed] {
					continue
				}
				for _, other := range c.partsOf(s, "$ref", "allOf", "anyOf", "oneOf", "then", "else") {
					for _, e := range other.under("properties") {
						if closed.Properties[e.name] == nil && !e.to.isNothing() && !warned[closed] {
							warned[closed] = true
							l.add(closed, `refuses %.40q of %s, because additionalProperties ignores other parts; `+
								`replace it with "unevaluatedProperties": false in %s`, e.name, other.location(), s.location())
						}
					}
				}
			}
		}
	})
}

// partsOf returns s and what it leads to through the keywords, which must apply to the same value.
func (c *comparison) partsOf(s *subschema, keywords ...string) []*subschema {
	c.meter.charge(workPerValue + 2*workPerField*len(s.edges))
	parts := []*subschema{s}
	for _, e := range s.under(keywords...) {
		parts = append(parts, c.partsOf(e.to, keywords...)...)
	}
	return parts
}

// shadowed warns of a reference that was written for the definitions of one type, before that was pasted into the file.
func (l *lint) shadowed(s *subschema, ref string, doc value) {
	fragment, isLocal := strings.CutPrefix(ref, "#/")
	_, own, _ := strings.Cut(s.Location, "#")
	name, around := tokensOf("/"+fragment), tokensOf(own)
	if !isLocal || len(name) != 2 || name[0] != "$defs" && name[0] != "definitions" {
		return
	}
	keyAt := func(tokens []string, v value) string {
		at := strings.Join(tokens, "/")
		if l.keys[at] == "" {
			l.keys[at] = keyOf(v)
		}
		return l.keys[at]
	}
	var nearest []string
	var meant value
	for v, i := doc, 0; i < len(around); i++ {
		v = lookUp(v, around[i:i+1])
		if found := lookUp(v, name); found != nil {
			nearest, meant = slices.Concat(around[:i+1], name), found
		}
	}
	_, target, _ := strings.Cut(s.Ref.Location, "#")
	if used := tokensOf(target); meant != nil && keyAt(nearest, meant) != keyAt(used, lookUp(doc, used)) {
		l.add(s, "refers to %s, and not to the different #/%s; move that to the top, under a name of its own",
			shorten("#"+target, 200), shorten(strings.Join(nearest, "/"), 200))
	}
}

// undescribed warns of an event type that a part of the top only requires.
func (l *lint) undescribed(top *subschema, f *File) {
	for _, name := range top.Required {
		if !f.Names(name) && !f.describesOthers && top.AdditionalProperties != false { // keywords reports the latter
			l.add(top, "requires %.40q, which is not among the event types in properties, and so is not checked", name)
		}
	}
}

// union is a subschema with the name of its discriminator.
type union struct {
	*subschema
	tag string
}

// unions warns of discriminators that select no alternative, as far as that is quickly seen.
func (l *lint) unions(all []union) {
	compareWithin(maxCompareWork/10, func(c *comparison) {
		for _, u := range all {
			choices := u.under("anyOf", "oneOf")
			selects := choices != nil || u.values != nil
			for i, e := range choices {
				selects = selects && c.tagsOf(e.to).values[u.tag] != nil &&
					!slices.ContainsFunc(choices[:i], func(other edge) bool {
						return !c.differ(e.to, other.to, kindObject, func(tag string) bool { return tag == u.tag })
					})
			}
			if !selects {
				l.add(u.subschema, "has a discriminator that is not checked; "+
					"list the alternatives in oneOf, and give %.40q a const in each", u.tag)
			}
		}
	})
}

// types warns of a file that does not seem to be about event types.
func (l *lint) types(f *File) {
	var odd []string
	known := kindsCache{}
	for _, name := range sortedKeys(f.types) {
		k := known.ofAll(f.types[name])
		if k&kindObject == 0 && k&^kindNull != 0 || slices.Contains(envelopeFields, name) {
			odd = append(odd, name)
		}
		if k == kindObject|kindNull {
			l.add(f.types[name][0].resolved(), "allows null, so an event without data fits; "+
				"do not make a type's field optional in Pydantic")
		}
	}
	if odd != nil {
		l.list = slices.Insert(l.list, 0, fmt.Sprintf("the file has %s among its event types; "+
			"if these are the fields of one event, put its schema under the event's type in properties",
			shorten(strings.Join(odd, ", "), 100)))
	}
}

// envelopeFields are the usual fields around an event's data.
var envelopeFields = []string{"data", "payload", "meta", "metadata", "context"}

// valueLint visits each value of an event with all the subschemas that apply to it.
type valueLint struct {
	*lint
	*comparison
	seen   map[string]bool // sets of subschemas
	warned map[*subschema]bool
}

// values warns of rules that a value can avoid, as far as that is quickly seen.
func (l *lint) values(f *File) {
	compareWithin(maxCompareWork/2, func(c *comparison) {
		v := valueLint{l, c, map[string]bool{}, map[*subschema]bool{}}
		v.visit([]*subschema{f.root}, nil, 0)
	})
}

// visit looks at the subschemas in own, which apply to a value together with those in around.
func (v valueLint) visit(own, around []*subschema, depth int) {
	var parts []*subschema
	for _, s := range own {
		parts = append(parts, v.partsOf(s, "$ref", "allOf")...)
	}
	all := slices.Concat(around, parts)
	key := fmt.Appendf(nil, "%d", min(depth, 2))
	for _, s := range all {
		v.meter.charge(2*workPerValue + workPerField*len(s.edges))
		key = fmt.Appendf(key, "%p", s)
	}
	if v.seen[string(key)] || depth > maxFileDepth {
		return
	}
	v.seen[string(key)] = true
	type place struct{ keyword, name string }
	var places []place
	inner := map[place][]*subschema{}
	for i, s := range all {
		for _, e := range s.edges {
			at := place{e.keyword, e.name}
			switch e.keyword {
			case "prefixItems":
				at.name = e.to.Location
				fallthrough
			case "properties", "patternProperties", "additionalProperties", "items":
				if inner[at] = append(inner[at], e.to); i >= len(around) {
					places = append(places, at)
				}
			}
		}
	}
	for _, s := range parts {
		v.check(s, all, depth)
	}
	for _, at := range places {
		v.visit(inner[at], nil, depth+1)
	}
	for _, s := range parts {
		for _, e := range s.under("anyOf", "oneOf", "then", "else", "dependentSchemas") {
			v.visit([]*subschema{e.to}, all, depth)
		}
	}
}

// check warns of s, which is one of all that apply to a value.
func (v valueLint) check(s *subschema, all []*subschema, depth int) {
	var meant kinds
	for _, keyword := range s.asserts {
		meant |= appliesTo[keyword]
	}
	v.meter.charge(workPerField * len(all))
	limitsNames := func(s *subschema) bool {
		return s.AdditionalProperties != nil || s.PropertyNames != nil || s.UnevaluatedProperties != nil
	}
	switch {
	case v.warned[s]:
		return
	case meant != 0 && depth == 1 && v.kinds.ofAll(all) == anyKind:
		v.lint.add(s, `has no "type": %q, so data of any other type fits, and so does an event without data`,
			meant.list(false))
	case meant != 0 && depth > 1 && v.kinds.ofAll(all) == anyKind:
		v.lint.add(s, `has no "type": %q, so any value of another type fits, including null`, meant.list(false))
	case s.PatternProperties != nil && s.Properties == nil && !slices.ContainsFunc(all, limitsNames) &&
		!slices.ContainsFunc(s.under("patternProperties"), v.matchesAnyName):
		v.lint.add(s, `does not check a key that its patternProperties miss, nor that key's value; `+
			`add "additionalProperties": false`)
	case hasUnboundedText(s):
		v.lint.add(s, `has bounds for a number, but also allows any number as text, such as "-5", which is how `+
			"Pydantic sends a Decimal; use an integer, or a string with a pattern")
	default:
		return
	}
	v.warned[s] = true
}

func (v valueLint) matchesAnyName(e edge) bool {
	x := surroundings{comparison: v.comparison}
	return x.matches(e.pattern, "a") && x.matches(e.pattern, "-Ä 0")
}

// hasUnboundedText reports whether s allows a number within bounds, or a text that may be a number beyond them.
func hasUnboundedText(s *subschema) bool {
	var bounded, text bool
	for _, e := range s.under("anyOf", "oneOf") {
		c := e.to.resolved()
		bounded = bounded || c.kinds == kindNumber &&
			cmp.Or(c.Minimum, c.Maximum, c.ExclusiveMinimum, c.ExclusiveMaximum, c.MultipleOf) != nil
		text = text || c.kinds == kindString && (len(c.asserts) == 1 && c.values == nil ||
			c.pattern != nil && strings.HasPrefix(c.pattern.source, decimalStart))
	}
	return bounded && text
}
