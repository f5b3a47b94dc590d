package httpapi

import (
	"encoding/json"
	"iter"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
)

// schema is a schema object of OpenAPI 3.0.
type schema struct {
	Ref         string            `json:"$ref,omitempty"`
	Description string            `json:"description,omitempty"`
	AllOf       []schema          `json:"allOf,omitempty"`
	Type        string            `json:"type,omitempty"`
	Format      string            `json:"format,omitempty"`
	Minimum     *int              `json:"minimum,omitempty"`
	Nullable    bool              `json:"nullable,omitempty"`
	Items       *schema           `json:"items,omitempty"`
	Required    []string          `json:"required,omitempty"`
	Properties  map[string]schema `json:"properties,omitempty"`
	Values      *schema           `json:"additionalProperties,omitempty"`

	// Extensions that oapi-codegen reads.
	GoType      string `json:"x-go-type,omitempty"`
	NoPointer   bool   `json:"x-go-type-skip-optional-pointer,omitempty"`
	OmitIfEmpty bool   `json:"x-omitempty,omitempty"`
}

var (
	stringSchema  = schema{Type: "string"}
	integerSchema = schema{Type: "integer", Format: "int64"}
	// JSON that is kept as sent stays raw in Go, where decoding it would round large numbers.
	anySchema    = schema{Nullable: true, GoType: "json.RawMessage", NoPointer: true, OmitIfEmpty: true}
	objectSchema = schema{Type: "object", Values: &schema{Nullable: true}, GoType: "json.RawMessage", NoPointer: true}
)

func referenceTo(name string) schema { return schema{Ref: "#/components/schemas/" + name} }

// The schemas that have no Go type.
const (
	errorReply   = "ErrorReply"
	appendResult = "AppendResult"
)

// optional lists the fields that a request may leave out, although Go always sends them.
var optional = []string{"Signer.Keys", "SubscriptionNackRequest.Positions"}

// property is a field of a struct's JSON.
type property struct {
	reflect.StructField
	owner reflect.Type // the struct that declares it, which may be an embedded one
}

// propertiesOf yields the same fields as fieldsOf.
func propertiesOf(t reflect.Type) iter.Seq[property] {
	return func(yield func(property) bool) {
		for _, f := range reflect.VisibleFields(t) {
			owner := t
			if len(f.Index) > 1 {
				owner = t.FieldByIndex(f.Index[:len(f.Index)-1]).Type
			}
			if owner.Kind() == reflect.Pointer {
				owner = owner.Elem()
			}
			if name := jsonName(f); name != "" && name != "-" && !yield(property{f, owner}) {
				return
			}
		}
	}
}

func (p property) String() string { return p.owner.Name() + "." + p.Name }

// required reports whether every message has the field.
func (p property) required() bool {
	return !strings.Contains(p.Tag.Get("json"), ",omit") && !slices.Contains(optional, p.String())
}

// components builds the named schemas of the document.
type components struct {
	t       *testing.T
	source  source
	schemas map[string]schema
	names   map[string]bool // the types that a description may name
}

func newComponents(t *testing.T) components {
	c := components{t, readSource(t), map[string]schema{}, map[string]bool{"OneAppend": true}}
	for _, m := range messages {
		c.names[m.request.Name()], c.names[m.reply.Name()] = m.request.NumField() > 0, true
	}
	c.addErrorReply()
	c.addAppendResult()
	return c
}

// addErrorReply adds the only reply that has the field error.
func (c components) addErrorReply() {
	s := schema{
		Description: "The reply to a failed request.", Type: "object",
		Required: []string{"type", "error"}, Properties: map[string]schema{},
	}
	for p := range propertiesOf(reflect.TypeFor[api.Reply]()) {
		s.Properties[jsonName(p.StructField)] = c.property(p)
	}
	c.schemas[errorReply] = s
}

// addAppendResult adds one schema for the three forms of a result of write.appends. Generators handle that
// better than oneOf, which would also need a discriminator: two of the forms have the same type.
func (c components) addAppendResult() {
	s := schema{
		Description: "The reply that one append would get on its own. It has `error` if the append was refused, " +
			"and `results` if its events name their own streams.",
		Type: "object", Required: []string{"type"}, Properties: maps.Clone(c.schemas[errorReply].Properties),
	}
	maps.Copy(s.Properties, c.object(reflect.TypeFor[api.AppendSeveralResponse]()).Properties)
	maps.Copy(s.Properties, c.object(reflect.TypeFor[api.AppendResponse]()).Properties)
	c.schemas[appendResult] = s
}

