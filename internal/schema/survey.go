package schema

import (
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/quorate/quorate/internal/base/english"
)

const (
	maxFileDepth = 64
	// maxCompileWork bounds what the library does with a file, in the units of meter.go. It cannot be interrupted, so
	// survey estimates that beforehand.
	maxCompileWork = 100_000_000
)

// survey walks a decoded file without knowing which objects are schemas. It finds what the library would take too long
// for, and what it would misread.
type survey struct {
	work      int64
	schemas   int               // objects and booleans that may be schemas
	inData    int               // those that only a $ref can make schemas
	resources map[string]string // the key of the rules of the object with each address
	refs      map[reference]bool
	largest   map[[2]string]int64 // the most work for a value by its name and its parent's
	oldDraft  bool                // a $schema names a draft that has no $defs
	tuples    bool                // items is an array, as up to draft 2019-09
	anchors   map[string]int      // how often each $dynamicAnchor occurs
}

// reference is the text of a $ref, and the place.resource in which it is resolved.
type reference struct {
	text     string
	resource int
}

// notSchemas are the keywords whose values the library does not look into.
var notSchemas = []string{"const", "default", "examples", "example"}

// mapsOfSchemas are the keywords whose fields are not keywords.
var mapsOfSchemas = []string{
	"properties", "patternProperties", "$defs", "definitions", "dependentSchemas", "dependencies", "dependentRequired",
}

// plainRef matches the references whose targets the library knows as schemas.
var plainRef = regexp.MustCompile(`^[^#]*(#[^/%]*|#(/(\$defs|definitions|properties)/[^/%]+|/(all|any|one)Of/(0|[1-9]\d*)` +
	`|/items|/additionalProperties)+)?$`)

func surveyOf(doc value) (*survey, error) {
	s := &survey{
		resources: map[string]string{}, refs: map[reference]bool{}, largest: map[[2]string]int64{},
		anchors: map[string]int{},
	}
	s.walk(doc, "", place{scope: &scope{address: &url.URL{Scheme: "quorate", Path: "/schema"}}})
	n, resources := int64(s.schemas), int64(len(s.resources))
	for r := range s.refs {
		ref := r.text
		// For a target where it expects no schema, it copies its index of the file, and checks the target.
		if !plainRef.MatchString(ref) || s.oldDraft && strings.Contains(ref, "/$defs/") {
			n = int64(s.schemas + s.inData)
			s.work += 100*n + 500*resources + 2*s.workOfTarget(ref) // its subschemas lengthen the lists too
		}
	}
	s.work += 6*n*n + 20*n*resources // it searches lists of both
	if s.work > maxCompileWork {
		return nil, fmt.Errorf("it is too complex to compile quickly, with %s; "+
			"put what is repeated into $defs, and refer to it with $ref", english.GroupedCount(s.schemas, "subschema"))
	}
	return s, nil
}

func (s *survey) workOfTarget(ref string) int64 {
	_, pointer, _ := strings.Cut(ref, "#")
	if tokens := tokensOf(pointer); len(tokens) > 1 {
		return s.largest[targetKey(tokens[len(tokens)-2], tokens[len(tokens)-1])]
	} else if len(tokens) == 1 {
		return s.largest[targetKey("", tokens[0])]
	}
	return 0
}

// targetKey is the same for all spellings of an index. The library compiles the target again for each.
func targetKey(parent, name string) [2]string {
	end := func(token string) string { return strings.TrimLeft(token[max(len(token)-60, 0):], "+-0") }
	return [2]string{end(parent), end(name)}
}

// place is where a value is in the file.
type place struct {
	depth, pointer int // its levels, and the length of its JSON Pointer
	base           int // the length of the ids around it, against which the library resolves each reference
	scope          *scope
	resource       int    // a number for the nearest object with an id
	parent         string // the name of the value that contains it
	isMap          bool   // see mapsOfSchemas
	isData         bool   // see notSchemas; only a $ref makes it a schema
	inEnum         bool   // it is data too, but the library looks into it
	isLiteral      bool   // it is a value of enum or of notSchemas, which must stay as it is
	isHidden       bool   // it is under a keyword that its draft lacks
	draft          int    // 7 for all up to that one; otherwise 0
}

func (at place) isSchema() bool { return !at.isData && !at.inEnum }

