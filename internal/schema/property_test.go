//go:build !race

package schema

import (
	"encoding/json"
	"maps"
	"math/rand/v2"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/quorate/quorate/api"
)

// dice draws schemas and values from so few names and numbers that they often meet.
type dice struct{ *rand.Rand }

func pick[T any](d dice, from ...T) T { return from[d.IntN(len(from))] }

func (d dice) name() string { return pick(d, "a", "b", "c") }

func (d dice) value(depth int) value {
	switch n := d.IntN(4); {
	case depth > 0 && n == 0:
		items := []value{}
		for range d.IntN(3) {
			items = append(items, d.value(depth-1))
		}
		return items
	case depth > 0 && n <= 2:
		fields := object{}
		for range d.IntN(4) {
			fields[d.name()] = d.value(depth - 1)
		}
		return fields
	}
	return pick[value](d, nil, true, "", "a", "ab", json.Number("0"), json.Number("1"), json.Number("2.0"),
		json.Number("1.5"))
}

func (d dice) schema(depth int) value {
	if d.IntN(12) == 0 {
		return d.IntN(3) > 0
	}
	s := object{}
	for range 1 + d.IntN(3) {
		d.addKeyword(s, depth)
	}
	return s
}

func (d dice) addKeyword(s object, depth int) {
	kind := func() value { return pick(d, "object", "object", "array", "string", "integer", "number", "null") }
	switch n := d.IntN(8 + 8*min(depth, 1)); n {
	case 0, 1:
		s["type"] = kind()
	case 2:
		s["enum"] = []value{d.value(0), d.value(1)}
	case 3:
		s["const"] = d.value(0)
	case 4:
		s[pick(d, "minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "minLength", "maxLength", "minItems",
			"maxItems", "minProperties", "maxProperties", "minContains", "maxContains")] = d.IntN(3)
	case 5:
		s["required"] = []value{d.name()}
	case 6:
		maps.Copy(s, pick(d, object{"uniqueItems": true}, object{"pattern": "^a"}, object{"multipleOf": 1 + d.IntN(2)},
			object{"dependentRequired": object{d.name(): []value{d.name()}}},
			object{"type": []value{"null", "object"}}))
	case 7:
		s["$ref"] = pick(d, "#/$defs/a", "#/$defs/b")
	case 8, 9, 10:
		fields, _ := s["properties"].(object)
		s["properties"] = object{d.name(): d.schema(depth - 1)}
		maps.Copy(s["properties"].(object), fields)
	case 11, 12:
		s[pick(d, "allOf", "anyOf", "oneOf", "prefixItems")] = []value{d.schema(depth - 1), d.schema(depth - 1)}
	case 13:
		s[pick(d, "patternProperties", "dependentSchemas")] = object{d.name(): d.schema(depth - 1)}
	default:
		s[pick(d, "items", "items", "additionalProperties", "additionalProperties", "not", "if", "then", "else",
			"contains", "propertyNames", "unevaluatedProperties", "unevaluatedItems")] = d.schema(depth - 1)
	}
}

func (d dice) file() object {
	return object{"properties": object{"E": d.schema(3)}, "$defs": object{"a": d.schema(2), "b": d.schema(1)}}
}

func textOf(v value) string {
	raw, _ := json.Marshal(v)
	return string(raw)
}

// plain compiles a file with the library alone.
func plain(t *testing.T, file string) *jsonschema.Schema {
	doc, _ := jsonschema.UnmarshalJSON(strings.NewReader(file))
	c := jsonschema.NewCompiler()
	c.UseLoader(nil)
	c.AddResource(fileURL, doc)
	s, err := c.Compile(fileURL + "#/properties/E")
	if err != nil {
		t.Fatal(file, err)
	}
	return s
}

func seeds(f *testing.F, n uint64) {
	for seed := range n {
		f.Add(seed)
	}
}

// fuzzFiles calls check with random files that compile. Only one that refers to itself may be refused.
func fuzzFiles(f *testing.F, check func(t *testing.T, d dice, text string, file *File)) {
	seeds(f, 20)
	f.Fuzz(func(t *testing.T, seed uint64) {
		d := dice{rand.New(rand.NewPCG(seed, 0))}
		for range 40 {
			text := textOf(d.file())
			if file, err := Compile([]byte(text)); err == nil {
				check(t, d, text, file)
			} else if !strings.Contains(err.Description, "refers to itself") {
				t.Fatal(text, err)
			}
		}
	})
}

