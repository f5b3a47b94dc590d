package schema

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/quorate/quorate/internal/base/english"
)

// linked is a file in which every reference is a JSON Pointer from the top, and no id or anchor is left. The library
// refuses a type that is repeated with its id, as TypeBox and bundlers write it, and learns some ids in a random order.
type linked struct {
	draft   int               // of a file that names none
	written map[string]string // the text of each $ref, by the pointer to its subschema
	faults  map[string]error  // by the address in place of a faulty reference, which counts only if it is reached
	work    int64             // of compiling the file
}

// link changes a decoded file, unless the library would take too long for it.
func link(doc object) (*linked, error) {
	var l *linker
	finished := withinWork(func() {
		for _, draft := range []int{2020, 2019} { // TypeBox and Pydantic 1 name no draft, and write tuples the old way
			l = newLinker(draft)
			if l.resolveAll(doc); !l.tuples || doc["$schema"] != nil {
				break
			}
		}
	})
	if !finished {
		return nil, fmt.Errorf("it is too complex to compile quickly, with %s or more; put what is repeated into "+
			"$defs, or up to draft 7 into definitions, and refer to it with $ref",
			english.GroupedCount(len(l.all), "subschema"))
	}
	l.rewrite()
	l.work = l.meter.used
	return &l.linked, l.err
}

// linker resolves the references of a file.
type linker struct {
	survey
	linked
	addresses map[*place]*url.URL // of the resources: the top, and each subschema with an id
	names     map[name]*definitions
	dynamic   map[string]int  // how often each $dynamicAnchor occurs
	refers    map[*place]bool // the subschemas that have a reference, at any depth
	reached   map[*place]bool // the hidden targets
	rewrites  []rewrite
}

// name is the address of a resource, or an anchor in one.
type name struct {
	text     string
	resource *place // nil for an address
}

// definitions are the subschemas that have one name.
type definitions struct {
	all   []*place
	own   map[*place][]*place // those that a subschema is itself, or has among its definitions
	alike *bool               // whether a reference may take any of them; nil until that is needed
}

type rewrite struct {
	at          *place
	keyword, to string
}

func newLinker(draft int) *linker {
	return &linker{
		survey:    survey{meter: &meter{next: maxWork}, at: map[string]*place{}},
		linked:    linked{draft: draft, written: map[string]string{}, faults: map[string]error{}},
		addresses: map[*place]*url.URL{}, names: map[name]*definitions{}, dynamic: map[string]int{},
		refers: map[*place]bool{}, reached: map[*place]bool{},
	}
}

func (l *linker) resolveAll(doc object) {
	l.addresses[l.visit(doc, &place{draft: l.draft})], _ = url.Parse(fileURL)
	for _, x := range l.all { // as the drafts say, an id under an unknown keyword names nothing
		l.define(x)
	}
	for i := 0; i < len(l.all); i++ { // a pointer may add subschemas
		x := l.all[i]
		for _, keyword := range []string{"$ref", "$dynamicRef", "$recursiveRef"} {
			if ref, is := x.keywords[keyword].(string); is {
				l.rewrites = append(l.rewrites, rewrite{x, keyword, l.addressFor(x, keyword, ref)})
			}
		}
	}
}

func (l *linker) define(x *place) {
	refers := x.keywords["$ref"] != nil || x.keywords["$dynamicRef"] != nil
	for around := x; around != nil && refers; around = around.outer {
		l.refers[around] = true
	}
	id, anchor, _ := strings.Cut(x.id, "#")
	if id != "" {
		// Up to draft 7, an anchor may repeat the address of its resource.
		if address := l.addressOf(x, id); anchor == "" || x.outer == nil || *address != *l.addresses[l.resourceOf(x)] {
			l.addresses[x] = address
			l.add(name{text: address.String()}, x)
		}
	}
	plain, _ := x.keywords["$anchor"].(string)
	dynamic, _ := x.keywords["$dynamicAnchor"].(string)
	l.dynamic[dynamic]++
	for _, anchor := range []string{unescaped(anchor), plain, dynamic} {
		if anchor != "" && anchor[0] != '/' { // generators write a subschema's own pointer as its id
			l.add(name{anchor, l.resourceOf(x)}, x)
		}
	}
}

func (l *linker) add(n name, x *place) {
	if l.names[n] == nil {
		l.names[n] = &definitions{own: map[*place][]*place{}}
	}
	d := l.names[n]
	if d.own[x] != nil { // as $anchor and as $dynamicAnchor
		return
	}
	l.meter.charge(workPerObject)
	if d.all, d.own[x] = append(d.all, x), []*place{x}; x.isDefinition {
		d.own[x.outer] = append(d.own[x.outer], x)
	}
}

