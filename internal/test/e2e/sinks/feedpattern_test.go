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
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

func TestFeedsOfAPattern(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c, h := testcluster.Start(t, 1), newJetStream(t).Start()
		for _, row := range []struct {
			name string
			test func(*feedShop)
		}{
			{"hooks", patternWebhooks}, {"trouble", patternWebhooksInTrouble}, {"away", patternWebhooksWait},
			{"leave", patternWebhooksOfErasures},
			{"one", webhookOfAnErasedStore}, {"js", patternToJetStream},
			{"purge", patternPurges}, {"limits", patternAtLimits},
			{"leaf", patternPurgesAcrossALeaf}, {"guards", patternGuards},
			{"read", patternRead}, {"names", patternNames},
			{"stop", patternStopsInABatch}, {"twin", feedOfANamesake},
		} {
			t.Run(row.name, func(t *testing.T) { row.test(newFeedShop(t, c, row.name).use(h.URL())) })
		}
	})
}

// feedOfANamesake: the erasure of a store of the same name in another cluster leaves the stream alone.
func feedOfANamesake(s *feedShop) {
	s.add("x A 1")
	s.feed().Says("caught up").Kill()
	other := newFeedShop(s.T, testcluster.Start(s.T, 1), s.name).use(s.url)
	other.add("x A 2")
	other.eraseStore(api.StoreEraseRequest{})
	other.feed().Ends(1, "nothing is purged")
	s.holdsAll()
	s.eraseStore(api.StoreEraseRequest{})
	s.feed().Ends(1, "are purged")
	s.holds()
}

// tenant creates the store NAME-suffix with these events.
func (s *feedShop) tenant(suffix string, events ...string) *feedShop {
	t := newFeedShop(s.T, s.c, s.name+"-"+suffix)
	if len(events) > 0 {
		t.add(events...)
	}
	return t
}

// all returns a feedShop whose name is the pattern of all tenants, for commands that take a store.
func (s *feedShop) all() *feedShop {
	shop := *s.viewShop
	shop.name += "-*"
	return &feedShop{&shop, s.js}
}

func (s *feedShop) feedAll(args ...string) *testcluster.Command {
	return s.all().feed(append([]string{"--stream", s.name, "--name", s.name}, args...)...)
}

func (s *feedShop) eraseStore(r api.StoreEraseRequest) {
	s.Helper()
	s.ok(s.cl.EraseStore(s.Context(), s.name, r))
}

func (s *feedShop) deleteStore() {
	s.Helper()
	s.ok(s.cl.DeleteStore(s.Context(), s.name, api.ConfigDeleteRequest{}))
}

// provesFollower waits until the proof of the store's last erasure lists the follower.
func (s *feedShop) provesFollower(name string) {
	s.Helper()
	testcluster.Eventually(s.T, "the proof lists "+name, func() error {
		proof, err := s.cl.StoreErased(s.Context(), s.name, api.StoreErasedRequest{ListOnly: true})
		if err == nil && !slices.Contains(proof.Followers, name) {
			err = fmt.Errorf("it lists %v", proof.Followers)
		}
		return err
	})
}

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

// published waits until the stream has exactly these messages of the tenant, each as "stream data".
func (s *feedShop) published(tenant *feedShop, want ...string) (messages []*jetstream.RawStreamMsg) {
	s.Helper()
	prefix := s.name + "." + tenant.name + "."
	testcluster.Eventually(s.T, "the stream has the messages of "+tenant.name, func() error {
		stream, err := s.js.Stream(s.Context(), s.name)
		if err != nil {
			return err
		}
		var got []string
		messages = nil
		for next := uint64(1); ; {
			m, err := stream.GetMsg(s.Context(), next, jetstream.WithGetMsgSubject(prefix+">"))
			if err == jetstream.ErrMsgNotFound {
				break
			} else if err != nil {
				return err
			}
			next, messages, got = m.Sequence+1, append(messages, m),
				append(got, strings.TrimPrefix(m.Subject, prefix)+" "+string(m.Data))
		}
		if !slices.Equal(got, want) {
			return fmt.Errorf("got %.9q, want %.9q", got, want)
		}
		return nil
	})
	return messages
}

