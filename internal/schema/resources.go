package schema

import (
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
)

// TypeBox and bundlers repeat a named type with its $id wherever it is used, and the library refuses that. So each
// later copy loses its id, or gets one of its own.

// scope is an object with an id, against which the references in it are resolved.
type scope struct {
	address *url.URL
	renamed *url.URL // the address of a copy; otherwise nil
	outer   *scope
}

// describing has the keywords in which the copies of a named type may differ.
var describing = []string{"title", "description", "default", "examples", "deprecated", "readOnly", "writeOnly"}

// noteResource returns the scope of an object with an id.
func (s *survey) noteResource(o object, id string, at place) *scope {
	if !at.isSchema() { // it lengthens the library's list if a reference leads there
		s.resources[fmt.Sprint(len(s.resources), " ")] = ""
		return at.scope
	}
	address, err := at.scope.address.Parse(id)
	isAnchor := strings.HasPrefix(id, "#")
	if err != nil || isAnchor && at.scope.renamed != nil { // the library refuses the former
		return at.scope
	}
	rules := maps.Clone(o)
	maps.DeleteFunc(rules, func(keyword string, _ value) bool { return slices.Contains(describing, keyword) })
	m, name, own := unmetered(), address.String(), &scope{address: address, outer: at.scope}
	key := string(digest(appendKey(nil, rules, m)))
	s.work += 2*m.used + 20*int64(len(name))
	first, known := s.resources[name]
	if first == key && o["$id"] == id {
		if isAnchor || !hasReferences(o) && o["$schema"] == nil { // it is an ordinary subschema
			delete(o, "$id")
			return own
		}
		own.renamed = new(*address)
		own.renamed.RawQuery += fmt.Sprint("&copy=", len(s.resources))
		o["$id"] = own.renamed.String()
	} else if o["$id"] == id && !isAnchor && at.scope.address.Opaque != "" { // see redirect
		o["$id"] = name
	}
	if known { // it still lengthens the library's list
		name = fmt.Sprint(len(s.resources), " ", name)
	}
	s.resources[name] = key
	return own
}

// redirect makes a copy of a recursive type refer to itself, and not to the first one, whose annotations may differ.
func (x *scope) redirect(ref string) string {
	target, fragment, hasFragment := strings.Cut(ref, "#")
	var to *url.URL
	for around := x; around != nil && target != ""; around = around.outer {
		if around.renamed == nil {
			continue
		} else if to == nil {
			to, _ = x.address.Parse(target)
		}
		if to == nil || *to != *around.address {
			continue
		} else if hasFragment {
			return around.renamed.String() + "#" + fragment
		}
		return around.renamed.String()
	}
	if target != "" && x.address.Opaque != "" { // below a URN, the library takes every relative address for the URN
		if to, err := x.address.Parse(ref); err == nil {
			return to.String()
		}
	}
	return ref
}

// importedBy returns the definition that an object both has and refers to by its id, as TypeBox imports one of a
// module. It has the annotations of this use.
func importedBy(o object, at place) object {
	ref, is := o["$ref"].(string)
	if definition, _ := lookUp(o, []string{"$defs", ref}).(object); is && at.isSchema() && definition["$id"] == ref {
		return definition
	}
	return nil
}

// idOf returns the id that noteResource has left to an object, or else gives it a new one.
func (s *survey) idOf(o object) value {
	if o["$id"] == nil {
		name := fmt.Sprint(fileURL, "?copy=", len(s.resources))
		o["$id"], s.resources[name] = name, ""
	}
	return o["$id"]
}

// hidesSchemas reports whether the library does not look for subschemas under the keyword. See place.draft.
func hidesSchemas(keyword string, draft int) bool {
	since, known := assertions[keyword]
	if keyword == "$defs" || keyword == "contentSchema" {
		since, known = 2019, true
	}
	return !known && keyword != "definitions" || draft != 0 && since > draft
}

// forgetNames removes the id and anchors of a hidden subschema, which the drafts ignore. The library would learn them
// once a pointer leads there, in the random order of a map, so that the file would not always compile alike.
func forgetNames(o object) {
	for _, keyword := range []string{"$id", "id", "$anchor", "$dynamicAnchor"} {
		if _, is := o[keyword].(string); is {
			delete(o, keyword)
		}
	}
}

// hasReferences reports whether the meaning of a subschema may depend on its $id.
func hasReferences(v value) bool {
	if list, is := v.([]value); is {
		return slices.ContainsFunc(list, hasReferences)
	}
	o, _ := v.(object)
	for name, field := range o {
		if slices.Contains([]string{"$ref", "$anchor", "$dynamicRef", "$dynamicAnchor"}, name) || hasReferences(field) {
			return true
		}
	}
	return false
}
