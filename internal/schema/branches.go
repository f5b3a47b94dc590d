package schema

import (
	"slices"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/santhosh-tekuri/jsonschema/v6/kind"
)

// This file replaces the library's keywords whose subschemas may fail. Within those, the library stops at the first
// wrong field, in the random order of a map, so the work would differ between two checks of one event.

// alternatives is anyOf or oneOf.
type alternatives struct {
	*metered
	all     []*jsonschema.Schema
	isOneOf bool
	tracked bool // see subschema.isTracked
}

func (a *alternatives) Validate(ctx *jsonschema.ValidatorContext, v value) {
	var failures []*jsonschema.ValidationError
	first := len(a.misspelt.notes)
	fits, isClean := false, false // isClean: one fits without a field in another case
	for _, s := range a.all {
		if isClean && !a.tracked {
			break
		} else if fits && a.lacksRequired(s, v) {
			continue
		}
		own := len(a.misspelt.notes)
		err := ctx.Validate(s, v, nil)
		if err != nil { // the error is garbage soon, but a check should not fill the collector's headroom
			a.meter.charge(workPerError)
		}
		switch {
		case err != nil && fits:
			a.forgetSpellings(own, len(a.misspelt.notes))
		case err != nil:
			failures = append(failures, err.(*jsonschema.ValidationError))
		case fits && a.isOneOf:
			ctx.AddError(&kind.OneOf{})
			return
		default:
			isClean = isClean || !a.isOneOf && !a.misspelt.isExcusing() && own == len(a.misspelt.notes)
			if !fits {
				a.forgetSpellings(first, own)
			}
			fits = true
		}
	}
	switch {
	case isClean:
		a.forgetSpellings(first, len(a.misspelt.notes))
	case !fits && a.isOneOf:
		ctx.AddErrors(failures, &kind.OneOf{})
	case !fits:
		ctx.AddErrors(failures, &kind.AnyOf{})
	}
}

// lacksRequired rules an alternative out before the library looks into the fields.
func (m *metered) lacksRequired(s *jsonschema.Schema, v value) bool {
	fields, isObject := v.(object)
	m.meter.charge(workPerField * lookUpsOf(s.Required))
	return isObject && slices.ContainsFunc(s.Required, func(name string) bool { return !hasField(fields, name) })
}

// holds applies the subschema of if, not or contains. One that fails excuses no spelling, but may fail because of one.
func (m *metered) holds(ctx *jsonschema.ValidatorContext, s *jsonschema.Schema, v value) bool {
	first := len(m.misspelt.notes)
	m.misspelt.attempts++
	err := ctx.Validate(s, v, nil)
	if m.misspelt.attempts--; err != nil && m.misspelt.isExcusing() {
		m.forgetSpellings(first, len(m.misspelt.notes))
	}
	return err == nil
}

// negation is not.
type negation struct {
	*metered
	schema *jsonschema.Schema
}

func (n negation) Validate(ctx *jsonschema.ValidatorContext, v value) {
	if n.holds(ctx, n.schema, v) {
		n.meter.charge(workPerError)
		ctx.AddError(&kind.Not{})
	}
}

// attempt stands for the subschema of contains.
type attempt negation

func (a attempt) Validate(ctx *jsonschema.ValidatorContext, v value) {
	if !a.holds(ctx, a.schema, v) {
		ctx.AddError(&kind.Contains{})
	}
}

// condition is if. Without c.If, the library ignores c.Then and c.Else.
type condition struct {
	*metered
	schema, c *jsonschema.Schema
}

func (x condition) Validate(ctx *jsonschema.ValidatorContext, v value) {
	next := x.c.Else
	if x.holds(ctx, x.schema, v) {
		next = x.c.Then
	}
	if next != nil {
		ctx.AddErr(ctx.Validate(next, v, nil))
	}
}
