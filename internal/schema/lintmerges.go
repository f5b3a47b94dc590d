package schema

import (
	"cmp"
	"fmt"
	"slices"

	"go.yaml.in/yaml/v4"

	"github.com/quorate/quorate/api"
)

// replacement is a field of a YAML mapping that << also brings.
type replacement struct {
	field       string
	own, merged *yaml.Node
}

// mergeLint has a converter of its own, so that the search cannot make a file exceed the limits.
type mergeLint struct {
	converter
	seen map[replacement]bool
}

// lintMerges warns where a field's own value lacks a part of the merged one, which it replaces.
func lintMerges(all []replacement) (warnings []string) {
	l := mergeLint{seen: map[replacement]bool{}}
	for _, r := range all {
		lost, err := l.lostBy(r, 0)
		if err != nil {
			return append(warnings, fmt.Sprintf("line %d: what << brings was not compared: %v", r.own.Line, err))
		}
		if warnings = append(warnings, lost...); len(warnings) >= maxWarnings {
			return warnings[:maxWarnings]
		}
	}
	return warnings
}

func (l *mergeLint) lostBy(r replacement, depth int) (warnings []string, _ error) {
	if l.seen[r] {
		return nil, nil
	}
	l.seen[r] = true
	kept, err := l.partsOf(r.field, r.own, depth)
	if err != nil {
		return nil, err
	}
	theirs, err := l.partsOf(r.field, r.merged, depth)
	if err != nil {
		return nil, err
	}
	namesFields := r.field == "required" || r.field == "dependentRequired" || slices.Contains(mapsOfSchemas, r.field)
	for _, name := range sortedKeys(theirs) {
		if kept[name] != nil {
			lost, err := l.lostBy(replacement{name, kept[name], theirs[name]}, depth+1)
			if err != nil {
				return nil, err
			}
			warnings = append(warnings, lost...)
		} else if namesFields || !slices.Contains(describing, name) {
			return append(warnings, fmt.Sprintf(
				"line %d: %.40s replaces what << brings, so %.40s is lost; list both under allOf",
				r.own.Line, r.field, name)), nil
		}
	}
	return warnings, nil
}

// partsOf returns the fields of a mapping, or the items of a list whose rules add up, by their names.
func (l *mergeLint) partsOf(field string, n *yaml.Node, depth int) (map[string]*yaml.Node, error) {
	parts := map[string]*yaml.Node{}
	if n = cmp.Or(n.Alias, n); n.Kind == yaml.MappingNode {
		fields, err := l.fieldsOf(n, depth)
		for pair := range slices.Chunk(fields, 2) {
			parts[pair[0].Value] = pair[1]
		}
		return parts, err
	}
	if field != "required" && field != "allOf" {
		return nil, nil
	}
	if l.merged += len(n.Content); l.merged > api.MaxSchemaBytes {
		return nil, errExpands
	}
	for _, item := range n.Content {
		item = cmp.Or(item.Alias, item)
		parts[cmp.Or(item.Value, fmt.Sprint("the schema in line ", item.Line))] = new(yaml.Node)
	}
	return parts, nil
}

// describing has the keywords that only describe.
var describing = []string{"title", "description", "default", "examples", "deprecated", "readOnly", "writeOnly"}
