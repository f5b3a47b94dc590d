package httpapi

import (
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
)

var (
	// capitalized matches a word that may be a Go name, such as After or Head.Unsure. It matches quoted text
	// too, so that no word in it is replaced.
	capitalized = regexp.MustCompile(`"[^"]*"|\b[A-Z]\w*(\.[A-Z]\w*)?|\b[a-z]+[A-Z]\w*`)
	camelCase   = regexp.MustCompile(`[a-z][A-Z]|^[A-Z]{2,}[a-z]{2}|\.`)
	quotedValue = regexp.MustCompile(`"([\w$-]+)"`)
	subject     = regexp.MustCompile(`\b(es|cluster|read|write)(\.[a-z_<>]+)+`) // Markdown would hide <store>
	goNil       = regexp.MustCompile(`\bnil\b`)
)

// properNames are the words with a capital letter that a reader knows, besides abbreviations.
var properNames = []string{"CloudEvent", "CloudEvents", "JetStream", "JWKs", "JWTs", "KiB", "MiB", "Raft", "Unix"}

// translation turns a comment of package api into a description for people who see only JSON.
type translation struct {
	source
	owner   reflect.Type    // the struct that the comment is about, or that declares the field
	schemas map[string]bool // the type names that the reader can look up
}

// describe translates the comment of the type or the field that has this Go name.
func (tr translation) describe(name, comment string) (string, error) {
	if comment == "" {
		return "", errors.New("it has no comment")
	}
	text := regexp.MustCompile(`^`+name+`( (is|are),?)? `).ReplaceAllString(comment, "")
	var out strings.Builder
	done := 0
	for _, at := range capitalized.FindAllStringIndex(text, -1) {
		before, word := text[:at[0]], text[at[0]:at[1]]
		begins := strings.HasSuffix(before, ". ") || before == "" && text == comment
		replacement, known := tr.word(word, begins)
		if !known {
			return "", fmt.Errorf("its comment has %s, which a reader of JSON cannot know", word)
		}
		out.WriteString(text[done:at[0]] + replacement)
		done = at[1]
	}
	text = quotedValue.ReplaceAllString(out.String()+text[done:], "`$1`")
	text = subject.ReplaceAllString(text, "`$0`")
	text = goNil.ReplaceAllString(text, "absent")
	if strings.HasPrefix(text, "`") && strings.Contains(text, " or `") {
		text = "one of " + text
	}
	return sentence(text), nil
}

// word returns what a reader of JSON calls the word, which may begin a sentence.
func (tr translation) word(word string, begins bool) (_ string, known bool) {
	if word[0] == '"' || slices.Contains(properNames, word) {
		return word, true
	}
	if sibling, is := tr.owner.FieldByName(word); is && !sibling.Anonymous {
		return "`" + jsonName(sibling) + "`", true
	}
	switch abbreviation := word == strings.ToUpper(word); {
	case !camelCase.MatchString(word) && (begins || abbreviation):
		return word, true
	case tr.values[word] != "":
		return tr.values[word], true
	case len(tr.jsonNames[word]) == 1:
		return "`" + tr.jsonNames[word][0] + "`", true
	}
	return "`" + word + "`", tr.schemas[word]
}

// sentence begins the text with a capital, and ends it with a full stop.
func sentence(text string) string {
	return strings.ToUpper(text[:1]) + strings.TrimSuffix(text[1:], ".") + "."
}

func jsonName(f reflect.StructField) string {
	name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
	return name
}

func TestDescriptions(t *testing.T) {
	tr := translation{readSource(t), reflect.TypeFor[api.ReadAllRequest](), map[string]bool{"ReadResponse": true}}
	for comment, want := range map[string]string{
		"at most MaxReadLimit":                    "At most 10,000.",
		"Limit is ignored if FromTime is nil.":    "Ignored if `from_time` is absent.",
		"Limit counts events. A page has NATS.":   "Counts events. A page has NATS.",
		"Limit is Local or Linearizable":          "One of `local` or `linearizable`.",
		`not ExpectExists, "up" or "A B"`:         "Not -4, `up` or \"A B\".",
		"as in read.all or es.<store>":            "As in `read.all` or `es.<store>`.",
		"see Head.NextDue":                        "",
		"see Backlog.NextDue, and ErrFeature":     "See `next_due`, and `feature_unavailable`.",
		"the LastVersion of a ReadResponse":       "The `last_version` of a `ReadResponse`.",
		"see DecodeBackupKeys":                    "",
		"see Containing":                          "",
		"see checkWritten":                        "",
		"Limit is small. DecodeBackupKeys reads.": "",
		"": "",
	} {
		if got, err := tr.describe("Limit", comment); got != want || (err == nil) != (want != "") {
			t.Errorf("%q becomes %q, %v; want %q", comment, got, err, want)
		}
	}
}
