package hub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/server"
)

// Hub is the node's side of its leaf connections. Without a hub its methods do nothing.
type Hub struct {
	server *server.Server
	log    *slog.Logger
	leaves []*leaf // one for each account of the hub

	mu    sync.Mutex // guards what follows
	lost  string     // why a connection is missing; empty if all are up
	since time.Time
}

// Connect creates a leaf for each account of the hub. They receive no requests before Serve.
func Connect(ctx context.Context, srv *server.Server, cfg server.Config) (_ *Hub, err error) {
	h := &Hub{server: srv, log: cfg.Logger}
	for i := range cfg.Leaf.Accounts() {
		l := &leaf{
			server: srv, log: h.log, node: cfg.Name, account: server.HubAccount(i, cfg.Name),
			most: cmp.Or(cfg.Leaf.MaxPayload, server.HubPayload), passed: make(chan struct{}, 1),
		}
		if i < len(cfg.Leaf.Users) {
			l.user = cfg.Leaf.Users[i]
		}
		if l.hub, err = srv.Connect(l.account, "quorate leaf"); err != nil {
			return nil, err
		}
		if l.ask, err = srv.Connect(server.LeafAccount(l.user), "quorate leaf"); err != nil {
			return nil, err
		}
		l.inbox = l.ask.NewInbox() + "."
		_, err = l.ask.Listen(l.inbox+">", "", l.onReply)
		if err = errors.Join(err, l.ask.Flush(ctx)); err != nil {
			return nil, err
		}
		h.leaves = append(h.leaves, l)
	}
	return h, nil
}

// weight is how many times a node subscribes to each subject. If a hub chooses a node just as that node's
// last subscription is removed, it tries no other node and tells the client "no responders". The hub chooses
// in proportion to the subscriptions, so a stopping node first reduces its own to one.
const weight = 16

// Serve begins to receive requests, and watches the connections until ctx is done. nodes is the
// size of the cluster.
func (h *Hub) Serve(ctx context.Context, nodes int) error {
	served := server.Served(h.server.Subjects)
	for _, l := range h.leaves {
		err := l.subscribe(&l.subs,
			append(served, "$SRV.*", "$SRV.*."+api.ServiceName, "$SRV.*."+api.ServiceName+".*")...)
		for i := 1; i < weight && nodes > 1; i++ {
			err = errors.Join(err, l.subscribe(&l.weights, served...))
		}
		if err = errors.Join(err, l.hub.Flush(ctx)); err != nil {
			return fmt.Errorf("serve the hub: %w", err)
		}
	}
	if len(h.leaves) > 0 {
		go h.watch(ctx)
	}
	return nil
}

// overlap is how long two subscriptions exist side by side before one is removed. The server may be
// descheduled between looking a subscription up and delivering to it. If the subscription that it has found
// is gone by then, the message is lost.
const overlap = 50 * time.Millisecond

// Withdraw makes the hub send its clients' requests to other nodes. The hub learns of that a moment later.
// Requests that it sends until then are received by a subscription that the hub cannot see.
func (h *Hub) Withdraw(ctx context.Context) {
	if len(h.leaves) == 0 {
		return
	}
	for _, l := range h.leaves {
		if _, err := l.hub.QueueSubscribe(h.server.HiddenFromHub(), server.LeafGroup, l.onLate); err != nil {
			h.log.Warn("requests of the hub's clients that are on their way are not answered", "error", err)
		}
		l.hub.Flush(ctx)
		l.withdrawn.Store(true)
		l.withdraw(ctx, l.weights)
	}
	watch.Pause(ctx, overlap)
	for _, l := range h.leaves {
		l.withdraw(ctx, l.subs)
	}
}

// lastReply is a sentinel that follows the answers that must be passed on before the bus closes.
const lastReply = "last"

// Flush returns when all answers given so far have been sent to the hub's clients, or ctx is done.
func (h *Hub) Flush(ctx context.Context) error {
	var errs []error
	for _, l := range h.leaves {
		if err := l.ask.Publish(l.inbox+lastReply, nil); err != nil {
			errs = append(errs, err)
			continue
		}
		select {
		case <-l.passed:
			errs = append(errs, l.hub.Flush(ctx))
		case <-ctx.Done():
			errs = append(errs, ctx.Err())
		}
	}
	return errors.Join(errs...)
}
