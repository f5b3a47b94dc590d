package schema

import (
	"fmt"
	"runtime"
	"sort"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
)

const order = `{"type":"object","required":["id","placed","lines"],"additionalProperties":false,"properties":{
	"id":{"type":"string","format":"uuid"},"placed":{"type":"string","format":"date-time"},
	"note":{"anyOf":[{"type":"string"},{"type":"null"}]},
	"lines":{"type":"array","items":{"type":"object","required":["sku","count","price"],"properties":{
		"sku":{"type":"string","pattern":"^[A-Z]{3}-\\d+$"},"name":{"type":"string","maxLength":200},
		"count":{"type":"integer","minimum":1},"price":{"type":"number","minimum":0}}}}}}`

func orderOf(lines int) string {
	return `{"id":"123e4567-e89b-42d3-a456-426614174000","placed":"2027-01-01T10:00:00Z","note":null,"lines":[` +
		numbered(`{"sku":"ABC-%d","name":"A teapot of blue china","count":2,"price":19.99}`, lines) + `]}`
}

func filled(item string) string { return "[" + repeated(item, api.MaxEventData/(len(item)+1)-1) + "]" }

func nestedIn(levels int, inner string) string {
	return strings.Repeat("[", levels) + inner + strings.Repeat("]", levels)
}

// collisions returns distinct arrays that have the same hash in the library.
func collisions(n int) string {
	items := make([]string, n)
	for i := range items {
		items[i] = "[" + strings.TrimSuffix(strings.NewReplacer("0", "1,", "1", "-1,").Replace(fmt.Sprintf("%015b", i)),
			",") + "]"
	}
	return strings.Join(items, ",")
}

// spelt returns fields whose names are the name with some letters in upper case.
func spelt(name string, n int) string {
	fields := make([]string, n)
	for i := range fields {
		letters := []byte(name)
		for at := range letters {
			letters[at] -= byte((i+1)>>at&1) * ('a' - 'A')
		}
		fields[i] = `"` + string(letters) + `":1`
	}
	return strings.Join(fields, ",")
}

func tree(levels int) string {
	if levels == 0 {
		return "{}"
	}
	return fmt.Sprintf(`{"a":%s,"b":%[1]s}`, tree(levels-1))
}

type worstCase struct{ name, file, data, rule string }