// of returns the schema of a Go type. That of a struct is a reference to a component.
func (c components) of(t reflect.Type) schema {
	switch t {
	case reflect.TypeFor[time.Time]():
		return schema{Type: "string", Format: "date-time"}
	case reflect.TypeFor[json.RawMessage]():
		return objectSchema
	case reflect.TypeFor[[]byte]():
		return schema{Type: "string", Format: "byte"}
	case reflect.TypeFor[api.Digest]():
		return stringSchema
	case reflect.TypeFor[api.NodeNames]():
		t = reflect.TypeFor[[]string]()
	}
	switch t.Kind() {
	case reflect.Pointer:
		return c.of(t.Elem())
	case reflect.String:
		return stringSchema
	case reflect.Bool:
		return schema{Type: "boolean"}
	case reflect.Int, reflect.Int64:
		return integerSchema
	case reflect.Uint64, reflect.Uint32:
		return schema{Type: "integer", Format: "int64", Minimum: new(0)}
	case reflect.Float32:
		return schema{Type: "number", Format: "float"}
	case reflect.Float64:
		return schema{Type: "number", Format: "double"}
	case reflect.Slice:
		return schema{Type: "array", Items: new(c.of(t.Elem()))}
	case reflect.Map:
		return schema{Type: "object", Values: new(c.of(t.Elem()))}
	case reflect.Struct:
		if _, has := c.schemas[t.Name()]; !has {
			c.schemas[t.Name()] = schema{} // first, because a type may contain itself
			c.schemas[t.Name()] = c.object(t)
		}
		return referenceTo(t.Name())
	}
	c.t.Fatalf("say what the schema of %v is", t)
	return schema{}
}

// object returns the schema of a struct.
func (c components) object(t reflect.Type) schema {
	s := schema{Description: c.description(t, ""), Type: "object", Properties: map[string]schema{}}
	for p := range propertiesOf(t) {
		name := jsonName(p.StructField)
		if _, has := s.Properties[name]; has {
			c.t.Errorf("api.%s has two fields with the JSON name %s", t.Name(), name)
		}
		if p.String() == "Reply.Error" { // only an errorReply has it
			continue
		}
		s.Properties[name] = c.property(p)
		if p.required() {
			s.Required = append(s.Required, name)
		}
	}
	return s
}

// property returns the schema of a field, with its description.
func (c components) property(p property) (s schema) {
	switch {
	case p.String() == "AppendsRequest.Appends": // Go keeps the elements encoded, here and in the results
		s = c.of(reflect.TypeFor[[]api.OneAppend]())
	case p.String() == "AppendsResponse.Results":
		s = schema{Type: "array", Items: new(referenceTo(appendResult))}
	case p.Type == reflect.TypeFor[json.RawMessage]() && p.Name == "Data": // all other raw JSON is an object
		s = anySchema
	default:
		s = c.of(p.Type)
	}
	if s.Ref != "" { // OpenAPI 3.0 ignores the siblings of a reference
		s = schema{AllOf: []schema{s}}
	}
	// Go writes a nil slice or map as null, so an empty one in a reply may be null.
	kind, always := p.Type.Kind(), !strings.Contains(p.Tag.Get("json"), ",omit")
	if (kind == reflect.Slice || kind == reflect.Map) && always && !strings.HasSuffix(p.owner.Name(), "Request") {
		s.Nullable, s.NoPointer = true, true
	}
	// Unless these are nullable, generated clients send an empty list for none, or leave out a version of 0.
	if (kind == reflect.Slice || kind == reflect.Pointer) && !p.required() && s.GoType == "" && s.AllOf == nil {
		s.Nullable, s.OmitIfEmpty = true, true
	}
	s.Description = c.description(p.owner, p.Name)
	return s
}

// description returns the description of a struct's field, or of the struct itself if field is empty.
func (c components) description(t reflect.Type, field string) string {
	key, name := t.Name(), t.Name()
	if field != "" {
		key, name = key+"."+field, field
	}
	text, err := translation{c.source, t, c.names}.describe(name, c.source.comments[key])
	if err != nil {
		c.t.Errorf("api.%s cannot be described in openapi.json: %v", key, err)
	}
	return text
}
