package feed

import (
	"log/slog"
	"testing"
	"time"

	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/internal/sink"
)

// TestAnUnansweredMessageHidesNoGap: a stream was restored with two messages, and has stored a third without an answer.
func TestAnUnansweredMessageHidesNoGap(t *testing.T) {
	check := func(_ any, err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	options := &natsd.Options{DontListen: true, NoSigs: true, JetStream: true, StoreDir: t.TempDir()}
	server, err := natsd.NewServer(options)
	check(server, err)
	server.Start()
	defer server.WaitForShutdown()
	defer server.Shutdown()
	nc, err := nats.Connect("", nats.InProcessServer(server), nats.Timeout(time.Minute))
	check(nc, err)
	defer nc.Close()
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(time.Minute))
	check(js, err)
	check(js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S"}))
	for range 3 {
		check(js.Publish(t.Context(), "S", nil))
	}
	f := &JetStream{To: js, Stream: "S", api: newStreamAPI(js, "S")}
	f.Monitor = &sink.Monitor{Log: slog.New(slog.DiscardHandler)}
	p := &patternFeed{JetStream: f, highest: 5, stored: 3, unsettled: map[string][]unanswered{"a": {{id: "a/1/5"}}}}
	p.noteUnseen(0)
	if check(p.look(t.Context())); !p.rewound || p.intact != 3 {
		t.Errorf("rewound is %v, and the messages below sequence %d count as intact", p.rewound, p.intact)
	}
}
