package schema

import (
	"encoding/json"
	"math"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/santhosh-tekuri/jsonschema/v6/kind"
)

// metered is a file in the library's form, with a guard before each subschema. The library passes no state to what it
// calls, so each goroutine needs a copy with a meter of its own.
type metered struct {
	root     *jsonschema.Schema
	meter    meter
	visit    int          // the work for one visit in the present event
	key      []byte       // see appendKey
	misspelt misspellings // of the present event

	copies   map[*subschema]*jsonschema.Schema
	sources  map[string]*subschema // by the Location of a copy
	matchers map[*pattern]*matcher
	partTags map[*subschema][]edge
	tracks   bool // a subschema isTracked
}

func newMetered(root *subschema) *metered {
	m := &metered{
		copies: map[*subschema]*jsonschema.Schema{}, sources: map[string]*subschema{},
		matchers: map[*pattern]*matcher{}, partTags: map[*subschema][]edge{},
	}
	m.root = m.copyOf(root)
	return m
}

func (m *metered) matcherOf(p *pattern) *matcher {
	if m.matchers[p] == nil {
		m.matchers[p] = newMatcher(p, &m.meter)
	}
	return m.matchers[p]
}

func (m *metered) copyOf(s *subschema) *jsonschema.Schema {
	if s = s.resolved(); len(s.asserts) == 0 {
		return anything.Schema
	}
	if m.copies[s] != nil {
		return m.copies[s]
	}
	c := new(*s.Schema) // its unexported fields say what it evaluates
	c.Location, c.DraftVersion = strconv.Itoa(len(m.copies)), 2020
	m.copies[s], m.sources[c.Location] = c, s
	g := &guard{metered: m, subschema: s, guarded: c, checked: formatNamed(s.format), lookUps: lookUpsOf(s.Required)}
	g.names = m.spellingsOf(s)
	g.above = max(floatOf(s.Minimum, -1), floatOf(s.ExclusiveMinimum, -1))
	g.below = min(floatOf(s.Maximum, 1), floatOf(s.ExclusiveMaximum, 1))
	// The library calls Format before it does anything whose cost depends on the value, except for these.
	c.Format = &jsonschema.Format{Validate: g.check}
	c.Types, c.Const, c.Enum, c.UniqueItems = nil, nil, nil, false
	if c.Pattern = nil; s.pattern != nil {
		c.Pattern = textRule{m.matcherOf(s.pattern)}
	}
	if s.isChoice {
		g.tags = m.tagsOf(s)
	}
	for name, names := range s.DependentRequired {
		g.lookUps += lookUpsOf(names) + lookUpsOf([]string{name})
	}
	c.Ref, c.DynamicRef, c.AllOf, c.AnyOf, c.OneOf, c.PrefixItems = nil, nil, nil, nil, nil, nil
	c.Items, c.Items2020, c.AdditionalItems, c.Dependencies, c.PropertyNames = nil, nil, nil, nil, nil
	c.Properties, c.PatternProperties, c.DependentSchemas, c.Not, c.If = nil, nil, nil, nil, nil
	for _, e := range s.edges {
		g.count(e)
		m.attach(c, e, m.copyOf(e.to))
	}
	if s.DraftVersion == 2019 { // its contains evaluates no item
		c.DraftVersion, c.Items = 2019, c.PrefixItems
	}
	return c
}

// tagsOf returns the tags of an alternative, and the best of its nearest parts, where inheritance puts them.
func (m *metered) tagsOf(s *subschema) []edge {
	const mostParts, mostOfPart = 8, 4
	tags, parts := s.tags(), []*subschema{s}
	for i := 0; i < len(parts); i++ {
		for _, e := range parts[i].edges { // these come first
			if e.keyword != "$ref" && e.keyword != "allOf" || len(parts) > mostParts {
				break
			}
			part := e.to.resolved()
			if _, known := m.partTags[part]; !known {
				all := part.tags()
				m.partTags[part] = all[:min(len(all), mostOfPart)]
			}
			parts, tags = append(parts, part), append(tags, m.partTags[part]...)
		}
	}
	slices.SortStableFunc(tags, byFewestValues)
	return tags
}

