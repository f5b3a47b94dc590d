package httpapi

import (
	"bytes"
	"encoding/json"
	"flag"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
)

var update = flag.Bool("update", false, "write openapi.json")

// TestOpenAPI compares openapi.json with the verbs and their types, or writes it with -update.
// TestOpenAPIIsValid validates the file, and TestAGeneratedClient uses it.
func TestOpenAPI(t *testing.T) {
	if len(messages) != len(api.Verbs) {
		t.Errorf("messages has %d rows for %d verbs", len(messages), len(api.Verbs))
	}
	want, err := json.MarshalIndent(describe(t), "", " ")
	if err != nil {
		t.Fatal(err)
	}
	if t.Failed() {
		return
	}
	if *update {
		if err := os.WriteFile("openapi.json", append(want, '\n'), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if !bytes.Equal(bytes.TrimSpace(spec), want) {
		t.Error("openapi.json is stale; run go test ./internal/server/httpapi -run TestOpenAPI -update")
	}
}

// object is a JSON object in the OpenAPI document. Its keys are written in alphabetical order.
type object = map[string]any

// security lists the ways in which any request may log in. The last is without credentials.
var security = []object{{"token": []string{}}, {"basic": []string{}}, {}}

const introduction = "Quorate is an event store. Each path is a NATS subject without its prefix. " +
	"A reply leaves out most optional fields whose value is 0, false or empty, and an empty list may be null. " +
	"A name at the end of a path may be sent in the parameter `name` instead, which no proxy rewrites. " +
	"In Quorate's manual, subjects.md describes the requests in full, and docs/guides/http.md the HTTP API."

// describe builds the OpenAPI document.
func describe(t *testing.T) object {
	contract, err := os.ReadFile("../../../subjects.md")
	if err != nil {
		t.Fatal(err)
	}
	c, paths := newComponents(t), map[string]pathItem{}
	for _, v := range api.Verbs {
		m, known := messages[v.Subject()]
		row := regexp.MustCompile("(?m)^\\| `es\\." + regexp.QuoteMeta(v.Subject()) + "` \\|[^|]*\\| (.*) \\|$").
			FindSubmatch(contract)
		if !known || row == nil {
			t.Fatalf("%s needs a row in messages.go and in subjects.md", v.Subject())
		}
		paths[root+placeholder.ReplaceAllString(v.Subject(), "{$1}")] = c.pathItem(v, m, string(row[1]))
	}
	checkOperationIDs(t, paths)
	return object{
		"openapi": "3.0.3",
		"info": object{
			"title": "Quorate", "version": "1", "license": object{"name": "Apache-2.0"}, "description": introduction,
		},
		"servers":  []object{{"url": "/"}},
		"paths":    paths,
		"security": security,
		"components": object{
			"schemas": c.schemas,
			"securitySchemes": map[string]object{
				"token": {"type": "http", "scheme": "bearer", "description": "A user's token, or a signed one."},
				"basic": {"type": "http", "scheme": "basic", "description": "A user's name and token."},
				"tokenInURL": {
					"type": "apiKey", "in": "query", "name": tokenParameter,
					"description": "A signed token, for GET. An append takes a user's token here too.",
				},
			},
		},
	}
}

// checkOperationIDs refuses ids that would be equal as the names of methods in some language.
func checkOperationIDs(t *testing.T, paths map[string]pathItem) {
	var ids []string
	for path, item := range paths {
		for _, op := range []*operation{item.Get, item.Post} {
			if op == nil {
				continue
			}
			id := strings.ToLower(op.ID)
			if slices.Contains(ids, id) {
				t.Errorf("the operation id %s of %s is not unique", op.ID, path)
			}
			ids = append(ids, id)
		}
	}
}