// walk returns the work that the value causes if it is a schema.
func (s *survey) walk(v value, name string, at place) (work int64) {
	own := int64(150)
	inner := place{depth: at.depth + 1, base: at.base, scope: at.scope, resource: at.resource, parent: name,
		isData: at.isData, inEnum: at.inEnum, isLiteral: at.isLiteral, isHidden: at.isHidden, draft: at.draft}
	switch v := v.(type) {
	case bool:
		if name != "additionalProperties" {
			own = s.noteSchema(at)
		}
	case string:
		own += 1000 + 40*int64(len(v))
	case []value:
		s.tuples = s.tuples || name == "items" && at.isSchema() &&
			len(v) > 0 && kindOf(v[0]) != kindString // dependentRequired may have a field of that name
		for i, item := range v {
			inner.pointer = at.pointer + 6
			w := s.walk(item, strconv.Itoa(i), inner)
			// The library proves these lists unique. Its hash of arrays and objects has many collisions.
			if k := kindOf(item); k&(kindArray|kindObject) != 0 && !isListOfSchemas(name) {
				w *= int64(len(v))
				own += w
			}
			work += w
		}
	case object:
		if own = s.noteSchema(at); !at.isMap {
			if at.isHidden && !at.isLiteral {
				forgetNames(v)
			} else if draft, is := v["$schema"].(string); is {
				inner.draft = 7 * oneIf(strings.Contains(draft, "draft-0"))
			}
			if v["$id"] != nil || v["id"] != nil {
				at.resource = s.schemas + s.inData
			}
			inner.resource = at.resource
			if id := s.noteKeywords(v, at); id != "" && s.work <= maxCompileWork {
				inner.base, inner.scope = inner.base+len(id), s.noteResource(v, id, at)
			}
			if ref, is := v["$ref"].(string); is && at.isSchema() && s.work <= maxCompileWork {
				v["$ref"] = inner.scope.redirect(ref)
			}
		}
		imported := importedBy(v, at)
		for _, field := range sortedKeys(v) {
			inner.pointer = at.pointer + 1 + 3*len(field)
			inner.isMap = !at.isMap && slices.Contains(mapsOfSchemas, field)
			inner.isData = at.isData || !at.isMap &&
				(slices.Contains(notSchemas, field) || strings.HasPrefix(field, "x-"))
			inner.inEnum = at.inEnum || !at.isMap && field == "enum"
			inner.isLiteral = at.isLiteral || inner.inEnum || !at.isMap && slices.Contains(notSchemas, field)
			inner.isHidden = at.isHidden || !at.isMap && hidesSchemas(field, inner.draft)
			work += s.walk(v[field], field, inner)
		}
		if imported != nil && !at.isHidden && inner.draft == 0 {
			v["$ref"] = s.idOf(imported)
		}
	case nil:
	default:
		own = 2000 + workOfNumber(v)
	}
	if !at.isData {
		s.work += own
	} else {
		s.work += 400 // to decode and walk it
	}
	if kindOf(v)&(kindObject|kindBoolean) != 0 && s.work <= maxCompileWork {
		s.work += 1500
		for _, key := range [][2]string{targetKey(at.parent, name), targetKey("", name)} {
			s.largest[key] = max(s.largest[key], work+own)
		}
	}
	return work + own
}

func isListOfSchemas(keyword string) bool {
	return slices.Contains([]string{"allOf", "anyOf", "oneOf", "prefixItems", "items", "examples"}, keyword)
}

func (s *survey) noteSchema(at place) (work int64) {
	if at.isMap {
		return 1000
	}
	if at.isData {
		s.inData++
	} else {
		s.schemas++
	}
	return int64(12_500 + 400*at.depth + (20+at.depth)*at.pointer + at.base*(100+at.base/4))
}

// noteKeywords returns the object's id.
func (s *survey) noteKeywords(o object, at place) string {
	for _, keyword := range []string{"$ref", "$dynamicRef", "$recursiveRef"} {
		if ref, is := o[keyword].(string); is {
			s.refs[reference{ref, at.resource}] = true
		}
	}
	if tuple, is := o["items"].([]value); is && len(tuple) == 0 && at.isSchema() {
		// No draft allows an empty tuple, but TypeBox writes it.
		if o["items"] = o["additionalItems"]; o["items"] == nil {
			delete(o, "items")
		}
		delete(o, "additionalItems")
	}
	if anchor, is := o["$dynamicAnchor"].(string); is {
		s.anchors[anchor]++
	}
	if draft, is := o["$schema"].(string); is && strings.Contains(draft, "draft-0") {
		s.oldDraft = true
	}
	id, is := o["$id"].(string)
	if !is && s.oldDraft {
		id, _ = o["id"].(string)
	}
	return id
}