func patternToJetStream(s *feedShop) {
	var events, want []string
	for i := range 250 {
		events, want = append(events, fmt.Sprintf("s%d A %d", i%3, i)), append(want, fmt.Sprintf("s%d %d", i%3, i))
	}
	a, b := s.tenant("a", events...), s.tenant("b", "x A 1")
	run := s.feedAll().Says("at least once", "caught up")
	s.published(a, want...)
	s.published(s.tenant("later", "x.y A 2"), "x.y 2")
	run.Signal(syscall.SIGTERM)
	run.Ends(0)

	// The checkpoints are saved, so nothing depends on the duplicate window.
	config := s.stream().CachedInfo().Config
	config.Duplicates, config.Metadata = 100*time.Millisecond, nil
	s.ok(s.js.UpdateStream(s.Context(), config))
	b.add("x A 3")
	port := fmt.Sprint(testcluster.FreePorts(s.T, 1)[0])
	run = s.feedAll("--http", port).Says("caught up")
	s.serves(port, "/readyz", 200, `"events":1,`)

	backup := filepath.Join(s.dir, "backup")
	b.follower(s.name, api.FollowerDone, 0)
	s.quorate("backup", b.name, backup).Ends(0)
	b.deleteStore()
	s.quorate("restore", b.name, backup).Ends(0)
	got := s.published(b, "x 1", "x 3", "x 1", "x 3")
	for i, id := range []string{"/1/1", "/1/2", "/2/1", "/2/2"} {
		if h := got[i].Header; h.Get("Nats-Msg-Id") != b.name+id || h.Get("Quorate-Store") != b.name ||
			h.Get("ce-type") != "A" {
			s.Errorf("message %d has %v", i, h)
		}
	}
	s.must(s.js.DeleteStream(s.Context(), s.name))
	run.Says("it is gone")
	b.add("x A 4")
	s.ok(s.js.CreateStream(s.Context(), config))
	s.published(b, "x 4")
}

// patternStopsInABatch: after SIGTERM the checkpoint covers every message that the stream has.
func patternStopsInABatch(s *feedShop) {
	a := s.tenant("a", slices.Repeat([]string{"x A 1"}, 250)...)
	messages, err := s.js.Conn().SubscribeSync(s.name + ".>")
	s.must(err)
	s.must(s.js.Conn().Flush())
	run := s.feedAll()
	for range 30 {
		s.ok(messages.NextMsg(testcluster.Patience))
	}
	run.Signal(syscall.SIGTERM)
	run.Ends(0)
	info, err := a.store.Subscription(s.name).Info(s.Context())
	s.must(err)
	if stored := s.stream().CachedInfo().State.Msgs; info.Cursor != stored {
		s.Errorf("the checkpoint is at %d, and the stream has %d messages", info.Cursor, stored)
	}
}

func patternPurges(s *feedShop) {
	a, b, c, d := s.tenant("a", "x A 1", "x.y A 2"), s.tenant("b", "x A 3"), s.tenant("c", "x A 4"),
		s.tenant("d", "x A 5", "y A 6")
	run := s.feedAll().Says("caught up")
	a.erase("x")
	s.published(a, "x.y 2")
	a.follower(s.name, api.FollowerDone, 0)
	b.deleteStore()
	c.deleteStore()
	s.published(s.tenant("c", "x A 7", "z A 8"), "x 4", "x 7", "z 8")
	c.eraseStore(api.StoreEraseRequest{Deleted: true})
	c.provesFollower(s.name)
	s.published(c, "x 7", "z 8")
	s.published(b, "x 3")
	run.Kill()

	b.eraseStore(api.StoreEraseRequest{})
	d.erase("x")
	s.feedAll()
	b.provesFollower(s.name)
	s.published(b)
	s.published(d, "y 6")
	s.published(a, "x.y 2")
}

