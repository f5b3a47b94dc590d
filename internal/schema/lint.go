package schema

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"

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
	"minProperties": kindObject, "maxProperties": kindObject, "patternProperties": kindObject,
	"propertyNames": kindObject, "dependencies": kindObject, "dependentRequired": kindObject,
	"dependentSchemas": kindObject, "unevaluatedProperties": kindObject,
	"prefixItems": kindArray, "contains": kindArray, "unevaluatedItems": kindArray,
}

// needs has the keywords that have no effect without another.
var needs = map[string]string{"then": "if", "else": "if", "minContains": "contains", "maxContains": "contains"}

var knownKeywords = append(sortedKeys(assertions), annotations...)

const (
	maxWarnings = 20
	maxRepeats  = 3 // of one unknown keyword, which a tool may write everywhere
)

// lint collects what a file has that its author may expect to have an effect.
type lint struct {
	list      []string
	more      int
	unknown   map[string]int    // the warnings of each unknown keyword
	formats   []string          // those of strings that nothing checks
	widths    []string          // the formats of integers that lack a bound
	keys      map[string]string // of definitions, by their pointers
	work      int64             // for those keys
	isPartial bool              // a search has run out of work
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
	for _, keyword := range sortedKeys(raw) {
		since, isAssertion := assertions[keyword]
		switch {
		case isMisplacedField(raw, keyword):
			l.add(s, "has %s beside its properties, where it is ignored; if it is a field, move it into them", keyword)
		case slices.Contains(annotations, keyword), strings.HasPrefix(keyword, "x-"):
		case keyword == "nullable":
			l.add(s, `has nullable, which JSON Schema ignores; add "null" to its type`)
		case !isAssertion && (len(l.list) == maxWarnings || l.unknown[keyword] == maxRepeats):
			l.more++
		case !isAssertion:
			put(&l.unknown, keyword, l.unknown[keyword]+1)
			keyword = shorten(keyword, 40)
			l.add(s, "has the unknown keyword %q, which is ignored%s", keyword,
				shell.DidYouMean(keyword, knownKeywords))
		case s.DraftVersion < 2019 && s.Ref != nil && keyword != "$ref":
			l.add(s, "has %s beside $ref, where draft %d ignores it; put the two into allOf", keyword, s.DraftVersion)
		case s.DraftVersion < since:
			l.add(s, "has %s, which its draft ignores; set $schema at the top of the file to draft 2020-12, "+
				"with prefixItems for tuples", keyword)
		case keyword == "additionalItems" && !isTuple:
			l.add(s, "has additionalItems, which is ignored unless items is a list")
		case needs[keyword] != "" && raw[needs[keyword]] == nil:
			l.add(s, "has %s, which is ignored without %s", keyword, needs[keyword])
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
	if len(s.PrefixItems) == 1 && raw["items"] == nil && raw["maxItems"] == nil {
		l.add(s, "checks only the first item; for all, give the schema as items, without a list")
	}
	if s.If != nil && raw["then"] == nil && raw["else"] == nil {
		l.add(s, "has if, which is ignored without then or else beside it")
	}
	for _, name := range sortedKeys(s.Properties) {
		if isMisplacedKeyword(s, name) {
			l.add(s, "has %s among its properties, where it is a name; move it one level up", name)
		}
	}
	for _, name := range s.Required {
		if s.isClosed() && s.Properties[name] == nil {
			l.add(s, "requires %.40q, which is not among its properties, so no value fits", name)
		}
	}
	return asserts
}

// isMisplacedKeyword reports whether a property has a keyword's name, and seems to be meant as that keyword.
func isMisplacedKeyword(s *subschema, name string) bool {
	p := s.Properties[name]
	switch name {
	case "if", "not":
		return p.Types == nil && (p.Properties != nil || p.Required != nil) ||
			name == "if" && s.Properties["then"] != nil && p.Properties != nil
	case "additionalProperties", "unevaluatedProperties", "propertyNames":
		return p.Bool != nil || p.Types == nil && p.Pattern != nil
	}
	return false
}

// text warns of a format or an encoding that nothing checks.
func (l *lint) text(s *subschema, encoding string) {
	isWhole := func(s *jsonschema.Schema) bool {
		p, _ := s.Pattern.(*pattern)
		return p != nil && p.err == nil && strings.HasPrefix(p.source, "^") && strings.Contains(p.source, "$") &&
			!anyText.MatchString(p.source)
	}
	switch {
	case isWhole(s.Schema) || slices.ContainsFunc(s.AllOf, isWhole) || s.values != nil:
	case encoding != "":
		l.add(s, "has contentEncoding, which is not checked; add a pattern")
	case s.format == "" || formatNamed(s.format) != nil:
	case s.kinds&kindInteger != 0 && strings.Contains(s.format, "int"):
		if cmp.Or(s.Maximum, s.ExclusiveMaximum) == nil || cmp.Or(s.Minimum, s.ExclusiveMinimum) == nil {
			l.widths = append(l.widths, shorten(s.format, 40))
		}
	case s.kinds&^kindNull == kindArray:
		l.add(s, "has format, which is ignored for an array; move it into items")
	case s.kinds&kindString != 0 && !slices.Contains(formatsOfParts, s.format):
		l.formats = append(l.formats, shorten(s.format, 40))
	}
}

var (
	formatsOfParts = []string{"starts_with", "ends_with", "includes"} // Zod writes them beside their patterns
	anyText        = regexp.MustCompile(`^\^?\(?(\.|\[\\s\\S])[*+]\)?\$?$`)
	endsWithCount  = regexp.MustCompile(`\{\d+(,\d+)?}$`)
)

// anchors warns of a pattern that was meant for the whole string.
func (l *lint) anchors(s *subschema) {
	p := s.pattern
	if !anyText.MatchString(p.source) && !slices.Contains(formatsOfParts, s.format) &&
		(p.matchesAll() || endsWithCount.MatchString(p.source[max(len(p.source)-20, 0):])) {
		l.add(s, "has a pattern that needs to match only a part of the string; for all of it, write ^…$")
	}
}

func (l *lint) pattern(s *subschema, p *pattern) {
	if strings.HasSuffix(p.source, "$\n") || strings.HasPrefix(p.source, "/^") {
		l.add(s, "has a pattern that nothing matches; leave out slashes around it, and a newline at its end")
	}
	first, last, _ := strings.Cut(p.source, "|")
	if p.hasOpenBranch && strings.HasPrefix(first, "^") && strings.HasSuffix(last, "$") && first[1:]+"$" != last {
		l.add(s, "has a pattern whose ^ and $ each hold for one alternative only; write ^(?:a|b)$")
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
	return keyword == "id" && field != nil ||
		isObject && slices.Contains(annotations, keyword) && kindsNamed([]string{typ}) != 0 && properties["type"] == nil
}

func (l *lint) warnings() []string {
	if slices.Sort(l.formats); l.formats != nil {
		l.list = append(l.list, fmt.Sprintf("these formats are not checked: %s; only date, date-time and uuid are, "+
			"so add a pattern", shorten(strings.Join(slices.Compact(l.formats), ", "), 200)))
	}
	if slices.Sort(l.widths); l.widths != nil {
		l.list = append(l.list, fmt.Sprintf("these formats of integers are not checked: %s; add minimum and maximum",
			shorten(strings.Join(slices.Compact(l.widths), ", "), 200)))
	}
	if l.isPartial {
		l.list = append(l.list, "the file is too complex to search all of it for rules that have no effect")
	}
	if l.more > 0 {
		l.list = append(l.list, fmt.Sprintf("and %d more", l.more))
	}
	return l.list
}
