package schema

import (
	"fmt"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
)

func breaksOf(old, next *File) []string {
	breaks, _ := compareFiles(old, next)
	return breaks
}

func TestCompare(t *testing.T) {
	const (
		a, ab      = `{"properties":{"a":{"type":"integer"}}}`, `{"properties":{"a":{"type":"integer"},"b":{"type":"string"}}}`
		circle     = `{"type":"object","required":["kind"],"properties":{"kind":{"const":"circle"},"r":{"type":"number"}}}`
		square     = `{"type":"object","required":["kind"],"properties":{"kind":{"const":"square"}}}`
		squareR    = `{"type":"object","required":["kind"],"properties":{"kind":{"const":"square"},"r":{"type":"string"}}}`
		newDefault = "E: the data changes its default, which readers assume for stored events, from "
		blurred    = "E: the data has alternatives of anyOf that readers cannot tell apart, and one of them changes"
		untellable = "E: the data gets an alternative of anyOf that readers cannot tell from an earlier one"
		mistaken   = "E: the data changes an alternative of oneOf, so that readers may take it for another"
		orNull     = `{"anyOf":[{"type":"null"},`
		byKind     = `{"discriminator":{"propertyName":"kind"},"oneOf":[`
	)
	untold := func(tag string) string { return `{"type":"object","properties":{"kind":{"const":"` + tag + `"}}}` }
	paid := func(kind int, currency string) string {
		return fmt.Sprintf(`{"type":"object","required":["kind","in"],"properties":{"kind":{"const":%d},"in":{"const":%q}}}`,
			kind, currency)
	}
	threePaid := paid(1, "EUR") + `,` + paid(1, "USD") + `,` + paid(2, "EUR")
	twoKinds := paid(1, "EUR") + `,` + paid(2, "EUR")
	byCurrency := `{"discriminator":"in","oneOf":[` + paid(1, "EUR") + `,` + paid(1, "USD") + `]}`
	wrapped := `{"type":"object","allOf":[` + a + `,{"type":"object","oneOf":[` + twoKinds + `]}]}`
	optional := strings.ReplaceAll(twoKinds, `"required":["kind","in"],`, "")
	const untagged = `{"type":"object","required":["a"]},{"type":"object","required":["b"]}`
	twoValues := strings.Replace(paid(1, "EUR"), `"const":1`, `"enum":[1,2]`, 1)
	retired := func(s string) string { return `{"not":{},` + s[1:] }
	anyMoney := strings.Replace(paid(1, "EUR"), `"const":"EUR"`, `"enum":["EUR","USD"]`, 1)
	mayHaveCurrency := strings.ReplaceAll(paid(1, "EUR")+`,`+paid(2, "USD"), `,"in"]`, "]")
	retiredWithin := circle + `,{"type":"object","oneOf":[` + retired(paid(1, "EUR")) + `]}`
	const legacy = `{"type":"object","required":["in"],"properties":{"in":{"const":"DEM"}}}`
	inParts := strings.NewReplacer(`{"const":1}`, `{"allOf":[{"type":"integer"},{"const":1}]}`,
		`{"const":2}`, `{"allOf":[{"const":2},{"type":"integer"}]}`).Replace(paid(1, "EUR") + `,` + paid(2, "USD"))
	beside := func(s string) string { return `{"allOf":[{"type":"string","default":"a"}],` + s + `}` }
	withBase := func(base string) string {
		return `{"$defs":{"base":` + base + `},"properties":{"A":{"allOf":[{"$ref":"#/$defs/base"},{"type":"object"}]},` +
			`"B":{"allOf":[{"$ref":"#/$defs/base"},{"required":["b"]}]}}}`
	}
	for _, c := range [][3]string{
		{a, ab, ""},
		{ab, a, "E: /b is removed"},
		{`{"allOf":[` + a + `,` + circle + `]}`, `{"allOf":[` + circle + `,` + a + `]}`, ""},
		{`{"additionalProperties":{"maxLength":9},` + a[1:], a,
			"E: the data is no longer a map, which may have a field's name in another case"},
		{`{"anyOf":[` + paid(1, "EUR") + `,` + paid(2, "USD") + `]}`,
			`{"anyOf":[` + paid(1, "EUR") + `,` + paid(2, "USD") + `,` + paid(1, "BTC") + `]}`, untellable},
		{`{"anyOf":[` + paid(1, "EUR") + `,` + paid(2, "EUR") + `,` + paid(3, "USD") + `]}`,
			`{"anyOf":[` + paid(1, "EUR") + `,` + paid(2, "EUR") + `,` + paid(3, "USD") + `,` + paid(1, "BTC") + `]}`,
			untellable},
		{`{"type":"object","unevaluatedProperties":{"type":"null"},` + a[1:],
			`{"type":"object","unevaluatedProperties":{"type":"null"},"allOf":[{"type":"object"}],` + a[1:],
			"E: the data is no longer a map, which may have a field's name in another case"},
		{`{"oneOf":[` + paid(1, "EUR") + `,` + paid(2, "USD") + `]}`,
			`{"oneOf":[` + paid(1, "EUR") + `,` + strings.Replace(paid(2, "USD"), `"const":2`, `"enum":[1,2]`, 1) + `]}`,
			mistaken},
		{`{"anyOf":[` + threePaid + `]}`, `{"anyOf":[` + threePaid + `,` + paid(2, "USD") + `]}`, untellable},
		{`{"anyOf":[` + threePaid + `]}`, `{"anyOf":[` + threePaid + `,` + paid(2, "BTC") + `]}`, untellable},
		{`{"anyOf":[` + threePaid + `]}`, `{"anyOf":[` + threePaid + `,` + paid(1, "BTC") + `,` + paid(3, "EUR") + `]}`, ""},
		{retired(circle), `{"anyOf":[` + retired(circle) + `,{"type":"object"}]}`, untellable},
		{`{"anyOf":[` + retired(paid(1, "EUR")) + `,` + paid(2, "EUR") + `]}`,
			`{"anyOf":[` + retired(paid(1, "EUR")) + `,` + paid(2, "EUR") + `,` + paid(1, "BTC") + `]}`, untellable},
		{`{"anyOf":[{"anyOf":[` + paid(1, "EUR") + `,` + paid(2, "EUR") + `]},{"type":"null"}]}`,
			`{"anyOf":[{"anyOf":[` + paid(1, "EUR") + `,` + paid(2, "EUR") + `]},{"type":"null"},` + paid(1, "BTC") + `]}`,
			untellable},
		{byKind + paid(1, "EUR") + `,` + paid(2, "USD") + `]}`,
			byKind + paid(1, "EUR") + `,` + paid(2, "USD") + `,` + paid(3, "USD") + `]}`, ""},
		{`{"oneOf":[` + paid(1, "EUR") + `,` + circle + `]}`,
			`{"oneOf":[` + paid(1, "EUR") + `,` + circle + `,` + paid(1, "BTC") + `]}`,
			"E: the data gets an alternative of oneOf that readers cannot tell from an earlier one"},
		{`{"oneOf":[` + paid(1, "EUR") + `,` + paid(1, "USD") + `,` + circle + `]}`,
			`{"oneOf":[` + paid(1, "EUR") + `,` + paid(1, "USD") + `,` + circle + `,` + paid(1, "BTC") + `]}`, ""},
		{paid(1, "EUR"), `{"oneOf":[` + paid(1, "EUR") + `,` + paid(2, "USD") + `]}`, ""},
		{paid(1, "EUR"), `{"anyOf":[` + twoKinds + `]}`, untellable},
		{twoValues, `{"anyOf":[` + twoValues + `,` + paid(1, "USD") + `]}`, untellable},
		{anyMoney, `{"anyOf":[` + anyMoney + `,` + strings.Replace(anyMoney, "1", "2", 1) + `,` + circle + `]}`, ""},
		{`{"anyOf":[` + mayHaveCurrency + `]}`,
			`{"anyOf":[` + strings.Replace(mayHaveCurrency, `"const":1`, `"enum":[1,2]`, 1) + `]}`,
			strings.Replace(mistaken, "oneOf", "anyOf", 1)},
		{`{"anyOf":[` + retiredWithin + `]}`, `{"anyOf":[` + retiredWithin + `,` + paid(1, "EUR") + `]}`, untellable},
		{`{"anyOf":[{"type":"object"},{"type":"object","maxProperties":1}]}`,
			`{"anyOf":[` + untold("a") + `,{"maxProperties":2,` + untold("b")[1:] + `]}`, blurred},
		{`{"oneOf":[` + twoKinds + `]}`, byKind + twoKinds + `]}`, ""},
		{`{"anyOf":[` + twoKinds + `,` + legacy + `]}`, `{"anyOf":[` + twoKinds + `,` + legacy + `,` + paid(1, "USD") + `]}`,
			untellable},
		{byKind + legacy + `,` + paid(1, "EUR") + `]}`, byKind + legacy + `,` + paid(1, "EUR") + `,` + paid(2, "USD") + `]}`,
			strings.Replace(untellable, "anyOf", "oneOf", 1)},
		{`{"anyOf":[` + inParts + `]}`, `{"anyOf":[` + inParts + `,` + paid(1, "BTC") + `]}`, untellable},
		{`{"oneOf":[` + inParts + `]}`, `{"oneOf":[` + inParts + `,` + circle + `]}`,
			strings.Replace(untellable, "anyOf", "oneOf", 1)},
		{byKind + inParts + `]}`, byKind + inParts + `,` + circle + `]}`, ""},
		{paid(1, "EUR"), `{"anyOf":[` + paid(1, "EUR") + `,` +
			strings.Replace(paid(1, "USD"), `{"const":1}`, `{"anyOf":[{"const":1},{"type":"null"}]}`, 1) + `]}`, untellable},
		{paid(1, "EUR"), byKind + twoKinds + `]}`, ""},
		{byKind + twoKinds + `]}`, byKind + byCurrency + `,` + paid(2, "EUR") + `]}`,
			mistaken},
		{byKind + byCurrency + `,` + paid(2, "EUR") + `]}`,
			byKind + strings.Replace(byCurrency, "[", "["+paid(1, "BTC")+",", 1) + `,` + paid(2, "EUR") + `]}`, ""},
		{orNull + byKind + twoKinds + `]}]}`, orNull + byKind + twoKinds + `]},` + paid(1, "USD") + `]}`, untellable},
		{orNull + byKind + twoKinds + `]}]}`, orNull + byKind + twoKinds + `]},` + paid(3, "EUR") + `]}`, ""},
		{orNull + wrapped + `]}`, orNull + wrapped + `,` + paid(1, "USD") + `]}`, untellable},
		{orNull + wrapped + `]}`, orNull + wrapped + `,` + paid(3, "EUR") + `]}`, ""},
		{`{"anyOf":[` + optional + `]}`, `{"anyOf":[` + optional + `,` + paid(1, "USD") + `]}`, untellable},
		{byKind + byCurrency + `,` + paid(2, "EUR") + `]}`,
			byKind + byCurrency + `,` + strings.ReplaceAll(byCurrency, "1", "2") + `]}`, mistaken},
		{orNull + byKind + paid(1, "EUR") + `,` + paid(2, "USD") + `]}]}`,
			orNull + byKind + paid(1, "EUR") + `,` + paid(2, "USD") + `,` + paid(3, "EUR") + `]}]}`, ""},
		{orNull + paid(1, "EUR") + `]}`, orNull + byKind + twoKinds + `]}]}`, ""},
		{byKind + `{"allOf":[` + circle + `,{"not":{}}]},` + square + `]}`,
			byKind + `{"allOf":[` + circle + `,{"not":{}}]},` + square + `,` + circle + `]}`,
			strings.Replace(untellable, "anyOf", "oneOf", 1)},
		{`{"oneOf":[` + retired(paid(2, "USD")) + `,` + threePaid + `]}`, `{"oneOf":[` + retired(paid(2, "USD")) + `,` +
			strings.Replace(threePaid, `2},"in":{"const":"EUR"`, `2},"in":{"enum":["EUR","USD"]`, 1) + `]}`, mistaken},
		{`{"oneOf":[{"enum":["a"]},` + untagged + `]}`, `{"oneOf":[` + untagged + `,{"enum":["a","b"]},{"const":"c"}]}`, ""},
		{`{"oneOf":[{"enum":["a"]},` + untagged + `]}`, `{"oneOf":[{"enum":["a"]},` + untagged + `,` + circle + `]}`,
			"E: the data has a change under oneOf"},
		{`{"type":["string","boolean"],"minLength":1}`, `{"oneOf":[{"type":"boolean"},{"type":"string","minLength":1}]}`, ""},
		{`{"type":["string","number","null"]}`, `{"anyOf":[{"type":["string","number"]},{"type":"null"}]}`, ""},
		{`{"type":["string","number"]}`, `{"anyOf":[{"type":"string"},{"type":"number","minimum":0}]}`,
			"E: the data gets a stricter minimum"},
		{`{"default":"` + strings.Repeat("a", 99) + `"}`, `{"default":"` + strings.Repeat("a", 100) + `"}`,
			strings.TrimSuffix(newDefault, ", from ")},
		{`{"additionalProperties":false,"allOf":[{"additionalProperties":{"minLength":1}}],` + a[1:],
			`{"additionalProperties":false,"allOf":[{"additionalProperties":{"minLength":1}}],` + ab[1:], ""},
		{`{"required":["n"]}`, `{"required":["n"],"properties":{"n":{"description":"A name."}}}`, ""},
		{`{"required":["n"]}`, `{"required":["n"],"properties":{"n":{"format":"email"}}}`, "E: /n changes its format from none to email"},
		{`{"enum":[1,2]}`, `{"anyOf":[{"const":1,"format":"int32"},{"const":2,"format":"int32"}]}`, ""},
		{`{"items":` + a + `,"contains":` + ab + `}`, `{"items":` + ab + `,"contains":` + ab + `}`,
			"E: /*/b gets further rules"},
		{`{"allOf":[{"items":` + a + `},{"unevaluatedItems":` + ab + `}]}`,
			`{"allOf":[{"items":` + ab + `},{"unevaluatedItems":` + ab + `}]}`, "E: /*/b gets further rules"},
		{`{"allOf":[{"additionalProperties":` + a + `},{"unevaluatedProperties":` + ab + `}]}`,
			`{"allOf":[{"additionalProperties":` + ab + `},{"unevaluatedProperties":` + ab + `}]}`,
			"E: /*/b gets further rules"},
		{`{"enum":[{"a":""}]}`, `{"type":"object",` + a[1:], "E: /a gets further rules"},
		{`{"contains":{"const":1},"unevaluatedItems":false}`,
			`{"contains":{"const":1},"unevaluatedItems":false,"properties":{"a":{"items":[{}]}}}`,
			"E: the data has contains, which counts for unevaluatedItems only in draft 2020-12"},
		{`{"oneOf":[` + square + `,` + untold("x") + `],"anyOf":[` + circle + `,` + a + `]}`,
			`{"oneOf":[` + squareR + `,` + untold("x") + `],"anyOf":[` + circle + `,` + a + `]}`, "E: /r gets further rules"},
		{a, `{"properties":{"a":{"type":"integer","description":"A."}},"title":"T"}`, ""},
		{a, `{"properties":{"a":{"type":"number"}}}`, "E: /a changes from an integer to a number"},
		{a, `{"properties":{"a":{"anyOf":[{"type":"integer"},{"type":"null"}]}}}`,
			"E: /a changes from an integer to an integer or null"},
		{`{"required":["a"]}`, `{"required":["b"]}`, "E: /b becomes required; E: /a becomes optional"},
		{`{"required":["a"]}`, `{"required":["a"],"properties":{"a":{"type":"integer"}}}`, "E: /a gets further rules"},
		{`{"minProperties":0}`, `{"additionalProperties":false}`, "E: the data refuses unknown fields"},
		{`{"additionalProperties":false}`, ab, ""},
		{`{"additionalProperties":{"type":"integer"}}`, `{"additionalProperties":{"type":"integer"},"properties":{"a":{"type":"null"}}}`,
			"E: /a changes from an integer to null"},
		{`{"enum":["a","b"]}`, `{"type":"string","anyOf":[{"const":"c"},{"const":"b"},{"const":"a"}]}`, ""},
		{`{"const":"a"}`, `{"enum":["a","b"]}`, ""},
		{`{"enum":["a","b"]}`, `{"type":"string"}`, ""},
		{`{"enum":["a","b"]}`, `{"enum":["a"]}`, `E: the data loses the value "b"`},
		{`{"type":"string"}`, `{"enum":["a"]}`, `E: the data is limited to "a"`},
		{`{"minimum":1,"maximum":5,"maxLength":3}`, `{"exclusiveMinimum":0,"maximum":6}`, ""},
		{`{"type":"integer","exclusiveMinimum":0}`, `{"type":"integer","minimum":1}`, ""},
		{`{"minimum":1}`, `{"exclusiveMinimum":1}`, "E: the data gets a stricter minimum"},
		{`{"items":{}}`, `{"items":{"maxLength":9}}`, "E: /* gets a stricter maxLength"},
		{`{"multipleOf":0.1}`, `{"multipleOf":0.01}`, ""},
		{`{"multipleOf":0.01}`, `{"multipleOf":0.1}`, "E: the data gets a stricter multipleOf"},
		{`{"pattern":"^a"}`, `{}`, "E: the data has another pattern"},
		{`{"format":"date"}`, `{}`, "E: the data changes its format from date to none"},
		{a, `{"not":{}}`, "E: the data is no longer allowed"},
		{`{"not":{}}`, a, ""},
		{retired(a), retired(ab), ""},
		{retired(ab), retired(a), "E: /b is removed"},
		{retired(circle), circle, "E: the data has a change under not"},
		{retired(`{"type":"integer"}`), retired(`{"type":"number"}`), "E: the data changes from an integer to a number"},
		{`{"anyOf":[` + circle + `,` + retired(squareR) + `]}`, `{"anyOf":[` + retired(squareR) + `,` + circle + `]}`, ""},
		{`{"anyOf":[` + circle + `,` + retired(squareR) + `]}`, `{"anyOf":[` + circle + `,` + retired(square) + `]}`,
			"E: /r is removed"},
		{`{"anyOf":[{"type":"object","additionalProperties":false},` + circle + `]}`, `{"anyOf":[{"type":"object"},` + circle + `]}`, blurred},
		{`{"prefixItems":[{},{}],"minItems":2}`, `{"prefixItems":[{},{}],"minItems":1}`, "E: /1 becomes optional"},
		{beside(`"format":"uri"`), beside(`"format":"email"`), "E: the data changes its format from uri to email"},
		{beside(`"title":"T"`), beside(`"default":null`), newDefault + `"a" to none`},
		{`{"format":"uuid4"}`, `{"format":"uuid7"}`, "E: the data changes its format from uuid4 to uuid7"},
		{`{"anyOf":[{"type":"string","default":"a"},{"type":"null"}]}`,
			`{"anyOf":[{"type":"string","default":"b"},{"type":"null"}]}`,
			newDefault + `"a" to "b"`},
		{`{"default":null}`, `{"default":1}`, newDefault + "none to 1"},
		{`{"default":null}`, `{}`, ""},
		{`{"additionalProperties":{"type":"integer"}}`, `{"additionalProperties":{"type":"integer"},"properties":{"a":{}}}`,
			"E: /a changes from an integer to anything"},
		{`{"type":"string","format":"date"}`, `{"anyOf":[{"type":"string","format":"date"},{"const":""}]}`,
			"E: the data gets an alternative of anyOf that readers cannot tell from an earlier one"},
		{circle, `{"anyOf":[` + circle + `,` + untold("a") + `]}`,
			"E: the data gets an alternative of anyOf that readers cannot tell from an earlier one"},
		{untold("a"), byKind + untold("a") + `,` + untold("b") + `]}`, "E: /kind becomes required"},
		{circle, byKind + circle + `,` + untold("b") + `]}`, ""},
		{`{"type":"object","oneOf":[` + circle + `,{` + square[17:] + `]}`,
			`{"type":"object","oneOf":[{` + circle[17:] + `,{` + squareR[17:] + `]}`, ""},
		{`{"type":"string"}`, `{"type":"string","format":"uri"}`, "E: the data changes its format from none to uri"},
		{`{"type":"string"}`, `{"type":"string","contentEncoding":"base64"}`, "E: the data has another contentEncoding or contentMediaType"},
		{`{"anyOf":[{"type":"string","format":"date"},{"const":""}]}`, `{"anyOf":[{"type":"string","format":"date"},{"type":"string"}]}`, blurred},
		{`{"anyOf":[` + circle + `,` + square + `]}`, `{"anyOf":[` + circle + `,` + strings.Replace(square, `"const":"square"`, `"type":"string"`, 1) + `]}`, blurred},
		{`{"format":"uri"}`, `{"format":"email"}`, "E: the data changes its format from uri to email"},
		{`{"default":"EUR"}`, `{"default":"USD"}`, newDefault + `"EUR" to "USD"`},
		{`{"contentEncoding":"base64"}`, `{}`, "E: the data has another contentEncoding or contentMediaType"},
		{`{}`, a, "E: the data could be any bytes, and gets rules"},
		{`{"unevaluatedProperties":{"type":"string"}}`,
			`{"unevaluatedProperties":{"type":"string"},"properties":{"a":{"type":"null"}}}`, "E: /a gets further rules"},
		{`{"dependentRequired":{"b":["a"]}}`, `{"dependentRequired":{"b":["a"]},"properties":{"a":{"type":"null"}}}`,
			"E: /a gets further rules"},
		{circle, `{"anyOf":[` + square + `,` + circle + `]}`, ""},
		{`{"anyOf":[` + square + `,` + circle + `]}`, circle, "E: the data loses an alternative of anyOf"},
		{`{"oneOf":[{"allOf":[` + a + `,` + circle + `]},` + square + `]}`,
			`{"oneOf":[{"allOf":[` + ab + `,` + circle + `]},` + square + `]}`, ""},
		{`{"oneOf":[` + untold("a") + `,` + untold("b") + `]}`,
			`{"oneOf":[` + untold("a") + `,` + untold("b") + `,` + untold("c") + `]}`, "E: the data has a change under oneOf"},
		{byKind + untold("a") + `]}`, byKind + untold("a") + `,` + untold("b") + `]}`, ""},
		{`{"not":{"maximum":1}}`, `{"not":{"maximum":2}}`, "E: the data has a change under not"},
		{`{"not":{"maximum":1}}`, `{"not":{"maximum":1,"title":"T"}}`, ""},
		{`{"anyOf":[` + circle + `,{"type":"null"}]}`, `{"anyOf":[{"type":"null"},` + square + `,` + circle + `]}`, ""},
		{`{"oneOf":[` + circle + `,` + square + `]}`, `{"oneOf":[` + circle + `,` + squareR + `]}`, ""},
		{`{"oneOf":[` + circle + `,` + squareR + `]}`, `{"oneOf":[` + square + `,` + circle + `]}`, "E: /r is removed"},
		{`{"oneOf":[` + circle + `,` + square + `]}`, `{"oneOf":[` + circle + `,` + circle + `]}`,
			"E: the data loses an alternative of oneOf; E: the data has a change under oneOf"},
		{`{"oneOf":[{"maximum":1},{"minimum":2}]}`, `{"oneOf":[{"maximum":2},{"minimum":2}]}`, "E: the data has a change under oneOf"},
		{`{"anyOf":[` + circle + `,` + square + `]}`, `{"anyOf":[` + circle + `,` + square + `,{"type":"object"}]}`,
			"E: the data gets an alternative of anyOf that readers cannot tell from an earlier one"},
		{`{"allOf":[` + a + `,{"minProperties":1}]}`,
			`{"allOf":[` + a + `,{"minProperties":1,"properties":{"a":{"minimum":1}}}]}`, "E: /a gets further rules"},
		{`{"anyOf":[` + circle + `,{"type":"object","required":["kind"],"properties":{"kind":{"const":"circle"}}}]}`, circle, blurred},
		{`{"allOf":[` + circle + `]}`, `{"allOf":[` + circle + `,` + a + `]}`, ""},
		{`{"allOf":[` + circle + `]}`, `{"allOf":[` + circle + `,{"required":["r"]}]}`, "E: /r becomes required"},
		{`{"allOf":[` + circle + `]}`, `{"allOf":[` + circle + `,{"properties":{"r":{"const":1}}}]}`, "E: /r gets further rules"},
		{`{"$defs":{"c":` + circle + `},"$ref":"#/properties/E/$defs/c"}`,
			`{"$defs":{"c":` + circle + `},"$ref":"#/properties/E/$defs/c",` + a[1:], ""},
		{`{"type":["string","null"],"format":"date"}`, `{"anyOf":[{"type":"string","format":"date"},{"type":"null"}]}`, ""},
		{`{"type":["string","null"]}`, `{"anyOf":[{"type":"string","maxLength":1},{"type":"null"}]}`,
			"E: the data gets a stricter maxLength"},
		{`{"default":{"a":null}}`, `{"default":{}}`, newDefault + `{"a":null} to {}`},
		{`{"anyOf":[{"const":1,"default":1},{"const":2}]}`, `{"enum":[1,2]}`, newDefault + "1 to none"},
		{`{"unevaluatedProperties":false,"allOf":[` + circle + `]}`, `{"allOf":[` + circle + `]}`, ""},
		{`{"allOf":[` + circle + `,` + a + `]}`, `{"allOf":[` + circle + `]}`, "E: /a is removed"},
		{`{"enum":["a","b","c"]}`, `{"oneOf":[{"enum":["a","b"]},{"const":"c","description":"C."}]}`, ""},
		{`{"properties":{"next":{"$ref":"#/properties/E"}}}`,
			`{"properties":{"next":{"$ref":"#/properties/E"},"b":{"type":"null"}}}`, ""},
	} {
		got := strings.Join(breaksOf(mustCompile(t, fileOf(c[0])), mustCompile(t, fileOf(c[1]))), "; ")
		if got != c[2] {
			t.Errorf("%s to %s: %q, want %q", c[0], c[1], got, c[2])
		}
	}
	for _, c := range [][3]string{
		{a, ab, ""},
		{ab, a, "the type b is removed"},
		{withDefs(`"a":{"type":"object","$ref":"#/$defs/b"},"b":{"type":"object"}`),
			`{"properties":{"E":{"$ref":"#/$defs/b"}},"$defs":{"a":{"type":"object"},"b":{"type":"object","$ref":"#/$defs/a"}}}`, ""},
		{`{"additionalProperties":{"type":"object"}}`, `{"additionalProperties":{"type":"object"},` + fileOf(circle)[1:], ""},
		{`{"patternProperties":{"":` + ab + `},` + fileOf(`{"minProperties":0}`)[1:],
			`{"patternProperties":{"":` + ab + `},` + fileOf(a)[1:], "E: /a gets further rules"},
		{`{"patternProperties":{"":` + a + `},` + fileOf(ab)[1:], `{"patternProperties":{"":` + ab + `},` + fileOf(ab)[1:],
			": /b gets further rules"},
		{`{"type":"object","allOf":[` + a + `]}`, `{"type":"object","allOf":[` + a + `,` + fileOf(circle) + `]}`, ""},
		{`{"type":"object","allOf":[` + a + `]}`, `{"type":"object","allOf":[` + a + `,` + ab + `]}`,
			"a: the data gets further rules"},
		{`{"allOf":[` + a + `]}`, `{"allOf":[` + a + `,` + fileOf(circle) + `]}`, ""},
		{a, `{"allOf":[` + fileOf(circle) + `,` + a + `]}`, ""},
		{ab, `{"allOf":[` + a + `,` + fileOf(circle) + `]}`, "the type b is removed"},
		{withBase(a), withBase(ab), "B: /b gets further rules"},
		{a, `{"properties":{"a":{"$ref":"#/$defs/n"}},"required":["a"],"type":"object","$defs":{"n":{"type":"integer"}}}`, ""},
		{a, `{"properties":{"a":{"type":"integer"}},"additionalProperties":false}`,
			"the top of the file refuses unknown event types"},
	} {
		if got := strings.Join(breaksOf(mustCompile(t, c[0]), mustCompile(t, c[1])), "; "); got != c[2] {
			t.Errorf("%s to %s: %q, want %q", c[0], c[1], got, c[2])
		}
	}
}

