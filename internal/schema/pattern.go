package schema

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

const (
	maxPatternSize = 150_000 // instructions in all patterns of a file, with what parsing them costs
	maxLookDepth   = 4       // of lookarounds within lookarounds
)

// pattern is a regular expression of ECMAScript, compiled by regexp/syntax. Each lookaround is a program of its own,
// and stands in its parent as an empty capture group.
type pattern struct {
	source          string
	err             error // why it cannot be used
	prog            *syntax.Prog
	looks           []*pattern // by the number of their group, from 1
	behind, negated bool       // set for a lookaround
	hasSurrogate    bool       // it names half of a pair of UTF-16, which no character is
	hasOpenBranch   bool       // it has a | outside any group that is not between $ and ^
}

func (p *pattern) String() string { return p.source }

// MatchString implements jsonschema.Regexp. Checks call a matcher instead.
func (p *pattern) MatchString(string) bool { panic("a pattern is used without a meter") }

// patterns compiles the patterns of one file.
type patterns struct {
	known map[string]*pattern
	size  int
}

var errPatternsTooLarge = errors.New("the patterns of the file are too large together; " +
	"replace long repetitions such as {1,1000} with maxLength")

// isDecimal recognizes Pydantic's patterns for a Decimal. Some lack a $ on one branch, and would match any text.
func (p *pattern) isDecimal() bool { return strings.HasPrefix(p.source, `^(?!^[-+.]*$)[+-]?0*`) }

// matchesAll reports whether the pattern matches the empty text at the start of every text, or at its end.
func (p *pattern) matchesAll() bool {
	for _, allowed := range []syntax.EmptyOp{syntax.EmptyBeginText, syntax.EmptyEndText} {
		seen := map[uint32]bool{}
		for todo := []uint32{uint32(p.prog.Start)}; len(todo) > 0 && len(seen) < 32; todo = todo[1:] {
			in := &p.prog.Inst[todo[0]]
			switch {
			case seen[todo[0]]:
			case in.Op == syntax.InstMatch:
				return true
			case in.Op == syntax.InstAlt || in.Op == syntax.InstAltMatch:
				todo = append(todo, in.Out, in.Arg)
			case in.Op == syntax.InstNop || in.Op == syntax.InstEmptyWidth && syntax.EmptyOp(in.Arg) == allowed:
				todo = append(todo, in.Out)
			}
			seen[todo[0]] = true
		}
	}
	return false
}

// compile implements jsonschema.RegexpEngine. It leaves errors to the caller, who knows whether a format can stand in.
func (ps *patterns) compile(source string) (jsonschema.Regexp, error) {
	p := ps.known[source]
	if p == nil {
		p = &pattern{source: source}
		if p.isDecimal() {
			source += "$"
		}
		if ps.size += 2 * len(source); ps.size > maxPatternSize {
			p.err = errPatternsTooLarge
		} else if t := (translator{rest: source, all: ps, whole: p}); t.body(p, 0) && t.rest != "" {
			p.err = errors.New("it has a ) without a (")
		}
		ps.known[p.source] = p
	}
	return p, nil
}

// translator rewrites a pattern in the syntax of Go. What only Go, Python or Rust know passes unchanged.
type translator struct {
	rest  string
	all   *patterns
	whole *pattern
	folds bool // a flag may have turned on case folding

	leading  string // the flags at the start of the pattern, which apply in lookarounds too
	hasFlags bool   // there are others
}

const (
	spaces    = `\t-\r \xa0\x{1680}\x{2000}-\x{200a}\x{2028}\x{2029}\x{202f}\x{205f}\x{3000}\x{feff}`
	notSpaces = `\x00-\x08\x0e-\x1f!-\x9f\xa1-\x{167f}\x{1681}-\x{1fff}\x{200b}-\x{2027}\x{202a}-\x{202e}` +
		`\x{2030}-\x{205e}\x{2060}-\x{2fff}\x{3001}-\x{fefe}\x{ff00}-\x{10ffff}`
)

var (
	repetition    = regexp.MustCompile(`^\{\d+(,\d*)?}`)
	zeros         = regexp.MustCompile(`\b0+(\d)`)
	lookaround    = regexp.MustCompile(`^\(\?<?[=!]`)
	namedGroup    = regexp.MustCompile(`^\(\?P?<\w+>`)
	inlineFlags   = regexp.MustCompile(`^\(\?[imsU]{1,4}[:)]`)
	setOperator   = regexp.MustCompile(`^(&&[^]]|--[\[\\])`) // of Rust, and so of Pydantic
	posixClass    = regexp.MustCompile(`^\[:\^?[a-z]{4,6}:]`)
	unicodeEscape = regexp.MustCompile(
		`^\\u(?:\{([[:xdigit:]]{1,6})}|([dD][89abAB][[:xdigit:]]{2})\\u([dD][c-fC-F][[:xdigit:]]{2})|([[:xdigit:]]{4}))`)
	property = regexp.MustCompile(`^(\\[pP]\{)(?:Script=|sc=|General_Category=|gc=)?(\w+})`)
)

