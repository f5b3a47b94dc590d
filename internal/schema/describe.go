package schema

import (
	"cmp"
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
		d.domains, d.remarks = map[*subschema]domain{}, map[*subschema]remark{}
		if s := joined("allOf", f.types[name]...); room > 2*maxDescription {
			d.event.Kind, d.event.Description = d.kindOf(s), d.descriptionOf(s)
			d.left -= len(d.event.Kind) + len(d.event.Description)
			d.fields("", s, nil)
		} else {
			d.event.Cut = true
		}
		types, left = append(types, d.event), left-(room-d.left)
	}
	return types
}

// describer describes one event type.
type describer struct {
	event   api.EventSchema
	kinds   kindsCache
	domains map[*subschema]domain
	remarks map[*subschema]remark
	left    int // bytes; each subschema that it looks at counts too
}

// remark is what a file says of a value in words.
type remark struct {
	text       string
	deprecated bool
}

// remarkOf returns the first description among the parts. That of an alternative counts if all have the same.
func (d *describer) remarkOf(s *subschema) remark {
	r, known := d.remarks[s]
	if d.left--; known || d.left < 0 {
		return r
	}
	r = remark{shorten(s.Description, maxDescription), s.Deprecated}
	add := func(other remark) { r = remark{cmp.Or(r.text, other.text), r.deprecated || other.deprecated} }
	for _, e := range s.under("$ref", "allOf") {
		add(d.remarkOf(e.to))
	}
	var common *remark
	for _, e := range s.under("anyOf", "oneOf") {
		if e.to == anything || d.kinds.of(e.to) == kindNull {
			continue
		}
		own := d.remarkOf(e.to)
		if common = cmp.Or(common, &own); common.text != own.text {
			common.text = ""
		}
		common.deprecated = common.deprecated && own.deprecated
	}
	if common != nil {
		add(*common)
	}
	d.remarks[s] = r
	return r
}

func (d *describer) descriptionOf(s *subschema) string {
	r := d.remarkOf(s)
	if r.deprecated {
		return strings.TrimSpace("Deprecated. " + r.text)
	}
	return r.text
}

// domain is what a subschema admits: some values, and every value of some JSON types.
type domain struct {
	values    valueSet
	whole     kinds
	formatted kinds // those of whole that must have one of the formats
	formats   []string
}

func (x *domain) admits(m member) bool { return x.whole&m.kind != 0 || x.values.keys[m.key] }

func (x *domain) addFormats(formats []string) {
	for _, format := range formats {
		if !slices.Contains(x.formats, format) && len(x.formats) < mostShown {
			x.formats = append(x.formats, format)
		}
	}
}

func (d *describer) domainOf(s *subschema) domain {
	x, known := d.domains[s]
	if known {
		return x
	}
	if x.whole = s.kinds; s.values != nil && s.kinds != 0 {
		x.values, x.whole = *s.values, 0
	} else if s.format != "" {
		x.formatted, x.formats = s.kinds, []string{shorten(s.format, 40)}
	}
	for _, e := range s.under("$ref", "allOf") {
		x = d.both(x, d.domainOf(e.to))
	}
	for _, keyword := range []string{"anyOf", "oneOf"} {
		if choices := s.under(keyword); choices != nil {
			x = d.both(x, d.either(choices))
		}
	}
	d.domains[s] = x
	return x
}

func (d *describer) both(a, b domain) (x domain) {
	if a.whole == anyKind && a.formats == nil {
		return b
	} else if b.whole == anyKind && b.formats == nil {
		return a
	}
	x.whole = a.whole & b.whole
	x.formatted = (a.formatted | b.formatted) & x.whole
	x.addFormats(slices.Concat(a.formats, b.formats))
	if d.left -= 2 + 3*(len(a.values.list)+len(b.values.list)); d.left >= 0 {
		x.values.add(slices.DeleteFunc(slices.Concat(a.values.list, b.values.list),
			func(m member) bool { return !a.admits(m) || !b.admits(m) })...)
	}
	return x
}

func (d *describer) either(choices []edge) (x domain) {
	var plain kinds
	for _, e := range choices {
		own := d.domainOf(e.to)
		x.whole, plain = x.whole|own.whole, plain|own.whole&^own.formatted
		x.addFormats(own.formats)
		if d.left -= 2 + 2*len(own.values.list); d.left >= 0 {
			x.values.add(own.values.list...)
		}
	}
	x.formatted = x.whole &^ plain
	return x
}

// kindOf names the JSON types, with the values and formats if they are all that the value can be.
func (d *describer) kindOf(s *subschema) string {
	x := d.domainOf(s)
	if d.left < 0 { // x lacks values
		return d.kinds.of(s).list(false)
	}
	k, details := x.whole|x.values.kinds(), x.formats
	if x.formatted == 0 {
		details = nil
	}
	if x.values.list != nil {
		details = append(slices.Clip(details), x.values.String())
	}
	if details == nil || x.whole&^x.formatted&^kindNull != 0 {
		return k.list(false)
	}
	text, isNullable := strings.CutSuffix(k.list(false), " or null")
	if text += " (" + strings.Join(details, ", ") + ")"; isNullable {
		text += " or null"
	}
	return text
}

// fields adds the fields and items of a value. above has the subschemas through which it was reached.
func (d *describer) fields(path string, s *subschema, above []*subschema) {
	f := family{describer: d, above: above, known: map[*subschema]children{}}
	all := f.of(s)
	if d.event.Cut = d.event.Cut || d.left < 0; f.isRecursive {
		return
	}
	for _, name := range sortedKeys(all) {
		c := all[name]
		if c.schema == nil {
			continue
		} else if c.partial && (c.required || name[0] == '[') { // an alternative has it without any rule
			c.schema = joined("anyOf", c.schema, anything)
		}
		field := api.FieldSchema{
			Path: strings.TrimPrefix(path+shorten(name, 80), "."), Kind: d.kindOf(c.schema),
			Required: c.required, Description: d.descriptionOf(c.schema),
		}
		d.left -= 70 + len(field.Path) + len(field.Kind) + len(field.Description)
		if d.left < 0 || strings.Count(path, ".")+strings.Count(path, "[") >= maxDescribedDepth {
			d.event.Cut = true
			return
		}
		d.event.Fields = append(d.event.Fields, field)
		d.fields(field.Path, c.schema, slices.Concat(above, c.owners))
	}
}