// worstCases are events that would take the library alone seconds or gigabytes, and large ones that must fit.
func worstCases() []worstCase {
	const self = `{"$ref":"#/$defs/a"}`
	many := func(schema string) string { return fileOf(`{"allOf":[` + repeated(schema, 1000) + `]}`) }
	text, fields := `"`+strings.Repeat("a", 1_000_000)+`"`, "{"+numbered(`"%x":1`, 100_000)+"}"
	fewerFields, objects := "{"+numbered(`"%x":1`, 60_000)+"}", "{"+numbered(`"%x":{`+numbered(`"%x":"a"`, 32)+`}`, 2000)+"}"
	return []worstCase{
		{"an order of 1 MB", fileOf(order), orderOf(13_500), ""},
		{"that order beside another type", `{"properties":{"F":{"unevaluatedProperties":false},"E":` + order + `}}`,
			orderOf(13_500), ""},
		{"an order among alternatives", fileOf(`{"oneOf":[` + order + `,` +
			numbered(`{"required":["k%d"],"allOf":[`+order+`]}`, 10) + `]}`), orderOf(5000), ""},
		{"recursive conditions", withDefs(`"a":{"allOf":[` +
			numbered(`{"if":{"properties":{"k":{"const":%d},"c":`+self+`}},"then":{}}`, 2) + `]}`),
			strings.Repeat(`{"k":0,"c":`, 40) + "1" + strings.Repeat("}", 40), ""},
		{"base64 of 1 MB", fileOf(`{"pattern":"^$|^(?:[0-9a-zA-Z+/]{4})*(?:[0-9a-zA-Z+/]{2}==|[0-9a-zA-Z+/]{3}=)?$"}`), text, ""},
		{"a lookbehind", fileOf(`{"pattern":"^[a-z ]+(?<!\\s)$"}`), text[:400_000] + `"`, ""},
		{"a large tag", withDefs(`"a":{"oneOf":[` + repeated(`{"properties":{"k":{"$ref":"#/$defs/b"}}}`, 1100) +
			`]},"b":{"const":"` + strings.Repeat("x", 380_000) + `"}`), `{"k":"a"}`, "enum"},
		{"50,000 numbers", fileOf(`{"items":{"type":"number","minimum":0}}`), "[" + numbered("%d.25", 50_000) + "]", ""},
		{"colliding items", fileOf(`{"uniqueItems":true}`), "[" + collisions(15_000) + "]", ""},
		{"recursive alternatives", withDefs(`"a":{"anyOf":[` + repeated(`{"type":"array","items":`+self+`}`, 2) + `]}`),
			nestedIn(40, "1"), "cost"},
		{"ranges", fileOf(`{"items":{"oneOf":[` + numbered(`{"minimum":%d,"maximum":%[1]d}`, 1000) + `]}}`),
			"[" + repeated("999", 3000) + "]", "cost"},
		{"alternatives of other types", fileOf(`{"items":{"oneOf":[` + repeated(`{"type":"string"}`, 1000) + `,{}]}}`),
			"[" + repeated("1", 3000) + "]", "cost"},
		{"wrong items", fileOf(`{"items":{"type":"string"}}`), filled("1"), "cost"},
		{"fewer wrong items", fileOf(`{"items":{"type":"string"}}`), "[" + repeated("1", 200_000) + "]", "type"},
		{"items that break several rules", fileOf(`{"items":{"minLength":2,"maxLength":0,"pattern":"b"}}`),
			"[" + repeated(`"a"`, 150_000) + "]", "minLength"},
		{"deep wrong items", withDefs(`"a":{"type":"array","items":` + self + `}`),
			nestedIn(120, repeated("1", 15_000)), "type"},
		{"missing fields", fileOf(`{"items":{"required":[` + numbered(`"f%d"`, 1000) + `]}}`), filled("{}"), "cost"},
		{"some missing fields", fileOf(`{"contains":{"required":[` + numbered(`"f%d"`, 1000) + `]}}`),
			"[" + repeated("{}", 5000) + "]", "cost"},
		{"small objects", fileOf(`{"type":"array"}`), filled(`{"a":1}`), "cost"},
		{"empty objects", fileOf(`{"type":"array"}`), filled(`{}`), "cost"},
		{"escapes", fileOf(`{"type":"array"}`), filled(`"\n"`), "cost"},
		{"large exponents", fileOf(`{"items":{"multipleOf":7e-399,"minimum":1e-399}}`), filled("7e399"), "cost"},
		{"long fractions", fileOf(`{"items":{"not":{"multipleOf":0.` + strings.Repeat("3", 390) + `1}}}`),
			filled("0." + strings.Repeat("71", 195)), "cost"},
		{"floating pattern", fileOf(`{"pattern":"[a-z]{1,1000}!"}`), text, "cost"},
		{"lookarounds", fileOf(`{"pattern":"(?=.*(?<=b.*))!"}`), text, "cost"},
		{"letters", fileOf(`{"pattern":"\\p{L}{1,1000}!"}`), `"` + strings.Repeat("ж", 400_000) + `"`, "cost"},
		{"a text many times", many(`{"maxLength":2000000}`), text, "cost"},
		{"a text against constants", many(`{"const":"b"}`), text, "cost"},
		{"fields many times", many(`{"minProperties":1}`), fields, "cost"},
		{"long names many times", many(`{"minProperties":1}`), `{` + text + `:1}`, "cost"},
		{"fields that break several rules", fileOf(`{"additionalProperties":{"minLength":2,"maxLength":0,"pattern":"b"}}`),
			"{" + numbered(`"%x":"a"`, 65_000) + "}", "cost"},
		{"fewer such fields", fileOf(`{"additionalProperties":{"minLength":2,"maxLength":0,"pattern":"b"}}`),
			"{" + numbered(`"%x":"a"`, 25_000) + "}", "minLength"},
		{"fields of a wrong type", fileOf(`{"additionalProperties":{"type":"string"}}`), fewerFields, "type"},
		{"unknown fields", fileOf(`{"additionalProperties":false}`), fewerFields, ruleUnknown},
		{"fields beyond bounds", fileOf(`{"additionalProperties":{"minimum":2,"maximum":0}}`), fields, "cost"},
		{"fields that lack fields", fileOf(`{"additionalProperties":{"required":["a"]}}`),
			"{" + numbered(`"%x":{}`, 48_000) + "}", "required"},
		{"fields with wrong parts", fileOf(`{"additionalProperties":{"allOf":[false,{"not":{}}]}}`), fields, "cost"},
		{"objects of wrong fields", fileOf(`{"additionalProperties":{"additionalProperties":{"minLength":2,"maxLength":0}}}`),
			objects, "cost"},
		{"objects of wrong parts", fileOf(`{"additionalProperties":{"additionalProperties":{"allOf":[false,{"not":{}}]}}}`),
			objects, "cost"},
		{"a wrong part within parts", fileOf(`{"additionalProperties":{"additionalProperties":` +
			strings.Repeat(`{"minLength":0,"allOf":[`, 20) + "false" + strings.Repeat("]}", 20) + `}}`), objects, "cost"},
		{"a tree of wrong leaves", withDefs(`"a":{"required":["z"],"minProperties":3,"properties":{"a":` + self + `,"b":` + self + `}}`),
			tree(16), "cost"},
		{"unevaluated fields", fileOf(`{"unevaluatedProperties":false,"allOf":[` + repeated(`{"type":"string"}`, 1000) + `]}`),
			fields, "cost"},
		{"patterns of fields", fileOf(`{"patternProperties":{` + numbered(`"^x%d":{"type":"null"}`, 500) + `}}`), fields, "cost"},
		{"spellings of a field", withDefs(`"a":{"type":"object","properties":{"abcdefghijklmnop":` + self + `}}`),
			"{" + spelt("abcdefghijklmnop", 40_000) + "}", "cost"},
		{"decimals", fileOf(`{"items":{"pattern":"^(?!^[-+.]*$)[+-]?0*\\d*\\.?\\d*$"}}`), filled(`"7.1e-99"`), "cost"},
		{"long names to fold", many(`{"required":["a"]}`), `{"a":1,"` + strings.Repeat("ж", 300_000) + `":1}`, "cost"},
		{"large enum", fileOf(`{"items":{"enum":[` + numbered("%d", 20_000) + `]}}`), "[" + repeated("19999", 100_000) + "]", ""},
	}
}

