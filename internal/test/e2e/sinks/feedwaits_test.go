package sinks

import (
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

func TestFeedsWaitForALeader(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newFeedShop(t, testcluster.Start(t, 3), "shop").use(newJetStream(t).Start().URL())
		r := s.newReceiver(func(http.ResponseWriter, webhook) {})
		r.Start()
		s.add("a A 1")
		s.c.KillAll()
		s.c.Nodes[0].Start()
		testcluster.Eventually(t, "the node listens", func() error {
			nc, err := nats.Connect(s.c.Nodes[0].URL())
			if err == nil {
				nc.Close()
			}
			return err
		})
		feeds := []*testcluster.Command{s.feed("--timeout", "2s"), s.webhooks(r.URL, "--timeout", "2s")}
		for _, f := range feeds {
			f.Says("store shop does not answer")
		}
		s.c.Nodes[1].Start()
		s.c.Nodes[2].Start()
		for _, f := range feeds {
			f.Says("caught up")
		}
		s.holdsAll()
		s.settled(0, 0)
	})
}

// feedsAwaitARestore pauses a restore at the moment when its store is created and empty.
func feedsAwaitARestore(s *feedShop) {
	r := s.newReceiver(func(http.ResponseWriter, webhook) {})
	r.Start()
	s.add("a A 1")
	running := s.webhooks(r.URL, "--erasures")
	s.settled(0, 0)
	s.follower("webhook", api.FollowerDone, 0)
	backup := filepath.Join(s.dir, "backup")
	s.quorate("backup", s.name, backup).Ends(0)
	record, err := s.cl.StoreRecord(s.Context(), s.name)
	s.must(err)
	s.ok(s.cl.DeleteStore(s.Context(), s.name, api.ConfigDeleteRequest{}))
	s.ok(s.cl.CreateStore(s.Context(), s.name,
		api.ConfigPutRequest{SameAs: []api.SameAs{{Incarnation: record.Incarnation, Position: 1}}}))
	for _, f := range []*testcluster.Command{running, s.webhooks(r.URL, "--name", "new"), s.feed()} {
		f.Says("restor")
	}
	s.quorate("restore", s.name, backup).Ends(0)
	s.add("a A 2")
	s.settled(0, 0)
	s.holdsAll()
	s.follower("webhook", api.FollowerDone, 0)
	s.ok(s.store.Subscription("webhook").Delete(s.Context()))
	running.Ends(1, "is gone")
}

func webhooksThatHang(s *feedShop) {
	r := s.newReceiver(func(w http.ResponseWriter, h webhook) {
		switch {
		case h.Type == "Upgrade" && h.attempt == 1:
			conn, _, _ := http.NewResponseController(w).Hijack()
			defer conn.Close()
			io.WriteString(conn,
				"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n")
			io.Copy(io.Discard, conn)
		case h.Type == "Endless":
			http.NewResponseController(w).Flush()
			<-h.Context().Done()
		case h.Type == "Silent", h.Type == api.ErasedType:
			<-h.Context().Done()
		}
	})
	r.Start()
	port := fmt.Sprint(testcluster.FreePorts(s.T, 1)[0])
	s.add("a Upgrade 1", "b Endless 2")
	run := s.webhooks(r.URL, "--request-timeout", "1s", "--backoff", "10ms",
		"--erasures", "--http", port).Says("answers 101")
	s.settled(0, 0)
	s.serves(port, "/readyz", 200, "following")
	s.erase("a")
	s.serves(port, "/readyz", 503, "an erasure is not sent yet")
	run.Signal(syscall.SIGTERM)
	run.Ends(0)

	s.add("c Silent 3")
	s.webhooks(r.URL, "--request-timeout", "1h", "--http", port).Says("is slow to answer")
	s.serves(port, "/readyz", 503, "is slow to answer")
}
