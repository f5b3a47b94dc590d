package sinks

import (
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/testcluster"
)

func (h webhook) store() string {
	var body struct{ Store string }
	json.Unmarshal([]byte(h.body), &body) // the receiver has checked it
	return body.Store
}

// from returns a store's requests in the order in which they came.
func (r *webhookReceiver) from(store string) (list []webhook) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, requests := range r.got {
		for _, h := range requests {
			if h.store() == store {
				list = append(list, h)
			}
		}
	}
	slices.SortFunc(list, func(a, b webhook) int { return a.number - b.number })
	return list
}

// sent waits until the store's requests are exactly the given ones. An event is written as its data, and an
// erasure as its type.
func (s *feedShop) sent(r *webhookReceiver, want string) {
	s.Helper()
	testcluster.Eventually(s.T, "the webhooks of "+s.name+" have come", func() error {
		var got []string
		for _, h := range r.from(s.name) {
			got = append(got, map[bool]string{false: string(h.Data), true: h.Type}[h.Position == 0])
		}
		if strings.Join(got, " ") != want {
			return fmt.Errorf("got %v, want %s", got, want)
		}
		return nil
	})
}

func patternWebhooks(s *feedShop) {
	var refused atomic.Bool
	r := s.newReceiver(func(w http.ResponseWriter, h webhook) {
		if string(h.Data) == "2" && !refused.Swap(true) {
			w.WriteHeader(http.StatusInternalServerError)
		}
	})
	r.Start()
	s.add("x A 0")
	a, b := s.tenant("a"), s.tenant("b")
	same := api.NewEvent{Stream: "x", Type: "A", ID: "same", Data: []byte("1"), Time: new(time.Unix(1e9, 0))}
	for _, t := range []*feedShop{a, b} {
		s.ok(t.store.AppendSeveral(s.Context(), []api.NewEvent{
			same, {Stream: "x", Type: "A", Data: []byte("0"), Time: new(time.Unix(1e8, 0))},
		}))
	}
	a.add("x A 2", "x B 0", "x A 3")
	flags := []string{"--ordered", "--type", "A", "--backoff", "10ms", "--from-time", "2000-01-01T00:00:00Z"}
	run := s.all().webhooks(r.URL, flags...)
	a.sent(r, "1 2 2 3")
	b.sent(r, "1")
	s.tenant("later", "x A 4").sent(r, "4")
	if id := r.from(a.name)[0].Header.Get("webhook-id"); id == r.from(b.name)[0].Header.Get("webhook-id") {
		s.Errorf("two stores have the id %s", id)
	}
	run.Signal(syscall.SIGTERM)
	run.Ends(0)

	b.add("x A 5")
	s.all().webhooks(r.URL+"/other").Says("stuck="+b.name, "serves another address").Kill()
	s.all().webhooks(r.URL, flags...)
	b.sent(r, "1 5")
	a.sent(r, "1 2 2 3")
	s.sent(r, "")
}

func patternWebhooksInTrouble(s *feedShop) {
	mended := make(chan struct{})
	r := s.newReceiver(func(w http.ResponseWriter, h webhook) {
		switch h.Type {
		case "Slow":
			select {
			case <-mended:
			case <-h.Context().Done():
			}
		case "Busy":
			w.Header().Set("Retry-After", "3600")
			w.WriteHeader(http.StatusTooManyRequests)
		case "Gone":
			w.WriteHeader(http.StatusGone)
		}
	})
	r.Start()
	slow := s.tenant("slow", slices.Repeat([]string{"x Slow 1"}, 50)...)
	busy, gone := s.tenant("busy", "x Busy 1", "x Busy 2"), s.tenant("gone", "x Gone 1")
	port := fmt.Sprint(testcluster.FreePorts(s.T, 1)[0])
	run := s.all().webhooks(r.URL, "--concurrency", "4", "--request-timeout", "1h", "--backoff", "10ms",
		"--max-attempts", "2", "--http", port)
	run.Says("stuck="+busy.name, "stuck="+gone.name, "replay "+gone.name+" webhook")
	s.tenant("well", "x A 1", "x A 2", "x A 3").sent(r, "1 2 3")
	gone.settled(1, 0)
	run.Says("stuck="+slow.name, "is slow to answer")
	s.serves(port, "/readyz", 200, `"store":"`+slow.name+`"`)
	slow.sent(r, "1")
	busy.sent(r, "1")
	close(mended)
	slow.settled(0, 0)
	run.Says(`no longer stuck" store=` + s.name + "-* feed=webhook stuck=" + slow.name)
}