// The guards change no verdict of the library, and every refusal has words.
func FuzzGuardsAgreeWithTheLibrary(f *testing.F) {
	fuzzFiles(f, func(t *testing.T, d dice, text string, file *File) {
		library := plain(t, text)
		file.Describe()
		for range 30 {
			v := d.value(3)
			got, want := verdict(file, "E", textOf(v)), library.Validate(v)
			if (got == "") != (want == nil) || strings.HasPrefix(got, "cost") || strings.HasPrefix(got, "schema") {
				t.Fatalf("%s against %s: %q, and the library has %v", textOf(v), text, got, want)
			}
		}
	})
}

// A check takes the same work and has the same verdict each time, so that schema check can predict an append.
func FuzzChecksAreRepeatable(f *testing.F) {
	fuzzFiles(f, func(t *testing.T, d dice, text string, file *File) {
		for range 30 {
			data := []byte(strings.ReplaceAll(textOf(d.value(3)), `"c":`, pick(d, `"c":`, `"A":`)))
			var first, second Checker
			a, b := first.Check(file, "E", data, false), second.Check(file, "E", data, false)
			if (a == nil) != (b == nil) || first.work != second.work {
				t.Fatalf("%s against %s: %v for %d, then %v for %d", data, text, a, first.work, b, second.work)
			}
		}
	})
}

// change alters one subschema of the file.
func (d dice) change(file object) {
	var all []object
	var collect func(v value, isSchema bool)
	collect = func(v value, isSchema bool) {
		switch v := v.(type) {
		case []value:
			for _, item := range v {
				collect(item, true)
			}
		case object:
			if isSchema {
				all = append(all, v)
			}
			for _, name := range sortedKeys(v) {
				if name != "enum" {
					collect(v[name], !isSchema || !slices.Contains(mapsOfSchemas, name) && name != "dependentRequired")
				}
			}
		}
	}
	collect(file["properties"], false)
	if collect(file["$defs"], false); len(all) == 0 {
		return
	}
	if s := pick(d, all...); d.IntN(2) == 0 && len(s) > 0 {
		delete(s, pick(d, sortedKeys(s)...))
	} else if parts, _ := s["allOf"].([]value); d.IntN(4) == 0 {
		s["allOf"] = append(parts, pick[value](d, d.schema(1), object{"properties": object{d.name(): d.schema(1)}}))
	} else {
		d.addKeyword(s, 1)
	}
}

// hasOnlyDeclared reports whether the subschemas that the value fits name each of its fields.
func hasOnlyDeclared(v value, all []*subschema) bool {
	for i := 0; i < len(all); i++ {
		for _, e := range all[i].under("$ref", "allOf", "anyOf", "oneOf") {
			m := newMetered(e.to)
			if m.meter.start(nil); m.root.Validate(v) == nil {
				all = append(all, e.to)
			}
		}
	}
	inner := func(keyword, name string) (found []*subschema) {
		for _, s := range all {
			for _, e := range s.under(keyword) {
				if e.name == name && (keyword != "items" || s.under("prefixItems") == nil) {
					found = append(found, e.to)
				}
			}
		}
		return found
	}
	switch v := v.(type) {
	case []value:
		return !slices.ContainsFunc(v, func(item value) bool { return !hasOnlyDeclared(item, inner("items", "")) })
	case object:
		for name, field := range v {
			if found := inner("properties", name); found == nil || !hasOnlyDeclared(field, found) {
				return false
			}
		}
	}
	return true
}

// After a change that needs no force, a value that had only declared fields still fits.
func FuzzAllowedChangesKeepWriters(f *testing.F) {
	seeds(f, 20)
	f.Fuzz(func(t *testing.T, seed uint64) {
		d := dice{rand.New(rand.NewPCG(seed, 0))}
		for range 40 {
			doc := d.file()
			was := textOf(doc)
			d.change(doc)
			old, err := Compile([]byte(was))
			next, failed := Compile([]byte(textOf(doc)))
			if err != nil || failed != nil {
				continue
			}
			if breaks := breaksOf(old, mustCompile(t, was)); breaks != nil {
				t.Fatalf("%s differs from itself: %q", was, breaks)
			}
			for i := 0; i < 100 && breaksOf(old, next) == nil; i++ {
				v := d.value(2)
				if got := verdict(next, "E", textOf(v)); got != "" && verdict(old, "E", textOf(v)) == "" &&
					hasOnlyDeclared(v, slices.Clone(old.types["E"])) {
					t.Fatalf("from %s\nto   %s\n%s no longer fits: %s", was, textOf(doc), textOf(v), got)
				}
			}
		}
	})
}

