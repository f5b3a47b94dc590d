package console

import (
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/quorate/quorate/api"
)

// word is a part of what was typed into the search box.
type word struct {
	kind   string // the prefix before the colon; if empty, search.guess decides
	text   string
	quoted bool // a star in it is not a wildcard
}

const maxWords = 8

var (
	// kindFirst matches the prefix that gives a word's kind, such as "tag:".
	kindFirst = regexp.MustCompile(`^(?i)(?:(type|tag|stream|id|position|text|since):\s*|(since|tag)\s+)`)
	// timeApart matches times that have a space in them.
	timeApart = regexp.MustCompile(
		`^(?i)(?:\d{4}-\d\d-\d\d \d\d:\S+|\d+ ?(?:second|minute|min|hour|day|week)s?\b(?: ago)?)`,
	)
	inQuotes   = regexp.MustCompile(`^(?:"((?:[^"\\]|\\.)*)"|'([^']*)'|[“„]([^“”]*)[”“])(?:\s|$)`)
	aPosition  = regexp.MustCompile(`^#?(?:\d{1,19}|\d{1,3}(?:,\d{3}){1,5})$`)
	timeAgo    = regexp.MustCompile(`^(\d{1,4}) ?(s|m|h|d|w|(?:second|minute|min|hour|day|week)s?)(?: ago)?$`)
	unitLength = map[byte]time.Duration{
		's': time.Second, 'm': time.Minute, 'h': time.Hour, 'd': 24 * time.Hour, 'w': 7 * 24 * time.Hour,
	}
)

// split parses the content of the search box into words.
func split(typed string) (words []word, _ error) {
	for rest := strings.TrimSpace(strings.ToValidUTF8(typed, "\ufffd")); rest != ""; rest = strings.TrimSpace(rest) {
		var w word
		if m := kindFirst.FindStringSubmatch(rest); m != nil {
			w.kind, rest = strings.ToLower(m[1]+m[2]), rest[len(m[0]):]
		}
		rest = w.read(rest)
		if w.text == "" {
			return nil, api.ErrBadRequest.With("something is missing after a colon or between quotes; " +
				"write tag:vip or since:1h, for example")
		}
		words = append(words, w)
		if len(words) > maxWords {
			return nil, api.ErrBadRequest.With("a search has at most %d words; put a longer text in quotes", maxWords)
		}
	}
	return words, nil
}

// read consumes the word's text from the start of typed, and returns the rest.
func (w *word) read(typed string) (rest string) {
	if m := inQuotes.FindStringSubmatch(typed); m != nil {
		w.text, w.quoted = m[1]+m[2]+m[3], true
		if text, err := strconv.Unquote(`"` + m[1] + `"`); err == nil && m[1] != "" {
			w.text = text
		}
		return typed[len(m[0]):]
	}
	w.text = timeApart.FindString(typed)
	if w.kind != "since" || w.text == "" {
		w.text = typed[:strings.IndexFunc(typed+" ", unicode.IsSpace)]
	}
	return typed[len(w.text):]
}

// term formats a word so that split parses it back to exactly this kind and text.
func term(kind, text string) string {
	if !harmless.MatchString(text) {
		text = strconv.Quote(text)
	}
	return kind + ":" + text
}

// positionOf parses a position, which may be written like #1,234. It returns 0 if text is not a position.
func positionOf(text string) uint64 {
	if !aPosition.MatchString(text) {
		return 0
	}
	n, _ := strconv.ParseUint(strings.NewReplacer("#", "", ",", "").Replace(text), 10, 64) // 19 digits fit
	return n
}

// since returns the time that the text means. If the text is a duration, ago is its form for the flag
// --since.
func since(text string, now time.Time) (from time.Time, ago string, _ error) {
	today := now.UTC().Truncate(24 * time.Hour)
	switch strings.ToLower(text) {
	case "today":
		return today, "", nil
	case "yesterday":
		return today.AddDate(0, 0, -1), "", nil
	}
	if m := timeAgo.FindStringSubmatch(text); m != nil {
		if n, _ := strconv.Atoi(m[1]); n > 0 {
			return now.Add(-time.Duration(n) * unitLength[m[2][0]]), m[1] + m[2][:1], nil
		}
	}
	if d, err := time.ParseDuration(text); err == nil && d > 0 {
		return now.Add(-d), text, nil
	}
	if t, ok := api.ParseTime(text, time.UTC); ok {
		return t.UTC(), "", nil
	}
	return from, "", api.ErrBadRequest.With("%.40q is not a time; "+
		"write since:15m, since:2d, since:yesterday or since:2026-03-04T05:06", text)
}