func (l *linker) resourceOf(x *place) *place {
	for l.addresses[x] == nil {
		x = x.outer
	}
	return x
}

// addressOf resolves a URL as it is meant at x. What is no URL stands for itself.
func (l *linker) addressOf(x *place, text string) *url.URL {
	base := l.addresses[l.resourceOf(x)]
	n := len(base.String()) + len(text)
	l.meter.charge(2000 + n*(100+n/4))
	if address, err := base.Parse(text); err == nil {
		return address
	}
	return &url.URL{Opaque: text}
}

// addressFor returns what the library gets in place of a reference.
func (l *linker) addressFor(x *place, keyword, ref string) string {
	to, err := l.resolve(x, keyword, ref)
	if err != nil {
		address := fmt.Sprint("quorate:///fault/", len(l.faults))
		l.faults[address] = fmt.Errorf("%s refers to %.200q, %w", x.location(), ref, err)
		return address
	}
	if to.isHidden && !l.reached[to] { // the library copies its index of the file, and checks the target
		l.reached[to] = true
		l.meter.charge(100*len(l.all) + 500*l.dialects + to.work)
	}
	tokens := strings.Split(to.pointer, "/")
	for i, token := range tokens {
		tokens[i] = url.PathEscape(token)
	}
	address := fileURL + "#" + strings.Join(tokens, "/")
	l.meter.charge(40 * max(len(address)-len(fileURL)-len(ref), 0))
	return address
}

// resolve returns a reference's target. An error completes "refers to …, ".
func (l *linker) resolve(x *place, keyword, ref string) (to *place, err error) {
	address, fragment, _ := strings.Cut(ref, "#")
	anchor, resource := unescaped(fragment), l.resourceOf(x)
	if keyword == "$recursiveRef" || keyword == "$dynamicRef" && anchor != "" && l.dynamic[anchor] > 1 {
		return nil, errors.New("whose target depends on how it is reached; use $ref")
	}
	if address != "" {
		if resource, err = l.nearest(x, name{text: l.addressOf(x, address).String()}); err != nil {
			return nil, err
		} else if resource == nil {
			return nil, errors.New("which is not part of the file, and a node loads nothing; " +
				"copy what you need into $defs, or up to draft 7 into definitions")
		}
	}
	if anchor == "" || anchor[0] == '/' {
		to = l.target(resource, tokensOf(fragment))
	} else {
		to, err = l.nearest(x, name{anchor, resource})
	}
	switch {
	case to != nil || err != nil:
		return to, err
	case resource.outer != nil && address == "":
		return nil, fmt.Errorf("where it has no schema; below an id, # is the subschema with that id, here %s",
			resource.location())
	}
	return nil, errors.New("where the file has no schema")
}

// nearest returns the subschema with the name, or nil. Of several copies, it takes one that contains x, or is among the
// definitions around x. So each use of a recursive type or of a module refers to itself.
func (l *linker) nearest(x *place, n name) (*place, error) {
	d := l.names[n]
	if d == nil {
		return nil, nil
	}
	for x != nil && d.own[x] == nil {
		x = x.outer
	}
	copies := d.all
	if x != nil {
		copies = d.own[x]
	}
	if len(copies) > 1 && d.alike == nil {
		d.alike = new(l.areAlike(d.all))
	}
	if len(copies) > 1 && !*d.alike {
		return nil, fmt.Errorf("which is the name of both %s and %s; "+
			"rename one, or put the one that is meant into $defs", copies[0].location(), copies[1].location())
	}
	return copies[0], nil
}

// areAlike reports whether the copies mean the same. A reference within them might not.
func (l *linker) areAlike(copies []*place) bool {
	keyOf := func(x *place) string { return fmt.Sprint(x.draft, digest(appendKey(nil, x.keywords, l.meter))) }
	first := keyOf(copies[0])
	return !l.refers[copies[0]] && !slices.ContainsFunc(copies[1:], func(x *place) bool { return keyOf(x) != first })
}

func (l *linker) rewrite() {
	for _, r := range l.rewrites {
		if r.keyword == "$ref" {
			l.written[r.at.pointer], _ = r.at.keywords["$ref"].(string)
		}
		r.at.keywords[r.keyword] = r.to
	}
	for i, x := range l.all {
		for _, keyword := range []string{"$id", "id", "$anchor", "$dynamicAnchor"} {
			if _, is := x.keywords[keyword].(string); is {
				delete(x.keywords, keyword)
			}
		}
		if x.changesDraft() { // the library reads $schema only beside an id
			x.keywords[idKeyword(x.draft)] = fmt.Sprint("quorate:///dialect/", i)
		}
	}
}