func (m *metered) attach(c *jsonschema.Schema, e edge, to *jsonschema.Schema) {
	switch e.keyword {
	case "$ref", "allOf":
		c.AllOf = append(c.AllOf, to)
	case "anyOf", "oneOf": // the edges of a keyword are adjacent
		var a *alternatives
		if n := len(c.Extensions); n > 0 {
			a, _ = c.Extensions[n-1].(*alternatives)
		}
		if isOneOf := e.keyword == "oneOf"; a == nil || a.isOneOf != isOneOf {
			a = &alternatives{metered: m, isOneOf: isOneOf, tracked: m.sources[c.Location].isTracked}
			c.Extensions = append(c.Extensions, a)
		}
		a.all = append(a.all, to)
	case "not":
		c.Extensions = append(c.Extensions, negation{m, to})
	case "if":
		c.Extensions = append(c.Extensions, condition{m, to, c})
	case "then":
		c.Then = to
	case "else":
		c.Else = to
	case "prefixItems":
		c.PrefixItems = append(c.PrefixItems, to)
	case "items":
		c.Extensions = append(c.Extensions, items{to, len(c.PrefixItems)})
	case "contains":
		c.Contains = &jsonschema.Schema{DraftVersion: 2020, Extensions: []jsonschema.SchemaExt{attempt{m, to}}}
	case "unevaluatedItems":
		c.UnevaluatedItems, m.tracks = to, true
	case "unevaluatedProperties":
		c.UnevaluatedProperties, m.tracks = to, true
	case "additionalProperties":
		c.AdditionalProperties = to
	case "propertyNames":
		c.Extensions = append(c.Extensions, propertyNames{to})
	case "properties":
		put(&c.Properties, e.name, to)
	case "dependentSchemas":
		put(&c.DependentSchemas, e.name, to)
	case "patternProperties":
		put(&c.PatternProperties, jsonschema.Regexp(m.matcherOf(e.pattern)), to)
	}
}

func put[K comparable, V any](m *map[K]V, key K, value V) {
	if *m == nil {
		*m = map[K]V{}
	}
	(*m)[key] = value
}

// items replaces the library's keyword, which keeps an error for each wrong item.
type items struct {
	schema *jsonschema.Schema
	from   int // after prefixItems
}

func (x items) Validate(ctx *jsonschema.ValidatorContext, v value) {
	all, _ := v.([]value)
	for i := x.from; i < len(all); i++ {
		if err := ctx.Validate(x.schema, all[i], []string{strconv.Itoa(i)}); err != nil {
			ctx.AddErr(err)
			return
		}
	}
}

// propertyNames replaces the library's keyword, whose error shares its path with later ones.
type propertyNames struct{ schema *jsonschema.Schema }

func (p propertyNames) Validate(ctx *jsonschema.ValidatorContext, v value) {
	fields, _ := v.(object)
	refused := false
	for name := range fields { // all of them, so that the work does not depend on their order
		refused = ctx.Validate(p.schema, name, []string{name}) != nil || refused
	}
	if refused {
		ctx.AddError(&kind.PropertyNames{})
	}
}

// guard runs whenever the library applies a subschema to a value. It pays for what the library is about to do, and
// checks the keywords whose cost the library does not bound.
type guard struct {
	*metered
	*subschema
	guarded *jsonschema.Schema
	checked *format
	names   spellings
	tags    []edge // checked first, so that the library does not descend into each alternative

	inPlace, perField, perItem int // how many subschemas may apply to the value, to a field, and to an item
	parts                      int // of inPlace, those whose error the library would keep within another
	lookUps                    int // of names in an object

	above, below float64 // the bounds of a number, rounded
}

// longName is the length for which a name counts as one more to look up.
const longName = 500

func lookUpsOf(names []string) (n int) {
	for _, name := range names {
		n += 1 + len(name)/longName
	}
	return n
}

func (g *guard) count(e edge) {
	switch {
	case e.inPlace():
		g.inPlace++
		g.parts += oneIf(e.keyword != "anyOf" && e.keyword != "oneOf") // alternatives pay when they fail
		g.lookUps += len(e.name) / longName
	case e.keyword == "contains": // it is two subschemas
		g.perItem += 2
	case e.keyword == "unevaluatedItems":
		g.perItem++
	case e.keyword == "patternProperties" || e.keyword == "propertyNames" || e.keyword == "unevaluatedProperties":
		g.perField++
	}
}

// broken is the keyword that a guard has found broken.
type broken string

func (b broken) Error() string { return string(b) }

// wrongTag is the property by which a guard has ruled an alternative out.
type wrongTag struct {
	*edge
	right int // how many of its other tags fit, apart from those with more values
}

func (wrongTag) Error() string { return "enum" }

// manyFields is the size from which an object pays for an error in each field.
const manyFields = 32

// workOfCount pays for the errors that the library will keep for a length or a size. It has no hook after them.
func workOfCount(n int, least, most *int) int {
	return workPerError * (oneIf(least != nil && n < *least) + oneIf(most != nil && n > *most))
}

