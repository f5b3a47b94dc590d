package schema

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/quorate/quorate/api"
)

func mustCompile(t testing.TB, file string) *File {
	t.Helper()
	f, err := Compile([]byte(file))
	if err != nil {
		t.Fatalf("%.300s: %v", file, err)
	}
	return f
}

// fileOf returns a file with one event type, E.
func fileOf(schema string) string { return `{"properties":{"E":` + schema + `}}` }

// withDefs returns a file whose type E is the definition a.
func withDefs(defs string) string {
	return `{"properties":{"E":{"$ref":"#/$defs/a"}},"$defs":{` + defs + `}}`
}

// verdict returns "rule: message", or "".
func verdict(f *File, typ, data string) string {
	if v := new(Checker).Check(f, typ, []byte(data), false); v != nil {
		return v.Rule + ": " + v.Message
	}
	return ""
}

func repeated(item string, n int) string { return strings.TrimSuffix(strings.Repeat(item+",", n), ",") }

func numbered(format string, n int) string {
	items := make([]string, n)
	for i := range items {
		items[i] = fmt.Sprintf(format, i)
	}
	return strings.Join(items, ",")
}

func TestViolations(t *testing.T) {
	const someReaders = ", and some readers take it for that field"
	const tree = `{"$id":"Tree","properties":{"n":{"type":"integer"},"up":{"$ref":"#"}}`
	const shapes = `{"oneOf":[{"properties":{"kind":{"const":"circle"},"r":{"type":"number"}},"required":["r"]},
		{"properties":{"kind":{"const":"square"},"side":{"type":"number"}},"required":["side"]}]}`
	for _, c := range []struct{ schema, data, want string }{
		{`{"properties":{"total":{"type":"integer"}}}`, `{"total":"secret"}`, "type: /total must be an integer"},
		{`{"properties":{"total":{"type":"integer"}}}`, `{"total":12.0}`, ""},
		{`{"properties":{"total":{"type":"integer"}}}`, `{"total":1.25e1}`, "type: /total must be an integer"},
		{`{"type":"object"}`, ``, "type: the data must be an object"},
		{`{"type":["object","null"]}`, ``, ""},
		{`{"required":["b","a"]}`, `{}`, "required: /b is required"},
		{`{"items":{"minimum":0.5}}`, `[1,1,-7,1,1,1,1,1,1,1,-8]`, "minimum: /2 must be at least 0.5"},
		{`{"maximum":9007199254740992}`, `9007199254740993`, "maximum: the data must be at most 9007199254740992"},
		{`{"multipleOf":0.01}`, `19.99`, ""},
		{`{"multipleOf":0.01}`, `19.991`, "multipleOf: the data must be a multiple of 0.01"},
		{`{"enum":["a",1]}`, `1.0`, ""},
		{`{"enum":["a",1]}`, `"secret"`, `enum: the data must be one of "a", 1`},
		{`{"anyOf":[{"const":"a"},{"const":"b","type":"string"}]}`, `"c"`, `enum: the data must be one of "a", "b"`},
		{`{"anyOf":[{"type":"string"},{"type":"null"}]}`, `7`, "type: the data must be a string or null"},
		{`{"anyOf":[{"type":"string","maxLength":1},{"type":"null"}]}`, `"ab"`,
			"maxLength: the data must have at most 1 character"},
		{`{"anyOf":[{"minLength":3},{"maxLength":1}]}`, `"ab"`,
			"anyOf: the data must fit one of the alternatives in #/properties/E"},
		{shapes, `{"kind":"square","side":"secret"}`, "type: /side must be a number"},
		{shapes, `{"kind":"secret"}`, `enum: /kind must be one of "circle", "square"`},
		{shapes, `{"r":1,"side":1}`, "oneOf: the data must fit exactly one of the alternatives in #/properties/E"},
		{`{"uniqueItems":true}`, `[{"a":1,"b":[]},{"b":[],"a":1.0}]`, "uniqueItems: the data must not have an item twice"},
		{`{"uniqueItems":true}`, `[[1],[-1],"1",["1"]]`, ""},
		{`{"dependentRequired":{"a":["b"]}}`, `{"a":1}`, `dependentRequired: /b is required together with "a"`},
		{`{"prefixItems":[true],"items":false}`, `[1,2]`, "items: /1 is not allowed"},

		{`{"discriminator":{"propertyName":"kind"},` + shapes[1:], `{"r":1}`, "required: /kind is required"},
		{`{"properties":{"a":` + tree + `},"b":` + tree + `,"description":"Again."}}}`, `{"b":{"up":{"n":""}}}`,
			"type: /b/up/n must be an integer"},

		// Names may be data too.
		{`{"additionalProperties":false}`, `{"totl":1}`, "additionalProperties: /totl is not allowed"},
		{`{"additionalProperties":false}`, `{"secret@example.com":1}`, "additionalProperties: /* is not allowed"},
		{`{"additionalProperties":{"properties":{"n":{"type":"integer"}}}}`, `{"secret":{"n":""}}`,
			"type: /*/n must be an integer"},
		{`{"properties":{"a":{"propertyNames":{"maxLength":2}},"b":true}}`, `{"a":{"secret":1},"b":1}`,
			"propertyNames: /a has a field whose name is not allowed"},

		// What readers disagree on, or cannot represent.
		{`{"properties":{"a":{"type":"integer"}}}`, `{"a":"x","\u0061":1}`,
			"json: /a is given twice, and readers disagree on which one counts"},
		{`{"properties":{"total":{"minimum":0}}}`, `{"Total":-5,"total":1}`,
			"json: /Total differs only in case from total" + someReaders},
		{`{"properties":{"id":{},"ID":{},"names":{}}}`, `{"id":1,"ID":2,"names":{"Id":1,"a":1,"A":1}}`, ""},
		{`{"properties":{"id":{},"user":{"properties":{"ID":{}}}}}`, `{"id":1,"ID":2}`,
			"json: /ID differs only in case from id" + someReaders},
		{`{"properties":{"name":{},"tags":{"type":"object"}}}`, `{"tags":{"name":1,"Name":2}}`, ""},
		{`{"patternProperties":{"^id":{}},"additionalProperties":false}`, `{"Secret":1}`, "additionalProperties: /* is not allowed"},
		{`{"properties":{"total":{"minimum":0}}}`, `{"TOTAL":-5}`, "json: /TOTAL differs only in case from total" + someReaders},
		{`{"items":{"not":{"required":["role"],"properties":{"role":{"const":"admin"}}}}}`,
			`[{},{"Role":"admin"},{"ROLE":1}]`, "json: /1/Role differs only in case from role" + someReaders},
		{`{"properties":{"total":{}},"patternProperties":{"^T.x":{}}}`, `{"Total":1}`,
			"json: /Total differs only in case from total" + someReaders},
		{`{"properties":{"total":{}},"patternProperties":{"^T":{}}}`, `{"Total":1}`, ""},
		{`{"anyOf":[{"required":["name"]},{"additionalProperties":{"type":"integer"}}]}`, `{"Name":1}`, ""},
		{`{"oneOf":[{"properties":{"k":{"const":1},"id":{}}},{"properties":{"k":{"const":2},"ID":{}}}]}`, `{"k":1,"ID":1}`,
			"json: /ID differs only in case from id" + someReaders},
		{`{"anyOf":[{"additionalProperties":{"type":"string"}},{"properties":{"total":{}}}]}`, `{"total":1,"Total":-5}`,
			"json: /Total differs only in case from total" + someReaders},
		{`{"anyOf":[{"properties":{"total":{}}},{"additionalProperties":{"type":"integer"}}]}`, `{"Total":1}`, ""},
		{`{"anyOf":[{"required":["b"],"properties":{"h":{"required":["accept"]}}},{}]}`, `{"h":{"Accept":1}}`, ""},
		{`{"oneOf":[{"properties":{"d":{"required":["n"]}}},
			{"properties":{"k":{"type":"string"},"d":{"additionalProperties":{"type":"string"}}}}]}`,
			`{"k":1,"d":{"n":1,"N":2}}`, "json: /d/N differs only in case from n" + someReaders},
		{`{"properties":{"n":{}},"if":{"additionalProperties":{"type":"string"}},"then":{}}`, `{"N":1}`,
			"json: /N differs only in case from n" + someReaders},
		{`{"properties":{"total":{}},"unevaluatedProperties":{"type":"string"}}`, `{"Total":""}`, ""},
		{`{"anyOf":[{"properties":{"total":{}}},{"required":["a"]}]}`, `{"a":1,"Total":1}`, ""},
		{`{"items":{"properties":{"n":{}}},"contains":{"additionalProperties":{"const":0}}}`, `[{"n":0},{"N":1}]`,
			"json: /1/N differs only in case from n" + someReaders},
		{`{"properties":{"n":{}},"allOf":[{"additionalProperties":true}],"unevaluatedProperties":{"type":"string"}}`,
			`{"N":1}`, "json: /N differs only in case from n" + someReaders},
		{`{"not":{"properties":{"n":{}},"additionalProperties":false}}`, `{"N":1}`,
			"json: /N differs only in case from n" + someReaders},
		{`{"not":{"anyOf":[{"properties":{"r":{"const":1}}},{"properties":{"r":{"const":2}}}]}}`, `{"r":0,"R":1}`,
			"json: /R differs only in case from r" + someReaders},
		{`{"if":{"const":0},"then":false}`, `0`, "not: the data is excluded by #/properties/E/then"},
		{`{"dependentSchemas":{"a":{"required":["x"]},"b":{"required":["y"]}}}`, `{"a":1,"b":1}`, "required: /x is required"},
		{`{"oneOf":[{"properties":{"c":{"enum":[1,2]},"k":{"const":"a"}}},{"properties":{"k":{"const":"b"}}}]}`,
			`{"c":1,"k":"x"}`, `enum: /k must be one of "a", "b"`},
		{`{"dependentRequired":{"card":["cvc"]}}`, `{"Card":1}`, "json: /Card differs only in case from card" + someReaders},
		{`{"allOf":[{"properties":{"id":{}}},{"properties":{"ID":{}}}]}`, `{"id":1,"ID":2}`, ""},
		{`{"properties":{"name":{}},"additionalProperties":{"type":"integer"}}`, `{"name":"","Name":2}`, ""},
		{`{"allOf":[{"patternProperties":{"^id":{}}}],"unevaluatedProperties":false}`, `{"Secret":1}`,
			"additionalProperties: /* is not allowed"},
		{`{"patternProperties":{"^S":false}}`, `{"Secret":1}`, "additionalProperties: /* is not allowed"},
		{`{"unevaluatedProperties":false}`, `{"totl":1}`, "additionalProperties: /totl is not allowed"},
		{`{"properties":{"total":{"minimum":0},"by":{}}}`, `{"total":5,"by":{"Total":-5}}`, ""},
		{`{"minimum":0}`, `1e9999999999`,
			"json: the data is a number with more than 400 digits, which most readers cannot represent"},
		{`{"items":{"type":"integer"}}`, `[1e999999]`,
			"json: /0 is a number with more than 400 digits, which most readers cannot represent"},
		{`{"minimum":0}`, `5e-324`, ""},
	} {
		f := mustCompile(t, fileOf(c.schema))
		for range 10 { // the library walks maps in any order
			if got := verdict(f, "E", c.data); got != c.want {
				t.Fatalf("%s against %s: %q, want %q", c.data, c.schema, got, c.want)
			}
		}
	}
}

