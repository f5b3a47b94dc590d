package configsvc

import (
	"iter"
	"path"
	"strings"

	"github.com/quorate/quorate/api"
)

// patternIndex finds the patterns that match a name without trying them all: each tenant may have
// one of its own. It files a pattern under an anchor, which is one of the pieces between its stars.
// A name that matches contains that piece. The zero value is empty.
type patternIndex struct {
	anchorOf map[string]string
	under    map[string]map[string]struct{} // by anchor
	lengths  [api.MaxStoreName + 1]int      // how many patterns have an anchor of each length
}

// add indexes a pattern under the piece that the fewest other patterns use as their anchor. Adding it again
// does nothing.
func (x *patternIndex) add(pattern string) {
	if _, known := x.anchorOf[pattern]; known {
		return
	}
	if x.anchorOf == nil {
		x.anchorOf, x.under = make(map[string]string), make(map[string]map[string]struct{})
	}
	anchor := ""
	for piece := range strings.SplitSeq(pattern, "*") {
		piece = piece[:min(len(piece), api.MaxStoreName)]
		if fewer := len(x.under[anchor]) - len(x.under[piece]); piece != "" &&
			(anchor == "" || fewer > 0 || fewer == 0 && len(piece) > len(anchor)) {
			anchor = piece
		}
	}
	if x.under[anchor] == nil {
		x.under[anchor] = make(map[string]struct{})
	}
	x.anchorOf[pattern], x.under[anchor][pattern] = anchor, struct{}{}
	x.lengths[len(anchor)]++
}

func (x *patternIndex) remove(pattern string) {
	anchor, known := x.anchorOf[pattern]
	if !known {
		return
	}
	delete(x.anchorOf, pattern)
	delete(x.under[anchor], pattern)
	if len(x.under[anchor]) == 0 {
		delete(x.under, anchor)
	}
	x.lengths[len(anchor)]--
}

// candidates yields, once each, the patterns whose anchor is in the name.
func (x *patternIndex) candidates(name string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for n := range min(len(name), api.MaxStoreName) + 1 {
			for i := 0; x.lengths[n] > 0 && i+n <= len(name); i++ {
				anchor := name[i : i+n]
				if x.under[anchor] == nil || strings.Index(name, anchor) < i {
					continue
				}
				for pattern := range x.under[anchor] {
					if !yield(pattern) {
						return
					}
				}
			}
		}
	}
}

// matching yields the patterns that match the name.
func (x *patternIndex) matching(name string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for pattern := range x.candidates(name) {
			if ok, _ := path.Match(pattern, name); ok && !yield(pattern) {
				return
			}
		}
	}
}
