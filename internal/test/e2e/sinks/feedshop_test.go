package sinks

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	server "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// feedShop is a store, and JetStream for a stream of the same name.
type feedShop struct {
	*viewShop // its database is not set up
	js        jetstream.JetStream
}

func newFeedShop(t *testing.T, c *testcluster.Cluster, name string) *feedShop {
	cl := c.Client()
	c.CreateStore(cl, name)
	return &feedShop{viewShop: &viewShop{T: t, c: c, cl: cl, store: cl.Store(name), name: name, dir: t.TempDir()}}
}

func newJetStream(t *testing.T) *e2e.Hub {
	port := testcluster.FreePorts(t, 1)[0]
	return &e2e.Hub{T: t, Opts: &server.Options{
		ServerName: fmt.Sprint("js", port), Host: "127.0.0.1", Port: port, NoSigs: true,
		NoLog: true, JetStream: true, StoreDir: t.TempDir(),
	}}
}

func (s *feedShop) use(url string, options ...nats.Option) *feedShop {
	nc, err := nats.Connect(url, append(options, nats.Timeout(testcluster.Patience), nats.MaxReconnects(-1),
		nats.ReconnectWait(20*time.Millisecond))...)
	s.must(err)
	s.Cleanup(nc.Close)
	s.url = url
	s.js, err = jetstream.New(nc, jetstream.WithDefaultTimeout(testcluster.Patience))
	s.must(err)
	return s
}

func (s *feedShop) ok(_ any, err error) {
	s.Helper()
	s.must(err)
}

func (s *feedShop) quorate(args ...string) *testcluster.Command {
	return s.c.StartCommand(s.T, nil, args...)
}

func (s *feedShop) feed(args ...string) *testcluster.Command {
	return s.quorate(append([]string{"feed", s.name, "--to", s.url, "--stream", s.name, "--timeout", "1m"}, args...)...)
}

func (s *feedShop) events() (all []api.Event) {
	for e, err := range s.store.ReadAll(s.Context(), client.ReadOptions{}) {
		s.must(err)
		all = append(all, e)
	}
	return all
}

func (s *feedShop) stream() jetstream.Stream {
	stream, err := s.js.Stream(s.Context(), s.name)
	s.must(err)
	return stream
}

// holds waits until the stream has exactly these messages, each written as "sequence stream data".
func (s *feedShop) holds(want ...string) {
	s.Helper()
	testcluster.Eventually(s.T, "the stream has its messages", func() error {
		stream, err := s.js.Stream(s.Context(), s.name)
		if err != nil {
			return err
		}
		if state := stream.CachedInfo().State; int(state.Msgs) != len(want) {
			return fmt.Errorf("it has %d up to %d, want %d", state.Msgs, state.LastSeq, len(want))
		}
		for _, line := range want {
			var sequence uint64
			fmt.Sscan(line, &sequence)
			m, err := stream.GetMsg(s.Context(), sequence)
			if err != nil {
				return fmt.Errorf("%s: %w", line, err)
			}
			if got := fmt.Sprintf("%d %s %s",
				sequence, strings.TrimPrefix(m.Subject, s.name+"."), m.Data); got != line {
				return fmt.Errorf("got %.99s, want %.99s", got, line)
			}
		}
		return nil
	})
}

func (s *feedShop) holdsAll() {
	s.Helper()
	var want []string
	for _, e := range s.events() {
		want = append(want, fmt.Sprintf("%d %s %s", e.Position, e.Stream, e.Body()))
	}
	s.holds(want...)
}

var webhookSecret = "whsec_" + strings.Repeat("hush", 8)

// webhook is a received request that the Standard Webhooks library has verified.
type webhook struct {
	api.Event
	*http.Request `json:"-"`
	body          string
	at            time.Time
	attempt       int
	number        int // its index among all requests
}

type webhookReceiver struct {
	*httptest.Server
	mu    sync.Mutex
	got   map[uint64][]webhook // by position
	count int
}

// newReceiver returns a server that is not started.
func (s *feedShop) newReceiver(answer func(http.ResponseWriter, webhook)) *webhookReceiver {
	verifier, err := standardwebhooks.NewWebhook(webhookSecret)
	s.must(err)
	r := &webhookReceiver{got: map[uint64][]webhook{}}
	r.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		body, err := io.ReadAll(req.Body)
		if err != nil { // the sender was killed
			return
		}
		h := webhook{Request: req, body: string(body), at: time.Now()}
		if err := verifier.Verify(body, req.Header); err != nil || json.Unmarshal(body, &h.Event) != nil ||
			req.URL.Path != "/hush" {
			s.Errorf("%s %s: %v", req.URL, body, err)
		}
		r.mu.Lock()
		r.count++
		h.attempt, h.number = len(r.got[h.Position])+1, r.count
		r.got[h.Position] = append(r.got[h.Position], h)
		r.mu.Unlock()
		answer(w, h)
	}))
	s.Cleanup(r.Close)
	return r
}

func (r *webhookReceiver) of(position uint64) []webhook {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.got[position]
}

// webhooks starts a feed that signs with two secrets, and must not show the secrets.
func (s *feedShop) webhooks(url string, args ...string) *testcluster.Command {
	secrets := "QUORATE_WEBHOOK_SECRET=whsec_" + strings.Repeat("next", 8) + " " + webhookSecret
	p := s.c.StartCommand(s.T, []string{secrets},
		append([]string{"feed", s.name, "--to", url + "/hush?hush", "--timeout", "1m"}, args...)...)
	s.Cleanup(func() {
		if strings.Contains(p.Output(), "hush") {
			s.Errorf("a secret is shown:\n%s", p.Output())
		}
	})
	return p
}

// settled waits until the webhooks' subscription is at the store's end.
func (s *feedShop) settled(parked, postponed uint64) {
	s.Helper()
	testcluster.Eventually(s.T, "all webhooks are sent", func() error {
		info, err := s.store.Subscription("webhook").Info(s.Context())
		if err == nil && (info.Lag > 0 || info.Parked != parked || info.Postponed != postponed) {
			err = fmt.Errorf("%+v", info.SubscriptionInfo)
		}
		return err
	})
}
