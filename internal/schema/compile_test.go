package schema

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
)

func TestRefusedFiles(t *testing.T) {
	sound := filepath.Join(t.TempDir(), "sound.json")
	if err := os.WriteFile(sound, []byte(`{"type":"object"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	for file, want := range map[string]string{
		`[]`:                             "it is an array, and must be a JSON object",
		`{"a":`:                          "not JSON",
		`{}`:                             "names no event type",
		`{"$defs":{"A":{}}}`:             "names no event type",
		`{"type":"array"}`:               "# has type, but the top of the file must be an object",
		`{"oneOf":[{"required":["a"]}]}`: "# has oneOf, but the top",
		`{"properties":{"":{}}}`:         "names a type that no event can have",
		`{"properties":{"A":{},"A":{}}}`: "/properties/A is given twice",

		fileOf(`{"$ref":"file://` + sound + `"}`):                                                                "a node loads nothing",
		fileOf(`{"$ref":"address.json"}`):                                                                        `#/properties/E refers to "address.json", which is not part of the file`,
		fileOf(`{"$ref":"https://json-schema.org/draft/2020-12/schema"}`):                                        "a node loads nothing",
		`{"$schema":"file://` + sound + `","properties":{"E":{}}}`:                                               "a node loads nothing",
		fileOf(`{"$ref":"#/$defs/Missing"}`):                                                                     `"#/$defs/Missing", where the file has no schema`,
		withDefs(`"a":{"anyOf":[{"type":"null"},{"$ref":"#/$defs/a"}]}`):                                         "refers to itself",
		fileOf(strings.Repeat(`{"not":`, 40) + `{}` + strings.Repeat("}", 40)):                                   "more than 32 levels",
		fileOf(strings.Repeat(`{"items":`, 70) + `{}` + strings.Repeat("}", 70)):                                 "more than 64 levels",
		withDefs(`"a":{"$dynamicAnchor":"x","items":{"$dynamicRef":"#x"}},"b":{"$id":"b","$dynamicAnchor":"x"}`): "use $ref",

		fileOf(`{"required":["` + strings.Repeat("k", 1025) + `"]}`):      "more than 1,024 bytes",
		fileOf(`{"properties":{"` + strings.Repeat("k", 1025) + `":{}}}`): "more than 1,024 bytes",

		fileOf(`{"type":"int"}`):                                                    "#/properties/E/type is not valid JSON Schema",
		fileOf(`{"type":["string",null]}`):                                          `the type "null" needs quotes`,
		fileOf(`{"properties":{"a":{"required":true}}}`):                            "list the required fields in the object",
		fileOf(`{"minimum":0,"exclusiveMinimum":true}`):                             "give it the bound itself",
		fileOf(`{"minimum":1e999999}`):                                              "/properties/E/minimum is a number with more than 400 digits",
		fileOf(`{"maxLength":18446744073709551615}`):                                "has a maxLength of more than 18 digits",
		fileOf(`{"pattern":"(a)\\1"}`):                                              "backreference",
		fileOf(`{"pattern":"(a)\\10"}`):                                             "backreference",
		fileOf(`{"pattern":"^(?i:(?!a)b)"}`):                                        "a lookaround after a flag",
		fileOf(`{"pattern":"[a-z&&[^e]]"}`):                                         "an intersection or difference",
		fileOf(`{"pattern":"[a-z--[e]]"}`):                                          "an intersection or difference",
		fileOf(`{"pattern":"^.{0,2000}$"}`):                                         "use maxLength",
		fileOf(`{"patternProperties":{"(":{}}}`):                                    "a pattern for properties that cannot be used",
		fileOf(`{"description":"` + strings.Repeat("a", api.MaxSchemaBytes) + `"}`): "at most 524288",
	} {
		if _, err := Compile([]byte(file)); err == nil || !strings.Contains(err.Description, want) {
			t.Errorf("%.200s: %v, want %q", file, err, want)
		}
	}
}

func TestWarnings(t *testing.T) {
	const draft7 = `{"$schema":"http://json-schema.org/draft-07/schema#","definitions":{"a":{"type":"object"}},"properties":{"E":`
	for file, want := range map[string]string{
		fileOf(`{"type":"object","requierd":["a"]}`): `#/properties/E has the unknown keyword "requierd", ` +
			`which is ignored; did you mean required?`,
		fileOf(`{"type":"object","nullable":true}`):                                                                    "has nullable",
		fileOf(`{"anyOf":[{"type":"object"},{"type":"null"}]}`):                                                        "an event without data fits",
		fileOf(`{"discriminator":{"propertyName":"a"}}`):                                                               "list the alternatives in oneOf",
		fileOf(`{"discriminator":{"propertyName":"a"},"oneOf":[{"type":"object"}]}`):                                   `give "a" a const`,
		fileOf(`{"items":[{"type":"string"}]}`):                                                                        "only the first item is checked",
		fileOf(`{"type":"object","properties":{},"id":{"format":"uuid"}}`):                                             "has id beside its properties",
		fileOf(`{"type":"object","properties":{},"default":{"type":"boolean"}}`):                                       "has default beside its properties",
		fileOf(`{"pattern":"/^a$/"}`):                                                                                  "a pattern that nothing matches",
		fileOf(`{"discriminator":"a","oneOf":[{"properties":{"a":{"const":1}}},{"properties":{"a":{"enum":[1,2]}}}]}`): "a discriminator that is not checked",
		fileOf(`{"contentSchema":{}}`):                                                                                 "has contentSchema, which is not checked",
		fileOf(`{"type":"object","minLength":1}`):                                                                      "ignored unless the value is a string",
		fileOf(`{"properties":{"a":{}}}`):                                                                              `has no "type": "object"`,
		fileOf(`{"type":"object","properties":{"a":{"format":"uri"}}}`):                                                "these formats are not checked: uri;",
		fileOf(`{"format":"emoji","pattern":"\\p{Extended_Pictographic}"}`):                                            "has a pattern that is not checked",
		fileOf(`{"type":"object","required":["a"],"additionalProperties":false}`):                                      "no value fits",
		draft7 + `{"$ref":"#/definitions/a","required":["a"]}}}`:                                                       "has required beside $ref",
		draft7 + `{"prefixItems":[]}}}`:                                                                                "which its draft ignores",
		fileOf(`{"type":"string","enum":[1.0]}`):                                                                       "has the value 1.0, which is not a string",
		fileOf(`{"type":"object","properties":{"parent":{"$ref":"#"}}}`):                                               "refers to the top of the file",
		`{"properties":{"additionalProperties":false}}`:                                                                "move it one level up",
		`{"properties":{"total":{"type":"integer"}}}`:                                                                  "the fields of one event",
	} {
		if got := mustCompile(t, file).Warnings; len(got) == 0 || !strings.Contains(got[0], want) {
			t.Errorf("%s: %q, want %q", file, got, want)
		}
	}
}

func TestWarningsOfRulesThatValuesAvoid(t *testing.T) {
	const closed, more = `{"properties":{"a":{}},"additionalProperties":false}`, `{"properties":{"b":{}}}`
	pasted := func(own string) string {
		return `{"$defs":{"a":{"type":"string"}},"properties":{"E":{"type":"object","$defs":{"a":` + own +
			`},"properties":{"b":{"$ref":"#/$defs/a"}}}}}`
	}
	field := func(s string) string { return fileOf(`{"type":"object","properties":{"a":` + s + `}}`) }
	for _, c := range [][2]string{
		{field(`{"anyOf":[{"type":"array"},{"type":"null"}],"minLength":1}`), "has minLength, which is ignored"},
		{field(`{"anyOf":[{"type":"string"},{"type":"null"}],"minLength":1}`), ""},
		{field(`{"allOf":[{"type":"integer"},{"maxLength":1}]}`), "allOf/1 has maxLength, which is ignored"},
		{field(`{"pattern":"^[^\\uD800-\\uDFFF]*$"}`), "half of a surrogate pair"},
		{field(`{"type":"string","pattern":"^[\\uD800\\uDC00-\\uDBFF\\uDFFF]$"}`), ""},
		{field(`{"patternProperties":{"/^a/":false}}`), "a pattern that nothing matches"},
		{field(`{"type":"object","allOf":[` + closed + `,` + more + `]}`), `allOf/1 has "b", which #/properties/E/properties/a/allOf/0 refuses`},
		{field(`{"type":"object","additionalProperties":false,"oneOf":[` + more + `]}`), `properties/a refuses`},
		{field(`{"type":"object","oneOf":[` + closed + `,` + more + `]}`), ""},
		{pasted(`{"type":"integer"}`), "refers to #/$defs/a, and not to the different #/properties/E/$defs/a"},
		{pasted(`{"type":"string"}`), ""},
		{strings.NewReplacer(`{"type":"string"}`, `{"not":{"const":1}}`, "$defs/a", "$defs/a/not").
			Replace(pasted(`{"not":{"const":2}}`)), "and not to the different #/properties/E/$defs/a/not"},
		{field(`{"allOf":[` + repeated(`{"uiHint":1}`, 30) + `,{"requierd":[]}]}`), "did you mean required?"},
		{`{"required":["E","F"],"properties":{"E":{}}}`, `requires "F", which is not among the event types`},
		{field(more), `a has no "type": "object", so any value of another type fits`},
		{fileOf(`{"allOf":[` + more + `]}`), "and so does an event without data"},
		{fileOf(`{"allOf":[{"type":"object","properties":{"b":{"type":"string"}}},{"properties":{"b":{"minLength":1}}}]}`), ""},
		{field(`{"type":"object","anyOf":[{"required":["a"]},{"required":["b"]}]}`), ""},
		{field(`{"type":"object","patternProperties":{"^[A-Z]+$":{}}}`), "does not check a key"},
		{field(`{"type":"object","patternProperties":{"^.*":{}}}`), ""},
		{field(`{"type":"object","patternProperties":{"^(.*)$":{}}}`), "does not check a key"},
		{field(`{"type":"string","pattern":"^[a-z]*"}`), "only a part of the string"},
		{field(`{"type":"string","pattern":"[0-9a-f]{32}"}`), "only a part of the string"},
		{field(`{"type":"string","pattern":"^[^<>]*$"}`), ""},
		{field(`{"type":["integer","string"],"minimum":1}`), "avoids them"},
		{field(`{"type":["number","string"],"maximum":0.12345678901234567891}`), "avoids them"},
		{field(`{"type":["array","string"],"minLength":1}`), "add minItems"},
		{field(`{"type":"array","contains":{"required":["a"]}}`), `contains has no "type"`},
		{field(`{"type":"array","prefixItems":[{}]}`), "checks only the first item"},
		{field(`{"type":"object","required":["total"],"properties":{"totla":{}}}`), `did you mean "totla"?`},
		{field(`{"type":"object","required":["item","items"],"properties":{"items":{}}}`), ""},
		{field(`{"type":"object","properties":{"b":{"type":"array"}},"if":{"required":["b"]},` +
			`"then":{"properties":{"b":{"minLength":1}}}}`), "then/properties/b has minLength, which is ignored"},
		{field(`{"type":"object","properties":{"b":{"type":"boolean"}},"if":{"properties":{"b":{"const":"true"}}},` +
			`"then":{"required":["c"]}}`), "which that value can never be"},
		{field(`{"type":"object","properties":{"b":{"type":"boolean"}},"if":{"properties":{"b":{"const":true}}},` +
			`"then":{"required":["c"]}}`), ""},
		{field(`{"type":"object","propertyNames":{"maximum":1}}`), "propertyNames has maximum, which is ignored"},
		{field(`{"type":"object","propertyNames":{"maxLength":9},"patternProperties":{"^a":{}}}`), "does not check a key"},
		{field(`{"anyOf":[{"type":"integer","maximum":9007199254740991},{"type":"string"}]}`), ""},
		{`{"properties":{"Order*":{}}}`, "is the name of one event type"},
		{worstFiles()["shared parts"](5), "too complex to search"},
		{field(`{"anyOf":[{"type":"number","minimum":0},{"type":"string"}]}`), "avoids them"},
		{field(`{"type":"string","pattern":"^EUR|USD$"}`), "hold for one alternative only"},
		{field(`{"type":"string","pattern":"^$|^(?:EUR|USD)$"}`), ""},
		{field(`{"type":"string","contentEncoding":"base64"}`), "has contentEncoding, which is not checked"},
		{field(`{"type":"string","format":"uri","pattern":"^https:.*"}`), "formats are not checked: uri"},
		{field(`{"type":"string","format":"starts_with","pattern":"^https:.*"}`), ""},
		{field(`{"type":"integer","format":"int32"}`), "int32; add minimum and maximum"},
		{field(`{"type":"number","format":"double"}`), ""},
		{field(`{"type":"array","minContains":1}`), "ignored without contains"},
		{field(`{"type":"object","if":` + more + `}`), "has if, which is ignored without then"},
		{field(`{"type":"string","if":` + more + `,"then":{"required":["c"]}}`), "a/if has properties, which is ignored"},
		{field(`{"type":"object","properties":{"if":` + more + `}}`), "has if among its properties"},
		{field(`{"type":"object","properties":{"if":{"type":"string"},"not":{"type":"boolean"}}}`), ""},
		{`{"properties":{"data":{"type":"object"},"user":{"type":"object"}}}`, "has data among its event types"},
		{`{"required":["E"],"allOf":[{"properties":{"E":{}}}]}`, ""},
	} {
		got := strings.Join(mustCompile(t, c[0]).Warnings, "; ")
		if !strings.Contains(got, c[1]) || c[1] == "" && got != "" {
			t.Errorf("%s: %q, want %q", c[0], got, c[1])
		}
	}
}

// The files in testdata/tools have the shapes that these tools write, and the same event types.
func TestFilesOfTools(t *testing.T) {
	const placed = `{"id":"123e4567-e89b-42d3-a456-426614174000","at":"2027-01-01T10:00:00Z","mail":"ann@example.com",` +
		`"state":"open","note":null,"point":[1.5,2],"lines":[{"sku":"a","price":"19.99"}]}`
	paths, _ := filepath.Glob("testdata/tools/*")
	if len(paths) < 4 {
		t.Fatal(paths)
	}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err == nil {
			text, _, err = FromText(text, false)
		}
		if err != nil {
			t.Fatal(path, err)
		}
		f := mustCompile(t, string(text))
		if got := verdict(f, "OrderPlaced", placed); got != "" || len(f.Warnings) > 0 || breaksOf(f, f) != nil {
			t.Errorf("%s: %s; %q; %q", path, got, f.Warnings, breaksOf(f, f))
		}
		for _, c := range [][3]string{
			{`"open"`, `"lost"`, `enum: /state must be one of "open", "paid"`},
			{`10:00:00Z`, `10:00:00`, "format: /at must be"},
			{`ann@`, `ann..@`, "pattern: /mail must match"},
			{`null`, `7`, "type: /note must be a string or null"},
			{`,2]`, `,"2"]`, "type: /point/1 must be a number"},
			{`"19.99"`, `"19.999"`, "pattern: /lines/0/price must match"},
			{`"19.99"`, `"free"`, "pattern: /lines/0/price must match"},
			{`"sku":"a",`, ``, "required: /lines/0/sku is required"},
		} {
			if got := verdict(f, "OrderPlaced", strings.Replace(placed, c[0], c[1], 1)); !strings.HasPrefix(got, c[2]) {
				t.Errorf("%s with %s: %q, want %q", path, c[1], got, c[2])
			}
		}
	}
}

func TestFromText(t *testing.T) {
	for text, want := range map[string]string{
		"b: 1\na: [x, 'y', 1.10, 0x1f, ~, True, yes, 2027-01-01, 9007199254740993]\n200: \"<\"": `{"b":1,"a":["x","y",1.10,31,null,true,"yes","2027-01-01",9007199254740993],"200":"<"}`,
		"---\r\nm: &m {a: 1, b: 2}\r\nn:\r\n  <<: *m\r\n  b: 3\r\no: *m\r\n---\r\n":             `{"m":{"a":1,"b":2},"n":{"b":3,"a":1},"o":{"a":1,"b":2}}`,
		`a: "\/"`:              `{"a":"/"}`,
		"%YAML 1.2\n---\na: 1": `{"a":1}`,
		"\ufeff{\"a\": 1}\n":   `{"a": 1}`,
		"{\"a\": 1,\n}":        "it is not JSON",
		"// events\n{}":        "it is not JSON",
		" \n":                  "it is empty",
		"a: 1\n---\nb: 2":      "it has 2 YAML documents",
		"a: 1\nb: 2\na: 3":     `line 3: "a" is given twice`,
		"enum: [010]":          "line 1: 010 can be text",
		"enum: [0X1F]":         "line 1: 0X1F can be text",
		"enum: [1.2_3]":        "line 1: 1.2_3 can be text",
		"a: [0x10000000000000000, 1.0e+309, '1', !!str 2, ., e5]": `{"a":[18446744073709551616,1.0e+309,"1","2",".","e5"]}`,
		"enum: [2024_01]": "line 1: 2024_01 can be text",
		"a: [999_999_999_999_999.99, +.10000000000000000001, -1., 1_000, 0, -0.50e+3]": `{"a":[999999999999999.99,0.10000000000000000001,-1,1000,0,-0.50e+3]}`,
		"a: {<<: {b: 1}, <<: {b: 2}}":              "line 1: << is given twice",
		"maximum: .inf":                            "line 1: JSON has no value .inf",
		"a: !include other.yml":                    "line 1: the tag !include is not supported",
		"a: !include {file: b.yml}":                "line 1: the tag !include is not supported",
		"a: {<<: !omit {b: 1}}":                    "line 1: the tag !omit is not supported",
		"enum: !flatten [[a], [b]]":                "line 1: the tag !flatten is not supported",
		"a: !!python/object:M {b: 1}":              "line 1: the tag !!python/object:M is not supported",
		"!env NAME: 1":                             "line 1: the tag !env is not supported",
		"a: {<<: !omit [{b: 1}]}":                  "line 1: the tag !omit is not supported",
		"a: [! 12, 12]":                            `{"a":["12",12]}`,
		"a: !!map {b: !!seq [1]}":                  `{"a":{"b":[1]}}`,
		"a: &a [*a]":                               "it has more than",
		"a: &a {b: *a, c: *a}\nd: {<<: *a, b: *a}": "it has more than",
		"a: &a {<<: *a}":                           "it has more than",
		"a0: &a0 [x]\n" + func() (bomb string) {
			for i := range 40 {
				bomb += fmt.Sprintf("a%d: &a%[1]d [*a%d, *a%[2]d]\n", i+1, i)
			}
			return bomb
		}(): "it has more than",
	} {
		raw, _, err := FromText([]byte(text), false)
		if err == nil && string(raw) != want || err != nil && !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%.100q: %.200s, %v; want %s", text, raw, err, want)
		}
	}
}