// patternPurgesAcrossALeaf uses more subjects than one answer may list.
func patternPurgesAcrossALeaf(s *feedShop) {
	leaf := s.useAcrossALeaf().Start()
	var events, want []string
	for i := range 50 {
		events, want = append(events, fmt.Sprintf("s%d A 1", i)), append(want, fmt.Sprintf("s%d 1", i))
	}
	a, b := s.tenant("a", events...), s.tenant("b", "s49 A 2")
	s.feedAll("--to", leaf.URL(), "--to-domain", "far").Says("caught up")
	a.erase("s49")
	s.published(a, want[:49]...)
	s.published(b, "s49 2")
}

// patternAtLimits: an event that the stream does not accept is not skipped, and holds up only its store.
func patternAtLimits(s *feedShop) {
	config := jetstream.StreamConfig{Name: s.name, Subjects: []string{s.name + ".>"}, MaxMsgSize: 1000, DenyPurge: true}
	s.ok(s.js.CreateStream(s.Context(), config))
	large := strings.Repeat("2", 1000)
	a, taken := s.tenant("a", "x A 1", "x A "+large, "x A 3"), s.tenant("taken", "x A 1")
	s.ok(taken.store.Subscription(s.name).Create(s.Context(), api.SubscriptionConfig{}))
	run := s.feedAll().Says("stuck="+a.name, "position 2", "max_msg_size", "stuck="+taken.name, "a name of its own")
	b := s.tenant("b", "x A 4")
	s.published(b, "x 4")
	s.published(a, "x 1")
	config.MaxMsgSize = 0
	s.ok(s.js.UpdateStream(s.Context(), config))
	s.published(a, "x 1", "x "+large, "x 3")

	b.erase("x")
	run.Says("the messages of an erased stream stay")
	b.follower(s.name, api.FollowerOwing, 1)
	b.eraseStore(api.StoreEraseRequest{})
	run.Says("the messages of the erased store stay")
}

// patternNames: without --name, the checkpoints belong to one stream, and are not shared with a view or
// another stream of the same name.
func patternNames(s *feedShop) {
	a := s.tenant("a", "x A 1", "x A 2")
	s.ok(a.store.ReportView(s.Context(), s.name, api.ViewRequest{Position: 2}))
	s.ok(a.store.AckErased(s.Context(), s.name, api.ErasedAckRequest{}))
	for range 2 {
		run := s.all().feed("--stream", s.name).Says("caught up")
		s.published(a, "x 1", "x 2")
		run.Signal(syscall.SIGTERM)
		run.Ends(0)
		s.ok(nil, s.js.DeleteStream(s.Context(), s.name))
	}
}

func patternGuards(s *feedShop) {
	s.add("x A 1")
	s.feedAll("--stream", "NONE").Says("no store matches").Kill()
	s.all().webhooks(strings.Replace(s.url, "nats", "http", 1)).Says("no store matches").Kill()
	a := s.tenant("a", "x A 1")
	s.feed("--stream", "EXACT").Says("caught up").Kill()
	s.feedAll("--stream", "EXACT").Ends(1, "store guards, exactly once")
	s.feedAll().Says("caught up").Kill()
	s.quorate("feed", a.name, "--to", s.url, "--stream", s.name).Ends(1, "the stores guards-*, at least once")
	for _, name := range []string{"EXACT", s.name} { // an edit loses the metadata
		s.ok(s.js.UpdateStream(s.Context(), jetstream.StreamConfig{Name: name, Subjects: []string{name + ".>"}}))
	}
	s.feedAll("--stream", "EXACT").Ends(1, "not known to be those of a pattern's feed")
	s.feed().Ends(1, "not known to be a feed's")
	s.feedAll("--no-report").Ends(2, "--no-report does not go")
	s.feedAll("--stream", "a.b").Ends(2, "--stream GUARDS")
	s.all().webhooks(strings.Replace(s.url, "nats", "http", 1), "--from-end").Ends(2, "--from-time 2")
	s.quorate("feed", "a.*", "--to", s.url, "--stream", "A").Ends(1, "names no stores")
}

