package schema

import (
	"slices"
	"strings"
	"testing"
)

func TestReferences(t *testing.T) {
	const draft7 = `{"$schema":"http://json-schema.org/draft-07/schema#",`
	const anchored = `{"$id":"m","definitions":{"c":{"$id":"#c","type":"integer"}},"items":{"$ref":"#c"}}`
	const outside, wrong = "not part of the file", "type: /0 must be an integer"
	module := func(typ string) string {
		return `{"$defs":{"List":{"$id":"List","items":{"$ref":"M"}},"M":{"$id":"M","type":"` + typ + `"}},"$ref":"List"}`
	}
	own := func(typ string) string {
		return `{"$id":"T","$defs":{"v":{"type":"` + typ + `"}},"items":{"$ref":"#/$defs/v"}}`
	}
	for _, c := range [][2]string{
		{draft7 + `"properties":{"E":{"$defs":{"M":{"$id":"M","items":{"type":"integer"}}},"$ref":"M"}}}`, wrong},
		{draft7 + `"properties":{"A":` + anchored + `,"E":` + anchored + `}}`, wrong},
		{draft7 + `"$id":"shop","$ref":"shop#/definitions/all","definitions":{"all":` +
			fileOf(`{"items":{"type":"integer"}}`) + `}}`, wrong},
		{`{"$schema":"http://json-schema.org/draft-04/schema","properties":{"A":{"id":"A","type":"integer"},
			"B":{"id":"A","type":"integer"},"E":{"items":{"$ref":"A"}}}}`, wrong},
		{fileOf(anchored), wrong},
		{`{"properties":{"A":` + module("string") + `,"E":` + module("integer") + `}}`, wrong},
		{`{"$defs":{"a":{"$id":"M"},"b":{"$id":"M","type":"null"}},"properties":{"E":{"$ref":"M"}}}`, "rename one"},
		{`{"properties":{"A":{"$id":"M","deprecated":true},"B":{"$id":"M"},"E":{"$ref":"M"}}}`, "rename one"},
		{`{"properties":{"A":` + module("string") + `,"B":` + module("integer") + `,"E":{"$ref":"List"}}}`, "rename one"},
		{draft7 + `"definitions":{"i":{"type":"integer"},"j":{"$id":"#j","$ref":"#/definitions/i"}},` +
			fileOf(`{"items":{"$ref":"#j"}}`)[1:], wrong},
		{`{"$schema":"http://json-schema.org/draft-07/schema#/",` + fileOf(anchored)[1:], wrong},
		{draft7 + `"properties":{"E":` + draft7 + `"$id":"E","$ref":"#/definitions/m","definitions":{"m":` + anchored + `}}}}`, wrong},
		{draft7 + `"$id":"http://example.com/m#A","properties":{"B":{"$id":"http://example.com/m#B","type":"integer"},
			"E":{"items":{"$ref":"http://example.com/m#B"}}}}`, wrong},
		{`{"properties":{"A":{"$id":"T"},"E":{"$id":"T","type":"array","items":{"$ref":"T"}}}}`, "/0 must be an array"},
		{fileOf(`{"$id":"E","$defs":{"100%":{"type":"integer"}},"items":{"$ref":"#/$defs/100%"}}`), wrong},
		{fileOf(`{"$id":"E","$defs":{"Page<a/b c>":{"type":"integer"}},"items":{"$ref":"#/$defs/Page<a~1b c>"}}`), wrong},
		{fileOf(`{"$id":"E","$defs":{"i":{"type":"integer"}},"items":{"$ref":"E#/$defs/i"}}`), wrong},
		{`{"properties":{"A":` + own("string") + `,"E":` + own("integer") + `}}`, wrong},
		{`{"properties":{"A":` + own("string") + `,"B":` + own("integer") + `,"E":{"$ref":"T"}}}`,
			"the name of both #/properties/A and #/properties/B; rename one"},
		{`{"$defs":{"i":{}},"properties":{"E":{"$id":"E","items":{"$ref":"#/$defs/i"}}}}`,
			"# is the subschema with that id, here #/properties/E"},
		{`{"$defs":{"unused":{"$ref":"other.json"}},"properties":{"E":{"items":{"type":"integer"}}}}`, wrong},
		{`{"x-a":{"$anchor":"m"},"properties":{"A":{"$ref":"#m"},"E":{"$ref":"#/x-a"}}}`, "has no schema"},
		{`{"default":{"$id":"M"},"properties":{"A":{"$ref":"M"},"E":{"$ref":"#/default"}}}`, outside},
		{`{"properties":{"A":{"const":{"$id":"M"}},"E":{"$ref":"#/properties/A/const"}}}`, "has no schema"},
		{`{"components":{"default":{"items":{"$ref":"#/components/const"}},"const":{"type":"integer"}},
			"properties":{"E":{"$ref":"#/components/default"}}}`, wrong},
		{`{"components":{"pair":{"items":[{"type":"integer"}]}},"properties":{"E":{"$ref":"#/components/pair"}}}`, wrong},
		{fileOf(`{"$id":"urn:a:b","items":{"$ref":"money.json"}}`), outside},
		{fileOf(`{"$id":"urn:a:b","$defs":{"m":{"$id":"M","type":"integer"}},"items":{"$ref":"M"}}`), wrong},
		{fileOf(`{"items":{"$ref":"schema"}}`), outside},
		{fileOf(`{"$defs":{"m":{"$dynamicAnchor":"m","type":"integer"}},"items":{"$dynamicRef":"#m"}}`), "must be an integer"},
		{`{"$schema":"https://json-schema.org/draft/2019-09/schema",` + fileOf(`{"items":{"$recursiveRef":"#"}}`)[1:], "use $ref"},
	} {
		for range 20 { // the library walks maps
			f, err := Compile([]byte(c[0]))
			var got string
			if err != nil {
				got = err.Description
			} else {
				got = verdict(f, "E", `["a"]`)
			}
			if !strings.Contains(got, c[1]) {
				t.Errorf("%s: %q, want %q", c[0], got, c[1])
				break
			}
		}
	}
}