func TestWorstCases(t *testing.T) {
	for _, c := range worstCases() {
		f := mustCompile(t, c.file)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		got, _, _ := strings.Cut(verdict(f, "E", c.data), ":")
		runtime.ReadMemStats(&after)
		if used := (after.TotalAlloc - before.TotalAlloc) >> 20; got != c.rule || used > 64 {
			t.Errorf("%s: %q, want %q; it has allocated %d MiB", c.name, got, c.rule, used)
		}
	}
}

func TestWorstDescriptions(t *testing.T) {
	union := func(part string, n int) string {
		return withDefs(`"a":{"anyOf":[` + repeated(`{"$ref":"#/$defs/b","allOf":[{"$ref":"#/$defs/c"}]}`, n) +
			`]},"b":` + part + `,"c":` + part)
	}
	for name, file := range map[string]string{
		"fields":   union(`{"properties":{`+numbered(`"%d":{}`, 500)+`}}`, 700),
		"required": union(`{"required":[`+numbered(`"%d"`, 10_000)+`]}`, 100),
		"values":   union(`{"enum":[`+numbered(`%d`, 10_000)+`]}`, 100),
		"maps": withDefs(`"a":{"anyOf":[{"required":[` + numbered(`"%d"`, 10) + `],"properties":{` +
			numbered(`"%d":{}`, 900) + `}},` + repeated(`{"additionalProperties":{"type":"string"}}`, 900) + `]}`),
		"patterns": `{"properties":{` + numbered(`"E%d":{}`, 1100) + `},"patternProperties":{` +
			numbered(`"^E|%d":{}`, 1100) + `}}`,
		"shared parts": `{"properties":{` + numbered(`"E%d":{}`, 1100) + `},"patternProperties":{"^E":{"anyOf":[
			{"type":"string","allOf":[` + repeated(`{"minLength":1}`, 1100) + `]},{"type":"null"}]}}}`,
		"long names": withDefs(`"a":{"properties":{` + numbered(`"%d":{"$ref":"#/$defs/b"}`, 1000) +
			`}},"b":{"required":[` + numbered(`"`+strings.Repeat("k", 1000)+`%d"`, 400) + `]}`),
	} {
		f := mustCompile(t, file)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		f.Describe()
		runtime.ReadMemStats(&after)
		if used := (after.TotalAlloc - before.TotalAlloc) >> 20; used > 64 {
			t.Errorf("%s: it has allocated %d MiB", name, used)
		}
	}
}

