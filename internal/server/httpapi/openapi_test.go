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

	"github.com/getkin/kin-openapi/openapi3"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/form"
)

var update = flag.Bool("update", false, "write openapi.json")

// TestOpenAPI holds openapi.json against the verbs and their types, and validates it.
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
	doc, err := openapi3.NewLoader().LoadFromData(want)
	if err == nil {
		err = doc.Validate(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
}

// document builds the description.
type document struct {
	*openapi3.T
	t *testing.T
}

func describe(t *testing.T) *openapi3.T {
	contract, err := os.ReadFile("../../../subjects.md")
	if err != nil {
		t.Fatal(err)
	}
	d := document{t: t, T: &openapi3.T{
		OpenAPI: "3.0.3",
		Info: &openapi3.Info{
			Title: "Quorate", Version: "1", License: &openapi3.License{Name: "Apache-2.0"},
			Description: "Each path is a NATS subject without its prefix. subjects.md describes the fields, and docs/http.md the rest.",
		},
		Servers:  openapi3.Servers{{URL: "/"}},
		Paths:    openapi3.NewPaths(),
		Security: openapi3.SecurityRequirements{{"token": {}}, {"basic": {}}, {}},
		Components: &openapi3.Components{
			Schemas: openapi3.Schemas{},
			SecuritySchemes: openapi3.SecuritySchemes{
				"token":      {Value: &openapi3.SecurityScheme{Type: "http", Scheme: "bearer", Description: "A user's token, or a signed one."}},
				"basic":      {Value: &openapi3.SecurityScheme{Type: "http", Scheme: "basic", Description: "A user's name and token."}},
				"tokenInURL": {Value: &openapi3.SecurityScheme{Type: "apiKey", In: "query", Name: tokenParameter, Description: "A signed token, for GET."}},
			},
		},
	}}
	for _, v := range api.Verbs {
		m, known := messages[v.Subject()]
		row := regexp.MustCompile("(?m)^\\| `es\\." + regexp.QuoteMeta(v.Subject()) + "` \\|[^|]*\\| (.*) \\|$").FindSubmatch(contract)
		if !known || row == nil {
			t.Fatalf("%s needs a row in messages.go and in subjects.md", v.Subject())
		}
		item := &openapi3.PathItem{}
		for _, name := range placeholder.FindAllStringSubmatch(v.Subject(), -1) {
			item.Parameters = append(item.Parameters, &openapi3.ParameterRef{Value: openapi3.NewPathParameter(name[1]).WithSchema(openapi3.NewStringSchema())})
		}
		item.Post = d.post(v, m, string(row[1]))
		if v.Class == api.ClassRead {
			item.Get = d.get(v, m, string(row[1]))
		}
		d.Paths.Set(root+placeholder.ReplaceAllString(v.Subject(), "{$1}"), item)
	}
	return d.T
}

var placeholder = regexp.MustCompile(`<(\w+)>`)

// operation is named as in configWritePut, or writeSubscriptionAck.
func (d document) operation(v api.Verb, m message, summary string) *openapi3.Operation {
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
	result := openapi3.NewResponse().WithDescription("The result.").WithJSONSchemaRef(d.schema(m.reply))
	failure := openapi3.NewResponse().WithDescription("An error. Its code is the status.").WithJSONSchemaRef(d.schema(reflect.TypeFor[api.Reply]()))
	return &openapi3.Operation{
		OperationID: strings.Join(words, ""), Summary: summary, Tags: []string{tag},
		Responses: openapi3.NewResponses(openapi3.WithName("200", result), openapi3.WithName("default", failure)),
	}
}

func header(name, description string, schema *openapi3.Schema) *openapi3.Parameter {
	return openapi3.NewHeaderParameter(name).WithDescription(description).WithSchema(schema)
}

func (d document) post(v api.Verb, m message, summary string) *openapi3.Operation {
	op := d.operation(v, m, summary)
	if v.Class == api.ClassRead {
		op.OperationID += "ByPost"
	}
	if m.request.NumField() > 0 {
		op.RequestBody = &openapi3.RequestBodyRef{Value: openapi3.NewRequestBody().WithJSONSchemaRef(d.schema(m.request))}
	}
	if v.Verb == "append" {
		op.AddParameter(header("Idempotency-Key", "The id of events that have none, which makes a retry safe.", openapi3.NewStringSchema()))
	}
	if v.Verb == "append" && v.Name != "" {
		op.RequestBody.Value.Content[form.StructuredMode] = openapi3.NewMediaType().WithSchema(openapi3.NewObjectSchema())
	}
	if _, has := m.request.FieldByName("ExpectedVersion"); has {
		op.AddParameter(header("Expected-Version", "As the field expected_version.", openapi3.NewInt64Schema()))
	}
	return op
}

func (d document) get(v api.Verb, m message, summary string) *openapi3.Operation {
	op := d.operation(v, m, summary)
	op.Security = new(append(slices.Clone(d.Security), openapi3.SecurityRequirement{"tokenInURL": {}}))
	for f := range fieldsOf(m.request) {
		p := openapi3.NewQueryParameter(f.name)
		if schema := d.schema(f.of); schema.Ref == "" {
			p.Schema = schema
		} else {
			p.Content = openapi3.NewContentWithJSONSchemaRef(schema)
		}
		op.AddParameter(p)
	}
	if follows(api.Subject{Store: v.Scope, Class: v.Class, Verb: v.Verb}) {
		op.AddParameter(header("Last-Event-ID", "With Accept: text/event-stream, resume after this event.", openapi3.NewStringSchema()))
		op.AddParameter(openapi3.NewQueryParameter(resumeParameter).WithDescription("As the header Last-Event-ID.").WithSchema(openapi3.NewStringSchema()))
		op.Responses.Status(200).Value.Content[eventStream] = openapi3.NewMediaType().WithSchema(openapi3.NewStringSchema())
	}
	return op
}

// required are the fields that a schema demands. The Go types do not say which ones a request needs.
var required = map[reflect.Type][]string{
	reflect.TypeFor[api.NewEvent](): {"type"}, reflect.TypeFor[api.AppendRequest](): {"events"},
	reflect.TypeFor[api.Event](): {"position", "stream", "version", "id", "type", "time"},
	reflect.TypeFor[api.Error](): {"code", "err_code", "name", "description"},
}

func (d document) schema(t reflect.Type) *openapi3.SchemaRef {
	switch t {
	case reflect.TypeFor[time.Time]():
		return openapi3.NewDateTimeSchema().NewRef()
	case reflect.TypeFor[json.RawMessage]():
		return (&openapi3.Schema{Description: "Any JSON.", Nullable: true}).NewRef()
	case reflect.TypeFor[[]byte]():
		return openapi3.NewBytesSchema().NewRef()
	case reflect.TypeFor[api.Digest]():
		t = reflect.TypeFor[string]()
	case reflect.TypeFor[api.NodeNames]():
		t = reflect.TypeFor[[]string]()
	}
	switch t.Kind() {
	case reflect.Pointer:
		return d.schema(t.Elem())
	case reflect.String:
		return openapi3.NewStringSchema().NewRef()
	case reflect.Bool:
		return openapi3.NewBoolSchema().NewRef()
	case reflect.Int, reflect.Int64, reflect.Uint64, reflect.Uint32:
		return openapi3.NewInt64Schema().NewRef()
	case reflect.Float32, reflect.Float64:
		return openapi3.NewFloat64Schema().NewRef()
	case reflect.Slice:
		array := openapi3.NewArraySchema()
		array.Items = d.schema(t.Elem())
		return array.NewRef()
	case reflect.Map:
		object := openapi3.NewObjectSchema()
		object.AdditionalProperties.Schema = d.schema(t.Elem())
		return object.NewRef()
	case reflect.Struct:
		return d.object(t)
	}
	d.t.Fatalf("say what the schema of %v is", t)
	return nil
}

func (d document) object(t reflect.Type) *openapi3.SchemaRef {
	if d.Components.Schemas[t.Name()] == nil {
		object := openapi3.NewObjectSchema()
		object.Required, d.Components.Schemas[t.Name()] = required[t], object.NewRef()
		for f := range fieldsOf(t) {
			object.Properties[f.name] = d.schema(f.of)
		}
		if t == reflect.TypeFor[api.AppendsRequest]() { // its Go type keeps them encoded
			object.Properties["appends"] = d.schema(reflect.TypeFor[[]api.OneAppend]())
		}
	}
	return openapi3.NewSchemaRef("#/components/schemas/"+t.Name(), nil)
}
