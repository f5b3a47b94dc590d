package schema

import (
	"cmp"
	"fmt"
	"math/big"
	"regexp"
	"slices"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/santhosh-tekuri/jsonschema/v6/kind"

	"github.com/quorate/quorate/internal/base/english"
)

const (
	ruleJSON    = "json"
	ruleUnknown = "additionalProperties"
)

// fault is one of the library's errors.
type fault struct {
	*jsonschema.ValidationError
	source *subschema
	others []fault // the alternatives that have failed for the same reason
}

func (f fault) guards() error {
	if k, is := f.ErrorKind.(*kind.Format); is {
		return k.Err
	}
	return nil
}

// kinds returns the JSON types that would have avoided a guard's error.
func (f fault) kinds() kinds {
	k := f.source.kinds
	for _, other := range f.others {
		k |= other.kinds()
	}
	return k
}

// choose returns the error to report: the first by its path, whatever the order in which the library has found them.
func (m *metered) choose(e *jsonschema.ValidationError) fault {
	own := fault{ValidationError: e, source: m.sources[e.SchemaURL]}
	switch e.ErrorKind.(type) {
	case *kind.AnyOf, *kind.OneOf:
		return m.chooseAlternative(own)
	case *kind.Group, *kind.Schema, *kind.AllOf:
		causes := e.Causes
		// The fields of a part that fails are all unevaluated, which is only a consequence.
		if m.tracks && slices.ContainsFunc(causes, func(c *jsonschema.ValidationError) bool { return !isFalse(c) }) {
			causes = slices.DeleteFunc(slices.Clone(causes), isFalse)
		}
		first := m.choose(causes[0])
		for _, cause := range causes[1:] {
			if next := m.choose(cause); cmp.Or(slices.CompareFunc(next.InstanceLocation, first.InstanceLocation,
				compareTokens), compareTokens(next.SchemaURL, first.SchemaURL)) < 0 {
				first = next
			}
		}
		return first
	}
	return own
}

func isFalse(e *jsonschema.ValidationError) bool {
	_, is := e.ErrorKind.(*kind.FalseSchema)
	return is
}

// compareTokens puts indexes in numeric order.
func compareTokens(a, b string) int { return cmp.Or(len(a)-len(b), strings.Compare(a, b)) }

// chooseAlternative returns the error of the alternative that the value was meant to be, if only one has its JSON type
// and its tag.
func (m *metered) chooseAlternative(own fault) fault {
	var meant, untagged, mistyped []fault
	for _, cause := range own.Causes {
		f := m.choose(cause)
		_, isTag := f.guards().(wrongTag)
		switch here := len(f.InstanceLocation) == len(own.InstanceLocation); {
		case here && isTag:
			untagged = append(untagged, f)
		case here && f.guards() == broken("type"):
			mistyped = append(mistyped, f)
		default:
			meant = append(meant, f)
		}
	}
	// The values of one alternative are not all that fits, if another one has other JSON types than null.
	if len(meant) == 1 && meant[0].guards() == broken("enum") &&
		len(meant[0].InstanceLocation) == len(own.InstanceLocation) &&
		slices.ContainsFunc(mistyped, func(f fault) bool { return f.kinds()&^kindNull != 0 }) {
		return own
	}
	if untagged != nil { // an alternative that has the right tag may still have another enum that is wrong
		right := func(f fault) int { return f.guards().(wrongTag).right }
		most := right(slices.MaxFunc(untagged, func(a, b fault) int { return right(a) - right(b) }))
		untagged = slices.DeleteFunc(untagged, func(f fault) bool { return right(f) < most })
	}
	for _, all := range [][]fault{meant, untagged, mistyped} {
		if len(all) > 0 && len(meant) <= 1 {
			all[0].others = append(all[0].others, all[1:]...)
			return all[0]
		}
	}
	return own
}

// violation words the error. The first token of its location is the event's type.
func (f fault) violation(file *File, data value) *Violation {
	if f.guards() != nil && f.source.kinds == 0 && f.others == nil {
		f.ValidationError = &jsonschema.ValidationError{
			InstanceLocation: f.InstanceLocation, ErrorKind: &kind.FalseSchema{},
		}
	}
	if n := len(f.InstanceLocation); n == 0 || n == 1 && isFalse(f.ValidationError) {
		v := &Violation{Rule: ruleUnknown, Message: "the schema does not allow this event type"}
		if n == 1 && f.source != nil && f.source.child("not") != nil { // it is retired
			v.Rule = "not"
		}
		if n == 1 && f.source != nil && f.source != noOtherField && file.Names(f.InstanceLocation[0]) &&
			admittedKinds().ofAll(file.types[f.InstanceLocation[0]]) != 0 { // as under then
			return file.violation(nil, "not", "is excluded by "+f.source.location())
		}
		return v
	}
	var path []step
	for _, token := range f.InstanceLocation[1:] {
		_, isIndex := data.([]value)
		path, data = append(path, step{token: token, isIndex: isIndex}), lookUp(data, []string{token})
	}
	switch k := f.ErrorKind.(type) {
	case *kind.FalseSchema:
		last := &path[len(path)-1]
		if f.source != nil && f.source.child("not") != nil { // it is retired
			return file.violation(path, "not", "is not allowed")
		} else if last.isIndex {
			return file.violation(path, "items", "is not allowed")
		}
		last.isPublic = f.source == noOtherField && len(last.token) <= 40 && looksLikeAName.MatchString(last.token)
		return file.violation(path, ruleUnknown, "is not allowed")
	case *kind.Required:
		return file.violation(append(path, step{token: k.Missing[0], isPublic: true}), "required", "is required")
	case *kind.DependentRequired:
		fields, _ := data.(object)
		for _, name := range sortedKeys(f.source.DependentRequired) { // the library has them in any order
			for _, needed := range f.source.DependentRequired[name] {
				if hasField(fields, name) && !hasField(fields, needed) {
					return file.violation(append(path, step{token: needed, isPublic: true}), "dependentRequired",
						fmt.Sprintf("is required together with %.40q", name))
				}
			}
		}
	}
	if tag, is := f.guards().(wrongTag); is {
		values := new(valueSet)
		for _, other := range append([]fault{f}, f.others...) {
			if t := other.guards().(wrongTag); t.name == tag.name {
				values.add(t.to.values.first()...)
			}
		}
		return file.violation(append(path, step{token: tag.name}), "enum", mustBeIn(values))
	}
	rule, message := f.words()
	return file.violation(path, rule, message)
}

