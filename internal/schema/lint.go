package schema

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/quorate/quorate/internal/base/shell"
)

// assertions has the keywords that can refuse a value, each with the first draft that has it.
var assertions = map[string]int{
	"$ref": 4, "type": 4, "enum": 4, "allOf": 4, "anyOf": 4, "oneOf": 4, "not": 4, "format": 4, "pattern": 4,
	"minimum": 4, "maximum": 4, "exclusiveMinimum": 4, "exclusiveMaximum": 4, "multipleOf": 4,
	"minLength": 4, "maxLength": 4, "items": 4, "additionalItems": 4, "minItems": 4, "maxItems": 4, "uniqueItems": 4,
	"properties": 4, "patternProperties": 4, "additionalProperties": 4, "required": 4, "dependencies": 4,
	"minProperties": 4, "maxProperties": 4,
	"const": 6, "contains": 6, "propertyNames": 6, "if": 7, "then": 7, "else": 7,
	"$recursiveRef": 2019, "dependentRequired": 2019, "dependentSchemas": 2019, "minContains": 2019,
	"maxContains": 2019, "unevaluatedItems": 2019, "unevaluatedProperties": 2019,
	"$dynamicRef": 2020, "prefixItems": 2020,
}

// annotations has the keywords that refuse nothing: those of the drafts, and those that common tools add.
var annotations = []string{
	"$schema", "$id", "id", "$anchor", "$dynamicAnchor", "$recursiveAnchor", "$vocabulary", "$comment", "$defs",
	"definitions", "title", "description", "default", "examples", "deprecated", "readOnly", "writeOnly",
	"contentEncoding", "contentMediaType", "contentSchema",
	"discriminator", "example", "externalDocs", "markdownDescription", "errorMessage", "enumNames", "tsType",
}

// appliesTo has the JSON types of the keywords that people put on the wrong one.
var appliesTo = map[string]kinds{
	"minimum": kindNumber, "maximum": kindNumber, "exclusiveMinimum": kindNumber, "exclusiveMaximum": kindNumber,
	"multipleOf": kindNumber, "minLength": kindString, "maxLength": kindString, "pattern": kindString,
	"format": kindString,
	"items":  kindArray, "minItems": kindArray, "maxItems": kindArray, "uniqueItems": kindArray,
	"properties": kindObject, "required": kindObject, "additionalProperties": kindObject,
	"minProperties": kindObject, "maxProperties": kindObject,
}

var knownKeywords = append(sortedKeys(assertions), annotations...)

const maxWarnings = 20

// lint collects what a file has that its author may expect to have an effect.
type lint struct {
	list    []string
	more    int
	formats []string          // those that nothing checks
	keys    map[string]string // of definitions, by their pointers
}

func (l *lint) add(s *subschema, format string, args ...any) {
	if len(l.list) == maxWarnings {
		l.more++
		return
	}
	l.list = append(l.list, s.location()+" "+fmt.Sprintf(format, args...))
}

// keywords returns those of a subschema that have an effect, and warns of the others.
func (l *lint) keywords(s *subschema, raw object) (asserts []string) {
	_, isTuple := raw["items"].([]value)
	_, hasIf := raw["if"]
	for _, keyword := range sortedKeys(raw) {
		since, isAssertion := assertions[keyword]
		switch {
		case isMisplacedField(raw, keyword):
			l.add(s, "has %s beside its properties, where it is ignored; if it is a field, move it into them", keyword)
		case slices.Contains(annotations, keyword), strings.HasPrefix(keyword, "x-"):
		case keyword == "nullable":
			l.add(s, `has nullable, which JSON Schema ignores; add "null" to its type`)
		case !isAssertion && len(l.list) == maxWarnings:
			l.more++
		case !isAssertion:
			keyword = shorten(keyword, 40)
			l.add(s, "has the unknown keyword %q, which is ignored%s", keyword,
				shell.DidYouMean(keyword, knownKeywords))
		case s.DraftVersion < 2019 && s.Ref != nil && keyword != "$ref":
			l.add(s, "has %s beside $ref, where draft %d ignores it; put the two into allOf", keyword, s.DraftVersion)
		case s.DraftVersion < since:
			l.add(s, "has %s, which its draft ignores; set $schema to draft 2020-12, with prefixItems for tuples",
				keyword)
		case keyword == "additionalItems" && !isTuple:
			l.add(s, "has additionalItems, which is ignored unless items is a list")
		case (keyword == "then" || keyword == "else") && !hasIf:
			l.add(s, "has %s, which is ignored without if", keyword)
		case keyword == "format" && formatNamed(fmt.Sprint(raw[keyword])) == nil:
		default:
			asserts = append(asserts, keyword)
		}
	}
	if tuple, _ := raw["items"].([]value); len(tuple) == 1 && raw["additionalItems"] == nil && raw["maxItems"] == nil {
		l.add(s, "has a list as its items, so only the first item is checked; for all, give the schema itself")
	}
	if s.Ref != nil && s.Ref.Location == fileURL+"#" {
		l.add(s, "refers to the top of the file, whose properties are the event types")
	}
	if misplaced := s.Properties["additionalProperties"]; misplaced != nil && misplaced.Bool != nil {
		l.add(s, "has additionalProperties among its properties, where it is a name; move it one level up")
	}
	for _, name := range s.Required {
		if s.AdditionalProperties == false && s.PatternProperties == nil && s.Properties[name] == nil {
			l.add(s, "requires %.40q, which is not among its properties, so no value fits", name)
		}
	}
	return asserts
}

