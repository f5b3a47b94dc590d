package schema

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

const (
	// maxHeight bounds the subschemas that apply to one value within one another, and so the validator's stack.
	maxHeight = 32
	// maxName bounds the bytes of a field's name, so that looking one up is a fixed amount of work.
	maxName = 1024
)

// builder turns what the library has compiled into subschemas, and refuses what cannot be bounded.
type builder struct {
	doc      value
	links    *linked
	patterns patterns
	built    map[*jsonschema.Schema]*subschema
	all      []*subschema
	unions   []*subschema // those with a discriminator
	lint     lint
	err      error // the first
}

func newBuilder(doc value, links *linked) *builder {
	return &builder{
		doc: doc, links: links, patterns: patterns{known: map[string]*pattern{}},
		built: map[*jsonschema.Schema]*subschema{}, lint: lint{keys: map[string]string{}},
	}
}

func (b *builder) refuse(s *subschema, format string, args ...any) {
	if b.err == nil {
		b.err = errors.New(s.location() + " " + fmt.Sprintf(format, args...))
	}
}

func (b *builder) file(compiled *jsonschema.Schema) (*File, error) {
	if b.patterns.size > maxPatternSize {
		return nil, errPatternsTooLarge
	}
	root := b.subschemaOf(compiled)
	for i := 0; i < len(b.all) && b.err == nil; i++ {
		b.fill(b.all[i])
	}
	for _, s := range b.all {
		b.measure(s, 0)
	}
	if b.err != nil {
		return nil, b.err
	}
	hasKeys := map[*subschema]bool{}
	f := &File{types: map[string][]*subschema{}, fields: map[string]bool{}}
	for _, s := range b.all {
		not := s.child("not")
		if s.mergeLiterals(); tracksEvaluated(s) {
			s.track()
		}
		if s.declared = s.kinds; not != nil && not.isAnything() { // so tools write false, and people retire a type
			s.kinds = 0
		}
		for i, e := range s.edges {
			if e.keyword == "properties" {
				f.fields[e.name] = true
			} else if (e.keyword == "additionalProperties" || e.keyword == "unevaluatedProperties") &&
				e.to.Bool != nil && !*e.to.Bool && !s.hasKeys(hasKeys) {
				s.edges[i].to = noOtherField
			} else if e.keyword == "anyOf" || e.keyword == "oneOf" || e.keyword == "if" || e.keyword == "not" {
				e.to.resolved().isChoice = e.to.resolved().Bool == nil
			}
		}
	}
	b.lint.unions(b.unions)
	top := envelope{builder: b, file: f, copies: map[*subschema]*subschema{}}
	if f.root = top.copyOf(root); b.err == nil && len(f.types) == 0 && !f.describesOthers {
		return nil, errors.New("it names no event type; " + topHint)
	}
	b.lint.types(f)
	if b.err == nil {
		b.lint.values(f)
	}
	for _, s := range b.all {
		if top.copies[s] != nil {
			b.lint.undescribed(s, f)
		}
	}
	f.Warnings = b.lint.warnings()
	f.copies.New = func() any { return newMetered(f.root) }
	return f, b.err
}

func (b *builder) subschemaOf(compiled *jsonschema.Schema) *subschema {
	s := b.built[compiled]
	if s == nil {
		s = &subschema{Schema: compiled, kinds: anyKind}
		b.built[compiled], b.all = s, append(b.all, s)
	}
	return s
}