func (g *guard) check(v value) error {
	size, work := 0, 0
	switch v := v.(type) {
	case object:
		size, work = len(v), len(v)*(workPerField+(1+g.perField)*g.visit)+g.lookUps*2*workPerField
		if size > manyFields && len(g.edges) > 0 {
			work *= 3
		}
		work += workOfCount(size, g.MinProperties, g.MaxProperties)
	case []value:
		size, work = len(v), len(v)*(1+3*g.perItem)*g.visit
		work += workOfCount(size, g.MinItems, g.MaxItems)
	case string:
		if work = len(v) / 2; g.MinLength != nil || g.MaxLength != nil {
			g.meter.charge(len(v))
			work = 2*len(v) + workOfCount(utf8.RuneCountInString(v), g.MinLength, g.MaxLength)
		}
	case json.Number:
		g.meter.charge(workPerField + len(v))
		g.setBounds(v)
		work = g.workOfBounds(v)
	}
	if g.isTracked {
		g.meter.charge(2 * workPerField * size * (1 + g.inPlace))
	}
	if g.kinds&kindOf(v) == 0 && g.values == nil {
		return broken("type")
	}
	if g.values != nil && !g.isIn(g.values, v) {
		return broken("enum")
	}
	if fields, is := v.(object); is {
		var wrong wrongTag
		for i := range g.tags {
			g.meter.charge(workPerField * (1 + len(g.tags[i].name)/longName))
			if tag, has := fields[g.tags[i].name]; has && g.isIn(g.tags[i].to.values, tag) {
				if wrong.edge == nil || byFewestValues(g.tags[i], *wrong.edge) <= 0 {
					wrong.right++
				}
			} else if has && wrong.edge == nil {
				wrong.edge = &g.tags[i]
			}
		}
		if wrong.edge == nil || g.misspelt.attempts > 0 {
			g.checkSpellings(fields)
		}
		if wrong.edge != nil {
			return wrong
		}
	}
	g.meter.charge(work + (g.inPlace+g.parts)*g.visit + len(g.asserts)*g.visit/8)
	if text, is := v.(string); is && g.checked != nil {
		if g.meter.charge(workPerNumber); !g.checked.fits(text) {
			return broken("format")
		}
	}
	if all, is := v.([]value); is && g.UniqueItems && !g.areUnique(all) {
		return broken("uniqueItems")
	}
	return nil
}

func (m *metered) isIn(set *valueSet, v value) bool {
	m.key = digest(appendKey(m.key[:0], v, &m.meter))
	return set.keys[string(m.key)]
}

func (m *metered) areUnique(all []value) bool {
	m.meter.charge(3 * workPerField * len(all))
	seen := make(map[string]bool, len(all))
	for _, item := range all {
		if m.key = digest(appendKey(m.key[:0], item, &m.meter)); seen[string(m.key)] {
			return false
		}
		seen[string(m.key)] = true
	}
	return true
}

// floatOf rounds a bound. For none, it returns the infinity with the sign.
func floatOf(bound *big.Rat, sign int) float64 {
	if bound == nil {
		return math.Inf(sign)
	}
	f, _ := bound.Float64()
	return f
}

// setBounds spares the library its fractions if the number is within the bounds even when all are rounded. That is a
// third of an ordinary check.
func (g *guard) setBounds(n json.Number) {
	c := g.guarded
	c.Minimum, c.Maximum = g.Minimum, g.Maximum
	c.ExclusiveMinimum, c.ExclusiveMaximum = g.ExclusiveMinimum, g.ExclusiveMaximum
	if len(n) > 16 || strings.ContainsAny(string(n), "eE") { // parsing it may be slow
		return
	}
	if f, _ := n.Float64(); g.above < f && f < g.below {
		c.Minimum, c.Maximum, c.ExclusiveMinimum, c.ExclusiveMaximum = nil, nil, nil, nil
	}
}

// workOfBounds is the library's work for the bounds that setBounds has left to it.
func (g *guard) workOfBounds(n json.Number) (work int) {
	c := g.guarded
	for _, bound := range []*big.Rat{c.Minimum, c.Maximum, c.ExclusiveMinimum, c.ExclusiveMaximum, c.MultipleOf} {
		if bound != nil {
			work += workPerNumber + bound.Num().BitLen() + bound.Denom().BitLen()
		}
	}
	if work > 0 {
		work += int(workOfNumber(n))
	}
	if g.MultipleOf != nil {
		work *= 2
	}
	return work
}

// workOfNumber is what the library needs to parse a json.Number into a fraction.
func workOfNumber(v value) int64 {
	n := v.(json.Number)
	if !strings.ContainsAny(string(n), ".eE") {
		return int64(workPerNumber/2 + 15*len(n))
	}
	d := decimalOf(n)
	return int64(workPerNumber + 45*len(n) + 5*max(d.exponent, -d.exponent))
}