// A header drops the spaces around a type, so consumers would take the event for one that was checked.
func TestSpacesAroundATypeAvoidNoCheck(t *testing.T) {
	f := mustCompile(t, fileOf(`{"type":"integer"}`))
	for _, typ := range []string{"E ", " E"} {
		if misfit, fit := verdict(f, typ, `"x"`), verdict(f, typ, "1"); misfit == "" || fit != "" {
			t.Errorf("%q: a text gets %q, a number %q", typ, misfit, fit)
		}
	}
}

func TestTheErrorIsTheCause(t *testing.T) {
	for _, c := range [][3]string{
		{`{"anyOf":[{"properties":{"k":{"const":"bank"}}},{"properties":{"k":{"const":"card"},"brand":{"enum":["a","b"]}}}]}`,
			`{"k":"card","brand":"c"}`, `enum: /brand must be one of "a", "b"`},
		{`{"type":"object","not":{}}`, `{}`, "not: the schema does not allow this event type"},
		{`{"unevaluatedProperties":false,"allOf":[{"properties":{"a":{},"b":{"items":{"type":"null"}}}}]}`,
			`{"a":1,"b":[1]}`, "type: /b/0 must be null"},
		{`{"properties":{"old":{"type":"string","not":{}}}}`, `{"old":"x"}`, "not: /old is not allowed"},
		{`{"anyOf":[{"const":"auto"},{"type":"integer"}]}`, `1.5`,
			"anyOf: the data must fit one of the alternatives in #/properties/E"},
		{`{"anyOf":[{"anyOf":[{"type":"null"},{"type":"object"}]},{"const":"auto"}]}`, `1.5`,
			"anyOf: the data must fit one of the alternatives in #/properties/E"},
		{`{"anyOf":[{"const":"auto"},{"type":"null"}]}`, `1.5`, `const: the data must be "auto"`},
		{`{"unevaluatedProperties":false,"anyOf":[{"additionalProperties":{"type":"integer"}},{}]}`, `{"ann":"3"}`,
			"additionalProperties: /* is not allowed"},
		{`{"discriminator":"k","oneOf":[{"properties":{"k":{"const":1}}}]}`, `{}`, "required: /k is required"},
	} {
		if got := verdict(mustCompile(t, fileOf(c[0])), "E", c[1]); got != c[2] {
			t.Errorf("%s: %q, want %q", c[1], got, c[2])
		}
	}
}

