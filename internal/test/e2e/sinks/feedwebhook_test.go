package sinks

import (
	"fmt"
	"net/http"
	"strings"
	"syscall"
	"time"

	server "github.com/nats-io/nats-server/v2/server"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

func webhookRequest(s *feedShop) {
	r, ca := s.newReceiver(func(http.ResponseWriter, webhook) {}), e2e.NewAuthority(s.T, "receiver")
	cert, key := ca.Issue(s.T, "receiver")
	var err error
	r.TLS, err = server.GenTLSConfig(&server.TLSConfigOpts{CertFile: cert, KeyFile: key, CaFile: ca.File, Verify: true})
	s.must(err)
	r.StartTLS()
	s.ok(s.store.AppendSeveral(s.Context(), []api.NewEvent{
		{
			Stream: "a", Type: "A", ID: "a.1", Data: []byte(`{"b":"<ä>"}`), Tags: []string{"t"},
			Metadata: []byte(`{"m":1}`), Time: new(time.Unix(1e9, 0)),
		},
		{Stream: "a", Type: "B"},
	}))
	s.webhooks(r.URL, "--name", "wary").Says("unknown authority", "--to-tlsca").Kill()
	s.webhooks(strings.Replace(r.URL, "//", "//shop:hush@", 1), "--type", "A", "--to-tlsca", ca.File,
		"--to-tlscert", cert, "--to-tlskey", key)
	s.add("a A 3")
	s.settled(0, 0)
	want := `{"type":"A","timestamp":"2001-09-09T01:46:40.000000Z","data":{"b":"<ä>"},"store":"request","stream":"a","version":0,"position":1,"id":"a.1","tags":["t"],"metadata":{"m":1}}`
	got := r.of(1)[0]
	if _, password, _ := got.BasicAuth(); got.body != want || password != "hush" || len(r.of(2)) > 0 {
		s.Errorf("got %s with %v, and %d of another type", got.body, got.Header, len(r.of(2)))
	}
	s.webhooks(r.URL+"/other").Ends(1, "serves another address", "--name")
}

func webhookFailures(s *feedShop) {
	r := s.newReceiver(func(w http.ResponseWriter, h webhook) {
		switch {
		case h.Type == "Moved" && h.attempt <= 4:
			http.Redirect(w, h.Request, "/elsewhere", http.StatusTemporaryRedirect)
		case h.Type == "Busy" && h.attempt == 1:
			w.Header().Set("Retry-After", "1")
			w.WriteHeader(http.StatusTooManyRequests)
		case h.Type == "Gone":
			w.WriteHeader(http.StatusGone)
		case h.Type == "Bad":
			w.WriteHeader(http.StatusBadRequest)
		}
	})
	r.Start()
	s.add("a Moved 1")
	run := s.webhooks(r.URL, "--backoff", "20ms", "--max-attempts", "4").Says("an event is parked")
	s.quorate("subscription", "parked", s.name, "webhook").Ends(0, "307", "no redirect is followed")
	s.paused(r, 1, 20, 40, 80)
	s.ok(s.store.Subscription("webhook").Replay(s.Context()))
	s.paused(r, 1, 20, 40, 80, 0)
	s.add("a Busy 2")
	s.paused(r, 2, 1000)
	s.settled(0, 0)
	run.Signal(syscall.SIGTERM)
	run.Ends(0)

	run = s.webhooks(r.URL, "--max-attempts", "-1").Says("updated")
	s.add("a Bad 3", "a Good 4")
	s.settled(0, 1) // the cursor has passed the failing event
	s.add("a Gone 5")
	run.Ends(1, "410 Gone", "keeps its place")
	if info, err := s.store.Subscription("webhook").Info(s.Context()); err != nil || info.Cursor != 4 ||
		info.Config.BackoffMS != 20 {
		s.Errorf("%+v, %v", info, err)
	}
}

// paused waits for the event's requests, and checks that the pauses between them last at least the
// given milliseconds.
func (s *feedShop) paused(r *webhookReceiver, position uint64, pauses ...int64) {
	s.Helper()
	testcluster.Eventually(s.T, "the event comes again", func() error {
		if n := len(r.of(position)); n != len(pauses)+1 {
			return fmt.Errorf("it came %d times", n)
		}
		return nil
	})
	for i, least := range pauses {
		if pause := r.of(position)[i+1].at.Sub(r.of(position)[i].at); pause.Milliseconds() < least {
			s.Errorf("pause %d is %v, want %d ms", i+1, pause, least)
		}
	}
}

func webhooksInOrder(s *feedShop) {
	r := s.newReceiver(func(w http.ResponseWriter, h webhook) {
		if h.Position == 2 && h.attempt < 3 {
			w.WriteHeader(http.StatusInternalServerError)
		}
	})
	r.Start()
	s.add("a A 1")
	s.webhooks(r.URL, "--ordered", "--from-end", "--backoff", "10ms").Says("created")
	s.add("a A 2", "a A 3")
	s.settled(0, 0)
	if len(r.of(1)) > 0 || r.of(3)[0].at.Before(r.of(2)[2].at) {
		s.Error("an event came that was not to come, or not yet")
	}
}
