//go:build !race

package schema

import (
	"errors"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

func (d dice) address() string {
	return pick(d, "", "", "../", "x/", "/y/", "https://example.com/") + d.name()
}

// resource draws a subschema with ids and anchors. It adds the pointer of each reference to refs.
func (d dice) resource(pointer string, depth int, refs *[]string) object {
	s := object{}
	if d.IntN(3) == 0 {
		s["$id"] = d.address() + pick(d, "", "", ".json", "#")
	}
	if d.IntN(4) == 0 {
		s["$anchor"] = d.name()
	}
	address := pick(d, "", "", d.address())
	s["items"] = object{"$ref": address + pick(d, "", "#", "#"+d.name(), "#/$defs/"+d.name(), "#/$defs/a/$defs/%62")}
	*refs = append(*refs, pointer+"/items")
	defs := object{}
	for _, name := range []string{"a", "b", "c"}[:min(depth, 1)*(1+d.IntN(3))] {
		defs[name] = d.resource(pointer+"/$defs/"+name, depth-1, refs)
	}
	s["$defs"] = defs
	return s
}

func FuzzReferencesLeadWhereTheLibraryTakesThem(f *testing.F) {
	seeds(f, 10)
	f.Fuzz(func(t *testing.T, seed uint64) {
		d := dice{rand.New(rand.NewPCG(seed, 0))}
		for range 20 {
			var refs []string
			text := textOf(d.resource("", 2, &refs))
			compilerOf := func(change func(object)) *jsonschema.Compiler {
				doc, _ := jsonschema.UnmarshalJSON(strings.NewReader(text))
				change(doc.(object))
				c := jsonschema.NewCompiler()
				c.UseLoader(nil)
				c.AddResource(fileURL, doc)
				return c
			}
			for _, at := range refs {
				onlyThis := func(doc object) { // a fault of another reference would hide this one's target
					for _, other := range refs {
						if other != at {
							clear(lookUp(doc, tokensOf(other)).(object))
						}
					}
				}
				want, wantErr := compilerOf(onlyThis).Compile(fileURL + "#" + at)
				_, twoIDs := errors.AsType[*jsonschema.DuplicateIDError](wantErr)
				if _, twoAnchors := errors.AsType[*jsonschema.DuplicateAnchorError](wantErr); twoIDs || twoAnchors {
					break
				}
				got, err := compilerOf(func(doc object) {
					onlyThis(doc)
					if _, err := link(doc); err != nil {
						t.Fatal(text, err)
					}
				}).Compile(fileURL + "#" + at)
				if (err == nil) != (wantErr == nil) || err == nil && got.Ref.Location != want.Ref.Location {
					t.Fatalf("%s in %s: %v, %v; want %v, %v", at, text, got, err, want, wantErr)
				}
			}
		}
	})
}