func TestATargetIsCompiledOnceHoweverItIsSpelt(t *testing.T) {
	mustCompile(t, worstFiles()["spellings of an index"](300))
}

func TestNamesThatLookLikeMore(t *testing.T) {
	const named = `{"$id":"#/properties/E","type":"string"}`
	for file, data := range map[string]string{
		`{"$schema":"http://json-schema.org/draft-07/schema#","properties":{"E":{"properties":{"a":` + named + `,"b":` +
			named + `}}}}`: `{"b":{}}`,
		fileOf(`{"dependentRequired":{"items":["a"]},"x-ui":{"items":[{}]},"properties":{"b":{"prefixItems":[{"type":"null"}]}}}`): `{"b":[1]}`,
	} {
		if got := verdict(mustCompile(t, file), "E", data); !strings.HasPrefix(got, "type: /b") {
			t.Errorf("%s against %s: %q", data, file, got)
		}
	}
}

func TestARepeatedTypeHasOnlyItsOwnAnnotations(t *testing.T) {
	const node = `"$id":"Node","type":"object","properties":{"next":{"$ref":"Node"}}}`
	file := func(second string) *File {
		return mustCompile(t, `{"properties":{"A":{"description":"The first.","deprecated":true,"default":{},`+node+
			`,"B":{`+second+node+`}}`)
	}
	plain := file("")
	if got := plain.Describe(); got[0].Description != "Deprecated. The first." || got[1].Description != "" ||
		got[1].Fields[0].Description != "" {
		t.Errorf("%+v", got)
	}
	if got := breaksOf(plain, file(`"default":{},`)); got == nil ||
		slices.ContainsFunc(got, func(s string) bool { return !strings.HasPrefix(s, "B: ") }) {
		t.Errorf("%q", got)
	}
}

func TestAnImportOfTypeBoxHasItsOwnAnnotations(t *testing.T) {
	for _, rules := range []string{`"type":"object"`, `"items":{"$ref":"Address"}`} {
		use := func(text string) string {
			return `{"$defs":{"Address":{"$id":"Address","description":"` + text + `",` + rules + `}},"$ref":"Address"}`
		}
		got := mustCompile(t, `{"properties":{"A":`+use("Billing.")+`,"B":`+use("Shipping.")+`}}`).Describe()
		if got[0].Description != "Billing." || got[1].Description != "Shipping." {
			t.Errorf("%+v", got)
		}
	}
}
