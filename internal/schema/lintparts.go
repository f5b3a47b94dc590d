package schema

import (
	"fmt"
	"slices"
	"strings"
)

// This file has the warnings that depend on distant parts of a file.

// shadowed warns of a reference that was written for the definitions of one type, before that was pasted into the file.
func (l *lint) shadowed(s *subschema, ref string, doc value) {
	fragment, isLocal := strings.CutPrefix(ref, "#/")
	_, own, _ := strings.Cut(s.Location, "#")
	name, around := tokensOf("/"+fragment), tokensOf(own)
	if !isLocal || len(name) < 2 || name[0] != "$defs" && name[0] != "definitions" {
		return
	}
	if l.work += int64(len(name) * workPerField * len(around)); l.work > maxCompareWork/10 {
		l.isPartial = true
		return
	}
	keyAt := func(tokens []string, v value) string {
		at := strings.Join(tokens, "/")
		if l.keys[at] == "" {
			m := unmetered()
			l.keys[at] = string(digest(appendKey(nil, v, m)))
			l.work += m.used
		}
		return l.keys[at]
	}
	var nearest []string
	var meant value
	for v, i := doc, 0; i < len(around); i++ {
		v = lookUp(v, around[i:i+1])
		if found := lookUp(v, name); found != nil {
			nearest, meant = slices.Concat(around[:i+1], name), found
		}
	}
	_, target, _ := strings.Cut(s.Ref.Location, "#")
	if used := tokensOf(target); meant != nil && keyAt(nearest, meant) != keyAt(used, lookUp(doc, used)) {
		l.add(s, "refers to %s, and not to the different #/%s; move that to the top, under a name of its own",
			shorten("#"+target, 200), shorten(strings.Join(nearest, "/"), 200))
	}
}

// undescribed warns of an event type that a part of the top only requires.
func (l *lint) undescribed(top *subschema, f *File) {
	for _, name := range top.Required {
		if !f.Names(name) && !f.describesOthers && top.AdditionalProperties != false { // keywords reports the latter
			l.add(top, "requires %.40q, which is not among the event types in properties, and so is not checked", name)
		}
	}
}

// unions warns of discriminators that select no alternative, as far as that is quickly seen.
func (l *lint) unions(all []*subschema) {
	_, finished := compareWithin(maxCompareWork/10, func(c *comparison) {
		for _, u := range all {
			choices := u.under("anyOf", "oneOf")
			selects := choices != nil || u.values != nil
			for i, e := range choices {
				selects = selects && c.tags.of(e.to).values[u.discriminator] != nil &&
					!slices.ContainsFunc(choices[:i], func(other edge) bool {
						return !c.differ(e.to, other.to, kindObject, onlyTags(u.discriminator))
					})
			}
			if !selects {
				l.add(u, "has a discriminator that is not checked, although alternatives then require its field; "+
					"list the alternatives in oneOf, and give %.40q a const in each", u.discriminator)
			}
		}
	})
	l.isPartial = l.isPartial || !finished
}

// types warns of a file that does not seem to be about event types.
func (l *lint) types(f *File) {
	var odd []string
	known := admittedKinds()
	for _, name := range sortedKeys(f.types) {
		k := known.ofAll(f.types[name])
		if k&kindObject == 0 && k&^kindNull != 0 || slices.Contains(envelopeFields, name) {
			odd = append(odd, name)
		}
		if strings.Contains(name, "*") {
			l.add(f.types[name][0], "is the name of one event type; for several, use patternProperties")
		}
		if k == kindObject|kindNull {
			l.add(f.types[name][0].resolved(), "allows null, so an event without data fits; "+
				"do not make a type's field optional in Pydantic")
		}
	}
	if odd != nil {
		l.list = slices.Insert(l.list, 0, fmt.Sprintf("the file has %s among its event types; "+
			"if these are the fields of one event, put its schema under the event's type in properties",
			shorten(strings.Join(odd, ", "), 100)))
	}
}

// envelopeFields are the usual fields around an event's data.
var envelopeFields = []string{"data", "payload", "meta", "metadata", "context"}
