package configsvc

import (
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
)

// conditionsOf builds node conditions from lists of node names.
func conditionsOf(down, nearlyFull, belowReserve string) map[string]condition {
	all := make(map[string]condition)
	for short, names := range map[shortage]string{tight: nearlyFull, full: belowReserve} {
		for name := range strings.FieldsSeq(names) {
			all[name] = condition{short: short}
		}
	}
	for name := range strings.FieldsSeq(down) {
		all[name] = condition{down: true, short: all[name].short}
	}
	return all
}

func TestPlaceLooksAtDisks(t *testing.T) {
	load := map[string]int{"a1": 1, "a2": 2, "b1": 5, "b2": 4, "c1": 9, "n1": 5, "n2": 4, "n3": 3, "n4": 2, "n5": 1}
	const five, zoned = "n1 n2 n3 n4 n5", "a1 a2 b1 b2 c1"
	for _, r := range []struct {
		name, nodes, on, down, tight, full string
		options                            api.StoreOptions
		want                               string
	}{
		{name: "a new store", nodes: five, tight: "n4", full: "n5", want: "n1 n2 n3"},
		{name: "too few have room", nodes: five, tight: "n1", full: "n4 n5", want: "n1 n2 n3"},
		{name: "none has room", nodes: five, full: five, want: "n3 n4 n5"},
		{name: "a replacement", nodes: "n1! n2 n3 n4 n5", on: "n1 n2 n3", tight: "n5", want: "n2 n3 n4"},
		{name: "what is there stays", nodes: five, on: "n1 n2 n3", full: "n1", want: "n1 n2 n3"},
		{name: "a copy does not wait", nodes: five, on: "n1 n2", down: "n4 n5", tight: "n3", want: "n1 n2 n3"},
		{name: "named nodes", nodes: five, full: "n5", options: api.StoreOptions{Nodes: "n4,n5"}, want: "n4 n5"},
		{
			name: "preferred leaders", nodes: five, full: "n1",
			options: api.StoreOptions{Leaders: "n1"}, want: "n3 n4 n5",
		},
		{name: "another node of the zone", nodes: zoned, tight: "a1", want: "a2 b2 c1"},
		{name: "a whole zone is short", nodes: zoned, tight: "c1", want: "a1 a2 b2"},
		{name: "all are short: zones count", nodes: zoned, tight: zoned, want: "a1 b2 c1"},
		{name: "fewer: a zone keeps what works", nodes: zoned, on: zoned, tight: "a1 c1", want: "a2 b2 c1"},
		{name: "fewer: full disks go first", nodes: zoned, on: zoned, full: "c1", want: "a1 a2 b2"},
	} {
		nodes := conditionsOf(r.down, r.tight, r.full)
		got := place(zonedRoster(r.nodes), "s", r.options, 3, strings.Fields(r.on), load, nodes)
		if strings.Join(got, " ") != r.want {
			t.Errorf("%s: got %v, want %s", r.name, got, r.want)
		}
	}
}

// In each row, c1 has no room for its replica of a store on a1, b1 and c1.
func TestRedirect(t *testing.T) {
	for _, r := range []struct {
		name, nodes, holders, refused, down, tight string
		named                                      api.NodeNames
		want                                       string
	}{
		{name: "within the zone", nodes: "a1 a2 b1 c1 c2", want: "a1 b1 c2"},
		{name: "to another zone", nodes: "a1 a2 b1 c1 c2", tight: "c2", want: "a1 a2 b1"},
		{name: "back to the old replica", nodes: "a1 a2 b1 c1 c2", holders: "a1 c2", tight: "c2", want: "a1 b1 c2"},
		{name: "not to one that leaves", nodes: "a1 b1 c1 c2!", holders: "c2"},
		{name: "not to one that has refused", nodes: "a1 b1 c1 c2", refused: "c2"},
		{name: "not to one that is down or drained", nodes: "a1 a2- b1 c1 c2", down: "c2"},
		{name: "not from a named node", nodes: "a1 b1 c1 c2", named: "a1,b1,c1"},
	} {
		e := &entry{name: "s", places: &places{on: []string{"a1", "b1", "c1"}}}
		e.setOptions(api.StoreOptions{Nodes: r.named})
		nodes := conditionsOf(r.down, r.tight, "")
		holders, refused := strings.Fields(r.holders), strings.Fields(r.refused)
		got := redirect(zonedRoster(r.nodes), e, 3, "c1", holders, refused, nil, nodes)
		if strings.Join(got, " ") != r.want {
			t.Errorf("%s: got %v, want %s", r.name, got, r.want)
		}
	}
}
