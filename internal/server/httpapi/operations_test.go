package httpapi

import (
	"regexp"
	"slices"
	"strings"

	"github.com/quorate/quorate/api"
)

// The objects of OpenAPI 3.0 that describe requests.
type (
	pathItem struct {
		Parameters []parameter `json:"parameters,omitempty"`
		Get        *operation  `json:"get,omitempty"`
		Post       *operation  `json:"post"`
	}
	operation struct {
		ID          string          `json:"operationId"`
		Summary     string          `json:"summary"`
		Description string          `json:"description,omitempty"`
		Tags        []string        `json:"tags"`
		Security    []object        `json:"security,omitempty"`
		Parameters  []parameter     `json:"parameters,omitempty"`
		RequestBody *body           `json:"requestBody,omitempty"`
		Responses   map[string]body `json:"responses"`
	}
	parameter struct {
		Name        string   `json:"name"`
		In          string   `json:"in"`
		Description string   `json:"description"`
		Required    bool     `json:"required,omitempty"`
		Schema      *schema  `json:"schema,omitempty"`
		Content     *content `json:"content,omitempty"`
	}
	body struct {
		Description string  `json:"description,omitempty"`
		Required    bool    `json:"required,omitempty"`
		Content     content `json:"content,omitzero"`
	}
	// content has JSON first, because some generators use only the first media type.
	content struct {
		JSON       media  `json:"application/json"`
		CloudEvent *media `json:"application/cloudevents+json,omitempty"`
		Batch      *media `json:"application/cloudevents-batch+json,omitempty"`
	}
	media struct {
		Schema schema `json:"schema"`
	}
)

var placeholder = regexp.MustCompile(`<(\w+)>`)

// placeholders describes the parameters of paths.
var placeholders = map[string]string{
	"store": "The store's name: 1 to 64 of `A-Z a-z 0-9 _ -`.",
	"stream": "The stream's name: 1 to 512 bytes of UTF-8, without wildcards, spaces or control characters. " +
		"Single dots may separate its parts.",
	"name": "The name of the subscription, view or follower: 1 to 64 of `A-Z a-z 0-9 _ -`.",
	"node": "The node's name.",
	"user": "The user's name.",
	"id":   "The id of a submission, or the `request_id` of a transaction.",
}

// howToFollow describes server-sent events in words only. A generated client would put a listed media type into
// Accept, and then wait for the end of a reply that has none.
const howToFollow = "Returns one page. To receive past events and then new ones as server-sent events, send a GET " +
	"with `Accept: " + eventStream + "`, without `limit` and `backward`. That reply does not end, so use a " +
	"library for server-sent events. To resume, send the last message's `id` in the header `Last-Event-ID` or " +
	"the parameter `" + resumeParameter + "`. With the parameter `" + marksParameter + "`, an id also shows " +
	"whether the cluster has gone back in time."

// pathItem describes a verb.
func (c components) pathItem(v api.Verb, m message, summary string) pathItem {
	item := pathItem{Post: c.post(v, m, summary)}
	for _, found := range placeholder.FindAllStringSubmatch(v.Subject(), -1) {
		name := found[1]
		if placeholders[name] == "" {
			c.t.Errorf("describe <%s> of %s in placeholders", name, v.Subject())
		}
		item.Parameters = append(item.Parameters,
			parameter{Name: name, In: "path", Description: placeholders[name], Required: true, Schema: &stringSchema})
		if name == "stream" {
			item.Parameters = append(item.Parameters, parameter{
				Name: nameParameter, In: "query", Schema: &stringSchema,
				Description: "The stream's name, if the path has `" + nameElsewhere + "` in its place. Use it behind " +
					"a proxy that normalizes paths, which changes a name such as `a//b`.",
			})
		}
	}
	if v.Class == api.ClassRead {
		item.Get = c.get(v, m, summary)
	}
	return item
}

// operation describes what GET and POST share. Its id is a name such as configWritePut or writeSubscriptionAck.
func (c components) operation(v api.Verb, m message, summary string) *operation {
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
	op := &operation{
		ID: strings.Join(words, ""), Summary: strings.TrimSuffix(sentence(summary), "."), Tags: []string{tag},
		Responses: map[string]body{
			"200":     {Description: "The result.", Content: jsonOf(c.of(m.reply))},
			"default": {Description: "An error. Its code is the status.", Content: jsonOf(referenceTo(errorReply))},
		},
	}
	if follows(api.Subject{Store: v.Scope, Class: v.Class, Verb: v.Verb}) {
		op.Description = howToFollow
	}
	return op
}

func jsonOf(s schema) content { return content{JSON: media{s}} }

func (op *operation) addHeader(name, description string, s schema) {
	op.Parameters = append(op.Parameters, parameter{Name: name, In: "header", Description: description, Schema: &s})
}

func (c components) post(v api.Verb, m message, summary string) *operation {
	op := c.operation(v, m, summary)
	if v.Class == api.ClassRead {
		op.ID += "ByPost"
	}
	if m.request.NumField() > 0 {
		op.RequestBody = &body{Content: jsonOf(c.of(m.request))}
		op.RequestBody.Required = len(c.schemas[m.request.Name()].Required) > 0
	}
	if v.Verb == "append" && v.Name != "" {
		event := schema{Description: "A CloudEvent in structured mode.", Type: "object", Values: objectSchema.Values}
		op.RequestBody.Content.CloudEvent = &media{event}
		op.RequestBody.Content.Batch = &media{schema{Type: "array", Items: &event}}
	}
	if v.Verb == "append" {
		op.addHeader("Idempotency-Key", "The id of events that have none, which makes a retry safe.", stringSchema)
		op.Responses["202"] = body{Description: "The CloudEvents are written, if there were any. This is the reply " +
			"to an empty batch, and to a request with `Prefer: reply`."}
	}
	// An append to several streams has the field, but refuses it.
	if _, has := m.request.FieldByName("ExpectedVersion"); has && (v.Verb != "append" || v.Name != "") {
		op.addHeader("Expected-Version", "An alternative to the field `expected_version`.", integerSchema)
	}
	if _, has := m.request.FieldByName("RequestID"); has {
		op.addHeader("Idempotency-Key", "An alternative to the field `request_id`.", stringSchema)
	} else if strings.HasPrefix(v.Verb, "user_") || v.Verb == "auth" {
		op.addHeader("Idempotency-Key", "With the same key, a repetition of the request changes nothing.", stringSchema)
	}
	if v.Scope == api.ScopeStore && v.Class == api.ClassWrite {
		op.addHeader("Store-Incarnation", "The write fails unless the store has this incarnation.", integerSchema)
		if _, has := m.request.FieldByName("ExpectedVersion"); has || v.Verb == "appends" || v.Verb == "snapshot" {
			op.addHeader("Store-History", "The `history` of the read that has given the version or the `after`. "+
				"The write fails if the store has other events there.", stringSchema)
		}
	}
	return op
}

func (c components) get(v api.Verb, m message, summary string) *operation {
	op := c.operation(v, m, summary)
	op.Security = append(slices.Clone(security), object{"tokenInURL": []string{}})
	for f := range propertiesOf(m.request) {
		p := parameter{
			Name: jsonName(f.StructField), In: "query", Required: f.required(),
			Description: c.description(f.owner, f.Name),
		}
		if s := c.of(f.Type); s.Ref == "" {
			p.Schema = &s
		} else {
			p.Content = new(jsonOf(s))
		}
		op.Parameters = append(op.Parameters, p)
	}
	return op
}
