package console

import (
	"errors"
	"slices"

	"github.com/quorate/quorate/api"
)

type typesData struct {
	Schema *api.SchemaRecord // nil if the store has none
	Others []string          // types of stored events that the schema does not name
	More   bool              // the store has too many types to list
}

func typesPage(v *visit) (any, error) {
	if err := v.openStore(); err != nil {
		return nil, err
	}
	v.Title = "Event types"
	d, r := new(typesData), api.SchemasRequest{Store: v.Store, Types: true}
	r.Consistency = api.Local // the page must not need a leader of the configuration
	found, err := v.client.Schemas(v.ctx, r)
	if err != nil && !errors.Is(err, api.ErrFeature) {
		return nil, err
	}
	named := map[string]bool{}
	if len(found) > 0 {
		d.Schema = &found[0]
		for _, t := range d.Schema.Types {
			named[t.Name] = true
		}
	}
	if !v.May(v.Store, "read.types") {
		return d, nil
	}
	stored, err := v.store.Types(v.ctx, api.TypesRequest{ReadOptions: v.options})
	if err != nil {
		return nil, err
	}
	d.Others, d.More = slices.DeleteFunc(stored.Types, func(t string) bool { return named[t] }), stored.TooMany
	return d, nil
}

// OfType returns the address of the store's events of one type.
func (v *visit) OfType(typ string) string { return v.To("events", "q", term("type", typ)) }