func TestAPlaceHidesOnlyIndexes(t *testing.T) {
	f := mustCompile(t, fileOf(`{"properties":{"404":{"items":{"required":["3-d"]}}}}`))
	if v := new(Checker).Check(f, "E", []byte(`{"404":[{}]}`), false); v.Path != "/404/0/3-d" || v.Place != "/404/*/3-d" {
		t.Errorf("%+v", v)
	}
}

func TestBoundsAreExact(t *testing.T) {
	f := mustCompile(t, fileOf(`{"exclusiveMinimum":0.09999999999999999999,"maximum":9007199254740992}`))
	for range 2 { // one number must not leave the bounds off for the next
		for data, fits := range map[string]bool{
			"1": true, "0.1": true, "0.09": false, "9007199254740992": true, "9007199254740993": false, "1e16": false,
		} {
			if got := verdict(f, "E", data); (got == "") != fits {
				t.Errorf("%s: %q", data, got)
			}
		}
	}
}

func TestPydanticsPatternForADecimalMatchesToTheEnd(t *testing.T) {
	f := mustCompile(t, fileOf(`{"pattern":"^(?!^[-+.]*$)[+-]?0*(?:\\d{0,8}|(?=[\\d.]{1,11}0*$)\\d{0,8}\\.\\d{0,2}0*$)"}`))
	for text, fits := range map[string]bool{"12": true, "12.50": true, "0E-8": true, "1.5E+3": true,
		"abc": false, "12,50": false, "e5": false, "1e9": false, "1E-3": false} {
		if got := verdict(f, "E", `"`+text+`"`); (got == "") != fits {
			t.Errorf("%s: %q", text, got)
		}
	}
}

