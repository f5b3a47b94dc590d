package console

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"html/template"
	"net/http"
	"strings"
	"unicode/utf8"

	"github.com/quorate/quorate/api"
)

// How much of an event's data a page shows. The rest can be downloaded.
const (
	shownText   = 32 << 10
	shownBytes  = 1 << 10
	shownIndent = 16 // levels of JSON
)

// body is a payload, formatted for display.
type body struct {
	Name, Kind  string
	HTML        template.HTML
	Size, Shown int
	Download    string
}

// bodyOf formats the JSON for display or, if there is none, the raw bytes. It returns nil if there is
// neither.
func bodyOf(name string, json, raw []byte, download string) *body {
	b := &body{Name: name, Size: len(json) + len(raw), Download: download}
	text, isText := textOf(raw[:min(len(raw), shownText)], len(raw))
	switch {
	case b.Size == 0:
		return nil
	case json != nil:
		b.Kind, b.Shown = "JSON", min(b.Size, shownText)
		b.HTML = layOut(strings.ToValidUTF8(string(json[:b.Shown]), "\ufffd"))
	case isText:
		b.Kind, b.Shown, b.HTML = "text", len(text), template.HTML(template.HTMLEscapeString(text))
	default:
		b.Kind, b.Shown = kindOf(raw), min(b.Size, shownBytes)
		b.HTML = template.HTML(`<span class="hex">` + template.HTMLEscapeString(hex.Dump(raw[:b.Shown])) + "</span>")
	}
	return b
}

// textOf returns start as a string, and whether it is text. start is a prefix of data of the given size, so
// its last character may be cut in two.
func textOf(start []byte, size int) (string, bool) {
	for i := 1; i < utf8.UTFMax && 0 < len(start) && len(start) < size && !utf8.Valid(start); i++ {
		start = start[:len(start)-1]
	}
	return string(start), utf8.Valid(start) &&
		!bytes.ContainsFunc(start, func(r rune) bool { return r < ' ' && hidden(r) })
}

// kindOf guesses the content type from the first bytes.
func kindOf(raw []byte) string {
	if kind := http.DetectContentType(raw); kind != "application/octet-stream" && !strings.HasSuffix(kind, "utf-8") {
		return kind
	}
	return "bytes"
}

// preview returns an event's data, shortened to one line.
func preview(e api.EventSummary) string {
	text, isText := textOf(e.Preview, e.Bytes)
	switch {
	case !isText:
		return size(e.Bytes) + " of " + kindOf(e.Preview)
	case len(text) < e.Bytes:
		return text + "…"
	}
	return text
}

// layOut indents and highlights JSON, which may be cut off anywhere. Numbers, escapes and the order of keys
// stay as they are stored.
func layOut(json string) template.HTML {
	var out strings.Builder
	depth := 0
	line := func(by int) string {
		depth += by
		return "\n" + strings.Repeat("  ", min(max(depth, 0), shownIndent))
	}
	for json != "" {
		token := json[:tokenEnd(json)]
		json = strings.TrimLeft(json[len(token):], " \t\r\n")
		switch token {
		case "{}", "[]":
			out.WriteString(token)
		case "{", "[":
			out.WriteString(token + line(1))
		case "}", "]":
			out.WriteString(line(-1) + token)
		case ",":
			out.WriteString(token + line(0))
		case ":":
			out.WriteString(": ")
		default:
			class := "value"
			if strings.HasPrefix(json, ":") {
				class = "key"
			} else if token[0] == '"' {
				class = "string"
			}
			fmt.Fprintf(&out, `<span class="%s">%s</span>`, class, template.HTMLEscapeString(token))
		}
	}
	return template.HTML(out.String())
}

// tokenEnd returns the length of the first token, 1 at least.
func tokenEnd(json string) int {
	if strings.HasPrefix(json, "{}") || strings.HasPrefix(json, "[]") {
		return 2
	}
	if json[0] == '"' {
		for i := 1; i < len(json); i++ {
			if json[i] == '"' {
				return i + 1
			} else if json[i] == '\\' {
				i++
			}
		}
	} else if i := strings.IndexAny(json, "{}[],: \t\r\n"); i >= 0 {
		return max(i, 1)
	}
	return len(json)
}
