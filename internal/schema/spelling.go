package schema

import (
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// fold returns the same text for names that Go's encoding/json takes for one.
func fold(name string) string { return strings.ToLower(strings.ToUpper(name)) }

// givenAgain refuses a field that stands beside another spelling of its name.
var givenAgain = new(*nothing)

// spellings checks the fields of an object that are its properties in another case. To Go's encoding/json and to
// ASP.NET, Total is total. So it must fit the schema of total, and must not stand beside it.
type spellings struct {
	*metered
	properties map[string]*jsonschema.Schema
	folded     map[string]string // the first property for each result of fold
	again      *jsonschema.Schema
}

func (m *metered) spellingsOf(properties map[string]*jsonschema.Schema) spellings {
	x := spellings{m, properties, map[string]string{}, m.copyOf(givenAgain)}
	for name := range properties {
		if first, has := x.folded[fold(name)]; !has || name < first {
			x.folded[fold(name)] = name
		}
	}
	return x
}

func (x spellings) Validate(ctx *jsonschema.ValidatorContext, v value) {
	fields, _ := v.(object)
	for name, field := range fields {
		if x.properties[name] != nil {
			continue
		}
		x.meter.charge(workPerField + 8*len(name))
		property, is := x.folded[fold(name)]
		if !is {
			continue
		}
		x.meter.charge(3 * x.visit)
		s := x.properties[property]
		if hasField(fields, property) {
			s = x.again
		}
		if err := ctx.Validate(s, field, []string{name}); err != nil {
			ctx.AddErr(err)
		}
	}
}