// patternWebhooksWait: an event that waits for its store's turn loses no attempt, and a receiver that
// is away is not blamed on a store.
func patternWebhooksWait(s *feedShop) {
	var refused atomic.Bool
	r := s.newReceiver(func(w http.ResponseWriter, h webhook) {
		if !refused.Swap(true) {
			w.Header().Set("Retry-After", "3")
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	r.Start()
	a := s.tenant("a", "x A 1", "x A 2")
	run := s.all().webhooks(r.URL, "--request-timeout", "500ms", "--backoff", "10ms", "--max-attempts", "1")
	a.sent(r, "1 2")
	a.settled(1, 0)
	if got := r.from(a.name); got[1].at.Sub(got[0].at) < 3*time.Second {
		s.Error("the store's second event has not waited for Retry-After")
	}
	r.Close()
	s.tenant("b", "x A 1")
	run.Says("trying again", "refused")
	if strings.Contains(run.Output(), "stuck="+s.name+"-b") {
		s.Errorf("a store is blamed:\n%s", run.Output())
	}
}

func patternWebhooksOfErasures(s *feedShop) {
	var refused atomic.Bool
	r := s.newReceiver(func(w http.ResponseWriter, h webhook) {
		if h.Type == api.DroppedType && !refused.Swap(true) {
			w.WriteHeader(http.StatusInternalServerError)
		}
	})
	r.Start()
	a, b, c := s.tenant("a", "x A 1"), s.tenant("b", "x A 1"), s.tenant("c", "x A 1")
	flags := []string{"--erasures", "--backoff", "10ms", "--max-attempts", "1"}
	run := s.all().webhooks(r.URL, flags...)
	for _, t := range []*feedShop{a, b, c} {
		t.settled(0, 0)
	}
	c.deleteStore()
	a.erase("x")
	a.sent(r, "1 $erased")
	a.follower("webhook", api.FollowerDone, 0)
	a.eraseStore(api.StoreEraseRequest{})
	a.provesFollower("webhook")
	a.sent(r, "1 $erased $dropped $dropped")
	run.Kill()

	b.eraseStore(api.StoreEraseRequest{})
	s.tenant("b", "x A 2")
	s.all().webhooks(r.URL, flags...)
	b.sent(r, "1 $dropped 2")
	b.provesFollower("webhook")
	c.sent(r, "1")

	// The feed of one store sends the same request.
	a.webhooks(r.URL, "--erasures", "--name", "alone").Ends(1, "store_not_found")
	if got := r.from(a.name); len(got) != 5 || got[4].body != got[3].body ||
		got[4].Header.Get("webhook-id") != got[3].Header.Get("webhook-id") {
		s.Errorf("got %+v", got)
	}
}

func webhookOfAnErasedStore(s *feedShop) {
	var refused atomic.Bool
	r := s.newReceiver(func(w http.ResponseWriter, h webhook) {
		if h.Type == api.DroppedType && !refused.Swap(true) {
			w.WriteHeader(http.StatusInternalServerError)
		}
	})
	r.Start()
	again := func(event string) {
		s.c.CreateStore(s.cl, s.name)
		s.add(event)
	}
	s.add("x A 1")
	run := s.webhooks(r.URL, "--erasures", "--backoff", "10ms")
	s.settled(0, 0)
	s.deleteStore()
	run.Says("trying again")
	s.sent(r, "1")
	s.eraseStore(api.StoreEraseRequest{})
	again("x A 2")
	run.Ends(1, "the receiver has been notified", "is gone")
	s.sent(r, "1 $dropped $dropped")
	s.provesFollower("webhook")

	s.eraseStore(api.StoreEraseRequest{})
	s.webhooks(r.URL).Ends(1, "store_not_found")
	s.sent(r, "1 $dropped $dropped")
	again("x A 3")
	run = s.webhooks(r.URL, "--erasures")
	s.sent(r, "1 $dropped $dropped $dropped 3")
	s.settled(0, 0)
	s.provesFollower("webhook")

	// The receiver has the events of a restored store, and must not forget them along with those of the old store.
	backup := filepath.Join(s.dir, "backup")
	s.quorate("backup", s.name, backup).Ends(0)
	run.Kill()
	s.deleteStore()
	s.quorate("restore", s.name, backup).Ends(0)
	s.eraseStore(api.StoreEraseRequest{Deleted: true})
	s.add("x A 4")
	s.webhooks(r.URL, "--erasures")
	s.sent(r, "1 $dropped $dropped $dropped 3 4")
}
