package configsvc

import (
	"maps"
	"path"
	"slices"
	"strings"
)

// MaxCovered is how many stores [Users.Stores] has for one pattern: as many as subjects are written
// out for a user.
const MaxCovered = 3000

const wildcards = `*?[\`

// covered has the first stores that each of the users' patterns covers, in name order. A whole name
// and the pattern for all stores need none: NATS can say those.
type covered map[string][]string

// of returns what the patterns of these users cover.
func (c covered) of(users map[string]*User, o *order) covered {
	next := make(covered)
	for _, user := range users {
		for _, grant := range user.Grants {
			for _, pattern := range grant.Stores {
				if _, done := next[pattern]; done || !strings.ContainsAny(pattern, wildcards) || strings.Trim(pattern, "*") == "" {
					continue
				}
				names, known := c[pattern]
				if !known {
					names = fillUp(nil, pattern, "", o)
				}
				next[pattern] = names
			}
		}
	}
	return next
}

// fillUp appends the stores behind a name that the pattern covers.
func fillUp(names []string, pattern, after string, o *order) []string {
	prefix := pattern[:strings.IndexAny(pattern, wildcards)]
	for e := range o.from(max(prefix, after)) {
		if len(names) == MaxCovered || !strings.HasPrefix(e.name, prefix) {
			break
		}
		if ok, _ := path.Match(pattern, e.name); ok && e.name != after {
			names = append(names, e.name)
		}
	}
	return names
}

// follow takes a store that was created or dropped, and reports whether that changes anything.
func (c covered) follow(e *entry, o *order) (changed bool) {
	for pattern, names := range c {
		if ok, _ := path.Match(pattern, e.name); !ok {
			continue
		}
		switch i, found := slices.BinarySearch(names, e.name); {
		case found && e.deleted:
			full, last := len(names) == MaxCovered, names[len(names)-1]
			if names = slices.Delete(names, i, i+1); full {
				names = fillUp(names, pattern, last, o)
			}
		case !found && !e.deleted && i < MaxCovered:
			names = slices.Insert(names[:min(len(names), MaxCovered-1)], i, e.name)
		default:
			continue
		}
		c[pattern], changed = names, true
	}
	return changed
}

// all returns the stores of all patterns, in name order.
func (c covered) all() (names []string) {
	for _, pattern := range slices.Sorted(maps.Keys(c)) { // which leaves little to sort
		names = append(names, c[pattern]...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}