func hasField(fields object, name string) bool {
	_, has := fields[name]
	return has
}

func mustBeIn(values *valueSet) string {
	switch len(values.list) {
	case 0:
		return "is not allowed"
	case 1:
		return "must be " + values.String()
	}
	return "must be one of " + values.String()
}

func (f fault) words() (rule, message string) {
	switch f.guards() {
	case broken("type"):
		return "type", "must be " + f.kinds().String()
	case broken("enum"):
		if f.source.Const != nil {
			return "const", mustBeIn(f.source.values)
		}
		return "enum", mustBeIn(f.source.values)
	case broken("format"):
		return "format", "must be " + formatNamed(f.source.format).example
	case broken("uniqueItems"):
		return "uniqueItems", "must not have an item twice"
	}
	switch k := f.ErrorKind.(type) {
	case *kind.InvalidJsonValue:
		return ruleJSON, "must be JSON, but has come as bytes: in data_base64, or with another content type"
	case *kind.Minimum:
		return "minimum", "must be at least " + digitsOf(k.Want)
	case *kind.Maximum:
		return "maximum", "must be at most " + digitsOf(k.Want)
	case *kind.ExclusiveMinimum:
		return "exclusiveMinimum", "must be greater than " + digitsOf(k.Want)
	case *kind.ExclusiveMaximum:
		return "exclusiveMaximum", "must be less than " + digitsOf(k.Want)
	case *kind.MultipleOf:
		return "multipleOf", "must be a multiple of " + digitsOf(k.Want)
	case *kind.MinLength:
		return "minLength", "must have at least " + english.Count(k.Want, "character")
	case *kind.MaxLength:
		return "maxLength", "must have at most " + english.Count(k.Want, "character")
	case *kind.MinItems:
		return "minItems", "must have at least " + english.Count(k.Want, "item")
	case *kind.MaxItems:
		return "maxItems", "must have at most " + english.Count(k.Want, "item")
	case *kind.MinProperties:
		return "minProperties", "must have at least " + english.Count(k.Want, "field")
	case *kind.MaxProperties:
		return "maxProperties", "must have at most " + english.Count(k.Want, "field")
	case *kind.Pattern:
		return "pattern", "must match " + shorten(k.Want, 80)
	case *kind.Contains:
		return "contains", "must have an item that fits contains"
	case *kind.MinContains:
		return "minContains", "must have at least " + english.Count(k.Want, "item") + " of the kind in contains"
	case *kind.MaxContains:
		return "maxContains", "must have at most " + english.Count(k.Want, "item") + " of the kind in contains"
	case *kind.PropertyNames:
		return "propertyNames", "has a field whose name is not allowed"
	case *kind.AnyOf:
		return "anyOf", "must fit one of the alternatives in " + f.source.location()
	case *kind.OneOf:
		return "oneOf", "must fit exactly one of the alternatives in " + f.source.location()
	case *kind.Not:
		return "not", "is excluded by " + f.source.location()
	}
	return "schema", "does not fit"
}

func digitsOf(n *big.Rat) string {
	places, _ := n.FloatPrec()
	if text := n.FloatString(places); len(text) <= 40 {
		return text
	}
	return new(big.Float).SetRat(n).Text('g', 17)
}

// looksLikeAName matches an unknown field whose name is shown, since it is probably misspelt or new.
var looksLikeAName = regexp.MustCompile(`^[\pL_$@][\pL_$-]*\d{0,2}$`)

func (f *File) violation(path []step, rule, message string) *Violation {
	isNamed := func(s step) bool { return !s.isIndex && (s.isPublic || f.fields[s.token]) }
	pointer := pointerTo(path, func(s step) bool { return s.isIndex || isNamed(s) })
	message = cmp.Or(pointer, "the data") + " " + message
	return &Violation{Path: pointer, Place: pointerTo(path, isNamed), Rule: rule, Message: message}
}

// pointerTo returns a JSON Pointer of a bounded length, with * for the steps that are not to be shown.
func pointerTo(path []step, shows func(step) bool) string {
	var b strings.Builder
	for _, s := range path {
		if !shows(s) {
			s.token = "*"
		}
		b.WriteString("/" + escapeToken.Replace(shorten(s.token, 80)))
	}
	return shorten(b.String(), 300)
}
