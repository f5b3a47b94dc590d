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
		if parts := d.partsOf(f.types[name]); room > 2*maxDescription {
			d.event.Kind, d.event.Description = d.kindOf(f.types[name], parts), descriptionOf(parts)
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
}

func (d *describer) partsOf(all []*subschema) (parts []part) {
	seen := map[*subschema]bool{}
	var add func(s *subschema, optional bool)
	add = func(s *subschema, optional bool) {
		if d.left -= 1 + len(s.edges)/4; seen[s] || d.left < 0 {
			return
		}
		seen[s], parts = true, append(parts, part{s, optional})
		choices, objects := s.under("anyOf", "oneOf"), 0
		for _, e := range choices {
			if d.kinds.of(e.to)&kindObject != 0 {
				objects++
			}
		}
		for _, e := range s.under("$ref", "allOf") {
			add(e.to, optional)
		}
		for _, e := range choices {
			add(e.to, optional || objects > 1)
		}
	}
	for _, s := range all {
		add(s, false)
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
func (d *describer) kindOf(all []*subschema, parts []part) string {
	var k kinds
	for _, s := range all {
		if own := d.kinds.of(s); own != anyKind { // otherwise it only refines another
			k |= own
		}
	}
	if k == 0 && slices.ContainsFunc(all, func(s *subschema) bool { return d.kinds.of(s) == anyKind }) {
		k = anyKind
	}
	values, details := new(valueSet), []string{}
	for _, p := range parts {
		switch format := shorten(p.format, 40); {
		case p.values != nil:
			values.add(p.values.first()...)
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

// fields adds the fields and items of a value. above has the subschemas of the values that contain it.
func (d *describer) fields(path string, parts []part, above []*subschema) {
	children, required, described := map[string][]*subschema{}, map[string]bool{}, above
	for _, p := range parts {
		if slices.Contains(above, p.subschema) { // it is recursive
			continue
		}
		described = append(slices.Clip(described), p.subschema)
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
			switch {
			case e.keyword == "properties":
				children["."+e.name] = append(children["."+e.name], e.to)
			case e.keyword == "prefixItems":
				name := fmt.Sprintf("[%d]", index)
				children[name], index = append(children[name], e.to), index+1
			case e.to.isAnything() || e.to.isNothing():
			case e.keyword == "items":
				children["[]"] = append(children["[]"], e.to)
			case e.keyword == "additionalProperties" || e.keyword == "patternProperties":
				children[".*"] = append(children[".*"], e.to)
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
		d.fields(field.Path, inner, described)
	}
}