// No text makes the guards panic, and the decoder agrees with encoding/json.
func FuzzFilesAndEvents(f *testing.F) {
	f.Add(fileOf(order), orderOf(2))
	f.Add(withDefs(`"a":{"items":[{"$ref":"#"}],"dependencies":{"a":["b"]},"$id":"x"}`), `[{"a\n":-1.5e+3},[true,null]]`)
	f.Add("properties:\n  E: &a {<<: {type: object}, not: {enum: [1, a]}}", `"\ud83d"`)
	f.Fuzz(func(t *testing.T, text, data string) {
		if !api.ValidJSON([]byte(data)) || strings.ToValidUTF8(data, "") != data {
			return
		}
		got, flaw := (&decoder{text: data, meter: unmetered(), limit: maxDataDepth}).value(0)
		if want, _ := jsonschema.UnmarshalJSON(strings.NewReader(data)); flaw == nil && !reflect.DeepEqual(got, want) {
			t.Fatalf("%s is decoded as %v, want %v", data, got, want)
		}
		raw, _, err := FromText([]byte(text), false)
		if err != nil {
			return
		} else if !api.ValidJSON(raw) {
			t.Fatalf("%q gives %s", text, raw)
		}
		if file, err := compile(string(raw)); err == nil {
			file.Describe()
			breaksOf(file, file)
			if got := verdict(file, "E", data); strings.Contains(got, "the validator fails") {
				t.Fatal(got)
			}
		}
	})
}

func matches(source, text string) (bool, error) {
	re, _ := (&patterns{known: map[string]*pattern{}}).compile(source)
	if p := re.(*pattern); p.err != nil {
		return false, p.err
	}
	return newMatcher(re.(*pattern), unmetered()).MatchString(text), nil
}

// The results are those of ECMAScript, apart from the last rows.
func TestPatterns(t *testing.T) {
	for _, c := range [][3]string{ // a pattern, a text that it matches, and one that it does not
		{`^(?=.*\d)(?=.*[A-Z]).{4,}$`, "abC1", "abc1"},
		{`^(?!.*--)[a-z-]+$`, "a-b", "a--b"},
		{`(?i)^(?!admin$)[a-z]+$`, "Ann", "ADMIN"},
		{`(?s)^(?!.*x).*$`, "a\nb", "a\nx"},
		{`(?<!a)b`, "ab b", "ab"},
		{`(?<=^a+)b`, "aab", "cab"},
		{`^(?:(?=a(?!b))\w)+$`, "aa", "ab"},
		{`^a{02}b{01,010}c{00,}$`, "aab", "a{02}b"},
		{`^abc$`, "abc", "abc\n"},
		{`^.$`, "😀", "\r"},
		{`^\s\S[\s][^\S]$`, "\u00a0x\ufeff\v", "    "},
		{`^[\S]$`, "x", "\u2028"},
		{`^\u00e9\u{1F600}\ud83d\ude00\cJ[\b]\0\/$`, "é😀😀\n\b\x00/", ""},
		{`^[^]$|[]`, "\n", ""},
		{`^[[\]a-c]+$`, "[b]", "d"},
		{`^[\w-.]+$`, "a-.", "/"},
		{`^(?s:.).$`, "\ra", "a\r"},
		{`^[\w-.-@]+$`, "a-.@", "<"},
		{`^[\d-\x2e-@]+$`, "1-.@", "<"},
		{`^[^--/a-c-é]+$`, "dè", "."},
		{`^(?<year>\d{4})$`, "2027", "٢٠٢٧"},
		{`^\p{Letter}\p{Script=Greek}\P{Lu}$`, "éπa", "éaa"},
		{`\bend\b`, "the end.", "ends"},

		{`(?i)^a(?s:.)\Z`, "A\n", "b\n"},
		{`\A(?P<n>[[:upper:]])\z`, "A", "a"},
	} {
		yes, err := matches(c[0], c[1])
		if no, _ := matches(c[0], c[2]); !yes || no {
			t.Errorf("%s: %v for %q, %v for %q; %v", c[0], yes, c[1], no, c[2], err)
		}
	}
}

func FuzzPatternsAgreeWithGo(f *testing.F) {
	f.Add(`^(a|b*)+?c{2,3}[^x-z]\b$`, "abbccd")
	f.Add(`(?=a)(?<!\u0041)[\`, "a")
	same := regexp.MustCompile(`^([abc^$|()*+?.{}123,]|\\[bdw]|\[\^?[a-c]+])*$`)
	f.Fuzz(func(t *testing.T, source, text string) {
		got, err := matches(source, text)
		re, failed := regexp.Compile(source)
		if err == nil && failed == nil && same.MatchString(source) && !strings.ContainsAny(text, "\r\u2028\u2029") &&
			got != re.MatchString(text) {
			t.Fatalf("%s on %q: %v", source, text, got)
		}
	})
}

func TestHalfASurrogatePair(t *testing.T) {
	f := mustCompile(t, fileOf(`{"const":"a\ufffdb\ufffd\n\ufffd"}`))
	if got := verdict(f, "E", `"a\ud83db\ude00\n\ud83d"`); got != "" {
		t.Error(got)
	}
}
