package schema

// summary derives a fact about a value from all subschemas that must hold for it: one's own keywords, its parts, and
// its alternatives. It remembers the fact of each subschema, since they are shared.
type summary[T any] struct {
	own    func(*subschema) T
	both   func(a, b T) T
	either func(choices []edge) T
	known  map[*subschema]T
}

func (x *summary[T]) of(s *subschema) T {
	fact, is := x.known[s]
	if is {
		return fact
	}
	fact = x.own(s)
	for _, e := range s.parts() {
		fact = x.both(fact, x.of(e.to))
	}
	for _, keyword := range []string{"anyOf", "oneOf"} {
		if choices := s.under(keyword); choices != nil {
			fact = x.both(fact, x.either(choices))
		}
	}
	put(&x.known, s, fact)
	return fact
}

// ofAll returns the fact of a value that all the subschemas apply to.
func (x *summary[T]) ofAll(all []*subschema) T {
	fact := x.own(anything)
	for _, s := range all {
		fact = x.both(fact, x.of(s))
	}
	return fact
}