func (l *lint) pattern(s *subschema, p *pattern) {
	if strings.HasSuffix(p.source, "$\n") || strings.HasPrefix(p.source, "/^") {
		l.add(s, "has a pattern that nothing matches; leave out slashes around it, and a newline at its end")
	}
	if p.hasSurrogate {
		l.add(s, `has a pattern with half of a surrogate pair, which no character matches; `+
			`write the characters above \uFFFF as in [\u{10000}-\u{10FFFF}]`)
	}
}

// isMisplacedField reports whether an annotation seems to be the schema of a field with its name.
func isMisplacedField(raw object, keyword string) bool {
	field, _ := raw[keyword].(object)
	properties, isObject := raw["properties"].(object)
	typ, _ := field["type"].(string)
	return isObject && slices.Contains(annotations, keyword) && (keyword == "id" && field != nil ||
		kindsNamed([]string{typ}) != 0 && properties["type"] == nil)
}

// misapplied warns of keywords for a JSON type that the value cannot have.
func (l *lint) misapplied(all []*subschema) {
	known, whole := kindsCache{}, map[*subschema]kinds{} // for a part of an allOf, what all the parts admit
	for _, s := range all {
		admitted := cmp.Or(whole[s], known.of(s))
		for _, e := range s.under("allOf") {
			whole[e.to] |= admitted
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
				if closed.AdditionalProperties != false || closed.PatternProperties != nil || warned[closed] {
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
	plain, known := 0, kindsCache{}
	for _, name := range sortedKeys(f.types) {
		k := known.ofAll(f.types[name])
		if k&kindObject == 0 && k&^kindNull != 0 {
			plain++
		}
		if s := f.types[name][0].resolved(); k == anyKind && len(s.Required)+len(s.Properties) > 0 {
			l.add(s, `has no "type": "object", so data of any other type fits, and so does an event without data`)
		} else if k == kindObject|kindNull {
			l.add(s, "allows null, so an event without data fits; do not make a type's field optional in Pydantic")
		}
	}
	if 2*plain > len(f.types) {
		l.list = slices.Insert(l.list, 0, fmt.Sprintf("the file's event types are %s, and most are not objects; "+
			"if these are the fields of one event, put its schema under the event's type in properties",
			shorten(strings.Join(sortedKeys(f.types), ", "), 100)))
	}
}

func (l *lint) warnings() []string {
	if slices.Sort(l.formats); l.formats != nil {
		l.list = append(l.list, fmt.Sprintf("these formats are not checked: %s; only date, date-time and uuid are, "+
			"so add a pattern", shorten(strings.Join(slices.Compact(l.formats), ", "), 200)))
	}
	if l.more > 0 {
		l.list = append(l.list, fmt.Sprintf("and %d more", l.more))
	}
	return l.list
}

// kindsCache has the JSON types that subschemas may admit, with all that applies to the same value.
type kindsCache map[*subschema]kinds

func (c kindsCache) of(s *subschema) kinds {
	k, known := c[s]
	if known {
		return k
	}
	k = s.kinds
	for _, e := range s.under("$ref", "allOf") {
		k &= c.of(e.to)
	}
	for _, keyword := range []string{"anyOf", "oneOf"} {
		var either kinds
		choices := s.under(keyword)
		for _, e := range choices {
			either |= c.of(e.to)
		}
		if choices != nil {
			k &= either
		}
	}
	c[s] = k
	return k
}

func (c kindsCache) ofAll(all []*subschema) kinds {
	k := anyKind
	for _, s := range all {
		k &= c.of(s)
	}
	return k
}
