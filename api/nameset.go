package api

import (
	"slices"
	"strings"
)

// NameSet lists names, and prefixes that end in *. The entry * alone stands for every name.
type NameSet []string

// MaxNameSet is the maximum number of entries of a NameSet.
const MaxNameSet = 256

// LooksLikeAList reports whether a string that stands for one name was probably meant as several.
func LooksLikeAList(name string) bool {
	return strings.HasPrefix(name, "[") || strings.Contains(name, ",")
}

// Has reports whether the set has the name.
func (s NameSet) Has(name string) bool {
	return slices.ContainsFunc(s, func(entry string) bool {
		prefix, isPrefix := strings.CutSuffix(entry, "*")
		return entry == name || isPrefix && strings.HasPrefix(name, prefix)
	})
}

// HasAll reports whether the set has every name.
func (s NameSet) HasAll() bool { return slices.Contains(s, "*") }

// Check reports the first thing that is wrong with the set. field names it in the error, and checkName is
// CheckStreamName or CheckEventType.
func (s NameSet) Check(field string, checkName func(string) *Error) *Error {
	switch {
	case len(s) == 0:
		return ErrBadRequest.With(`%s is empty; list names, or prefixes that end in *; ["*"] stands for all`, field)
	case len(s) > MaxNameSet:
		return ErrTooLarge.With("%s has %d entries; at most %d are allowed; use prefixes", field, len(s), MaxNameSet)
	}
	for i, entry := range s {
		prefix, isPrefix := strings.CutSuffix(entry, "*")
		switch {
		case strings.Contains(prefix, "*"):
			return ErrBadName.With("%s[%d] is %.80q; a * is allowed only at the end", field, i, entry)
		case entry == "":
			return ErrBadName.With("%s[%d] is empty", field, i)
		case isPrefix:
			entry = prefix + "x"
		}
		if err := checkName(entry); err != nil {
			return err.With("%s[%d]: %s", field, i, strings.Replace(err.Description, entry, s[i], 1))
		}
	}
	return nil
}
