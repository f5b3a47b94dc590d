package schema

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// place is a subschema as the file has it, before the library has seen it.
type place struct {
	keywords     object // nil for true and false
	pointer      string
	depth        int
	outer        *place
	draft        int
	id           string // as it is written; "" if it has none, or if its draft ignores it
	isHidden     bool   // the library takes it for a schema only once a reference leads there
	isDefinition bool   // it is directly under $defs or definitions
	work         int    // to compile it and all within it
}

// survey finds the subschemas of a decoded file, and charges the meter with what the library will need for them. The
// library cannot be interrupted, so that is estimated beforehand.
type survey struct {
	meter    *meter
	all      []*place // each comes before those within it; the library searches such a list for each
	at       map[string]*place
	dialects int  // the subschemas that change the draft
	tuples   bool // items is a list, although the draft is 2020-12
	err      error
}

var (
	// holdSchemas are the keywords whose value is a subschema, or a list of them.
	holdSchemas = []string{
		"allOf", "anyOf", "oneOf", "not", "if", "then", "else", "items", "prefixItems", "additionalItems", "contains",
		"unevaluatedItems", "additionalProperties", "propertyNames", "unevaluatedProperties", "contentSchema",
	}
	// mapsOfSchemas are those whose value has a subschema under each name.
	mapsOfSchemas = []string{
		"properties", "patternProperties", "dependencies", "dependentSchemas", "definitions", "$defs",
	}
)

// firstDraftOf returns the first draft in which the library looks for subschemas under the keyword.
func firstDraftOf(keyword string) int {
	if keyword == "$defs" || keyword == "contentSchema" {
		return 2019
	}
	return assertions[keyword]
}

// drafts has the addresses that $schema may have, without their scheme.
var drafts = map[string]int{
	"json-schema.org/draft-04/schema": 4, "json-schema.org/draft-06/schema": 6, "json-schema.org/draft-07/schema": 7,
	"json-schema.org/draft/2019-09/schema": 2019, "json-schema.org/draft/2020-12/schema": 2020,
	"json-schema.org/schema": 2020,
}

// within returns the place of a value in x.
func (x *place) within(tokens ...string) *place {
	inner := &place{pointer: x.pointer, depth: x.depth + len(tokens), outer: x, draft: x.draft, isHidden: x.isHidden}
	for _, token := range tokens {
		inner.pointer += "/" + escapeToken.Replace(token)
	}
	return inner
}

func (x *place) location() string { return shorten("#"+unescapeToken.Replace(x.pointer), 200) }

// changesDraft reports whether x is a file of another draft that was pasted into this one.
func (x *place) changesDraft() bool { return x.outer != nil && x.draft != x.outer.draft }

func idKeyword(draft int) string {
	if draft == 4 {
		return "id"
	}
	return "$id"
}

// visit adds the subschema v, and those within it. It returns the one that it already has there, if any.
func (s *survey) visit(v value, x *place) *place {
	s.meter.charge(1500 + 3*len(x.pointer))
	if known := s.at[x.pointer]; known != nil {
		s.meter.charge(known.work)
		return known
	}
	before := s.meter.used
	s.all, s.at[x.pointer] = append(s.all, x), x
	x.keywords, _ = v.(object)
	s.meter.charge(12_500 + 400*x.depth + 3*(20+x.depth)*len(x.pointer) + 12*len(s.all) + 20*s.dialects)
	s.readDraft(x)
	s.readTuple(x)
	for _, keyword := range sortedKeys(x.keywords) {
		s.keyword(x, keyword)
	}
	x.work = int(s.meter.used - before)
	return x
}

// readDraft sets the place's draft and id. Below the top, $schema counts only beside an id.
func (s *survey) readDraft(x *place) {
	idIn := func(draft int) string {
		id, _ := x.keywords[idKeyword(draft)].(string)
		return id
	}
	// Older drafts ignore what is beside $ref. But the top of a file, pasted or not, needs its id for its definitions,
	// and an anchor changes no other reference.
	isIgnoredIn := func(draft int) bool { return draft < 2019 && x.keywords["$ref"] != nil }
	address, isFile := x.keywords["$schema"].(string)
	if isFile {
		address, _, _ = strings.Cut(address, "#")
		x.keywords["$schema"] = address
		draft := drafts[strings.TrimPrefix(strings.TrimPrefix(address, "http://"), "https://")]
		if name, _, _ := strings.Cut(idIn(draft), "#"); draft == 0 {
			s.err = cmp.Or(s.err, fmt.Errorf("%s has the $schema %.200q, and a node loads nothing; "+
				"it may be the address of draft 4, 6, 7, 2019-09 or 2020-12", x.location(), address))
		} else if x.outer == nil || name != "" && !x.isHidden && !isIgnoredIn(draft) {
			x.draft = draft
		}
	}
	if id := idIn(x.draft); isFile || !isIgnoredIn(x.draft) || strings.HasPrefix(id, "#") {
		x.id = id
	}
	if x.changesDraft() {
		s.dialects++
		s.meter.charge(20 * len(s.all))
	}
}

