package schema

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// subschema is one schema within a file, in the terms of draft 2020-12 whichever draft it was written in.
type subschema struct {
	// Schema has the bounds and annotations. The subschemas in it are not used; those are in edges.
	*jsonschema.Schema
	edges []edge

	asserts       []string // the keywords in it that can refuse a value
	kinds         kinds    // the JSON types that its own keywords admit
	declared      kinds    // the same, apart from a not that retires it
	values        *valueSet
	content       string  // its contentEncoding and contentMediaType, which only readers use
	assumed       *member // its default
	format        string  // only formatNamed knows whether it is checked
	pattern       *pattern
	discriminator string
	height        int // of the subschemas that apply to the same value; negative while they are walked
	// The library copies a value's names for it, since it or a subschema around it asks which are unevaluated.
	isTracked bool
	isTop     bool // its properties are event types
	isChoice  bool // it is under anyOf, oneOf, if or not, so its tags are checked first
}

// edge leads to a subschema.
type edge struct {
	keyword string
	name    string   // of a property, or the source of pattern
	pattern *pattern // for patternProperties
	to      *subschema
}

// inPlace reports whether the subschema applies to the same value as its parent.
func (e edge) inPlace() bool {
	return slices.Contains([]string{"$ref", "allOf", "anyOf", "oneOf", "not", "if", "then", "else", "dependentSchemas"},
		e.keyword)
}

// The subschemas that admit everything and nothing.
var (
	anything = &subschema{Schema: &jsonschema.Schema{Bool: new(true)}, kinds: anyKind}
	nothing  = &subschema{Schema: &jsonschema.Schema{Bool: new(false)}, asserts: []string{"false"}}
	// noOtherField closes an object whose fields have fixed names. What it refuses is no key of a map.
	noOtherField = new(*nothing)
)

// under returns the edges of these keywords.
func (s *subschema) under(keywords ...string) (edges []edge) {
	for _, e := range s.edges {
		if slices.Contains(keywords, e.keyword) {
			edges = append(edges, e)
		}
	}
	return edges
}

// parts returns the edges of $ref and allOf, the most specific first. A base is referred to, or comes before what
// extends it.
func (s *subschema) parts() []edge {
	parts := s.under("$ref", "allOf")
	if s.Schema != noKeywords {
		isBase := func(e edge) int { return oneIf(e.keyword == "$ref" || e.to.Ref != nil && len(e.to.edges) == 1) }
		slices.Reverse(parts)
		slices.SortStableFunc(parts, func(a, b edge) int { return isBase(a) - isBase(b) })
	}
	return parts
}

// child returns the subschema of a keyword that has one, or nil.
func (s *subschema) child(keyword string) *subschema {
	if edges := s.under(keyword); len(edges) > 0 {
		return edges[0].to
	}
	return nil
}

// resolved returns the subschema that s stands for, if it only refers to another.
func (s *subschema) resolved() *subschema {
	for len(s.asserts) == 1 && len(s.edges) == 1 && s.Required == nil && s.format == "" && s.content == "" &&
		slices.Contains([]string{"$ref", "allOf", "anyOf", "oneOf"},
			s.edges[0].keyword) {
		s = s.edges[0].to
	}
	return s
}

func (s *subschema) isAnything() bool { return len(s.resolved().asserts) == 0 }

func (s *subschema) isNothing() bool { return s.resolved().kinds == 0 }

// isClosed reports whether s admits no fields but its own properties.
func (s *subschema) isClosed() bool {
	return s.AdditionalProperties == false && s.PatternProperties == nil
}

// hasKeys reports whether s or one of its parts has rules for fields whatever their names, as for the keys of a map.
// known remembers the answers.
func (s *subschema) hasKeys(known map[*subschema]bool) bool {
	has, is := known[s]
	if !is {
		has = slices.ContainsFunc(s.edges, func(e edge) bool {
			isRest := e.keyword == "additionalProperties" || e.keyword == "unevaluatedProperties"
			return e.pattern != nil || isRest && e.to.Bool == nil || e.inPlace() && e.to.hasKeys(known)
		})
		known[s] = has
	}
	return has
}

// track sets isTracked in all that applies to the same value.
func (s *subschema) track() {
	if s.isTracked {
		return
	}
	s.isTracked = true
	for _, e := range s.edges {
		if e.inPlace() {
			e.to.track()
		}
	}
}

// isVoid reports whether s admits nothing, and describes nothing. One that is retired still describes stored events.
func (s *subschema) isVoid() bool { return s.isNothing() && len(s.resolved().asserts) <= 1 }

// tags returns the properties that have one of a few values, by which alternatives are told apart.
func (s *subschema) tags() (tags []edge) {
	for _, e := range s.under("properties") {
		if e.to = e.to.resolved(); e.to.values != nil && e.to.kinds != 0 {
			tags = append(tags, e)
		}
	}
	slices.SortStableFunc(tags, byFewestValues)
	return tags
}

func byFewestValues(a, b edge) int { return len(a.to.values.list) - len(b.to.values.list) }

// location returns the place in the file.
func (s *subschema) location() string {
	_, fragment, _ := strings.Cut(s.Location, "#")
	return shorten(strings.Join(append([]string{"#"}, tokensOf(fragment)...), "/"), 200)
}

// valueSet is the values of enum or const.
type valueSet struct {
	list []member
	keys map[string]bool
}

// member is a value, as far as checks and messages need it.
type member struct {
	key  string // see keyOf
	kind kinds
	text string // its JSON, shortened
}

func memberOf(v value) member {
	var text strings.Builder
	e := json.NewEncoder(&text)
	e.SetEscapeHTML(false)
	e.Encode(v) // it was decoded from JSON
	return member{keyOf(v), kindOf(v), strings.Clone(shorten(strings.TrimSpace(text.String()), 40))}
}

func (set *valueSet) add(members ...member) {
	if set.keys == nil {
		set.keys = map[string]bool{}
	}
	for _, m := range members {
		if !set.keys[m.key] {
			set.keys[m.key], set.list = true, append(set.list, m)
		}
	}
}

func (set *valueSet) kinds() (k kinds) {
	for _, m := range set.list {
		k |= m.kind
	}
	return k
}

const mostShown = 8

// first returns the members that String needs.
func (set *valueSet) first() []member { return set.list[:min(len(set.list), mostShown+1)] }

// String lists the first few values.
func (set *valueSet) String() string {
	var shown []string
	for _, m := range set.first() {
		shown = append(shown, m.text)
	}
	if len(shown) > mostShown {
		shown[mostShown] = "…"
	}
	return strings.Join(shown, ", ")
}