func (t *translator) take(n int) (taken string) {
	taken, t.rest = t.rest[:n], t.rest[n:]
	return taken
}

func (t *translator) skip(prefix string) (has bool) {
	t.rest, has = strings.CutPrefix(t.rest, prefix)
	return has && prefix != ""
}

// body compiles up to the end, or up to a ) that it has not opened. It reports whether that has succeeded.
func (t *translator) body(p *pattern, depth int) bool {
	var out strings.Builder
	const withinALine = `[^\n\r\x{2028}\x{2029}]`
	dot := withinALine
	var open []string // for each group, the dot outside it
	if out.WriteString(t.leading); strings.Contains(t.leading, "s") {
		dot = "."
	}
	for t.rest != "" && (len(open) > 0 || t.rest[0] != ')') && p.err == nil {
		switch c := t.rest[0]; {
		case c == '\\':
			out.WriteString(t.escape(false))
		case c == '[':
			p.err = t.class(&out)
		case t.skip("."):
			out.WriteString(dot)
		case t.skip(")"):
			dot, open = open[len(open)-1], open[:len(open)-1]
			out.WriteByte(')')
		case c == '|' && len(open) == 0 && depth == 0:
			isClosed := strings.HasSuffix(out.String(), "$") && strings.HasPrefix(t.rest, "|^")
			p.hasOpenBranch = p.hasOpenBranch || !isClosed
			out.WriteString(t.take(1))
		case c == '{' && repetition.MatchString(t.rest): // Go takes one with a leading zero for text
			out.WriteString(zeros.ReplaceAllString(t.take(len(repetition.FindString(t.rest))), "$1"))
		case c != '(':
			out.WriteString(t.take(1))
		case lookaround.MatchString(t.rest):
			p.err = t.look(p, depth)
			out.WriteString("()")
		case inlineFlags.MatchString(t.rest):
			flags := t.take(len(inlineFlags.FindString(t.rest)))
			if depth == 0 && out.Len() == 0 && strings.HasSuffix(flags, ")") {
				t.leading = flags
			} else {
				t.hasFlags = true
			}
			out.WriteString(flags)
			t.folds = t.folds || strings.Contains(flags, "i")
			if strings.HasSuffix(flags, ":") {
				open = append(open, dot)
			}
			if strings.Contains(flags, "s") {
				dot = "."
			}
		case t.skip("(?:"), t.skip(namedGroup.FindString(t.rest)), !strings.HasPrefix(t.rest, "(?") && t.skip("("):
			open = append(open, dot)
			out.WriteString("(?:")
		default:
			p.err = fmt.Errorf("the group %.10s is not supported", t.rest)
		}
	}
	if p.err == nil {
		p.prog, p.err = t.assemble(out.String())
	}
	return p.err == nil
}

func (t *translator) look(parent *pattern, depth int) error {
	opening := t.take(len(lookaround.FindString(t.rest)))
	p := &pattern{behind: strings.Contains(opening, "<"), negated: strings.Contains(opening, "!")}
	parent.looks = append(parent.looks, p)
	switch {
	case t.hasFlags:
		return errors.New("it has a lookaround after a flag; put flags such as (?i) at its start")
	case depth == maxLookDepth:
		return fmt.Errorf("its lookarounds are nested more than %d deep", maxLookDepth)
	case t.body(p, depth+1) && !t.skip(")"):
		return errors.New("it has a ( without a )")
	}
	return p.err
}