func (s *survey) readTuple(x *place) {
	tuple, is := x.keywords["items"].([]value)
	if is && len(tuple) == 0 { // no draft allows that, but TypeBox writes it
		if x.keywords["items"] = x.keywords["additionalItems"]; x.keywords["items"] == nil {
			delete(x.keywords, "items")
		}
		delete(x.keywords, "additionalItems")
	}
	s.tuples = s.tuples || len(tuple) > 0 && x.draft == 2020
}

func (s *survey) keyword(x *place, keyword string) {
	v := x.keywords[keyword]
	isMap := slices.Contains(mapsOfSchemas, keyword)
	hasSchemas := isMap || slices.Contains(holdSchemas, keyword)
	visit := func(v value, tokens ...string) {
		if kindOf(v)&(kindObject|kindBoolean) == 0 {
			s.meter.charge(workOfRule(v))
			return
		}
		inner := x.within(tokens...)
		inner.isHidden = x.isHidden || firstDraftOf(keyword) > x.draft
		inner.isDefinition = keyword == "$defs" || keyword == "definitions"
		s.visit(v, inner)
	}
	fields, isObject := v.(object)
	list, isList := v.([]value)
	switch _, asserts := assertions[keyword]; {
	case keyword == "additionalProperties" && kindOf(v) == kindBoolean: // the library compiles no subschema for it
		s.meter.charge(workOfRule(v))
	case isMap && isObject:
		s.meter.charge(2500)
		for _, name := range sortedKeys(fields) {
			visit(fields[name], keyword, name)
		}
	case hasSchemas && isList:
		for i, item := range list {
			visit(item, keyword, strconv.Itoa(i))
		}
	case hasSchemas && !isMap:
		visit(v, keyword)
	case asserts && keyword != "const" || hasSchemas || keyword == "$vocabulary" || !isObject && !isList:
		s.meter.charge(workOfRule(v))
	default:
		s.meter.charge(workOfData(v))
	}
}

// workOfRule returns the work for a value that the library checks against the metaschema, and reads.
func workOfRule(v value) (work int) {
	switch v := v.(type) {
	case nil:
	case string:
		work = 1000 + 40*len(v)
	case bool:
		work = 1500
	case []value:
		for _, item := range v {
			w := workOfRule(item)
			// It proves lists unique, and its hash of arrays and objects has many collisions.
			if kindOf(item)&(kindArray|kindObject) != 0 {
				w *= len(v)
			}
			work = min(work+w, maxWork)
		}
	case object:
		work = 2500
		for _, field := range v {
			work = min(work+workOfRule(field), maxWork)
		}
	default:
		work = 2000 + int(workOfNumber(v))
	}
	return 150 + work
}

// workOfData returns the work for a value that the library does not look into, such as an example.
func workOfData(v value) int {
	work := 400
	switch v := v.(type) {
	case []value:
		for _, item := range v {
			work += workOfData(item)
		}
	case object:
		work += 1500
		for _, field := range v {
			work += workOfData(field)
		}
	}
	return work
}

// target returns the subschema to which a JSON Pointer leads from x, or nil. It may be under an unknown keyword.
func (s *survey) target(x *place, tokens []string) *place {
	v, known := value(x.keywords), 0
	for i, token := range tokens {
		if _, isList := v.([]value); isList { // an index has one spelling
			if n, err := strconv.Atoi(token); err == nil {
				tokens[i] = strconv.Itoa(n)
			}
		}
		if v = lookUp(v, tokens[i:i+1]); v == nil {
			return nil
		}
		next := x.within(tokens[known : i+1]...)
		if s.meter.charge(500 + len(next.pointer)*(1+i-known)); s.at[next.pointer] != nil {
			x, known = s.at[next.pointer], i+1
		}
	}
	rest := tokens[known:]
	if len(rest) == 0 {
		return x
	} else if kindOf(v)&(kindObject|kindBoolean) == 0 || slices.Contains([]string{"const", "enum"}, rest[0]) {
		return nil // the linker would change the constant
	}
	hidden := x.within(rest...)
	hidden.isHidden = true
	return s.visit(v, hidden)
}
