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
	levelSize   = 256 // of the decoder's stack
	usualLevels = 32  // these fit into any stack
)

// DecodedSize estimates the memory that a request's payload needs beyond its own bytes when it is
// decoded. The data of events and snapshots is not decoded, and so adds only its depth.
func DecodedSize(m *nats.Msg, to api.Subject) (size int) {
	text := m.Data
	switch {
	case to.Verb == "append" && len(m.Header) > 0 && isBinary(Lower(m.Header)): // the payload is data
		return 0
	case IsUTF16(text):
		var flaw string
		if text, flaw = api.ReadJSON(text); flaw != "" { // it is refused before it is decoded
			return 0
		}
	}
	inData := 0 // nesting depth inside a "data" value
	deepest := usualLevels
	var key []byte
	var outer []container
	afterObject := false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '"':
			end := endOfText(text, i+1)
			if key = nil; end < len(text) && bytes.HasPrefix(bytes.TrimLeft(text[end+1:], " \t\r\n"), []byte(":")) {
				key = text[i+1 : end]
			}
			i = end
		case (c == '{' || c == '[') && (inData > 0 || bytes.EqualFold(key, []byte("data"))):
			inData, key = inData+1, nil
		case inData > 0:
			if c == '}' || c == ']' {
				inData--
			}
		case c == '{' || c == '[':
			if c == '{' {
				size += objectSize
			}
			outer, key = append(outer, containerOf(c, key, outer)), nil
		case c == '}' || c == ']':
			outer, afterObject = outer[:max(len(outer)-1, 0)], c == '}'
		case c == ',':
			size += elementSize
			if n := len(outer); n > 0 && outer[n-1] == structList && !afterObject { // a wrong element takes one too
				size += objectSize
			}
			key, afterObject = nil, false
		}
		deepest = max(deepest, inData+len(outer))
	}
	return size + levelSize*(min(deepest, api.MaxDepth)-usualLevels)
}

// container is a kind of JSON object or list.
type container byte

const (
	ordinary   container = iota
	structList           // each element is decoded into a struct
	inMetadata
)

func containerOf(bracket byte, key []byte, outer []container) container {
	is := func(name string) bool { return bytes.EqualFold(key, []byte(name)) }
	switch n := len(outer); {
	case is("metadata"), n > 0 && outer[n-1] == inMetadata:
		return inMetadata
	case bracket == '[' && (is("events") || is("conditions") || is("items") || bytes.ContainsRune(key, '\\')):
		return structList
	}
	return ordinary
}

// isBinary reports whether the headers are those of a CloudEvent in binary mode.
func isBinary(h map[string]string) bool {
	mediaType := mediaTypeOf(h["content-type"])
	return hasAttributes(h) && mediaType != StructuredMode && mediaType != BatchedMode
}

// IsUTF16 reports whether the text begins with a byte-order mark of UTF-16.
func IsUTF16(text []byte) bool {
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
