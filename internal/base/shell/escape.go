package shell

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Escape makes text safe for a terminal. It replaces each character that could control the terminal
// or reorder a line with \uXXXX, and each byte that is not UTF-8 with \ufffd. Newlines and tabs stay.
// JSON has the same escapes, so compact JSON stays valid and keeps its value.
func Escape(text []byte) []byte {
	var escaped []byte
	done := 0 // text[:done] has been copied to escaped
	for at := 0; at < len(text); {
		r, size := utf8.DecodeRune(text[at:])
		if controls(r) || r == utf8.RuneError && size == 1 {
			escaped = fmt.Appendf(append(escaped, text[done:at]...), `\u%04x`, r)
			done = at + size
		}
		at += size
	}
	if escaped == nil {
		return text
	}
	return append(escaped, text[done:]...)
}

func controls(r rune) bool {
	return unicode.IsControl(r) && r != '\n' && r != '\t' ||
		0x2028 <= r && r <= 0x202e || // separators of lines and paragraphs, overrides of direction
		0x2066 <= r && r <= 0x2069 // isolates of direction
}

var layout = strings.NewReplacer("\n", `\n`, "\r", `\r`, "\t", `\t`)

// Cell is Escape for free text in a table, where it must add neither a row nor a column.
func Cell(text string) string { return string(Escape([]byte(layout.Replace(text)))) }
