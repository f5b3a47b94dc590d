package schema

import (
	"math/big"
	"regexp"
	"regexp/syntax"
	"strings"
	"unicode/utf8"
)

// matcher runs a pattern's program on all its states at once, as package regexp does, and charges each step. It is
// for one goroutine.
type matcher struct {
	*pattern
	meter    *meter
	looks    []*matcher
	anchored bool
	size     int    // the work of forget
	ends     []bool // of a lookbehind: where its matches end in the present text

	round            uint64
	seen             []uint64 // by instruction: the last round that has reached it
	pending, waiting []uint32 // instructions to follow at this position, and those that wait for its character
}

func newMatcher(p *pattern, m *meter) *matcher {
	x := &matcher{pattern: p, meter: m, seen: make([]uint64, len(p.prog.Inst))}
	x.anchored = p.prog.StartCond()&syntax.EmptyBeginText != 0
	for _, look := range p.looks {
		x.looks = append(x.looks, newMatcher(look, m))
		x.size += 5 + x.looks[len(x.looks)-1].size
	}
	return x
}

// MatchString implements jsonschema.Regexp.
func (x *matcher) MatchString(s string) bool {
	defer x.forget()
	if x.isDecimal() {
		s = x.withoutExponent(s)
	}
	return x.run(s, 0, true)
}

// textRule is the matcher of the keyword pattern, where a mismatch is an error.
type textRule struct{ *matcher }

func (r textRule) MatchString(s string) bool {
	matches := r.matcher.MatchString(s)
	r.meter.charge(workPerError * oneIf(!matches))
	return matches
}

var scientific = regexp.MustCompile(`^[+-]?\d{1,60}(\.\d{1,60})?[eE][+-]?\d{1,2}$`)

// withoutExponent writes out a number such as 1E+3. Pydantic sends those, although its patterns have no exponent.
func (x *matcher) withoutExponent(s string) string {
	if len(s) > 130 || !strings.ContainsAny(s, "eE") {
		return s
	}
	if x.meter.charge(12 * workPerNumber); !scientific.MatchString(s) {
		return s
	}
	n, _ := new(big.Rat).SetString(s)
	places, _ := n.FloatPrec()
	return n.FloatString(places)
}

func (x *matcher) forget() {
	x.ends = nil
	for _, look := range x.looks {
		look.forget()
	}
}

// holds reports whether the lookaround holds at the position.
func (x *matcher) holds(s string, at int) bool {
	if !x.behind {
		return x.run(s, at, false) != x.negated
	}
	if x.ends == nil {
		x.meter.charge(workPerValue + 3*len(s))
		x.ends = make([]bool, len(s)+1)
		x.run(s, 0, true)
	}
	return x.ends[at] != x.negated
}

// run reports whether a match begins at the position, or later if it floats. A lookbehind fills ends instead.
func (x *matcher) run(s string, at int, floats bool) bool {
	x.meter.charge(workPerValue + x.size)
	floats = floats && !x.anchored
	before := rune(-1)
	if at > 0 {
		before, _ = utf8.DecodeLastRuneInString(s[:at])
	}
	x.pending = append(x.pending[:0], uint32(x.prog.Start))
	for {
		next, size := rune(-1), 0
		if at < len(s) {
			next, size = utf8.DecodeRuneInString(s[at:])
		}
		if matches := x.follow(s, at, before, next); x.behind {
			x.ends[at] = matches
		} else if matches {
			return true
		}
		for _, pc := range x.waiting {
			if in := &x.prog.Inst[pc]; in.MatchRune(next) {
				x.pending = append(x.pending, in.Out)
			}
		}
		if floats {
			x.pending = append(x.pending, uint32(x.prog.Start))
		}
		if size == 0 || len(x.pending) == 0 {
			return false
		}
		before, at = next, at+size
	}
}

// follow moves the pending instructions to those that read a character, and reports whether one was a match.
func (x *matcher) follow(s string, at int, before, next rune) (matches bool) {
	x.round++
	x.waiting = x.waiting[:0]
	steps := 0
	for ; len(x.pending) > 0; steps++ {
		pc := x.pending[len(x.pending)-1]
		x.pending = x.pending[:len(x.pending)-1]
		if x.seen[pc] == x.round {
			continue
		}
		x.seen[pc] = x.round
		passes := true
		in := &x.prog.Inst[pc]
		switch in.Op {
		case syntax.InstAlt, syntax.InstAltMatch:
			x.pending = append(x.pending, in.Arg)
		case syntax.InstEmptyWidth:
			passes = in.MatchEmptyWidth(before, next)
		case syntax.InstCapture:
			passes = in.Arg%2 == 1 || x.looks[in.Arg/2-1].holds(s, at)
		case syntax.InstNop:
		case syntax.InstMatch:
			passes, matches = false, true
		case syntax.InstFail:
			passes = false
		default:
			passes, x.waiting = false, append(x.waiting, pc)
			if len(in.Rune) > 16 || len(in.Rune) == 1 && syntax.Flags(in.Arg)&syntax.FoldCase != 0 {
				steps += 3 // it searches a table
			}
		}
		if passes {
			x.pending = append(x.pending, in.Out)
		}
	}
	x.meter.charge(workPerStep * steps)
	return matches
}