func TestChange(t *testing.T) {
	record := func(name, stores, kind string) api.SchemaRecord {
		kind, warn := strings.CutSuffix(kind, "?")
		return api.SchemaRecord{
			Name: name, Stores: strings.Fields(stores), Schema: []byte(fileOf(`{"type":"` + kind + `"}`)), Warn: warn,
			Deleted: stores == "",
		}
	}
	table := NewTable().With(record("shop", "tenant-* orders", "object")).With(record("trial", "tenant-7", "array")).
		With(record("draft", "drafts", "object?"))
	if a, b, c := table.Of("tenant-7"), table.Of("tenant-70"), table.Of("config"); a.Name != "trial" ||
		b.Name != "shop" || c != nil {
		t.Errorf("%v, %v, %v", a, b, c)
	}
	for _, c := range [][4]string{
		{"other", "bills *-x", "null", "*-x overlaps tenant-* of schema shop"},
		{"other", "orders", "object", "orders overlaps orders of schema shop"},
		{"other", "bills", "null", ""},
		{"other", "tenant-8", "object", ""},
		{"other", "tenant-8", "null?", "in tenant-8, which moves from schema shop to other, E: the data changes"},
		{"shop", "ten* orders", "object?", ""},
		{"shop", "tenant-*", "object", "orders would no longer be checked"},
		{"shop", "tenant-1 orders", "object", "tenant-* would no longer be checked"},
		{"shop", "tenant-* orders", "null?", "E: the data changes from an object to null"},
		{"shop", "", "", ""},
		{"trial", "", "", "in tenant-7, which moves from schema trial to shop"},
		{"draft", "drafts", "null?", "E: the data changes"},
		{"draft", "drafts", "object", ""},
	} {
		next := table.With(record(c[0], c[1], c[2]))
		_, err := table.Change(next, c[0], false)
		if (err == nil) != (c[3] == "") || err != nil && !strings.Contains(err.Description, c[3]) {
			t.Errorf("%q: %v", c, err)
		}
		breaks, forced := table.Change(next, c[0], true)
		if overlaps := strings.Contains(c[3], "overlaps"); (forced != nil) != overlaps ||
			(breaks != nil) != (err != nil && !overlaps) {
			t.Errorf("%q, forced: %q, %v", c, breaks, forced)
		}
	}
}

