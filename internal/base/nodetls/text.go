package nodetls

import (
	"bytes"
	"encoding/binary"
	"unicode/utf16"
)

// mark is the byte-order mark that some editors begin a file with. It is in the middle of a file that
// was put together from several.
const mark = "\ufeff"

// Text returns a file of certificates, keys or credentials with each block in lines of its own, as
// those who read them expect it: whatever an editor has made of the line ends, and also when files
// without a last line end were put together. UTF-16 is what some shells of Windows write.
func Text(raw []byte) []byte {
	for begin, order := range map[string]binary.ByteOrder{"\xff\xfe": binary.LittleEndian, "\xfe\xff": binary.BigEndian} {
		if bytes.HasPrefix(raw, []byte(begin)) && len(raw)%2 == 0 {
			units := make([]uint16, len(raw)/2)
			binary.Decode(raw, order, units) // it has as many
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
