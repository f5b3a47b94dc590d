package nodetls

import (
	"bytes"
	"encoding/binary"
	"unicode/utf16"
)

// mark is the byte-order mark that some editors begin a file with. It also occurs in the middle of
// concatenated files.
const mark = "\ufeff"

// Text normalizes a file of certificates, keys or credentials so that each block is on its own lines, as
// parsers expect. It handles any line endings, concatenated files that lacked a final newline, and UTF-16,
// which some Windows shells write.
func Text(raw []byte) []byte {
	for begin, order := range map[string]binary.ByteOrder{
		"\xff\xfe": binary.LittleEndian, "\xfe\xff": binary.BigEndian,
	} {
		if bytes.HasPrefix(raw, []byte(begin)) && len(raw)%2 == 0 {
			units := make([]uint16, len(raw)/2)
			binary.Decode(raw, order, units) // cannot fail, since the lengths match
			raw = []byte(string(utf16.Decode(units)))
			break
		}
	}
	for _, change := range [][2]string{{mark, ""}, {"\r\n", "\n"}, {"\r", "\n"}, {"-----BEGIN ", "\n-----BEGIN "}} {
		raw = bytes.ReplaceAll(raw, []byte(change[0]), []byte(change[1]))
	}
	lines := bytes.Split(bytes.TrimSpace(raw), []byte("\n"))
	for i := range lines {
		lines[i] = bytes.TrimSpace(lines[i])
	}
	return append(bytes.Join(lines, []byte("\n")), '\n')
}
