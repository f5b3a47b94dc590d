package feed

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"time"

	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/sink"
)

// TestUnansweredMessagesHideNoGap: a feed has published four messages, and the stream is restored with some of them.
// It then stores further ones, whose answers are lost.
func TestUnansweredMessagesHideNoGap(t *testing.T) {
	for _, c := range []struct{ restored, unanswered uint64 }{{2, 1}, {2, 2}, {3, 3}, {4, 2}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			r := newRewinder(t)
			r.check(nil, r.publish(r.ctx, batchesAt(1, 4)))
			r.restore(c.restored)

			prefix := r.sender.prefix
			r.sender.prefix = "lost."
			r.sender.lost <- nats.RECONNECTING
			if r.publish(r.ctx, batchesAt(2, c.unanswered)) == nil {
				t.Fatal("the messages were answered")
			}
			r.sender.prefix = prefix
			r.check(r.To.Publish(r.ctx, "S.last", nil, jetstream.WithMsgID("0/1/2"))) // a duplicate, to await them

			r.check(r.look(r.ctx))
			err := r.publish(r.ctx, batchesAt(2, c.unanswered))
			if lost := c.restored < 4; (err == client.ErrCheckpointMoved) != lost || r.intact > c.restored+1 {
				t.Errorf("%v, and the messages below sequence %d count as intact", err, r.intact)
			}
		})
	}
}

// batchesAt returns one event each for a number of stores.
func batchesAt(position, stores uint64) (all []client.StoreBatch) {
	for store := range stores {
		all = append(all, client.StoreBatch{Store: fmt.Sprint(store), Batch: client.Batch{
			Events: []api.Event{{Stream: "s", Type: "T", Position: position}},
			To:     client.Checkpoint{Incarnation: 1, Position: position},
		}})
	}
	return all
}

// rewinder is a pattern's feed with a JetStream of its own, and no cluster.
type rewinder struct {
	*patternFeed
	t   *testing.T
	ctx context.Context
}

func newRewinder(t *testing.T) *rewinder {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	r := &rewinder{t: t, ctx: ctx}
	options := &natsd.Options{DontListen: true, NoSigs: true, JetStream: true, StoreDir: t.TempDir()}
	server, err := natsd.NewServer(options)
	r.check(server, err)
	server.Start()
	t.Cleanup(func() { server.Shutdown(); server.WaitForShutdown() })
	nc, err := nats.Connect("", nats.InProcessServer(server), nats.Timeout(time.Minute))
	r.check(nc, err)
	t.Cleanup(nc.Close)
	js, err := jetstream.New(nc)
	r.check(js, err)
	f := &JetStream{Client: client.New(nc), To: js, Stream: "S", api: newStreamAPI(js, "S")}
	f.Monitor = &sink.Monitor{Log: slog.New(slog.DiscardHandler)}
	r.patternFeed = &patternFeed{
		JetStream: f, sent: map[string]client.Checkpoint{}, unsettled: map[string][]unanswered{},
		reconnects: [2]uint64{1, 0},
	}
	r.sender, err = newSender(nc)
	r.check(r.sender, err)
	r.restore(0)
	return r
}

// restore replaces the stream with one that has a number of messages.
func (r *rewinder) restore(messages uint64) {
	r.To.DeleteStream(r.ctx, "S") // fails at first
	r.check(r.To.CreateStream(r.ctx, jetstream.StreamConfig{Name: "S", Subjects: []string{"S.>"}}))
	for range messages {
		r.check(r.To.Publish(r.ctx, "S.old", nil))
	}
}

func (r *rewinder) check(_ any, err error) {
	if r.t.Helper(); err != nil {
		r.t.Fatal(err)
	}
}