func TestFormats(t *testing.T) {
	for name, cases := range map[string]map[string]bool{
		"date": {"2028-02-29": true, "2027-02-29": false, "0000-01-01": false, "2027-1-01": false,
			"2027-01-011": false},
		"date-time": {
			"2027-01-01T10:00:00Z": true, "2027-01-01t10:00:00.123456789123z": true, "2027-01-01T10:00:00+05:30": true,
			"2027-01-01T10:00:00": false, "2027-01-01 10:00:00Z": false, "2027-01-01T1:00:00.0Z": false,
			"2027-01-01T10:00:00,5Z": false, "2027-01-01T10:00:00+16:00": false, "2027-01-01T10:00:00+01:60": false,
			"2027-01-01T+1:00:00Z": false, "2016-12-31T23:59:60Z": false,
		},
		"uuid4": {
			"123e4567-E89B-42d3-a456-426614174000": true, "123e4567e89b42d3a456426614174000": false,
			"123e4567-e89b-42d3-a456-42661417400g": false, "123e4567-e89b-12d3-a456-426614174000": false,
			"123e4567-e89b-42d3-c456-426614174000": false,
		},
		"email": {"no address": true},
	} {
		for _, draft := range []string{"", `"$schema":"http://json-schema.org/draft-07/schema#",`} {
			f := mustCompile(t, `{`+draft+`"properties":{"E":{"format":"`+name+`"}}}`)
			for text, fits := range cases {
				if got := verdict(f, "E", `"`+text+`"`); (got == "") != fits {
					t.Errorf("%s as %s: %q", text, name, got)
				}
			}
		}
	}
}