func TestLargeFilesAreSearchedWhole(t *testing.T) {
	if got := mustCompile(t, worstFiles()["models"](200)).Warnings; got != nil {
		t.Error(got)
	}
}

func TestAnOlderYAMLWarns(t *testing.T) {
	if raw, got, err := FromText([]byte("%YAML 1.1\n---\na: yes"), true); string(raw) != `{"a":"yes"}` || len(got) != 1 {
		t.Errorf("%s, %q, %v", raw, got, err)
	}
}

func TestAMergeThatLosesFieldsWarns(t *testing.T) {
	const base = "base: &base\n  properties: &fields {id: {type: string}}\nE:\n  <<: *base\n  properties: "
	for own, want := range map[string]string{
		"{total: {}}":              `line 5: properties replaces what << brings, so id is lost; list both under allOf`,
		"{id: {title: Id}}":        "line 5: id replaces what << brings, so type is lost; list both under allOf",
		"{<<: *fields, total: {}}": "",
		"{<<: *fields}\nF: {<<: {required: [title]}, required: [a]}": "line 6: required replaces what << brings, " +
			"so title is lost; list both under allOf",
		"{id: {title: Id}}\nF: {<<: {a: {b: 1, b: 2}}, a: {}}": "line 5: id replaces what << brings, " +
			`so type is lost; list both under allOfline 6: what << brings was not compared: line 6: "b" is given twice`,
	} {
		if _, got, err := FromText([]byte(base+own), true); err != nil || strings.Join(got, "") != want {
			t.Errorf("%s: %q, %v", own, got, err)
		}
	}
}
