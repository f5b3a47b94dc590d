package sinks

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	server "github.com/nats-io/nats-server/v2/server"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestFeedsThroughKills runs two processes for a stream and two for webhooks, under writes. They
// are killed at random, and so is the store's leader. JetStream restarts.
func TestFeedsThroughKills(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		feedThroughKills(t, 1, newJetStream(t).Start())
	})
}

// TestFeedsThroughKillsAtLength does the same with a stream on three servers.
func TestFeedsThroughKillsAtLength(t *testing.T) {
	e2e.Soak(t)
	t.Parallel()
	var hubs []*e2e.Hub
	ports := testcluster.FreePorts(t, 3)
	for i, port := range ports {
		h := newJetStream(t)
		h.Opts.Cluster = server.ClusterOpts{Name: "js", Host: "127.0.0.1", Port: port}
		h.Opts.Routes = server.RoutesFromStr(fmt.Sprintf("nats://127.0.0.1:%d,nats://127.0.0.1:%d",
			ports[(i+1)%3], ports[(i+2)%3]))
		hubs = append(hubs, h.Start())
	}
	feedThroughKills(t, 15, hubs...)
}

func feedThroughKills(t *testing.T, rounds int, hubs ...*e2e.Hub) {
	var urls []string
	for _, h := range hubs {
		urls = append(urls, h.URL())
	}
	k := &feedKills{feedShop: newFeedShop(t, testcluster.Start(t, 3), "shop").use(strings.Join(urls, ",")), hubs: hubs}
	k.receiver = k.newReceiver(k.answer)
	k.receiver.Start()
	for i := range k.workers {
		k.start(i)
	}
	for range rounds {
		stop := k.repeat(5*time.Millisecond, func(i int) error {
			_, err := k.store.AppendSeveral(t.Context(),
				[]api.NewEvent{{Stream: fmt.Sprint("order-", i%50), Type: "A", Data: fmt.Append(nil, i)}})
			return err
		})
		for _, i := range rand.Perm(18) {
			k.add(slices.Repeat([]string{fmt.Sprint("burst B ", i)}, 100)...)
			time.Sleep(rand.N(40 * time.Millisecond)) // picks a random moment
			k.strike(i)
		}
		stop()
		k.awaitStream()
	}
	// Whichever process is active, the other takes over when that one is paused.
	for _, w := range k.workers[:2] {
		w.Signal(syscall.SIGSTOP)
		k.add("last A 1")
		k.awaitStream()
		w.Signal(syscall.SIGCONT)
	}
	k.checkWebhooks()
	k.holdsAll()
}

type feedKills struct {
	*feedShop
	hubs     []*e2e.Hub
	receiver *webhookReceiver
	workers  [4]*testcluster.Command
	taken    sync.Map // positions that the receiver has answered with 200
}

func (k *feedKills) answer(w http.ResponseWriter, h webhook) {
	switch n := rand.N(100); {
	case n == 0 && h.attempt == 1:
		<-h.Context().Done()
	case n < 10:
		w.WriteHeader(http.StatusInternalServerError)
	default:
		k.taken.Store(h.Position, true)
	}
}

func (k *feedKills) start(i int) {
	if i < 2 {
		k.workers[i] = k.feed("--replicas", fmt.Sprint(len(k.hubs)))
	} else {
		k.workers[i] = k.webhooks(k.receiver.URL, "--type", "A", "--request-timeout", "500ms",
			"--max-backoff", "10ms", "--max-attempts", "-1")
	}
}

func (k *feedKills) strike(i int) {
	switch i {
	case 0:
		leader := k.c.Node(k.c.Leader(k.cl, k.name).Leader)
		leader.Kill()
		k.add("leader A 1")
		leader.Start()
		k.c.WaitReady()
	case 1:
		for _, w := range k.workers[:2] {
			w.Says("connected") // a feed that is just starting does not wait for a server
		}
		h := k.hubs[max(0, slices.IndexFunc(k.hubs, func(h *e2e.Hub) bool {
			return h.Srv.JetStreamIsStreamLeader("$G", k.name)
		}))]
		h.Stop()
		h.Start()
	default:
		if w := k.workers[i%4]; !w.Running() {
			k.Fatalf("a process has ended by itself:\n%s", w.Output())
		}
		k.workers[i%4].Kill()
		k.start(i % 4)
	}
}

func (k *feedKills) awaitStream() {
	last := uint64(len(k.events()))
	testcluster.Eventually(k.T, "the stream is at the store's end", func() error {
		ctx, cancel := context.WithTimeout(k.Context(), 2*time.Second) // a stream without a leader does not answer
		defer cancel()
		stream, err := k.js.Stream(ctx, k.name)
		if err == nil && stream.CachedInfo().State.LastSeq != last {
			err = fmt.Errorf("it is at %d of %d", stream.CachedInfo().State.LastSeq, last)
		}
		return err
	})
}

// checkWebhooks checks that the receiver accepted each event, under a single id that no other event has.
func (k *feedKills) checkWebhooks() {
	k.settled(0, 0)
	ids, events, requests := map[string]bool{}, 0, 0
	for _, e := range k.events() {
		if e.Type != "A" {
			continue
		}
		for _, h := range k.receiver.of(e.Position) {
			ids[h.Header.Get("webhook-id")] = true
			requests++
		}
		events++
		if _, taken := k.taken.Load(e.Position); !taken || len(ids) != events {
			k.Fatalf("position %d: taken %v; %d ids for %d events", e.Position, taken, len(ids), events)
		}
	}
	k.Logf("%d of %d events in %d webhooks", events, len(k.events()), requests)
}
