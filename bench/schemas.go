package main

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
)

// orderSchema describes orderOf600Bytes as Zod would.
const orderSchema = `{"type":"object","additionalProperties":false,"required":["id","placed","currency","lines"],
	"properties":{
		"id":{"type":"string","format":"uuid"},"placed":{"type":"string","format":"date-time"},
		"currency":{"type":"string","enum":["EUR","USD"]},"note":{"anyOf":[{"type":"string"},{"type":"null"}]},
		"lines":{"type":"array","items":{"type":"object","additionalProperties":false,"required":["sku","count","price"],
			"properties":{
				"sku":{"type":"string","pattern":"^[A-Z]{3}-\\d+$"},"name":{"type":"string","maxLength":200},
				"count":{"type":"integer","minimum":1,"maximum":9007199254740991},"price":{"type":"number","minimum":0}}}}}}`

func orderOf600Bytes() []byte {
	const line = `{"sku":"TEA-1042","name":"A teapot of blue china","count":2,"price":19.99}`
	order := `{"id":"123e4567-e89b-42d3-a456-426614174000","placed":"2027-01-01T10:00:00Z","currency":"EUR","lines":[` +
		strings.Repeat(line+",", 5) + line + `],"note":"`
	return []byte(order + strings.Repeat("x", 600-len(order)-2) + `"}`)
}

// schemas measures what checking events against a schema costs.
func (b *bench) schemas(ctx context.Context) {
	note := fmt.Sprintf("orders of 600 bytes with 36 values; a store with a schema beside one without; "+
		"medians of %d pairs", userPairs)
	rows := pairRows{
		rate: newResult(topicAppends, fmt.Sprintf("%d clients with a schema: their appends/s", userClients),
			"times those without").goal(goal{AtLeast: 0.8}).note(note),
		time: newResult(topicAppends, fmt.Sprintf("%d clients with a schema: the nodes' processor time for an append",
			userClients), "times that without").lower().note(note),
	}
	b.pair(ctx, rows, func() error {
		q := &quorate{processes: processes{dir: filepath.Join(b.dir, "schemas")}, binary: b.quorate, title: nameQuorate}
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
				workload{clients: userClients, first: store, stores: 1, payload: orderOf600Bytes()}, userSlice)
		})
	})
}
