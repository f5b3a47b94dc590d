package schema

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/quorate/quorate/api"
)

// Limits of a description, which must fit into one reply although subschemas are shared.
const (
	maxDescribedBytes = 600 << 10
	maxDescribedDepth = 6
	maxDescription    = 500 // bytes
)

// Describe lists the event types, with their fields.
func (f *File) Describe() []api.EventSchema {
	types := make([]api.EventSchema, 0, len(f.types))
	left, known := maxDescribedBytes, kindsCache{}
	for _, name := range sortedKeys(f.types) {
		left -= 100 + len(name)
	}
	for i, name := range sortedKeys(f.types) {
		room := max(left, 0) / min(len(f.types)-i, 8) // so that one large type leaves some for the others
		d := describer{kinds: known, left: room, event: api.EventSchema{Name: name}}
		var own []part
		for _, s := range f.types[name] {
			own = append(own, part{subschema: s, always: true})
		}
		if parts := d.partsOf(own); room > 2*maxDescription {
			d.event.Kind, d.event.Description = d.kindOf(own, parts), descriptionOf(parts)
			d.left -= len(d.event.Kind) + len(d.event.Description)
			d.fields("", parts, nil)
		} else {
			d.event.Cut = true
		}
		types, left = append(types, d.event), left-(room-d.left)
	}
	return types
}

// describer describes one event type.
type describer struct {
	event api.EventSchema
	kinds kindsCache
	left  int // bytes; each subschema that it looks at counts too
}

// part is a subschema that applies to a value, or may.
type part struct {
	*subschema
	optional bool // it is one of several alternatives for an object
	always   bool // no value at this path avoids it
}

func (d *describer) partsOf(all []part) (parts []part) {
	seen := map[*subschema]bool{}
	var add func(p part)
	add = func(p part) {
		s := p.subschema
		if d.left -= 1 + len(s.edges)/4; seen[s] || d.left < 0 {
			return
		}
		seen[s], parts = true, append(parts, p)
		choices, objects := s.under("anyOf", "oneOf"), 0
		for _, e := range choices {
			if d.kinds.of(e.to)&kindObject != 0 {
				objects++
			}
		}
		for _, e := range s.under("$ref", "allOf") {
			add(part{e.to, p.optional, p.always})
		}
		for _, e := range choices {
			add(part{subschema: e.to, optional: p.optional || objects > 1})
		}
	}
	for _, p := range all {
		add(p)
	}
	return parts
}

func descriptionOf(parts []part) (text string) {
	for _, p := range parts {
		text = cmp.Or(text, p.Description)
	}
	if slices.ContainsFunc(parts, func(p part) bool { return p.Deprecated && !p.optional }) {
		text = strings.TrimSpace("Deprecated. " + text)
	}
	return shorten(text, maxDescription)
}

// kindOf names the JSON types, with the values and formats if they are all that the value can be.
func (d *describer) kindOf(all, parts []part) string {
	var k kinds
	for _, p := range all {
		if own := d.kinds.of(p.subschema); own != anyKind { // otherwise it only refines another
			k |= own
		}
	}
	if k == 0 && slices.ContainsFunc(all, func(p part) bool { return d.kinds.of(p.subschema) == anyKind }) {
		k = anyKind
	}
	var allowed []*valueSet
	for _, p := range parts {
		if p.always {
			k &= d.kinds.of(p.subschema)
		}
		if p.always && p.values != nil {
			allowed = append(allowed, p.values)
		}
	}
	values, details := new(valueSet), []string{}
	for _, p := range parts {
		switch format := shorten(p.format, 40); {
		case p.values != nil:
			values.add(d.common(p.values, allowed, k)...)
		case format != "" && !slices.Contains(details, format) && len(details) < mostShown:
			details = append(details, format)
		case format == "" && p.isChoice && p.kinds&^kindNull != 0 && !slices.ContainsFunc(p.edges, edge.inPlace):
			return k.list(false)
		}
	}
	if values.list != nil {
		details = append(details, values.String())
	}
	if len(details) == 0 {
		return k.list(false)
	}
	text, isNullable := strings.CutSuffix(k.list(false), " or null")
	if text += " (" + strings.Join(details, ", ") + ")"; isNullable {
		text += " or null"
	}
	return text
}

// common returns the first members of a set that have one of the JSON types, and are in all other sets.
func (d *describer) common(set *valueSet, others []*valueSet, k kinds) (found []member) {
	for _, m := range set.list {
		if d.left -= 1 + len(others); len(found) > mostShown || d.left < 0 {
			break
		}
		if m.kind&k != 0 && !slices.ContainsFunc(others, func(o *valueSet) bool { return !o.keys[m.key] }) {
			found = append(found, m)
		}
	}
	return found
}

// fields adds the fields and items of a value. above has the subschemas through which it was reached.
func (d *describer) fields(path string, parts []part, above []*subschema) {
	children, owners, required := map[string][]part{}, map[string][]*subschema{}, map[string]bool{}
	for _, p := range parts {
		if slices.Contains(above, p.subschema) { // it is recursive
			continue
		}
		for _, name := range p.Required {
			required["."+name] = required["."+name] || !p.optional
		}
		if choices := p.under("anyOf", "oneOf"); len(choices) > 1 && !p.optional {
			for _, name := range choices[0].to.resolved().Required {
				required["."+name] = required["."+name] || !slices.ContainsFunc(choices, func(e edge) bool {
					d.left -= len(e.to.resolved().Required) / 16
					return d.left < 0 || !slices.Contains(e.to.resolved().Required, name)
				})
			}
		}
		d.left -= len(p.Required) / 4
		index := 0
		for _, e := range p.edges {
			name := ""
			switch {
			case e.keyword == "properties":
				name = "." + e.name
			case e.keyword == "prefixItems":
				name, index = fmt.Sprintf("[%d]", index), index+1
			case e.to.isAnything() || e.to.isNothing():
			case e.keyword == "items":
				name = "[]"
			case e.keyword == "additionalProperties" || e.keyword == "patternProperties":
				name = ".*"
			}
			if name != "" {
				child := part{subschema: e.to, always: p.always && e.keyword == "properties"}
				children[name], owners[name] = append(children[name], child), append(owners[name], p.subschema)
			}
		}
	}
	for _, name := range sortedKeys(children) {
		inner := d.partsOf(children[name])
		field := api.FieldSchema{
			Path: strings.TrimPrefix(path+shorten(name, 80), "."), Kind: d.kindOf(children[name], inner),
			Required: required[name], Description: descriptionOf(inner),
		}
		d.left -= 70 + len(field.Path) + len(field.Kind) + len(field.Description)
		if d.left < 0 || strings.Count(path, ".")+strings.Count(path, "[") >= maxDescribedDepth {
			d.event.Cut = true
			return
		}
		d.event.Fields = append(d.event.Fields, field)
		d.fields(field.Path, inner, slices.Concat(above, owners[name]))
	}
}
