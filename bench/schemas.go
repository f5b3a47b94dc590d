package main

import (
	"context"
	"fmt"
	"path/filepath"
)

// orderSchema describes an order as Zod would.
const orderSchema = `{"type":"object","additionalProperties":false,"required":["order","customer","lines","signature"],
	"properties":{
		"order":{"type":"string","pattern":"^[0-9a-f]{16}$"},"customer":{"type":"string","pattern":"^[0-9a-f]{16}$"},
		"signature":{"anyOf":[{"type":"string"},{"type":"null"}]},
		"lines":{"type":"array","items":{"type":"object","additionalProperties":false,
			"required":["id","sku","name","quantity","unit_price"],
			"properties":{
				"id":{"type":"string","minLength":16},"sku":{"type":"string","pattern":"^[0-9a-f]+$"},
				"name":{"type":"string","maxLength":200},"unit_price":{"type":"number","minimum":0},
				"quantity":{"type":"integer","minimum":1,"maximum":9007199254740991}}}}}}`

// schemas measures what checking events against a schema costs.
func (b *bench) schemas(ctx context.Context) {
	note := fmt.Sprintf("orders of 600 bytes; a store with a schema beside one without; "+
		"medians of %d pairs", userPairs)
	rows := pairRows{
		rate: newResult(topicAppends, fmt.Sprintf("%d clients with a schema: their appends/s", userClients),
			"times those without").goal(goal{AtLeast: 0.8}).note(note),
		time: newResult(topicAppends, fmt.Sprintf("%d clients with a schema: the nodes' processor time for an append",
			userClients), "times that without").lower().note(note),
	}
	b.pair(ctx, rows, func() error {
		q := &quorate{dir: filepath.Join(b.dir, "schemas"), binary: b.quorate, title: nameQuorate}
		defer q.stop()
		if err := q.start(ctx); err != nil {
			return err
		}
		if err := makeStores(ctx, q, 0, 2, 1); err != nil {
			return err
		}
		put := `{"stores":["b1"],"schema":{"additionalProperties":false,"properties":{"Benchmarked":` + orderSchema + `}}}`
		if err := ask(ctx, q.admin, "es.config.write.schema_put.bench", []byte(put), nil); err != nil {
			return fmt.Errorf("set the schema: %w", err)
		}
		return b.alternate(rows, func(store int, scratch *result) (float64, error) {
			return load(ctx, q, scratch,
				workload{clients: userClients, first: store, stores: 1, size: 600}, userSlice)
		})
	})
}
