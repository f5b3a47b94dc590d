package schema

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
)

func TestDescribeAnExtendedBase(t *testing.T) {
	f := mustCompile(t, withDefs(`"base":{"properties":{"note":{"type":["string","null"]},"state":{"enum":["open","paid"]}}},
		"a":{"allOf":[{"$ref":"#/$defs/base"},{"properties":{
			"note":{"type":"string"},"state":{"const":"paid"},"by":{"$ref":"#/$defs/base"}}}]}`))
	var got []string
	for _, field := range f.Describe()[0].Fields {
		got = append(got, field.Path+": "+field.Kind)
	}
	if want := []string{
		"by: anything", "by.note: string or null", `by.state: string ("open", "paid")`,
		"note: string", `state: string ("paid")`,
	}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestADescriptionHoldsForAllAlternatives(t *testing.T) {
	const base = `{"type":"object","required":["k"],"properties":{"k":{"enum":["a","b","c"]}}}`
	either := func(a, b string) string {
		return `{"type":"object","oneOf":[{"properties":{"r":` + a + `}},{"properties":{"r":` + b + `}}]}`
	}
	needs := func(name string) string {
		return fmt.Sprintf(`{"type":"object","required":[%q],"properties":{%[1]q:{}}}`, name)
	}
	derived := func(tag string) string {
		return `{"allOf":[` + base + `,{"properties":{"k":{"const":"` + tag + `"}}}]}`
	}
	for _, c := range [][2]string{
		{either(`{"enum":["x"]}`, `{"type":"string"}`), "r: string false"},
		{either(`{"type":"string","format":"uuid"}`, `{"type":"string"}`), "r: string false"},
		{either(`{"type":"string"}`, `{}`), "r: anything false"},
		{either(needs("a"), needs("b")),
			"r: object false; r.a: anything, in some cases false; r.b: anything, in some cases false"},
		{`{"properties":{"r":{"type":"string"}},"anyOf":[{"properties":{"r":{"const":"x"}}},{}]}`, "r: string false"},
		{`{"properties":{"r":{"anyOf":[{"const":"x"},{"allOf":[{"type":"string"},{"minLength":1}]}]}}}`, "r: string false"},
		{`{"anyOf":[{"items":{"type":"integer"}},{"items":{}}]}`, "[]: integer, in some cases false"},
		{`{"patternProperties":{"^x":{}},"additionalProperties":{"type":"integer"}}`, "*: anything false"},
		{`{"oneOf":[{"not":{},` + needs("a")[1:] + `,` + needs("b") + `]}`, "b: anything true"},
		{`{"oneOf":[` + base + `,{"properties":{"args":{"items":{"$ref":"#/properties/E"}}}}]}`,
			`args: anything, in some cases false; args[]: anything, in some cases false; k: string ("a", "b", "c"), in some cases false`},
		{`{"if":` + needs("a") + `,"then":` + needs("b") + `,"else":{"properties":{"c":{"type":"string"}}}}`,
			"b: anything, in some cases false; c: string, in some cases false"},
		{`{"required":["a"],"if":{},"then":{"properties":{"a":{"type":"string"}}}}`, "a: string, in some cases true"},
		{`{"dependentSchemas":{"a":` + needs("b") + `}}`, "b: anything, in some cases false"},
		{`{"anyOf":[{"properties":{"a":{"type":"string"}}},{"additionalProperties":{"type":"number"}}]}`,
			"*: number, in some cases false; a: string, in some cases false"},
		{`{"anyOf":[{"properties":{"a":{"properties":{"b":{"const":1}}}}},{"additionalProperties":true}]}`,
			"a: anything, in some cases false; a.b: integer (1), in some cases false"},
		{`{"patternProperties":{"^x":{"type":"string"}}}`, "*: string, in some cases false"},
		{`{"allOf":[{"additionalProperties":{"type":"number"}},{"additionalProperties":{"type":"integer"}}]}`,
			"*: integer false"},
		{`{"properties":{"*":{"type":"string"}},"additionalProperties":{"type":"integer"}}`,
			`"*": string false; *: integer false`},
		{`{"required":["net"],"additionalProperties":{"type":"integer"}}`, "*: integer false; net: integer true"},
		{`{"patternProperties":{"^x":{"type":"string"}},"additionalProperties":true}`, "*: string, in some cases false"},
		{`{"type":"array","required":["net"]}`, ""},
		{`{"required":["net"]}`, "net: anything true"},
		{`{"properties":{"n":{},"x":{}},"patternProperties":{"n":{"type":"integer"}}}`,
			"*: integer, in some cases false; n: integer false; x: anything false"},
		{`{"allOf":[{"properties":{"a":{}}},{"additionalProperties":false}]}`, "a: nothing false"},
		{`{"anyOf":[{"required":["a"],"additionalProperties":{"type":"null"}},` + `{"properties":{"a":{"type":"string"}}}]}`,
			"*: null, in some cases false; a: string or null false"},
		{`{"items":` + derived("a") + `}`, `[]: object false; [].k: string ("a") true`},
		{`{"oneOf":[` + derived("a") + `,` + derived("b") + `,{"type":"null"}]}`, `k: string ("a", "b") true`},
	} {
		var got []string
		for _, field := range mustCompile(t, fileOf(c[0])).Describe()[0].Fields {
			got = append(got, fmt.Sprint(field.Path, ": ", field.Kind, " ", field.Required))
		}
		if strings.Join(got, "; ") != c[1] {
			t.Errorf("%s: %q, want %q", c[0], got, c[1])
		}
	}
}

func TestADescriptionHasAllRulesOfTheTop(t *testing.T) {
	has := func(name string) string { return `{"properties":{"` + name + `":{}}}` }
	f := mustCompile(t, `{"properties":{"OrderPaid":`+has("own")+`,"Other":{},"Third":{}},"allOf":[{
		"properties":{"Third":{}},"patternProperties":{"^Order":`+has("matched")+`},
		"additionalProperties":`+has("rest")+`}]}`)
	var got []string
	for _, e := range f.Describe() {
		for _, field := range e.Fields {
			got = append(got, e.Name+"."+field.Path)
		}
	}
	if want := []string{"OrderPaid.matched", "OrderPaid.own", "Other.rest"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestADescriptionHasTheTopsRulesForNamesAndUnevaluatedTypes(t *testing.T) {
	const rest = `"unevaluatedProperties":{"type":"string"}`
	for top, want := range map[string]string{
		`"propertyNames":{"pattern":"^A"}`:           "A anything, B nothing",
		`"allOf":[{"propertyNames":{"enum":["B"]}}]`: "A nothing, B anything",
		rest:                       "A anything, B anything",
		`"allOf":[{` + rest + `}]`: "A string, B string",
		`"allOf":[{"unevaluatedProperties":false}]`:                         "A nothing, B nothing",
		`"allOf":[{` + rest + `,"allOf":[{"properties":{"A":{}}}]}]`:        "A anything, B string",
		`"allOf":[{` + rest + `,"patternProperties":{"B":{}}}]`:             "A string, B anything",
		`"allOf":[{` + rest + `,"additionalProperties":true}]`:              "A anything, B anything",
		`"allOf":[{` + rest + `,"allOf":[{"unevaluatedProperties":true}]}]`: "A anything, B anything",
	} {
		f := mustCompile(t, `{"properties":{"A":{},"B":{}},`+top+`}`)
		var got []string
		for _, e := range f.Describe() {
			got = append(got, e.Name+" "+e.Kind)
			if text, number := verdict(f, e.Name, `"a"`), verdict(f, e.Name, "1"); (text == "") != (e.Kind != "nothing") ||
				(number == "") != (e.Kind == "anything") {
				t.Errorf("%s: %s is described as %s, but the verdicts are %q and %q", top, e.Name, e.Kind, text, number)
			}
		}
		if strings.Join(got, ", ") != want {
			t.Errorf("%s: %q, want %q", top, got, want)
		}
	}
}

func TestTheMostSpecificPartDescribes(t *testing.T) {
	part := func(text string) string {
		return fmt.Sprintf(`{"description":%q,"properties":{"id":{"description":%[1]q}}}`, text)
	}
	const base, own = `{"$ref":"#/$defs/base"}`, `{"$ref":"#/$defs/own"}`
	for _, a := range []string{
		`{"allOf":[` + base + `,` + part("Own.") + `]}`, `{"allOf":[` + part("Own.") + `,` + base + `]}`,
		`{"allOf":[` + part("Base.") + `,` + part("Own.") + `]}`, `{"allOf":[` + base + `,` + own + `]}`,
		`{"$ref":"#/$defs/base",` + part("Own.")[1:],
	} {
		e := mustCompile(t, withDefs(`"a":`+a+`,"base":`+part("Base.")+`,"own":`+part("Own."))).Describe()[0]
		if e.Description != "Own." || e.Fields[0].Description != "Own." {
			t.Errorf("%s: %+v", a, e)
		}
	}
}

func TestADescriptionSaysIfRecursionHidesFields(t *testing.T) {
	for more, want := range map[string]bool{`{}`: false, `{"properties":{"depth":{}}}`: true} {
		f := mustCompile(t, withDefs(`"a":{"properties":{"next":{"allOf":[`+more+`,{"$ref":"#/$defs/a"}]}}}`))
		g := mustCompile(t, withDefs(`"a":{"properties":{"next":{"allOf":[{"$ref":"#/$defs/a"},`+more+`]}}}`))
		if first, last := f.Describe()[0].Cut, g.Describe()[0].Cut; first != want || last != want {
			t.Errorf("with %s: %t and %t", more, first, last)
		}
	}
}

func TestAConditionDoesNotDescribeTheWholeField(t *testing.T) {
	f := mustCompile(t, fileOf(`{"properties":{"zip":{"type":"string"}},"if":{"required":["eircode"]},
		"then":{"properties":{"zip":{"deprecated":true,"description":"Ignored."}}}}`))
	if got := f.Describe()[0].Fields; !slices.Equal(got, []api.FieldSchema{{Path: "zip", Kind: "string"}}) {
		t.Error(got)
	}
}

func TestAUnionIsNotDescribedByOneAlternative(t *testing.T) {
	for other, want := range map[string]string{"By card.": "By card.", "With points.": ""} {
		f := mustCompile(t, fileOf(`{"anyOf":[{"description":"By card."},{"description":"`+other+`"},{"type":"null"}]}`))
		if got := f.Describe()[0].Description; got != want {
			t.Errorf("beside %q: %q", other, got)
		}
	}
}

func TestDescribe(t *testing.T) {
	f := mustCompile(t, `{"properties":{"Placed":{"$ref":"#/$defs/placed","description":"An order."},"Blob":{"deprecated":true}},"$defs":{
		"placed":{"type":"object","required":["at"],"properties":{
			"at":{"anyOf":[{"type":"string","format":"date"},{"type":"null"}],"description":"The day."},
			"parts":{"type":"array","items":{"$ref":"#/$defs/placed"}},
			"point":{"type":"array","prefixItems":[{"type":"number"}]},
			"shape":{"type":"object","oneOf":[{"required":["k","r"],"properties":{"k":{},"r":{}}},{"required":["k"]}]},
			"size":{"anyOf":[{"const":"small"},{"type":"string"}]},
			"span":{"anyOf":[{"const":0},{"type":"string","format":"date"}]},
			"state":{"enum":["open","paid"]},
			"prices":{"type":"object","additionalProperties":{"type":"number"}}}}}}`)
	var got []string
	for _, e := range f.Describe() {
		got = append(got, strings.TrimSpace(e.Name+": "+e.Kind+" "+e.Description))
		for _, field := range e.Fields {
			got = append(got, strings.TrimSpace(fmt.Sprintln(field.Path+":", field.Kind, field.Required,
				field.Description)))
		}
	}
	if want := []string{
		"Blob: anything Deprecated.", "Placed: object An order.", "at: string (date) or null true The day.",
		"parts: array false",
		"parts[]: object false", "point: array false", "point[0]: number false",
		"prices: object false", "prices.*: number false",
		"shape: object false", "shape.k: anything, in some cases true",
		"shape.r: anything, in some cases false", "size: string false",
		"span: string or integer (date, 0) false", `state: string ("open", "paid") false`,
	}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}

	defs := `"0":{"description":"` + strings.Repeat("d", 400) + `"}`
	for i := range 8 {
		defs += fmt.Sprintf(`,"%d":{"properties":{%s}}`, i+1, numbered(fmt.Sprintf(`"%%d":{"$ref":"#/$defs/%d"}`, i), 50))
	}
	types := mustCompile(t, `{"properties":{`+numbered(`"E%d":{"$ref":"#/$defs/8"}`, 500)+`},"$defs":{`+defs+`}}`).Describe()
	if raw, _ := json.Marshal(types); len(raw) > 700<<10 || len(types) != 500 || !types[0].Cut {
		t.Errorf("shared subschemas give %d bytes for %d types", len(raw), len(types))
	}
}