func (b *builder) fill(s *subschema) {
	_, fragment, _ := strings.Cut(s.Location, "#")
	if s.Bool != nil && !*s.Bool {
		s.kinds, s.asserts = 0, nothing.asserts
	}
	raw, _ := lookUp(b.doc, tokensOf(fragment)).(object)
	if s.asserts == nil {
		s.asserts = b.lint.keywords(s, raw)
	}
	if s.Ref != nil {
		b.lint.shadowed(s, b.links.written[unescaped(fragment)], b.doc)
	}
	s.Description, _ = raw["description"].(string)
	if v, has := raw["default"]; has {
		s.assumed = new(memberOf(v))
	}
	if s.DraftVersion < 2019 && s.Ref != nil { // these drafts ignore its neighbours, and the library only most of them
		*s.Schema = jsonschema.Schema{Location: s.Location, Description: s.Description, Ref: s.Ref}
		raw = nil
	}
	if s.Types != nil {
		s.kinds = kindsNamed(s.Types.ToStrings())
	}
	b.fillValues(s)
	b.fillText(s, raw)
	b.fillEdges(s)
	// Pydantic cannot read a value without its discriminator, although it writes one with a default as optional.
	tag, is := raw["discriminator"].(string) // AsyncAPI has only the name
	if discriminator, isObject := raw["discriminator"].(object); isObject {
		tag, is = discriminator["propertyName"].(string)
	}
	if is {
		s.discriminator, b.unions = tag, append(b.unions, s)
		if len(s.OneOf)+len(s.AnyOf) > 0 && !slices.Contains(s.Required, tag) {
			s.Required = append(s.Required, tag)
		}
	}
	for _, name := range append(s.namedFields(), s.discriminator) {
		if len(name) > maxName {
			b.refuse(s, "names a field that is too long: %.40q has more than 1,024 bytes", name)
		}
	}
	for keyword, v := range raw {
		n, is := v.(json.Number)
		if d := decimalOf(n); is && isCount(keyword) && len(d.digits)+d.exponent > 18 { // the library's int overflows
			b.refuse(s, "has a %s of more than 18 digits; leave it out", keyword)
		}
	}
}

func isCount(keyword string) bool {
	return len(keyword) > 3 && slices.Contains([]string{"Length", "Items", "Properties", "Contains"}, keyword[3:])
}

func (b *builder) fillValues(s *subschema) {
	var list []value
	switch {
	case s.Enum != nil:
		list = s.Enum.Values
	case s.Const != nil:
		list = []value{*s.Const}
	default:
		return
	}
	only := ""
	if s.Const != nil {
		only = keyOf(*s.Const)
	}
	s.values = new(valueSet)
	for _, v := range list {
		if m := memberOf(v); s.kinds&m.kind == 0 {
			b.lint.add(s, "has the value %s, which is not %s, and so never fits", m.text, s.kinds)
		} else if only == "" || m.key == only {
			s.values.add(m)
		}
	}
	s.kinds = s.values.kinds()
}

func (b *builder) fillText(s *subschema, raw object) {
	s.format, _ = raw["format"].(string)
	encoding, _ := raw["contentEncoding"].(string)
	mediaType, _ := raw["contentMediaType"].(string)
	s.content = strings.TrimSpace(encoding + " " + mediaType)
	if raw["contentSchema"] != nil {
		b.lint.add(s, "has contentSchema, which is not checked; any string fits")
	}
	s.pattern, _ = s.Pattern.(*pattern)
	switch {
	case s.pattern == nil:
	case s.pattern.err == nil:
		b.lint.pattern(s, s.pattern)
		b.lint.anchors(s)
	case s.format != "":
		b.lint.add(s, "has a pattern that is not checked, because %v", s.pattern.err)
		s.pattern = nil
	default:
		b.refuse(s, "has a pattern that cannot be used: %v", s.pattern.err)
	}
	b.lint.text(s, encoding)
}

