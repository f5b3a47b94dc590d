// This program is the order service of Quorate's tutorial.
package main

import (
	"cmp"
	"context"
	"flag"
	"log"
	"net/http"
	"os"
	"os/signal"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/client"
)

func main() {
	listen := flag.String("listen", "127.0.0.1:8080", "address for HTTP")
	payWithin := flag.Duration("pay-within", 24*time.Hour, "how long an order may stay unpaid")
	flag.Parse()

	nc, err := nats.Connect(cmp.Or(os.Getenv("NATS_URL"), nats.DefaultURL), nats.MaxReconnects(-1))
	if err != nil {
		log.Fatal(err)
	}
	defer nc.Close()
	s := newService(client.New(nc).Store("tutorial"), *payWithin)

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	log.Println("serving at", *listen)
	go func() { log.Fatal(http.ListenAndServe(*listen, s)) }()
	if err := s.work(ctx); ctx.Err() == nil {
		log.Fatal(err)
	}
}
