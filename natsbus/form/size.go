package form

import (
	"bytes"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
)

// Memory that the parts of a request take once decoded: {} is two bytes of JSON, but a whole event in memory.
const (
	objectSize  = 160
	elementSize = 16
)

// DecodedSize estimates the memory that a request's payload needs beyond its own bytes when it is
// decoded. The data of events and snapshots is not decoded, and so adds nothing.
func DecodedSize(m *nats.Msg, to api.Subject) (size int) {
	text := m.Data
	switch {
	case to.Verb == "append" && len(m.Header) > 0 && hasAttributes(Lower(m.Header)): // the payload is data
		return 0
	case isUTF16(text):
		return objectSize*bytes.Count(text, []byte("{")) + elementSize*bytes.Count(text, []byte(","))
	}
	inData := 0 // nesting depth inside a "data" value
	isData := false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '"':
			end := endOfText(text, i+1)
			isData, i = bytes.HasPrefix(text[end:], []byte(`":`)) && bytes.EqualFold(text[i+1:end], []byte("data")), end
		case (c == '{' || c == '[') && (inData > 0 || isData):
			inData, isData = inData+1, false
		case inData > 0:
			if c == '}' || c == ']' {
				inData--
			}
		case c == '{':
			size += objectSize
		case c == ',':
			size, isData = size+elementSize, false
		}
	}
	return size
}

func isUTF16(text []byte) bool {
	return bytes.HasPrefix(text, []byte("\xff\xfe")) || bytes.HasPrefix(text, []byte("\xfe\xff"))
}

// endOfText returns the index of the quotation mark that ends a JSON string, or len(text).
func endOfText(text []byte, from int) int {
	for {
		i := bytes.IndexByte(text[from:], '"')
		if i < 0 {
			return len(text)
		}
		end := from + i
		if backslashes := i - len(bytes.TrimRight(text[from:end], `\`)); backslashes%2 == 0 {
			return end
		}
		from = end + 1
	}
}
