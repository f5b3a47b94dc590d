package form

import (
	"encoding/base64"
	"regexp"
	"strings"
)

var (
	// credentials matches a token in a URL, as a parameter or before the host. An error may have escaped the URL for
	// JSON, HTML or another URL.
	credentials = regexp.MustCompile(
		`(?i)(access_token(?:=|%(?:25)*3D|\\+u003d|&#61;|&#x3d;))[^&#"'<\\\s]*|(:\\*/\\*/)[^/?@"\s]*(@)`)
	encodedText = regexp.MustCompile(`[A-Za-z0-9+/]{16,}=*`)
)

// WithoutTokens returns an attribute's value as it may be stored. A dead letter of Knative has the URL of the append
// that has failed, and an error that may quote it.
func WithoutTokens(header, value string) string {
	if header != "ce-knativeerrordest" && header != "ce-knativeerrordata" {
		return value
	}
	return withoutCredentials(value, 3)
}

// withoutCredentials also looks into so many levels of base64. Knative encodes an error on each hop, and cuts it off.
func withoutCredentials(text string, levels int) string {
	text = credentials.ReplaceAllString(text, "$1$2$3")
	if levels == 0 {
		return text
	}
	return encodedText.ReplaceAllStringFunc(text, func(encoded string) string {
		decoded, _ := base64.RawStdEncoding.DecodeString(strings.TrimRight(encoded, "=")) // as far as it goes
		if clean := withoutCredentials(string(decoded), levels-1); clean != string(decoded) {
			return base64.StdEncoding.EncodeToString([]byte(clean))
		}
		return encoded
	})
}
