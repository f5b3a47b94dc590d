// Command tenants gives each customer a store, from sign-up to leaving. docs/guides/tenants.md explains it.
//
//	make run                               # in another terminal
//	go run ./examples/tenants signup acme  # creates the store tenant-acme
//	go run ./examples/tenants react        # one process for all tenants, until Ctrl-C
//	go run ./examples/tenants leave acme   # erases the store
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

var (
	creds = flag.String("creds", "", "the user's credentials")
	trial = flag.Duration("trial", 30*24*time.Hour, "how long a trial lasts")
)

func main() {
	log.SetFlags(0)
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, flag.Arg(0), flag.Arg(1)); err != nil && ctx.Err() == nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, command, tenant string) error {
	options := []nats.Option{nats.MaxReconnects(-1)}
	if *creds != "" {
		options = append(options, nats.UserCredentials(*creds))
	}
	nc, err := nats.Connect(cmp.Or(os.Getenv("NATS_URL"), nats.DefaultURL), options...)
	if err != nil {
		return err
	}
	defer nc.Close()
	cl := client.New(nc)
	if command == "react" {
		return react(ctx, cl)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	switch {
	case command == "signup" && tenant != "":
		return signUp(ctx, cl, "tenant-"+tenant)
	case command == "leave" && tenant != "":
		return leave(ctx, cl, "tenant-"+tenant)
	}
	return errors.New("usage: tenants [-creds FILE] [-trial DURATION] signup NAME | react | leave NAME")
}

// signUp may be repeated after a crash: neither step does anything a second time.
func signUp(ctx context.Context, cl *client.Client, store string) error {
	free := api.StoreOptions{Limits: api.Limits{MaxBytes: 1e9, MaxAppendsPerSecond: 100}}
	_, err := cl.CreateStore(ctx, store,
		api.ConfigPutRequest{Options: &free, ExpectedVersion: new(int64(api.ExpectNoStream))})
	if err != nil && !errors.Is(err, api.ErrWrongVersion) { // a store that already exists keeps its limits
		return err
	}
	if _, err := cl.Store(store).Append(ctx, "account", []api.NewEvent{{ID: "signup", Type: "SignedUp"}},
		client.Any); err != nil {
		return err
	}
	fmt.Println(store, "has signed up")
	return nil
}

// react ends each tenant's trial when its time has come, and is notified of stores that were erased.
func react(ctx context.Context, cl *client.Client) error {
	signups := client.Select(api.QueryItem{Types: []string{"SignedUp"}})
	trials := cl.Across("tenant-*").Subscription("trials", api.SubscriptionConfig{Query: &signups})
	trials.Erasures = true
	for m, err := range trials.Messages(ctx, client.ConsumeOptions{}) {
		if err != nil {
			return err
		}
		switch left := time.Until(m.Time.Add(*trial)); {
		case m.Position == 0 && m.Type == api.DroppedType:
			fmt.Println(m.Store().Name(), "was erased: forget what you have of it")
			m.Ack()
		case m.Position == 0: // api.ErasedType; this program keeps no data of erased streams
			m.Ack()
		case left > 0:
			m.Later(left)
		default:
			endTrial(ctx, m)
		}
	}
	return nil
}

// endTrial derives the new event's id from its cause, so a second delivery writes nothing.
func endTrial(ctx context.Context, m *client.Message) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	ended := api.NewEvent{ID: "trial/" + m.ID, Type: "TrialEnded"}
	if _, err := m.Store().Append(ctx, "account", []api.NewEvent{ended}, client.Any); err != nil {
		m.Fail(time.Minute, err) // only this tenant waits
		return
	}
	fmt.Println(m.Store().Name(), "is at the end of its trial")
	m.Ack()
}

// leave erases the tenant's store, and returns once no node has it in any file.
func leave(ctx context.Context, cl *client.Client, store string) error {
	if _, err := cl.EraseStore(ctx, store, api.StoreEraseRequest{}); err != nil {
		return err
	}
	for ; ; time.Sleep(200 * time.Millisecond) {
		proof, err := cl.StoreErased(ctx, store, api.StoreErasedRequest{})
		if err != nil {
			return err
		}
		if proof.Gone {
			fmt.Println(store, "is gone from every node")
			return nil
		}
	}
}
