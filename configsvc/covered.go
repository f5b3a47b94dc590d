package configsvc

import (
	"iter"
	"path"
	"slices"
	"strings"

	"github.com/tidwall/btree/v2"

	"github.com/quorate/quorate/api"
)

// MaxCovered is the maximum number of stores that [Users.Stores] returns for one pattern. It equals the
// number of subjects that are listed explicitly in a user's NATS permissions.
const MaxCovered = 3000

// covered holds, for each pattern in the users' grants, the first MaxCovered stores that match it. The zero
// value is empty.
type covered struct {
	// stores maps each pattern to its stores, in name order. Users share the slices, so they are never modified.
	stores  btree.Map[string, []string]
	holders map[string]map[string]struct{} // the names of the users that have each pattern
	index   patternIndex                   // of the patterns in stores
	fresh   []string                       // patterns that fill has yet to look up
}

// writtenOut yields the patterns whose stores must be listed by name in NATS permissions. NATS can express
// a whole name and the pattern for all stores, and the roles provisioner and backup receive no store's events.
func writtenOut(grants []api.Grant) iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, g := range grants {
			for _, pattern := range g.Stores {
				if g.Role != api.Provisioner && g.Role != api.Backup && strings.Contains(pattern, "*") &&
					strings.Trim(pattern, "*") != "" && !yield(pattern) {
					return
				}
			}
		}
	}
}

// regrant applies a change of a user's grants.
func (c *covered) regrant(user string, before, now []api.Grant) {
	for pattern := range writtenOut(before) {
		delete(c.holders[pattern], user)
	}
	for pattern := range writtenOut(now) {
		if c.holders == nil {
			c.holders = make(map[string]map[string]struct{})
		}
		if c.holders[pattern] == nil {
			c.holders[pattern], c.fresh = make(map[string]struct{}), append(c.fresh, pattern)
		}
		c.holders[pattern][user] = struct{}{}
	}
	for pattern := range writtenOut(before) {
		if len(c.holders[pattern]) == 0 {
			delete(c.holders, pattern)
			c.stores.Delete(pattern)
			c.index.remove(pattern)
		}
	}
}

// fewPatterns is the largest number of new patterns that are looked up one by one. At startup there may be
// thousands, which share one pass over the stores.
const fewPatterns = 16

// fill looks up the stores of the patterns that were added since it was last called.
func (c *covered) fill(o *order) {
	fresh := slices.DeleteFunc(c.fresh, func(pattern string) bool { return c.holders[pattern] == nil })
	c.fresh = nil
	if len(fresh) <= fewPatterns {
		for _, pattern := range fresh {
			c.index.add(pattern)
			c.stores.Set(pattern, fillUp(nil, pattern, "", o))
		}
		return
	}
	var sought patternIndex
	for _, pattern := range fresh {
		sought.add(pattern)
	}
	found := make(map[string][]string)
	for e := range o.from("") {
		for pattern := range sought.matching(e.name) {
			if len(found[pattern]) < MaxCovered {
				found[pattern] = append(found[pattern], e.name)
			}
		}
	}
	for _, pattern := range fresh {
		c.index.add(pattern)
		c.stores.Set(pattern, found[pattern])
	}
}

// fillUp appends to names the stores that match the pattern and sort after the name after.
func fillUp(names []string, pattern, after string, o *order) []string {
	prefix, _, _ := strings.Cut(pattern, "*")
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

// follow updates c for a store that was created or dropped, and returns the patterns whose stores have changed.
func (c *covered) follow(e *entry, o *order) (changed []string) {
	for pattern := range c.index.matching(e.name) {
		names := c.stores.Get(pattern)
		switch i, found := slices.BinarySearch(names, e.name); {
		case found && e.deleted:
			full, last := len(names) == MaxCovered, names[len(names)-1]
			names = slices.Concat(names[:i], names[i+1:])
			if full {
				names = fillUp(names, pattern, last, o)
			}
		case !found && !e.deleted && i < MaxCovered:
			names = slices.Concat(names[:i], []string{e.name}, names[i:min(len(names), MaxCovered-1)])
		default:
			continue
		}
		c.stores.Set(pattern, names)
		changed = append(changed, pattern)
	}
	return changed
}
