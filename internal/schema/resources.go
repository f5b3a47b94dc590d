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
	address, err := at.scope.address.Parse(id)
	if err != nil { // the library refuses it, if it is a schema's
		return at.scope
	}
	rules := maps.Clone(o)
	maps.DeleteFunc(rules, func(keyword string, _ value) bool { return slices.Contains(describing, keyword) })
	m, name, own := unmetered(), address.String(), &scope{address: address, outer: at.scope}
	key := string(digest(appendKey(nil, rules, m)))
	s.work += 2*m.used + 20*int64(len(name))
	first, known := s.resources[name]
	if first == key && at.isSchema() && o["$id"] == id {
		if strings.HasPrefix(id, "#") || !hasReferences(o) && o["$schema"] == nil { // it is an ordinary subschema
			delete(o, "$id")
			return own
		}
		own.renamed = new(*address)
		own.renamed.RawQuery += fmt.Sprint("&copy=", len(s.resources))
		o["$id"] = own.renamed.String()
	}
	if known || !at.isSchema() { // it still lengthens the library's list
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
	return ref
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