func patternRead(s *feedShop) {
	s.add("x A 0")
	a, b := s.tenant("a", "x A 1", "xy B-rare 2", "x A 3"), s.tenant("b")
	old := slices.Repeat([]api.NewEvent{{Stream: "old", Type: "Old", Time: new(time.Unix(1e9, 0))}}, 600)
	s.ok(b.store.AppendSeveral(s.Context(), old))
	s.ok(b.store.AppendSeveral(s.Context(), old))
	b.add("x A 4")
	for flags, want := range map[string]string{
		"--type A": "a1 a3 b4", "x": "a1 a3 b4", "--since 1h": "a1 a2 a3 b4", "--contains b-RARE": "a2",
		"--stream-prefix xy": "a2", "xy --type A": "",
	} {
		out, problem, code := s.c.Run(s.T, "",
			append([]string{"read", s.all().name, "--json"}, strings.Fields(flags)...)...)
		var got []string
		for line := range strings.Lines(out) {
			var e struct {
				Store string
				Data  int
			}
			s.must(json.Unmarshal([]byte(line), &e))
			got = append(got, fmt.Sprint(strings.TrimPrefix(e.Store, s.name+"-"), e.Data))
		}
		slices.SortStableFunc(got, func(a, b string) int { return int(a[0]) - int(b[0]) })
		if strings.Join(got, " ") != want || code != 0 || problem != "" {
			s.Errorf("%s: got %v, %d, %s; want %s", flags, got, code, problem, want)
		}
	}
	if out, _, code := s.c.Run(s.T, "", "read",
		s.all().name, "--limit", "5"); strings.Count(out, "\n") != 5 || code != 0 {
		s.Errorf("--limit 5: %d, %s", code, out)
	}
	s.quorate("read", "nobody-*").Ends(0, "no store that you may read matches")
	for _, flags := range []string{
		"--from 1", "--backward", "--position 1", "--event-id a", "--incarnation 1", "--consistency local",
	} {
		s.quorate(append([]string{"read", s.all().name}, strings.Fields(flags)...)...).Ends(2, "one store")
	}

	run := s.quorate("read", s.all().name, "--follow", "--from-end")
	testcluster.Eventually(s.T, "the command follows", func() error {
		a.add("z New 5")
		if !strings.Contains(run.Output(), "New  5") {
			return fmt.Errorf("it has printed %q", run.Output())
		}
		return nil
	})
	a.deleteStore()
	s.tenant("a", "x New 6")
	s.tenant("later", "x New 7")
	run.Says(a.name+" was deleted", a.name+"         1  ", "x@0  New  6", s.name+"-later         1  ")
	run.Signal(syscall.SIGINT)
	if strings.Contains(run.Ends(0).Output(), "  A  ") {
		s.Errorf("old events are printed:\n%s", run.Output())
	}
}

func TestReadingAPatternNamesAStoreWithoutALeader(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		for i, name := range []string{"shop-well", "shop-lost"} {
			s := &feedShop{viewShop: &viewShop{T: t, store: cl.Store(name)}}
			s.ok(cl.CreateStore(t.Context(), name,
				api.ConfigPutRequest{Options: &api.StoreOptions{Nodes: api.NodeNames(c.Nodes[i].Name)}}))
			s.add("x A 1")
		}
		c.Nodes[1].Kill()
		c.StartCommand(t, nil, "read", "shop-*", "--server", c.Nodes[0].URL()).Ends(1, "shop-well         1  ",
			"store shop-lost cannot be read", "1 of 2 stores")
	})
}
