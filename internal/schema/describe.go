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
	left, admitted := maxDescribedBytes, admittedKinds()
	remarks, general := remarksOf(admitted), newGeneralRules()
	top := general.partsOf(f.root)
	for _, name := range sortedKeys(f.types) {
		left -= 100 + len(name)
	}
	for i, name := range sortedKeys(f.types) {
		room := max(left, 0) / min(len(f.types)-i, 8) // so that one large type leaves some for the others
		d := &describer{kinds: admitted, remarks: remarks, general: general, left: room}
		d.event.Name = name
		d.domains = summary[domain]{own: d.ownDomain, both: d.both, either: d.either}
		if room <= 2*maxDescription || !withinWork(func() {
			s := joined("allOf", slices.Concat(f.types[name], general.of(top, name))...)
			d.event.Kind, d.event.Description = d.kindOf(s), d.descriptionOf(s)
			d.left -= len(d.event.Kind) + len(d.event.Description)
			d.fields("", s, nil, false)
		}) {
			d.event.Cut = true
		}
		types, left = append(types, d.event), left-(room-d.left)
	}
	return types
}

// describer describes one event type.
type describer struct {
	event   api.EventSchema
	kinds   *summary[kinds]
	remarks *summary[remark]
	domains summary[domain]
	general *generalRules
	left    int // bytes; each subschema that it looks at counts too
}

// remark is what a file says of a value in words.
type remark struct {
	text       string
	deprecated bool
}

// remarksOf summarizes the description of the most specific part. That of an alternative counts if all have the same.
func remarksOf(admitted *summary[kinds]) *summary[remark] {
	x := &summary[remark]{
		own:  func(s *subschema) remark { return remark{shorten(s.Description, maxDescription), s.Deprecated} },
		both: func(a, b remark) remark { return remark{cmp.Or(a.text, b.text), a.deprecated || b.deprecated} },
	}
	x.either = func(choices []edge) (common remark) {
		choices = slices.DeleteFunc(choices, func(e edge) bool { return admitted.of(e.to) == kindNull })
		for i, e := range choices {
			own := x.of(e.to)
			if i == 0 {
				common = own
			} else if common.text != own.text {
				common.text = ""
			}
			common.deprecated = common.deprecated && own.deprecated
		}
		return common
	}
	return x
}

func (d *describer) descriptionOf(s *subschema) string {
	r := d.remarks.of(s)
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

func (d *describer) ownDomain(s *subschema) domain {
	switch d.left -= 8 + 12*len(s.edges); {
	case s.values != nil && s.kinds != 0:
		return domain{values: *s.values}
	case s.format != "":
		return domain{whole: s.kinds, formatted: s.kinds, formats: []string{shorten(s.format, 40)}}
	}
	return domain{whole: s.kinds}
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
		own := d.domains.of(e.to)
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
	x := d.domains.of(s)
	if d.left -= len(x.values.list) / 32; d.left < 0 { // x may lack values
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

// inSomeCases follows the kind of a field that only some alternatives, conditions or patterns have rules for.
const inSomeCases = ", in some cases"

// fields adds the fields and items of a value, which need not fit s if isPartial is set. above has the subschemas
// through which it was reached.
func (d *describer) fields(path string, s *subschema, above []*subschema, isPartial bool) {
	f := family{describer: d, above: above, known: map[*subschema]children{}}
	all := f.ofWhole(s)
	if d.event.Cut = d.event.Cut || d.left < 0 || f.isRecursive && len(all) > 0; f.isRecursive {
		return
	}
	for _, name := range sortedKeys(all) {
		c := all[name]
		if k := d.kinds.of(s); c.schema == nil && !c.required || c.field != nil && k != 0 && k&kindObject == 0 {
			continue
		}
		c.schema = cmp.Or(c.schema, anything)
		field := api.FieldSchema{
			Path: strings.TrimPrefix(path+shorten(name, 80), "."), Kind: d.kindOf(c.schema),
			Required: c.required, Description: d.descriptionOf(c.schema),
		}
		if isPartial || c.partial {
			field.Kind += inSomeCases
		}
		d.left -= 70 + len(field.Path) + len(field.Kind) + len(field.Description)
		if d.left < 0 || strings.Count(path, ".")+strings.Count(path, "[") >= maxDescribedDepth {
			d.event.Cut = true
			return
		}
		d.event.Fields = append(d.event.Fields, field)
		d.fields(field.Path, c.schema, slices.Concat(above, c.owners), isPartial || c.partial)
	}
}
