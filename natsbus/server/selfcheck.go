package server

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"reflect"
	"sync/atomic"
	"time"

	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/internal/base/watch"
)

// A node relies on things that nats-server does not promise. A program that embeds a node, as
// quoratetest does, may be built with a newer server than our tests have seen, so a start
// checks them.

var errCopiesTravel = errors.New("nats-server " + natsd.VERSION +
	" does not honour the rule that keeps copies of writes at their node, so a write could be carried out twice; " +
	"build with the version of nats-server that Quorate's go.mod names")

// copiesChecked is set once this process has verified that nats-server sends no copies of writes to other
// nodes.
var copiesChecked atomic.Bool

// checkServer returns errCopiesTravel if nats-server ignores the rule of keepCopiesLocal. It only logs a
// problem that does not affect correctness, or a check that cannot be carried out, as on a machine without
// loopback.
func checkServer(log *slog.Logger) error {
	if missing := missingFields(reflect.TypeFor[natsd.Server]()); len(missing) > 0 {
		log.Warn("this version of nats-server lacks fields that the node uses; "+
			"requests may be lost, and a flood may take too much memory",
			"version", natsd.VERSION, "fields", missing, "hint", "build with the version that Quorate's go.mod names")
	}
	if copiesChecked.Load() {
		return nil
	}
	switch err := tryCopies(keepCopiesLocal); {
	case errors.Is(err, errCopiesTravel):
		return err
	case err != nil:
		log.Warn("could not check that nats-server keeps copies of writes at their node", "error", err)
	default:
		copiesChecked.Store(true)
	}
	return nil
}

// tryCopies connects two empty servers on loopback, both configured by rule. It publishes a message at one of
// them. The other has one subscriber in a node's own queue group (see OwnGroup), and an ordinary subscriber.
func tryCopies(rule func(*natsd.Options)) error {
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	secret := rand.Text() // keeps other programs from connecting
	var servers [2]*natsd.Server
	var conns [2]*nats.Conn
	var routes []*url.URL
	for i := range servers {
		opts := &natsd.Options{
			ServerName: fmt.Sprint("check", i), Host: "127.0.0.1", Port: -1, NoSigs: true,
			NoLog: true, Authorization: secret, Routes: routes,
			Cluster: natsd.ClusterOpts{
				Name: "check", Host: "127.0.0.1", Port: -1, Username: "check", Password: secret, PoolSize: -1,
			},
		}
		srv, err := natsd.NewServer(opts)
		if err != nil {
			return err
		}
		rule(opts)
		logger := newServerLogger(slog.New(slog.DiscardHandler), &refusals{})
		srv.SetLoggerV2(logger, false, false, false)
		srv.Start()
		defer srv.Shutdown()
		if err := awaitListening(srv, logger.fatal); err != nil {
			return err
		}
		if conns[i], err = nats.Connect("", nats.InProcessServer(srv), nats.Token(secret),
			nats.Timeout(startTimeout)); err != nil {
			return err
		}
		defer conns[i].Close()
		servers[i], routes = srv, []*url.URL{{
			Scheme: "nats-route", User: url.UserPassword("check", secret), Host: srv.ClusterAddr().String(),
		}}
	}
	// Subscriptions and messages keep their order, so "last" comes after a copy, if one comes.
	got := make(chan *nats.Msg, 2)
	_, errCopy := conns[0].ChanQueueSubscribe("write", OwnGroup+"check", got)
	_, errLast := conns[0].ChanSubscribe("last", got)
	if err := errors.Join(errCopy, errLast); err != nil {
		return err
	}
	known := func(subject string) bool { return servers[1].GlobalAccount().Interest(subject) > 0 }
	if err := watch.Poll(ctx, time.Millisecond, func() bool { return known("last") }); err != nil {
		return fmt.Errorf("two servers on loopback do not find each other: %w", err)
	}
	// A new route transfers subscriptions in any order. A subscription created later arrives after all of them.
	if _, err := conns[0].ChanSubscribe("later", got); err != nil {
		return err
	}
	if err := watch.Poll(ctx, time.Millisecond, func() bool { return known("later") }); err != nil {
		return err
	}
	if err := errors.Join(conns[1].Publish("write", nil), conns[1].Publish("last", nil)); err != nil {
		return err
	}
	select {
	case m := <-got:
		if m.Subject == "write" {
			return errCopiesTravel
		}
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
