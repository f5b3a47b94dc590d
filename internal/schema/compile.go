package schema

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"sync"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/quorate/quorate/api"
)

const (
	fileURL      = "quorate:///schema" // the address of every file; it has a path, so that a relative $id resolves
	maxFileDepth = 64
)

// File is a compiled schema. It may be used from several goroutines.
type File struct {
	// Warnings describes the parts of the file that have no effect.
	Warnings []string

	root            *subschema
	types           map[string][]*subschema // what the file says of each event type that it names
	fields          map[string]bool         // the names of all properties; any other name in an event may be data
	describesOthers bool                    // it has a schema for types that it does not name
	work            int64                   // of compiling it; see survey
	copies          sync.Pool               // of *metered
}

// Compile compiles a file of JSON. It loads nothing, and its time and memory are bounded.
func Compile(raw []byte) (f *File, refused *api.Error) {
	if !api.ValidJSON(raw) {
		return nil, api.ErrBadRequest.With("the schema is not JSON")
	}
	if raw = api.CompactJSON(raw); len(raw) > api.MaxSchemaBytes {
		return nil, api.ErrTooLarge.With("the schema has %d bytes without its white space; at most %d are allowed",
			len(raw), api.MaxSchemaBytes)
	}
	defer func() {
		if recover() != nil {
			f, refused = nil, api.ErrBadRequest.With("the schema cannot be used: the validator fails on it")
		}
	}()
	f, err := compile(string(raw))
	if err != nil {
		return nil, api.ErrBadRequest.With("the schema cannot be used: %s", shorten(err.Error(), 1000))
	}
	return f, nil
}

func compile(text string) (*File, error) {
	d := decoder{text: text, meter: unmetered(), limit: maxFileDepth}
	doc, flaw := d.value(0)
	if flaw != nil {
		return nil, fmt.Errorf("%s %s", pointerTo(flaw.steps(), func(step) bool { return true }), flaw.message)
	}
	top, is := doc.(object)
	if !is {
		return nil, fmt.Errorf("it is %s, and must be a JSON object", kindOf(doc))
	}
	links, err := link(top)
	if err != nil {
		return nil, err
	}
	b := newBuilder(doc, links)
	c := jsonschema.NewCompiler()
	c.UseLoader(nil)
	c.UseRegexpEngine(b.patterns.compile)
	if c.DefaultDraft(jsonschema.Draft2020); links.draft == 2019 {
		c.DefaultDraft(jsonschema.Draft2019)
	}
	if err := c.AddResource(fileURL, doc); err != nil {
		return nil, err
	}
	root, err := c.Compile(fileURL)
	if err != nil {
		return nil, explainCompile(err, doc, links)
	}
	f, err := b.file(root)
	if err == nil {
		f.work = links.work
	}
	return f, err
}

func explainCompile(err error, doc value, links *linked) error {
	if load, is := errors.AsType[*jsonschema.LoadURLError](err); is && links.faults[load.URL] != nil {
		return links.faults[load.URL]
	}
	invalid, is := errors.AsType[*jsonschema.SchemaValidationError](err)
	if !is {
		return errors.New(ownAddress.ReplaceAllString(err.Error(), ""))
	}
	wrong, _ := errors.AsType[*jsonschema.ValidationError](invalid.Err)
	for len(wrong.Causes) > 0 { // the deepest place is the most likely
		next := wrong.Causes[0]
		for _, cause := range wrong.Causes {
			if depthOf(cause) > depthOf(next) {
				next = cause
			}
		}
		wrong = next
	}
	_, at, _ := strings.Cut(invalid.URL, "#")
	tokens := append(tokensOf(at), wrong.InstanceLocation...)
	hint := ""
	switch v, keyword := lookUp(doc, tokens), strings.Join(tokens[max(len(tokens)-2, 0):], "/"); {
	case v == nil && strings.Contains(keyword, "type"):
		hint = `; the type "null" needs quotes`
	case kindOf(v) == kindBoolean && strings.HasSuffix(keyword, "required"):
		hint = "; list the required fields in the object that has them"
	case kindOf(v) == kindBoolean && strings.Contains(keyword, "exclusiveM"):
		hint = "; give it the bound itself"
	}
	_, why, _ := strings.Cut(wrong.Error(), "': ")
	return fmt.Errorf("#/%s is not valid JSON Schema: %s%s", strings.Join(tokens, "/"), shorten(why, 300), hint)
}

var ownAddress = regexp.MustCompile(`quorate:///(schema\b)?`)

func depthOf(e *jsonschema.ValidationError) int {
	depth := len(e.InstanceLocation)
	if len(e.Causes) > 0 {
		depth = max(depth, depthOf(e.Causes[0]))
	}
	return depth
}

var (
	unescapeToken = strings.NewReplacer("~1", "/", "~0", "~")
	escapeToken   = strings.NewReplacer("~", "~0", "/", "~1")
)

// unescaped decodes the fragment of a URL. Some tools write a name with % as it is.
func unescaped(fragment string) string {
	if plain, err := url.PathUnescape(fragment); err == nil {
		return plain
	}
	return fragment
}

// tokensOf splits a JSON Pointer from the fragment of a URL.
func tokensOf(fragment string) []string {
	tokens := strings.Split(unescaped(fragment), "/")[1:]
	for i, token := range tokens {
		tokens[i] = unescapeToken.Replace(token)
	}
	return tokens
}

func lookUp(v value, tokens []string) value {
	for _, token := range tokens {
		switch outer := v.(type) {
		case object:
			v = outer[token]
		case []value:
			i, err := strconv.Atoi(token)
			if err != nil || i < 0 || i >= len(outer) {
				return nil
			}
			v = outer[i]
		default:
			return nil
		}
	}
	return v
}

// shorten cuts a text to about the given number of bytes.
func shorten(text string, most int) string {
	if len(text) <= most {
		return text
	}
	return strings.ToValidUTF8(text[:most], "") + "…"
}
