package schema

import (
	"cmp"
	"fmt"
	"math/big"
	"slices"

	"github.com/quorate/quorate/internal/base/shell"
)

// valueLint visits each value of an event with all the subschemas that apply to it.
type valueLint struct {
	*comparison
	lint    *lint
	seen    map[string]bool // sets of subschemas
	warned  map[*subschema]bool
	members map[*subschema]members
}

// values warns of rules that have no effect where they apply, or that a value can avoid.
func (l *lint) values(f *File) {
	_, finished := compareWithin(maxCompareWork/4, func(c *comparison) {
		v := valueLint{c, l, map[string]bool{}, map[*subschema]bool{}, map[*subschema]members{}}
		v.visit([]*subschema{f.root}, site{})
	})
	l.isPartial = l.isPartial || !finished
}

// site is a value of an event.
type site struct {
	all      []*subschema // what applies to it
	admitted kinds        // by all of them
	depth    int          // 1 for an event's data
	under    string       // if or not, within the subschema of that keyword
}

// partsOf returns the subschemas, and those that they always apply to the same value.
func (v valueLint) partsOf(own []*subschema) []*subschema {
	parts := slices.Clone(own)
	for i := 0; i < len(parts); i++ {
		v.meter.charge(workPerValue + workPerField*len(parts[i].edges))
		for _, e := range parts[i].under("$ref", "allOf") {
			parts = append(parts, e.to)
		}
	}
	return parts
}

// visit looks at further subschemas that apply to the value.
func (v valueLint) visit(own []*subschema, at site) {
	parts, around := v.partsOf(own), at.all
	at.all = slices.Concat(around, parts)
	key := fmt.Append(nil, min(at.depth, 2), at.under, len(around))
	for _, s := range at.all {
		v.meter.charge(2*workPerValue + workPerField*len(s.edges))
		key = fmt.Appendf(key, "%p", s)
	}
	if v.seen[string(key)] || at.depth > maxFileDepth {
		return
	}
	v.seen[string(key)], at.admitted = true, v.kinds.ofAll(at.all)
	for _, s := range parts {
		if warning := v.mistakeIn(s, at); warning != "" && !v.warned[s] {
			v.warned[s] = true
			v.lint.add(s, "%s", warning)
		}
	}
	for _, s := range parts {
		for _, p := range v.membersOf(s).slots {
			beside := v.membersAt(p, around)
			if p.keyword == "contains" {
				beside = v.membersAt(slot{keyword: "items"}, at.all)
			} else if p.keyword == "propertyNames" {
				beside = []*subschema{anyName}
			}
			v.visit(v.membersAt(p, parts), site{all: v.partsOf(beside), depth: at.depth + 1, under: at.under})
		}
	}
	for _, s := range parts {
		for _, e := range s.under("anyOf", "oneOf", "then", "else", "dependentSchemas", "if", "not") {
			next := at
			if e.keyword == "if" || e.keyword == "not" {
				next.under = e.keyword
			}
			v.visit([]*subschema{e.to}, next)
		}
	}
}

var anyName = only(kindString)

// slot is the fields or items to which a subschema applies.
type slot struct{ keyword, name string }

// members is what a subschema applies to fields and items.
type members struct {
	slots []slot
	at    map[slot]*subschema
}

func (v valueLint) membersOf(s *subschema) members {
	m, known := v.members[s]
	if known {
		return m
	}
	add := func(at slot, to *subschema) {
		m.slots = append(m.slots, at)
		put(&m.at, at, to)
	}
	for i, e := range s.under("prefixItems") {
		add(slot{e.keyword, fmt.Sprint(i)}, e.to)
	}
	for _, e := range s.under("properties", "patternProperties", "additionalProperties", "unevaluatedProperties",
		"propertyNames", "items", "contains", "unevaluatedItems") {
		add(slot{e.keyword, e.name}, e.to)
	}
	v.members[s] = m
	return m
}

// membersAt returns what the subschemas apply to the slot.
func (v valueLint) membersAt(at slot, all []*subschema) (found []*subschema) {
	v.meter.charge(20 * len(all))
	for _, s := range all {
		if to := v.membersOf(s).at[at]; to != nil {
			found = append(found, to)
		}
	}
	return found
}

// mistakeIn returns the first warning about s, or "".
func (v valueLint) mistakeIn(s *subschema, at site) string {
	v.meter.charge(2 * workPerField * len(at.all) * (1 + len(s.edges)/8))
	for _, find := range []func(*subschema, site) string{
		v.ignoredIn, v.impossibleIn, v.avoidableIn, v.refusedIn, v.misspeltIn,
	} {
		if warning := find(s, at); warning != "" {
			return warning
		}
	}
	return ""
}

// ignoredIn warns of a keyword for a JSON type that the value cannot have.
func (v valueLint) ignoredIn(s *subschema, at site) string {
	for _, keyword := range s.asserts {
		if k := appliesTo[keyword]; k != 0 && at.admitted != 0 && at.admitted&k == 0 {
			return fmt.Sprintf("has %s, which is ignored unless the value is %s", keyword, k)
		}
	}
	return ""
}