func TestTheLargestFilesCanBeCompared(t *testing.T) {
	for name, n := range map[string]int{"models": 200, "fields": 2700, "tagged alternatives": 350} {
		old, next := mustCompile(t, worstFiles()[name](n)), mustCompile(t, worstFiles()[name](n+1))
		if breaks := breaksOf(old, next); breaks != nil {
			t.Errorf("%s: %q", name, breaks)
		}
	}
}

func TestComparingIsLinearInFields(t *testing.T) {
	workFor := func(n int) int64 {
		f := mustCompile(t, worstFiles()["fields"](n))
		c, _ := compareWithin(maxWork, func(c *comparison) { c.value(pair{old: f.root, next: f.root}, spot{}) })
		return c.meter.used
	}
	if few, many := workFor(270), workFor(2700); many > 11*few {
		t.Errorf("270 fields need %d units of work, and 2,700 need %d", few, many)
	}
}

func TestAPutCompilesItsFileOnce(t *testing.T) {
	table := NewTable()
	compiled := func(file string) *File {
		next := table.With(api.SchemaRecord{Name: "shop", Stores: []string{"*"}, Schema: []byte(file)})
		f, err := next.Compile(next.Named("shop"))
		if err != nil {
			t.Fatal(err)
		}
		return f
	}
	if judged, applied := compiled(fileOf(order)), compiled(fileOf(order)); judged != applied {
		t.Error("the version that is applied has compiled the file again")
	}
	if f := compiled(`{"properties":{"F":{}}}`); !f.Names("F") {
		t.Error("another file has got the earlier one's rules")
	}
}

func TestTheComparisonsOfAChangeShareABudget(t *testing.T) {
	record := func(name, file string, stores ...string) api.SchemaRecord {
		return api.SchemaRecord{Name: name, Schema: []byte(file), Stores: stores}
	}
	const notCompared = "in c-1, which moves from schema c to trial, the files are not compared"
	for n, want := range map[int]string{2: "", 150: notCompared} {
		table, file := NewTable(), worstFiles()["models"]
		for _, name := range []string{"a", "b", "c"} {
			table = table.With(record(name, file(n/2), name+"-*"))
		}
		breaks, _ := table.Change(table.With(record("trial", file(n), "a-1", "b-1", "c-1")), "trial", true)
		if got := strings.Join(breaks, "; "); (got == "") != (want == "") || !strings.HasPrefix(got, want) {
			t.Errorf("with %d types: %q, want %q", n, got, want)
		}
	}
}

func TestTheSameFileIsNoChange(t *testing.T) {
	r := api.SchemaRecord{Name: "a", Stores: []string{"*"}, Schema: []byte(worstFiles()["tagged alternatives"](600))}
	table := NewTable().With(r)
	if _, err := table.Change(table.With(r), "a", false); err != nil {
		t.Error(err)
	}
}
