package api

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"math/bits"
)

// ValidJSON reports whether raw is one JSON value, with optional white space around it. It is equivalent to
// json.Valid, but several times as fast for a body that consists mostly of strings.
func ValidJSON(raw []byte) bool {
	s := scanner{text: raw}
	s.space()
	if s.value(maxScanDepth) {
		s.space()
		return s.at == len(raw)
	}
	return s.deep && json.Valid(raw)
}

// CompactJSON removes white space between tokens, and changes nothing else. raw must be valid JSON or nil. If
// there is no such white space, raw itself is returned.
func CompactJSON(raw []byte) []byte {
	if !isSpaced(raw) {
		return raw
	}
	var b bytes.Buffer
	if json.Compact(&b, raw) != nil {
		return raw
	}
	return b.Bytes()
}

// isSpaced reports whether valid JSON has white space between its tokens. It skips strings, and does not
// validate them again.
func isSpaced(raw []byte) bool {
	for s := (pageScanner{data: raw}); s.at < len(raw); {
		switch c := raw[s.at]; {
		case c <= ' ':
			return true
		case c != '"':
			s.at++
		case !s.skipText():
			return false
		}
	}
	return false
}

// maxScanDepth is how deep values may be nested before a scan gives up. encoding/json allows more, and takes
// over in that case.
const maxScanDepth = 200

// scanner walks over JSON text. Its methods report false for invalid JSON.
type scanner struct {
	text   []byte
	at     int
	spaced bool // there was white space
	deep   bool // the scan gave up at maxScanDepth
}

// peek returns the next byte, or 0 at the end.
func (s *scanner) peek() byte {
	if s.at < len(s.text) {
		return s.text[s.at]
	}
	return 0
}

func (s *scanner) space() {
	for s.at < len(s.text) {
		switch s.text[s.at] {
		case ' ', '\t', '\r', '\n':
			s.at++
			s.spaced = true
		default:
			return
		}
	}
}

// consume consumes white space and then the byte c.
func (s *scanner) consume(c byte) bool {
	s.space()
	if s.peek() != c || s.at == len(s.text) {
		return false
	}
	s.at++
	return true
}

func (s *scanner) value(depth int) bool {
	switch c := s.peek(); {
	case c == '"':
		return s.string()
	case c == '{', c == '[':
		if depth == 0 {
			s.deep = true
			return false
		}
		return s.list(c, depth-1)
	case c == 't':
		return s.word("true")
	case c == 'f':
		return s.word("false")
	case c == 'n':
		return s.word("null")
	}
	return s.number()
}

// list consumes an object or an array.
func (s *scanner) list(open byte, depth int) bool {
	end := byte(']')
	if open == '{' {
		end = '}'
	}
	s.at++
	if s.consume(end) {
		return true
	}
	for {
		if open == '{' {
			if !s.string() || !s.consume(':') {
				return false
			}
			s.space()
		}
		if !s.value(depth) {
			return false
		}
		if s.consume(end) {
			return true
		}
		if !s.consume(',') {
			return false
		}
		s.space()
	}
}

func (s *scanner) word(w string) bool {
	if !bytes.HasPrefix(s.text[s.at:], []byte(w)) {
		return false
	}
	s.at += len(w)
	return true
}

// string consumes a string. It checks escapes and control characters. Like encoding/json, it does not check UTF-8.
func (s *scanner) string() bool {
	if s.peek() != '"' {
		return false
	}
	for i := skipOrdinary(s.text, s.at+1); i < len(s.text); i = skipOrdinary(s.text, i+1) {
		switch c := s.text[i]; {
		case c == '"':
			s.at = i + 1
			return true
		case c < ' ':
			return false
		case c == '\\':
			i++
			if i == len(s.text) {
				return false
			}
			switch s.text[i] {
			case '"', '\\', '/', 'b', 'f', 'n', 'r', 't':
			case 'u':
				for range 4 {
					i++
					if i == len(s.text) || !isHex(s.text[i]) {
						return false
					}
				}
			default:
				return false
			}
		}
	}
	return false
}

// skipOrdinary returns the index of the next quotation mark, backslash or control character. It looks at
// eight bytes at once, and so stops when fewer are left.
func skipOrdinary(text []byte, at int) int {
	const ones, highs = 0x0101010101010101, 0x8080808080808080
	for ; at+8 <= len(text); at += 8 {
		w := binary.LittleEndian.Uint64(text[at:])
		// Subtracting a larger value from a byte causes a borrow, which sets the byte's high bit.
		if found := ((w - ones*' ') | ((w ^ ones*'"') - ones) | ((w ^ ones*'\\') - ones)) &^ w & highs; found != 0 {
			return at + bits.TrailingZeros64(found)/8
		}
	}
	return at
}

func isHex(c byte) bool {
	return '0' <= c && c <= '9' || 'a' <= c && c <= 'f' || 'A' <= c && c <= 'F'
}

func (s *scanner) number() bool {
	if s.peek() == '-' {
		s.at++
	}
	if s.peek() == '0' {
		s.at++
	} else if !s.digits() {
		return false
	}
	if s.peek() == '.' {
		s.at++
		if !s.digits() {
			return false
		}
	}
	if c := s.peek(); c == 'e' || c == 'E' {
		s.at++
		if c := s.peek(); c == '+' || c == '-' {
			s.at++
		}
		return s.digits()
	}
	return true
}

func (s *scanner) digits() bool {
	start := s.at
	for c := s.peek(); '0' <= c && c <= '9'; c = s.peek() {
		s.at++
	}
	return s.at > start
}