// worstFiles returns the files of each kind, by a number that makes them larger.
func worstFiles() map[string]func(n int) string {
	long := strings.Repeat("k", 1000)
	return map[string]func(n int) string{
		"fields":  func(n int) string { return fileOf(`{"properties":{` + numbered(`"%05d":{"type":"string"}`, n) + `}}`) },
		"unknown": func(n int) string { return fileOf(`{` + numbered(`"%d":1`, n) + `}`) },
		"data":    func(n int) string { return fileOf(`{"x-table":[` + repeated(`0,0,0,0`, n) + `]}`) },
		"data under a long name": func(n int) string {
			return fileOf(`{"default":{"$id":"/` + strings.Repeat(" ", 100_000) + `","` + strings.Repeat("0", 200_000) +
				`":[` + repeated(`{"$id":"/x"}`, n) + `]}}`)
		},
		"examples": func(n int) string { return fileOf(`{"examples":[` + repeated(`{},{},{}`, n) + `]}`) },
		"inherited tags": func(n int) string {
			return withDefs(`"a":{"oneOf":[` + repeated(`{"type":"object","$ref":"#/$defs/b"}`, n) +
				`]},"b":{"properties":{` + numbered(`"%d":{"const":1}`, n) + `}}`)
		},
		"spellings of an index": func(n int) string {
			refs := make([]string, n)
			for i := range refs {
				refs[i] = `{"$ref":"#/$defs/b/allOf/` + strings.Repeat("0", i%300+1) + `"}`
			}
			return withDefs(`"a":{"allOf":[` + strings.Join(refs, ",") + `]},` +
				`"b":{"allOf":[{"properties":{` + numbered(`"%d":{}`, 1000) + `}}]}`)
		},
		"hidden in resources": func(n int) string {
			return fileOf(`{"allOf":[` + numbered(`{"$id":"u:%d","$ref":"#/x-a","x-a":`+
				strings.Repeat(`{"properties":{"`+long[:200]+`":`, 28)+`{}`+strings.Repeat("}}", 28)+`}`, n) + `]}`)
		},
		"models": func(n int) string {
			return `{"properties":{` + numbered(`"E%[1]d":{"$ref":"#/$defs/E%[1]d"}`, n) + `},"$defs":{` +
				numbered(`"E%d":`+order, n) + `}}`
		},
		"tagged alternatives": func(n int) string {
			return fileOf(`{"oneOf":[` + numbered(`{"type":"object","required":["k"],"additionalProperties":false,
				"properties":{"k":{"const":%d}}}`, n) + `]}`)
		},
		"fields beside alternatives": func(n int) string {
			return fileOf(`{"type":"object","properties":{` + numbered(`"t%d":{"const":1}`, 1000) + `},"oneOf":[` +
				numbered(`{"required":["k"],"properties":{"k":{"const":%d}}}`, n) + `]}`)
		},
		"constants with defaults": func(n int) string {
			return fileOf(`{"anyOf":[` + numbered(`{"const":%d,"default":0}`, n) + `]}`)
		},
		"ids": func(n int) string { return fileOf(`{"anyOf":[` + numbered(`{"$id":"urn:x:%d"}`, n) + `]}`) },
		"copies": func(n int) string {
			return fileOf(`{"anyOf":[` + repeated(`{"$id":"T","items":{"$ref":"T"}}`, n) + `]}`)
		},
		"dialects": func(n int) string {
			return fileOf(`{"anyOf":[` + repeated(`{"$id":"T","$schema":"http://json-schema.org/draft-07/schema"}`, n) + `]}`)
		},
		"long targets": func(n int) string {
			return withDefs(`"` + strings.Repeat("ж", 50_000) + `":{"$id":"T"},"a":{"anyOf":[` + repeated(`{"$ref":"T"}`, n) + `]}`)
		},
		"nested hidden targets": func(n int) string {
			refs := make([]string, 10)
			for i := range refs {
				refs[i] = `{"$ref":"#/x-a` + strings.Repeat("/items", 9-i) + `"}`
			}
			return `{"x-a":` + strings.Repeat(`{"items":`, 10) + `{"anyOf":[` + repeated(`{}`, n) + `]}` +
				strings.Repeat("}", 10) + `,"properties":{"E":{"anyOf":[` + strings.Join(refs, ",") + `]}}}`
		},
		"long ids": func(n int) string {
			return fileOf(`{"$id":"https://example.com/` + long + `/","anyOf":[` + numbered(`{"$id":"%d"}`, n) + `]}`)
		},
		"hidden definitions": func(n int) string {
			return `{"properties":{` + numbered(`"E%[1]d":{"$ref":"#/default/%[1]d"}`, n) + `},"default":{` +
				numbered(`"%d":{"allOf":[{},{},{}]}`, n) + `}}`
		},
		"deep": func(n int) string {
			return fileOf(strings.Repeat(`{"items":`, 58) + `{"anyOf":[` + repeated(`{"type":"null"}`, n) + `]}` + strings.Repeat("}", 58))
		},
		"long names": func(n int) string {
			return fileOf(strings.Repeat(`{"properties":{"`+long+`":`, 25) + `{"anyOf":[` + repeated(`{}`, n) + `]}` +
				strings.Repeat("}}", 25))
		},
		"collisions": func(n int) string {
			return `{"$schema":"http://json-schema.org/draft-04/schema#","properties":{"E":{"enum":[` + collisions(n) + `]}}}`
		},
		"enum": func(n int) string {
			return `{"$schema":"http://json-schema.org/draft-04/schema#","properties":{"E":{"enum":[` + numbered("%de-390", n) + `]}}}`
		},
		"shared parts": func(n int) string {
			defs := `"0":{"properties":{"a":{"$ref":"#/$defs/9"}}}`
			for i := range 9 {
				defs += fmt.Sprintf(`,"%d":{"anyOf":[%s]}`, i+1, repeated(fmt.Sprintf(`{"$ref":"#/$defs/%d"}`, i), n))
			}
			return `{"properties":{"E":{"$ref":"#/$defs/9"}},"$defs":{` + defs + `}}`
		},
		"repetitions": func(n int) string { return fileOf(`{"anyOf":[` + numbered(`{"pattern":"%d.{1,1000}"}`, n) + `]}`) },
		"letters":     func(n int) string { return fileOf(`{"pattern":"(?i)` + strings.Repeat(`[\\pL\\pN]`, n) + `"}`) },
		"folding":     func(n int) string { return fileOf(`{"pattern":"(?i)` + strings.Repeat(`[B-\\u{1e900}]`, n) + `"}`) },
		"groups":      func(n int) string { return fileOf(`{"pattern":"` + strings.Repeat(`(a|b\\s)(?=c)`, n) + `"}`) },
	}
}