func TestTheTopOfAFile(t *testing.T) {
	const unknown, binary = "additionalProperties: the schema does not allow this event type",
		"json: the data must be JSON, but has come as bytes: in data_base64, or with another content type"
	const a = `"properties":{"A":{"type":"integer"},"Blob":{"description":"any bytes"}}`
	for _, c := range []struct {
		file, typ, data, want string
		isBinary, closed      bool
	}{
		{file: `{` + a + `,"required":["A","Blob"]}`, typ: "A", data: `1`},
		{file: `{` + a + `}`, typ: "B", data: `{"a":1,"a":1e999}`},
		{file: `{` + a + `,"additionalProperties":{"type":"object"}}`, typ: "a", data: `{"blob":1}`},
		{file: `{` + a + `}`, typ: "B", data: "\xff", isBinary: true},
		{file: `{` + a + `}`, typ: "A", data: "1", isBinary: true, want: binary},
		{file: `{` + a + `,"additionalProperties":false}`, typ: "B", want: unknown, closed: true},
		{file: `{` + a + `,"additionalProperties":false}`, typ: "Blob", data: "\xff", isBinary: true, closed: true},
		{file: `{"$ref":"#/definitions/all","definitions":{"all":{` + a + `,"required":["Blob"]}}}`, typ: "A", data: `1`},
		{file: `{"allOf":[{` + a + `},{"properties":{"B":true}}],"unevaluatedProperties":false}`, typ: "B", closed: true},
		{file: `{"allOf":[{` + a + `}],"unevaluatedProperties":false}`, typ: "B", want: unknown, closed: true},
		{file: `{"allOf":[{"properties":{"A":true}},{` + a + `}]}`, typ: "A", data: `""`,
			want: "type: the data must be an integer"},
		{file: `{"patternProperties":{"^Order":{"type":"object"}}}`, typ: "OrderPaid", data: `1`,
			want: "type: the data must be an object"},
		{file: `{"additionalProperties":{"type":"object"}}`, typ: "X", data: "x", isBinary: true, want: binary},
		{file: `{"additionalProperties":{"type":"object"}}`, typ: "X", data: `{}`},
		{file: `{"properties":{"Retired":false}}`, typ: "Retired", data: `{}`, want: unknown},
	} {
		f, got := mustCompile(t, c.file), ""
		if v := new(Checker).Check(f, c.typ, []byte(c.data), c.isBinary); v != nil {
			got = v.Rule + ": " + v.Message
		}
		if got != c.want || (f.OtherTypes() == api.OthersRefused) != c.closed {
			t.Errorf("%s %q against %s: %q, want %q; other types: %v", c.typ, c.data, c.file, got, c.want,
				f.OtherTypes())
		}
	}
}

// A document whose nodes are told apart by a tag costs as much as it has nodes.
func TestTaggedAlternativesAreNotTriedInDepth(t *testing.T) {
	f := mustCompile(t, withDefs(`"a":{"anyOf":[`+numbered(
		`{"type":"object","properties":{"type":{"const":"n%d"},"content":{"items":{"$ref":"#/$defs/a"}}}}`, 12)+`]}`))
	nested := func(leaf string) string {
		return strings.Repeat(`{"type":"n11","content":[`, 40) + leaf + strings.Repeat(`]}`, 40)
	}
	if got := verdict(f, "E", nested(`{"type":"n3"}`)); got != "" {
		t.Error(got)
	}
	if got := verdict(f, "E", nested(`7`)); !strings.HasPrefix(got, "type: /content/0/content/0/") {
		t.Error(got)
	}
}

func TestAnInheritedTagRulesAnAlternativeOut(t *testing.T) {
	f := mustCompile(t, withDefs(`"base":{"type":"object"},"a":{"oneOf":[`+numbered(`{"allOf":[{"$ref":"#/$defs/base"},
		{"properties":{"type":{"const":"n%d"},"content":{"$ref":"#/$defs/a"}}}]}`, 3)+`]}`))
	if got := verdict(f, "E", strings.Repeat(`{"type":"n1","content":`, 40)+`{"type":"n0"}`+strings.Repeat("}", 40)); got != "" {
		t.Error(got)
	}
	if got := verdict(f, "E", `{"type":"x"}`); got != `enum: /type must be one of "n0", "n1", "n2"` {
		t.Error(got)
	}
}

