package client_test

import (
	"context"
	"fmt"
	"log"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// A read model in memory: what each customer has spent. The program reads its own write.
func ExampleView() {
	cl, done := connect()
	defer done()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if _, err := cl.CreateStore(ctx, "book_shop", api.ConfigPutRequest{}); err != nil {
		log.Fatal(err)
	}
	shop := cl.Store("book_shop")

	type OrderPlaced struct {
		Customer string
		Total    int
	}
	var mu sync.Mutex // guards spent
	spent := map[string]int{}
	view := &client.View{
		Store: shop,
		Query: &api.Query{Items: []api.QueryItem{{Types: []string{"OrderPlaced"}}}},
		Apply: func(_ context.Context, b client.Batch) error {
			mu.Lock()
			defer mu.Unlock()
			for _, e := range b.Events {
				order, err := client.Data[OrderPlaced](e)
				if err != nil {
					return err
				}
				spent[order.Customer] += order.Total
			}
			return nil
		},
		Reset: func(context.Context) error { // the store was recreated
			mu.Lock()
			defer mu.Unlock()
			clear(spent)
			return nil
		},
	}
	go view.Run(ctx) // its error also ends the waits below
	if err := view.WaitCaughtUp(ctx); err != nil {
		log.Fatal(err)
	}

	events := []api.NewEvent{client.Event("OrderPlaced", OrderPlaced{"c-7", 12}), client.Event("OrderPaid", nil)}
	res, err := shop.Append(ctx, "order-42", events, client.NoStream)
	if err != nil {
		log.Fatal(err)
	}
	if err := view.WaitFor(ctx, res.Position); err != nil {
		log.Fatal(err)
	}
	mu.Lock()
	defer mu.Unlock()
	fmt.Println(spent)
	// Output: map[c-7:12]
}
