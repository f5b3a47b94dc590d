package schema

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/quorate/quorate/api"
)

// Change judges the step from t to a table in which the schema of this name is new, changed or gone. It returns what
// that can break, and refuses it unless it is forced.
func (t *Table) Change(next *Table, name string, force bool) (breaks []string, _ *api.Error) {
	old, now := t.Named(name), next.Named(name)
	if err := next.checkClaims(now); err != nil {
		return nil, err
	}
	type succession struct{ from, to *Version }
	var compared []succession
	left := int64(maxCompareWork) // no further comparison begins once this is used up
	compare := func(from, to *Version, prefix string) {
		// One that only warns counts too. Otherwise a detour through such versions would allow anything.
		if from == nil || to == nil || slices.Contains(compared, succession{from, to}) ||
			bytes.Equal(from.Schema, to.Schema) {
			return
		}
		if compared = append(compared, succession{from, to}); left < 0 {
			breaks = append(breaks, prefix+"the files are not compared, since too many stores move at once")
			return
		}
		was, err := t.File(from)
		is, failed := next.File(to)
		if err != nil || failed != nil {
			breaks = append(breaks, prefix+"the two versions cannot be compared")
			return
		}
		found, work := compareFiles(was, is)
		for _, b := range found {
			breaks = append(breaks, prefix+b)
		}
		// Another schema's file may have been compiled just for this.
		left -= work + was.work*int64(oneIf(from != old)) + is.work*int64(oneIf(to != now))
	}
	compare(old, now, "")
	for _, store := range slices.Concat(old.stores(), now.stores()) {
		switch {
		case now != nil && !api.IncludesPatterns(now.Stores, []string{store}) &&
			(api.IsPattern(store) || next.Of(store) == nil):
			breaks = append(breaks, store+" would no longer be checked")
		case !api.IsPattern(store):
			if from, to := t.Of(store), next.Of(store); from != nil && to != nil {
				compare(from, to, fmt.Sprintf("in %s, which moves from schema %s to %s, ", store, from.Name, to.Name))
			}
		}
	}
	if breaks = firstOf(breaks); len(breaks) == 0 || force {
		return breaks, nil
	}
	return nil, api.ErrSchemaConflict.With("this can break writers or readers: %s; nothing was written; "+
		"add an optional field or a new event type instead, or force it (--force)", strings.Join(breaks, "; "))
}

func (v *Version) stores() []string {
	if v == nil {
		return nil
	}
	return v.Stores
}

// checkClaims refuses a version that would give a store two schemas.
func (t *Table) checkClaims(v *Version) *api.Error {
	for _, other := range t.All() {
		for _, theirs := range other.Stores {
			for _, own := range v.stores() {
				if other != v && api.IsPattern(own) == api.IsPattern(theirs) && api.PatternsOverlap(own, theirs) {
					return api.ErrSchemaConflict.With("%s overlaps %s of schema %s, and a store has one schema; "+
						"nothing was written; only a store's exact name may overlap a pattern, and then it wins",
						own, theirs, other.Name)
				}
			}
		}
	}
	return nil
}