func TestWhatToolsAndDraftsDifferIn(t *testing.T) {
	const contains = `{"contains":{"type":"string"},"unevaluatedItems":{"type":"integer"}}`
	const pair = `{"$id":"Pair","$schema":"http://json-schema.org/draft-07/schema#","items":[{},{"type":"string"}]}`
	const nested = `{"$id":"a/list","items":` + pair + `}`
	bundle := func(name, typ string) string {
		return `{"$id":"` + name + `/e","$defs":{"v":{"$id":"v","type":"` + typ + `"}},"items":{"$id":"p","$ref":"v"}}`
	}
	for _, c := range [][3]string{
		{`{"$schema":"https://json-schema.org/draft/2020-12/schema","properties":{"A":` + pair + `,"E":` + pair + `}}`,
			`[1,2]`, "type: /1 must be a string"},
		{`{"components":{"pair":` + pair + `},"properties":{"E":` + pair + `}}`, `[1,2]`, "type: /1 must be a string"},
		{`{"properties":{"A":` + nested + `,"B":{"$id":"Pair"},"E":` + nested + `}}`, `[[1,2]]`,
			"type: /0/1 must be a string"},
		{`{"properties":{"A":` + bundle("a", "string") + `,"E":` + bundle("b", "integer") + `}}`, `["a"]`,
			"type: /0 must be an integer"},
		{`{"$schema":"https://json-schema.org/draft/2019-09/schema",` + fileOf(contains)[1:], `["a",1]`,
			"type: /0 must be an integer"},
		{fileOf(contains), `["a",1]`, ""},
		{fileOf(`{"items":[],"additionalItems":false}`), `[1]`, "items: /0 is not allowed"},
		{fileOf(`{"items":[]}`), `[1]`, ""},
		{fileOf(`{"dependentRequired":{"items":[]},"prefixItems":[false]}`), `[1]`, "items: /0 is not allowed"},
		{fileOf(`{"properties":{"a":{"enum":[{"$id":"1"}]},"b":{"enum":[{"$id":"1"}]}}}`), `{"b":{"$id":"1"}}`, ""},
	} {
		if got := verdict(mustCompile(t, c[0]), "E", c[1]); got != c[2] {
			t.Errorf("%s against %s: %q, want %q", c[1], c[0], got, c[2])
		}
	}
}

func TestARequestHasABudget(t *testing.T) {
	table := NewTable().With(api.SchemaRecord{Name: "s", Stores: []string{"*"}, Schema: []byte(withDefs(
		`"a":{"allOf":[` + repeated(`{"$ref":"#/$defs/b"}`, 100) + `]},"b":{"allOf":[` + repeated(`{"type":"integer"}`, 100) + `]}`))})
	events := make([]api.NewEvent, 100)
	for i := range events {
		events[i] = api.NewEvent{Type: "E", Data: []byte("1")}
	}
	if err := table.Admit(new(Checker), table.Named("s"), events); !err.Is(api.ErrTooLarge) {
		t.Errorf("one large append: %v", err)
	}
	var request Checker
	var err *api.Error
	admitted := 0
	for ; err == nil && admitted < len(events); admitted++ {
		err = table.Admit(&request, table.Named("s"), events[:1])
	}
	if !err.Is(api.ErrOverloaded) || admitted < 10 {
		t.Errorf("append %d of a request: %v", admitted, err)
	}
	warns := table.Named("s").SchemaRecord
	warns.Warn = true
	if err := table.Admit(&request, table.With(warns).Named("s"), events[:1]); err != nil {
		t.Errorf("a schema that only warns: %v", err)
	}
}

func TestLargeChecksTakeTurns(t *testing.T) {
	f := mustCompile(t, fileOf(`{"items":{"type":"integer"}}`))
	places, large := make(gate, 1), []byte("["+repeated("1", 10_000)+"]")
	places <- struct{}{}
	if v := (&Checker{gate: places}).Check(f, "E", []byte("[1]"), false); v != nil { // a small one does not wait
		t.Fatal(v)
	}
	var checks sync.WaitGroup
	for range 4 {
		checks.Go(func() {
			if v := (&Checker{gate: places}).Check(f, "E", large, false); v != nil {
				t.Error(v)
			}
		})
	}
	<-places
	checks.Wait()
	var m meter
	m.start(places)
	m.charge(2 * smallWork)
	held := len(places)
	if m.stop(); held != 1 || len(places) != 0 {
		t.Errorf("a large check held %d places, and has left %d", held, len(places))
	}
}
