package server

import (
	"errors"
	"reflect"
	"testing"

	natsd "github.com/nats-io/nats-server/v2/server"
)

func TestAStartChecksThatCopiesStay(t *testing.T) {
	if err := tryCopies(keepCopiesLocal); err != nil {
		t.Errorf("with the rule: %v", err)
	}
	if err := tryCopies(func(*natsd.Options) {}); !errors.Is(err, errCopiesTravel) {
		t.Errorf("a server that ignores the rule: %v", err)
	}
	copiesChecked.Store(false)
	start(t, Config{Name: "n1"})
	if !copiesChecked.Load() {
		t.Error("a server has started without the check")
	}
}

func TestAStartChecksTheFieldsOfTheServer(t *testing.T) {
	if missing := missingFields(reflect.TypeFor[natsd.Server]()); len(missing) > 0 {
		t.Errorf("nats-server lacks %v", missing)
	}
	type client struct{ out struct{ mp int32 } }
	other := struct{ clients map[uint64]*client }{map[uint64]*client{1: {out: struct{ mp int32 }{1}}}}
	if missing := missingFields(reflect.TypeOf(other)); len(missing) != 7 {
		t.Errorf("of a server with other fields, these are missed: %v", missing)
	}
}