func (t *translator) class(out *strings.Builder) error {
	switch {
	case t.skip("[]"):
		out.WriteString(`[^\x00-\x{10ffff}]`)
		return nil
	case t.skip("[^]"):
		out.WriteString(`[\x00-\x{10ffff}]`)
		return nil
	}
	out.WriteString(t.take(1))
	if t.skip("^") {
		out.WriteString("^")
	}
	for t.rest != "" && t.rest[0] != ']' {
		from, isSet, err := t.classAtom()
		if err == nil && len(t.rest) > 1 && t.rest[0] == '-' && t.rest[1] != ']' && !setOperator.MatchString(t.rest) {
			t.take(1)
			to, endsInSet, failed := t.classAtom()
			if err = failed; isSet || endsInSet { // [\w-.] and [+-\d] have no range
				from += `\`
			}
			from += "-" + to
		}
		if err != nil {
			return err
		}
		out.WriteString(from)
	}
	out.WriteString(t.take(min(1, len(t.rest))))
	return nil
}

// classAtom translates a character of a class, or a set of them.
func (t *translator) classAtom() (atom string, isSet bool, _ error) {
	switch c, size := utf8.DecodeRuneInString(t.rest); {
	case c == '\\':
		isSet = len(t.rest) > 1 && strings.Contains("dDsSwWpP", t.rest[1:2])
		return t.escape(true), isSet, nil
	case setOperator.MatchString(t.rest):
		return "", false, errors.New("an intersection or difference of classes is not supported; use a lookahead")
	case c == '[' && posixClass.MatchString(t.rest):
		return t.take(len(posixClass.FindString(t.rest))), true, nil
	case c == '[' || c == '-':
		return `\` + t.take(1), false, nil
	default:
		return t.take(size), false, nil
	}
}

func (t *translator) escape(inClass bool) string {
	if m := unicodeEscape.FindStringSubmatch(t.rest); m != nil {
		t.take(len(m[0]))
		first, _ := strconv.ParseUint(m[1]+m[2]+m[4], 16, 32)
		if second, err := strconv.ParseUint(m[3], 16, 32); err == nil {
			first = uint64(utf16.DecodeRune(rune(first), rune(second)))
		}
		t.whole.hasSurrogate = t.whole.hasSurrogate || utf16.IsSurrogate(rune(first))
		return fmt.Sprintf(`\x{%x}`, first)
	}
	if m := property.FindStringSubmatch(t.rest); m != nil {
		t.take(len(m[0]))
		return m[1] + m[2]
	}
	_, size := utf8.DecodeRuneInString(t.rest[1:])
	switch e := t.take(1 + size); {
	case size > 1:
		return e[1:]
	case e == `\s` && inClass:
		return spaces
	case e == `\S` && inClass:
		return notSpaces
	case e == `\s`:
		return "[" + spaces + "]"
	case e == `\S`:
		return "[^" + spaces + "]"
	case e == `\b` && inClass:
		return `\x08`
	case e == `\Z`:
		return `\z`
	case e == `\c` && t.rest != "":
		return fmt.Sprintf(`\x%02x`, t.take(1)[0]%32)
	case e == `\x` && len(t.rest) > 1 && strings.Trim(t.rest[:2], "0123456789abcdefABCDEF") == "":
		return e + t.take(2)
	case !inClass && e >= `\1` && e <= `\9`: // Go would take a backreference of two digits for an octal
		return e + "(?:)"
	case e == `\Q`: // Go would quote what this translator has added
		return `\k`
	default:
		return e
	}
}

// assemble compiles a pattern in the syntax of Go, if the file has room for it.
func (t *translator) assemble(expr string) (*syntax.Prog, error) {
	t.all.size += 20 + len(expr)/4 + 400*(strings.Count(expr, `\p`)+strings.Count(expr, `\P`)) // Unicode's tables
	for i := 1; t.folds && i < len(expr); i++ {
		if expr[i-1] == '-' && (expr[i] >= utf8.RuneSelf || strings.HasPrefix(expr[i:], `\x{`)) {
			t.all.size += 8000 // the parser folds each character of a range
		}
	}
	if t.all.size > maxPatternSize {
		return nil, errPatternsTooLarge
	}
	re, err := syntax.Parse(expr, syntax.Perl)
	if wrong, is := errors.AsType[*syntax.Error](err); is {
		switch wrong.Code {
		case syntax.ErrInvalidRepeatSize:
			return nil, errors.New("it repeats something more than 1,000 times; use maxLength")
		case syntax.ErrInvalidEscape:
			return nil, fmt.Errorf("%.20s is not supported, and neither is any backreference", wrong.Expr)
		}
		return nil, fmt.Errorf("%s: %.40s", wrong.Code, wrong.Expr)
	} else if err != nil {
		return nil, err
	}
	if t.all.size += sizeOf(re); t.all.size > maxPatternSize {
		return nil, errPatternsTooLarge
	}
	return syntax.Compile(re.Simplify())
}

// sizeOf returns about how many instructions the expression compiles to.
func sizeOf(re *syntax.Regexp) int {
	n := 1
	if re.Op == syntax.OpLiteral {
		n = len(re.Rune)
	}
	for _, sub := range re.Sub {
		n += sizeOf(sub)
	}
	if re.Op == syntax.OpRepeat {
		n *= max(re.Min, re.Max, 1)
	}
	return n
}