// largest returns the largest file of a kind that compiles.
func largest(t testing.TB, file func(int) string) int {
	const most = 1 << 16
	n := sort.Search(most, func(n int) bool {
		_, err := Compile([]byte(file(n + 1)))
		if err != nil && !strings.Contains(err.Description, " too ") && !err.Is(api.ErrTooLarge) {
			t.Fatal(err)
		}
		return err != nil
	})
	if n == most {
		t.Fatal("there is no limit")
	}
	return n
}

func TestFilesHaveLimits(t *testing.T) {
	files := worstFiles()
	mustCompile(t, files["models"](200))
	for name, n := range map[string]int{
		"fields": 8000, "models": 600, "ids": 3000, "long ids": 500, "hidden definitions": 1500, "deep": 5000,
		"hidden in resources": 70, "long targets": 100, "dialects": 3000, "nested hidden targets": 1000,
		"long names": 200, "examples": 30_000,
		"collisions": 500, "repetitions": 200, "letters": 500, "folding": 50, "groups": 5000,
	} {
		if _, err := Compile([]byte(files[name](n))); err == nil || !strings.Contains(err.Description, " too ") {
			t.Errorf("%s, %d of them: %v", name, n, err)
		}
	}
}

func BenchmarkWorstCases(b *testing.B) {
	for _, c := range append(worstCases(), worstCase{name: "an order of 600 bytes", file: fileOf(order),
		data: orderOf(7)}) {
		b.Run(c.name, func(b *testing.B) {
			f, data := mustCompile(b, c.file), []byte(c.data)
			var checker Checker
			b.ReportAllocs()
			for b.Loop() {
				checker.Check(f, "E", data, false)
			}
			b.ReportMetric(float64(checker.work)/float64(b.N), "work/op")
		})
	}
}

func BenchmarkWorstFiles(b *testing.B) {
	for name, file := range worstFiles() {
		b.Run(name, func(b *testing.B) {
			n := largest(b, file)
			raw := []byte(file(n))
			b.ReportAllocs()
			for b.Loop() {
				Compile(raw)
			}
			b.ReportMetric(float64(n), "n")
		})
	}
}
