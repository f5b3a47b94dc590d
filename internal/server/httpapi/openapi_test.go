package httpapi

import (
	"bytes"
	"encoding/json"
	"flag"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/form"
)

var update = flag.Bool("update", false, "write openapi.json")

// TestOpenAPI compares openapi.json with the verbs and their types, or writes it with -update.
// TestOpenAPIIsValid validates the file.
func TestOpenAPI(t *testing.T) {
	if len(messages) != len(api.Verbs) {
		t.Errorf("messages has %d rows for %d verbs", len(messages), len(api.Verbs))
	}
	want, err := json.MarshalIndent(describe(t), "", " ")
	if err != nil {
		t.Fatal(err)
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

// document builds the OpenAPI document.
type document struct {
	t       *testing.T
	schemas map[string]object // the schemas of Go structs, by type name
}

// security lists the ways in which any request may log in. The last is without credentials.
var security = []object{{"token": []string{}}, {"basic": []string{}}, {}}

func describe(t *testing.T) object {
	contract, err := os.ReadFile("../../../subjects.md")
	if err != nil {
		t.Fatal(err)
	}
	d, paths := document{t, map[string]object{}}, object{}
	for _, v := range api.Verbs {
		m, known := messages[v.Subject()]
		row := regexp.MustCompile("(?m)^\\| `es\\." + regexp.QuoteMeta(v.Subject()) + "` \\|[^|]*\\| (.*) \\|$").
			FindSubmatch(contract)
		if !known || row == nil {
			t.Fatalf("%s needs a row in messages.go and in subjects.md", v.Subject())
		}
		item := object{"post": d.post(v, m, string(row[1]))}
		for _, name := range placeholder.FindAllStringSubmatch(v.Subject(), -1) {
			addParameter(item, object{"in": "path", "name": name[1], "required": true, "schema": stringSchema})
		}
		if v.Class == api.ClassRead {
			item["get"] = d.get(v, m, string(row[1]))
		}
		paths[root+placeholder.ReplaceAllString(v.Subject(), "{$1}")] = item
	}
	return object{
		"openapi": "3.0.3",
		"info": object{
			"title": "Quorate", "version": "1", "license": object{"name": "Apache-2.0"},
			"description": "Each path is a NATS subject without its prefix. " +
				"subjects.md describes the fields, and docs/http.md the rest.",
		},
		"servers":  []object{{"url": "/"}},
		"paths":    paths,
		"security": security,
		"components": object{
			"schemas": d.schemas,
			"securitySchemes": map[string]object{
				"token": {"type": "http", "scheme": "bearer", "description": "A user's token, or a signed one."},
				"basic": {"type": "http", "scheme": "basic", "description": "A user's name and token."},
				"tokenInURL": {
					"type": "apiKey", "in": "query", "name": tokenParameter, "description": "A signed token, for GET.",
				},
			},
		},
	}
}

var placeholder = regexp.MustCompile(`<(\w+)>`)

// operation describes a verb, with a name such as configWritePut or writeSubscriptionAck. result is the
// content of its reply.
func (d document) operation(v api.Verb, summary string, result object) object {
	tag, words := "store", strings.FieldsFunc(v.Class+"."+v.Verb, func(r rune) bool { return r == '.' || r == '_' })
	if v.Scope != api.ScopeStore {
		tag, words = v.Scope, slices.Insert(words, 0, v.Scope)
	}
	if v.Verb == "append" && v.Name == "" {
		words = append(words, "several")
	}
	for i := 1; i < len(words); i++ {
		words[i] = strings.ToUpper(words[i][:1]) + words[i][1:]
	}
	failure := d.content(reflect.TypeFor[api.Reply]())
	return object{
		"operationId": strings.Join(words, ""), "summary": summary, "tags": []string{tag},
		"responses": map[string]object{
			"200":     {"description": "The result.", "content": result},
			"default": {"description": "An error. Its code is the status.", "content": failure},
		},
	}
}

// content describes a JSON body of the Go type t.
func (d document) content(t reflect.Type) object {
	return object{"application/json": object{"schema": d.schema(t)}}
}

// addParameter adds a parameter to a path or an operation.
func addParameter(to, parameter object) {
	list, _ := to["parameters"].([]object)
	to["parameters"] = append(list, parameter)
}

func header(name, description string, schema object) object {
	return object{"in": "header", "name": name, "description": description, "schema": schema}
}

func (d document) post(v api.Verb, m message, summary string) object {
	op := d.operation(v, summary, d.content(m.reply))
	if v.Class == api.ClassRead {
		op["operationId"] = op["operationId"].(string) + "ByPost"
	}
	if m.request.NumField() > 0 {
		body := d.content(m.request)
		if v.Verb == "append" && v.Name != "" {
			body[form.StructuredMode] = object{"schema": object{"type": "object"}}
		}
		op["requestBody"] = object{"content": body}
	}
	if v.Verb == "append" {
		const description = "The id of events that have none, which makes a retry safe."
		addParameter(op, header("Idempotency-Key", description, stringSchema))
	}
	if _, has := m.request.FieldByName("ExpectedVersion"); has {
		addParameter(op, header("Expected-Version", "As the field expected_version.", integerSchema))
	}
	return op
}

func (d document) get(v api.Verb, m message, summary string) object {
	result := d.content(m.reply)
	op := d.operation(v, summary, result)
	op["security"] = append(slices.Clone(security), object{"tokenInURL": []string{}})
	for f := range fieldsOf(m.request) {
		p := object{"in": "query", "name": f.name}
		if schema := d.schema(f.of); schema["$ref"] == nil {
			p["schema"] = schema
		} else {
			p["content"] = d.content(f.of)
		}
		addParameter(op, p)
	}
	if follows(api.Subject{Store: v.Scope, Class: v.Class, Verb: v.Verb}) {
		const description = "With Accept: text/event-stream, resume after this event."
		addParameter(op, header("Last-Event-ID", description, stringSchema))
		addParameter(op, object{
			"in": "query", "name": resumeParameter,
			"description": "As the header Last-Event-ID.", "schema": stringSchema,
		})
		result[eventStream] = object{"schema": stringSchema}
	}
	return op
}

// required are the fields that a schema demands. The Go types do not say which ones a request needs.
var required = map[reflect.Type][]string{
	reflect.TypeFor[api.NewEvent](): {"type"}, reflect.TypeFor[api.AppendRequest](): {"events"},
	reflect.TypeFor[api.Event](): {"position", "stream", "version", "id", "type", "time"},
	reflect.TypeFor[api.Error](): {"code", "err_code", "name", "description"},
}

var (
	stringSchema  = object{"type": "string"}
	integerSchema = object{"type": "integer", "format": "int64"}
)

func (d document) schema(t reflect.Type) object {
	switch t {
	case reflect.TypeFor[time.Time]():
		return object{"type": "string", "format": "date-time"}
	case reflect.TypeFor[json.RawMessage]():
		return object{"description": "Any JSON.", "nullable": true}
	case reflect.TypeFor[[]byte]():
		return object{"type": "string", "format": "byte"}
	case reflect.TypeFor[api.Digest]():
		t = reflect.TypeFor[string]()
	case reflect.TypeFor[api.NodeNames]():
		t = reflect.TypeFor[[]string]()
	}
	switch t.Kind() {
	case reflect.Pointer:
		return d.schema(t.Elem())
	case reflect.String:
		return stringSchema
	case reflect.Bool:
		return object{"type": "boolean"}
	case reflect.Int, reflect.Int64, reflect.Uint64, reflect.Uint32:
		return integerSchema
	case reflect.Float32, reflect.Float64:
		return object{"type": "number"}
	case reflect.Slice:
		return object{"type": "array", "items": d.schema(t.Elem())}
	case reflect.Map:
		return object{"type": "object", "additionalProperties": d.schema(t.Elem())}
	case reflect.Struct:
		return d.reference(t)
	}
	d.t.Fatalf("say what the schema of %v is", t)
	return nil
}

// reference adds the schema of a struct to the components, and returns a reference to it.
func (d document) reference(t reflect.Type) object {
	if d.schemas[t.Name()] == nil {
		schema, properties := object{"type": "object"}, object{}
		d.schemas[t.Name()] = schema // first, because a type may contain itself
		for f := range fieldsOf(t) {
			properties[f.name] = d.schema(f.of)
		}
		if t == reflect.TypeFor[api.AppendsRequest]() { // its Go type keeps the appends encoded
			properties["appends"] = d.schema(reflect.TypeFor[[]api.OneAppend]())
		}
		if len(properties) > 0 {
			schema["properties"] = properties
		}
		if names := required[t]; names != nil {
			schema["required"] = names
		}
	}
	return object{"$ref": "#/components/schemas/" + t.Name()}
}