func (b *builder) fillEdges(s *subschema) {
	add := func(keyword, name string, all ...*jsonschema.Schema) {
		for _, to := range all {
			if to != nil {
				s.edges = append(s.edges, edge{keyword: keyword, name: name, to: b.subschemaOf(to)})
			}
		}
	}
	addEither := func(keyword string, v any) { // the library has a schema, a list of them, or a bool
		switch v := v.(type) {
		case *jsonschema.Schema:
			add(keyword, "", v)
		case []*jsonschema.Schema:
			add("prefixItems", "", v...)
		case bool:
			to := nothing
			if v {
				to = anything
			}
			s.edges = append(s.edges, edge{keyword: keyword, to: to})
		}
	}
	if s.DynamicRef != nil {
		add("allOf", "", s.DynamicRef.Ref)
	}
	add("$ref", "", s.Ref)
	add("allOf", "", s.AllOf...)
	add("anyOf", "", s.AnyOf...)
	add("oneOf", "", s.OneOf...)
	add("not", "", s.Not)
	add("if", "", s.If)
	add("then", "", s.Then)
	add("else", "", s.Else)
	add("prefixItems", "", s.PrefixItems...)
	add("items", "", s.Items2020)
	addEither("items", s.Items)
	addEither("items", s.AdditionalItems)
	add("contains", "", s.Contains)
	add("unevaluatedItems", "", s.UnevaluatedItems)
	addEither("additionalProperties", s.AdditionalProperties)
	add("propertyNames", "", s.PropertyNames)
	add("unevaluatedProperties", "", s.UnevaluatedProperties)
	for _, name := range sortedKeys(s.Properties) {
		add("properties", name, s.Properties[name])
	}
	for _, name := range sortedKeys(s.DependentSchemas) {
		add("dependentSchemas", name, s.DependentSchemas[name])
	}
	for _, name := range sortedKeys(s.Dependencies) {
		switch dependency := s.Dependencies[name].(type) {
		case *jsonschema.Schema:
			if s.DependentSchemas[name] != nil {
				b.refuse(s, "has %q in both dependencies and dependentSchemas; keep the latter", name)
			}
			add("dependentSchemas", name, dependency)
		case []string:
			if s.DependentRequired == nil {
				s.DependentRequired = map[string][]string{}
			}
			s.DependentRequired[name] = append(s.DependentRequired[name], dependency...)
		}
	}
	var sorted []jsonschema.Regexp
	for re := range s.PatternProperties {
		sorted = append(sorted, re)
	}
	slices.SortFunc(sorted, func(a, b jsonschema.Regexp) int { return cmp.Compare(a.String(), b.String()) })
	for _, re := range sorted {
		p := re.(*pattern)
		if p.err != nil {
			b.refuse(s, "has a pattern for properties that cannot be used: %v", p.err)
		}
		b.lint.pattern(s, p)
		add("patternProperties", p.source, s.PatternProperties[re])
		s.edges[len(s.edges)-1].pattern = p
	}
}

// measure refuses a subschema that applies to a value through itself, or through too many others.
func (b *builder) measure(s *subschema, below int) int {
	if s.height < 0 {
		b.refuse(s, "refers to itself without a property or an item in between, so no check of it would end")
	}
	if s.height != 0 || s.edges == nil || b.err != nil {
		return s.height
	}
	height := 1
	s.height = -1
	for _, e := range s.edges {
		if e.inPlace() && below < maxHeight {
			height = max(height, 1+b.measure(e.to, below+1))
		}
	}
	if s.height = height; below+height > maxHeight {
		b.refuse(s, "is among more than %d levels of $ref, allOf and the like for one value; flatten them", maxHeight)
	}
	return height
}

// mergeLiterals turns alternatives that are all constants into an enum, as which they are checked and compared. TypeBox
// writes an enum so, and so do people who describe its values.
func (s *subschema) mergeLiterals() {
	choices, set, count := s.under("anyOf", "oneOf"), new(valueSet), 0
	if len(choices) == 0 || len(choices) != len(s.edges) || s.values != nil {
		return
	}
	isRule := func(keyword string) bool { return keyword != "type" && keyword != "const" && keyword != "enum" }
	for _, e := range choices {
		if e.keyword != choices[0].keyword || e.to.values == nil || e.to.assumed != nil ||
			slices.ContainsFunc(e.to.asserts, isRule) {
			return
		}
		for _, v := range e.to.values.list {
			if s.kinds&v.kind != 0 {
				set.add(v)
				count++
			}
		}
	}
	if count == len(set.list) {
		s.values, s.kinds, s.edges = set, set.kinds(), nil
	}
}
