package schema

import (
	"cmp"
	"maps"
)

// This file finds the tags by which readers tell the alternatives of a union apart.

// tagFilter reports whether a tag counts.
type tagFilter func(tag string) bool

func everyTag(string) bool { return true }

func onlyTag(name string) tagFilter { return func(tag string) bool { return tag == name } }

// shapesOf returns the alternatives that readers meet in stored events: also the retired ones, and those of a union
// within.
func (c *comparison) shapesOf(all []edge) (shapes []edge) {
	for _, e := range all {
		c.meter.charge(3 * workPerValue)
		if e.to = e.to.resolved(); e.to.kinds == 0 {
			e.to = new(*e.to)
			e.to.kinds = e.to.declared
		}
		if keyword := unionKeyword(e.to); keyword != "" && e.to.Required == nil {
			shapes = append(shapes, c.shapesOf(e.to.under(keyword))...)
		} else {
			shapes = append(shapes, e)
		}
	}
	return shapes
}

// switches are the required tags of a union's objects that readers may look at.
type switches struct {
	discriminator string
	objects       int
	alone         []string        // each tells all objects apart; with a discriminator, only that counts
	helps         map[string]bool // has other values in some objects than in others
}

// filters returns the ways in which a new alternative must differ from the others.
func (x switches) filters() (all []tagFilter) {
	if x.discriminator != "" {
		return []tagFilter{onlyTag(x.discriminator)}
	} else if x.objects < 2 || x.alone == nil {
		return []tagFilter{func(tag string) bool { return len(x.helps) == 0 || x.helps[tag] }}
	}
	for _, name := range x.alone {
		all = append(all, onlyTag(name))
	}
	return all
}

func (c *comparison) switchesOf(union *subschema, all []edge, among kinds) switches {
	x := switches{discriminator: union.discriminator, helps: map[string]bool{}}
	required, seen, distinct := setOf(union.Required), map[string]*valueSet{}, map[string]int{}
	for _, e := range all {
		if c.kinds.of(e.to)&among&kindObject == 0 {
			continue
		}
		x.objects++
		tags := c.tags.of(e.to.resolved())
		for name, values := range tags.values {
			if c.meter.charge(workPerField); !required[name] && !tags.required[name] {
				continue
			}
			if seen[name] != nil && !maps.Equal(seen[name].keys, values.keys) {
				x.helps[name] = true
			}
			seen[name] = cmp.Or(seen[name], new(valueSet))
			distinct[name] += oneIf(!c.overlap(values, seen[name]))
			c.meter.charge(workPerValue * len(values.list))
			seen[name].add(values.list...)
		}
	}
	for _, name := range sortedKeys(distinct) {
		if distinct[name] == x.objects && cmp.Or(x.discriminator, name) == name {
			x.alone = append(x.alone, name)
		}
	}
	return x
}