// impossibleIn warns of a condition that never holds.
func (v valueLint) impossibleIn(s *subschema, at site) string {
	if at.under == "if" && s.values != nil && slices.ContainsFunc(at.all, func(o *subschema) bool {
		return o.kinds != 0 && (o.kinds&s.kinds == 0 || o.values != nil && !v.overlap(s.values, o.values))
	}) {
		return fmt.Sprintf("asks for %s, which that value can never be", s.values)
	}
	return ""
}

// avoidableIn warns of rules that a value avoids by its JSON type, or by the names of its keys.
func (v valueLint) avoidableIn(s *subschema, at site) string {
	var meant kinds
	for _, keyword := range s.asserts {
		meant |= appliesTo[keyword]
	}
	switch isUntyped := at.admitted == anyKind; {
	case at.under != "":
	case meant != 0 && isUntyped && at.depth == 1:
		return fmt.Sprintf(`has no "type": %q, so data of any other type fits, and so does an event without data`,
			meant.list(false))
	case meant != 0 && isUntyped && at.depth > 1:
		return fmt.Sprintf(`has no "type": %q, so any value of another type fits, including null`, meant.list(false))
	case s.PatternProperties != nil && !slices.ContainsFunc(at.all, namesOrLimitsFields) &&
		!slices.ContainsFunc(s.under("patternProperties"), v.matchesAnyName):
		return `does not check a key that its patternProperties miss, nor that key's value; ` +
			`add "additionalProperties": false`
	case hasUnboundedText(s):
		return `has bounds for a number, but a text such as "-5" avoids them; if that is wrong, allow only one type`
	case !isUntyped && cmp.Or(s.MinLength, s.MaxLength) != nil &&
		(at.admitted&kindArray != 0 && cmp.Or(s.MinItems, s.MaxItems) == nil ||
			at.admitted&kindObject != 0 && cmp.Or(s.MinProperties, s.MaxProperties) == nil):
		return "limits the length of a string, but not of the array or object that it also allows; " +
			"add minItems or minProperties, or their maximums"
	}
	return ""
}

// refusedIn warns of a property that another part of the same object refuses.
func (v valueLint) refusedIn(s *subschema, at site) string {
	if at.under != "" {
		return ""
	}
	for _, closed := range at.all {
		for _, e := range s.under("properties") {
			if closed.isClosed() && closed.Properties[e.name] == nil && !e.to.isNothing() {
				return fmt.Sprintf(`has %.40q, which %s refuses, because its additionalProperties ignores other parts; `+
					`replace that with "unevaluatedProperties": false around all parts`, e.name, closed.location())
			}
		}
	}
	return ""
}

func namesOrLimitsFields(s *subschema) bool {
	names := s.child("propertyNames")
	return s.Properties != nil || s.AdditionalProperties != nil || s.UnevaluatedProperties != nil ||
		names != nil && (names.resolved().pattern != nil || names.resolved().values != nil)
}

// misspeltIn warns of a name in a rule that no property has, although one is similar.
func (v valueLint) misspeltIn(s *subschema, at site) string {
	named := s.namedFields()
	v.meter.charge(workPerField * len(named) * len(at.all))
	for _, name := range named {
		describes := func(o *subschema) bool { return o.Properties[name] != nil && (o != s || at.under == "") }
		if len(name) < 4 || len(name) > 40 || at.depth == 0 || slices.ContainsFunc(at.all, describes) {
			continue
		}
		var others []string
		for _, o := range at.all {
			for _, e := range o.under("properties") {
				v.meter.charge(workPerValue + 10*len(name)*len(e.name) + 5*len(named))
				if !slices.Contains(named, e.name) || o == s && !slices.Contains(s.Required, e.name) {
					others = append(others, e.name)
				}
			}
		}
		if near := shell.Closest(name, others, len(name)/4); near != "" && near != name {
			return fmt.Sprintf("has a rule for %q, which is not among the properties; did you mean %.40q?", name, near)
		}
	}
	return ""
}

func (v valueLint) matchesAnyName(e edge) bool {
	x := surroundings{comparison: v.comparison}
	return x.matches(e.pattern, "a") && x.matches(e.pattern, "-Ä\n0")
}

// hasUnboundedText reports whether s allows a number within bounds, or a text that may be a number beyond them.
func hasUnboundedText(s *subschema) bool {
	isBounded := func(s *subschema) bool {
		bounds := []*big.Rat{s.Minimum, s.Maximum, s.ExclusiveMinimum, s.ExclusiveMaximum, s.MultipleOf}
		return s.kinds&kindInteger != 0 && slices.ContainsFunc(bounds, func(b *big.Rat) bool {
			// Zod bounds every integer by what JavaScript can hold.
			return b != nil && b.Num().BitLen()-b.Denom().BitLen() < 52
		})
	}
	bounded, text := false, false
	for _, e := range s.under("anyOf", "oneOf") {
		c := e.to.resolved()
		bounded = bounded || isBounded(c)
		text = text || c.kinds == kindString && (len(c.asserts) == 1 && c.values == nil ||
			c.pattern != nil && c.pattern.isDecimal())
	}
	return bounded && text || isBounded(s) && s.kinds&kindString != 0 && s.kinds != anyKind && s.values == nil
}
