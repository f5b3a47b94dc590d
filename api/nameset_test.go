package api

import "testing"

func TestNameSet(t *testing.T) {
	set := NameSet{"cart-1", "user.7.*"}
	for name, want := range map[string]bool{
		"cart-1": true, "cart-10": false, "cart-": false, "user.7.a": true, "user.7": false, "user.70.a": false,
		"user.7.a*": true, "user.*": false, "cart-1*": false, "*": false, "": false,
	} {
		if set.Has(name) != want {
			t.Errorf("%q: want %v", name, want)
		}
	}
	if err := append(set, "*").Check("streams", CheckStreamName); err != nil {
		t.Error(err)
	}
	for _, wrong := range []NameSet{nil, {""}, {"a*b"}, {"**"}, {"a b*"}, {"a.>"}, {"a."}, make(NameSet, 257)} {
		if wrong.Check("streams", CheckStreamName) == nil {
			t.Errorf("%q is accepted", wrong)
		}
	}
}
