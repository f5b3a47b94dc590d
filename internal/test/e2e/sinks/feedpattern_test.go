package sinks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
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
			{"stop", patternStopsInABatch}, {"twin", feedOfANamesake}, {"snapshot", patternAfterASnapshot},
			{"later", feedOfALaterNamesake}, {"moved", patternOfAMovedStore},
		} {
			t.Run(row.name, func(t *testing.T) { row.test(newFeedShop(t, c, row.name).use(h.URL())) })
		}
	})
}

// eraseNamesake feeds the store, and then erases one of its name in another cluster, whose feed must purge nothing.
func (s *feedShop) eraseNamesake() *feedShop {
	s.add("x A 1")
	s.feed().Says("caught up").Kill()
	other := newFeedShop(s.T, testcluster.Start(s.T, 1), s.name).use(s.url)
	other.add("x A 2")
	other.eraseStore(api.StoreEraseRequest{})
	other.feed().Ends(1, "nothing is purged")
	return other
}

// feedOfANamesake: the erasure of a store of the same name in another cluster leaves the stream alone.
func feedOfANamesake(s *feedShop) {
	s.eraseNamesake()
	s.holdsAll()
	s.eraseStore(api.StoreEraseRequest{})
	s.feed().Ends(1, "are purged")
	s.holds()
}

// feedOfALaterNamesake: a higher incarnation in another cluster does not show that the erased store is left behind.
func feedOfALaterNamesake(s *feedShop) {
	s.deleteStore()
	s.c.CreateStore(s.cl, s.name)
	other := s.eraseNamesake()

	v := &client.View{
		Store: other.store, Name: "v",
		Load: func(context.Context) (client.Checkpoint, error) {
			return client.Checkpoint{Incarnation: 2, Position: 1}, nil
		},
		Apply: func(context.Context, client.Batch) error { return nil },
		Drop:  func(context.Context) error { return nil },
	}
	if err := v.CatchUp(s.Context()); !strings.Contains(fmt.Sprint(err), "another cluster's") {
		s.Errorf("the view ends with %v", err)
	}
}

// patternOfAMovedStore: the cluster that has fed the stream first erases its copy of a store that lives on in another.
func patternOfAMovedStore(outer *feedShop) {
	var first *feedShop
	var run *testcluster.Command
	for _, want := range [][]string{{"x 1"}, {"x 1", "x 1"}} {
		s := newFeedShop(outer.T, testcluster.Start(outer.T, 1), outer.name).use(outer.url)
		a, started := s.tenant("a", "x A 1"), s.feedAll()
		s.published(a, want...)
		first, run = cmp.Or(first, a), cmp.Or(run, started)
	}
	first.eraseStore(api.StoreEraseRequest{})
	run.Says("from another cluster")
	outer.published(first, "x 1", "x 1")
}

// patternAfterASnapshot: JetStream does not drop a new event that has the position of one that the cluster has lost.
func patternAfterASnapshot(outer *feedShop) {
	c := testcluster.Start(outer.T, 1)
	s, n := newFeedShop(outer.T, c, outer.name).use(outer.url), c.Nodes[0]
	a, snapshot := s.tenant("a", "x A 1"), filepath.Join(s.dir, "snapshot")
	run := s.feedAll().Says("caught up")
	a.follower(s.name, api.FollowerDone, 0)
	run.Kill()
	restart := func(between func() error) {
		n.Stop()
		s.must(between())
		n.Start()
		c.WaitReady()
	}
	restart(func() error { return os.CopyFS(snapshot, os.DirFS(n.Data)) })
	a.add("x A 2")
	run = s.feedAll()
	s.published(a, "x 1", "x 2")
	run.Kill()
	restart(func() error { return errors.Join(os.RemoveAll(n.Data), os.CopyFS(n.Data, os.DirFS(snapshot))) })
	a.add("x A 3", "x A 4")
	s.feedAll()
	s.published(a, "x 1", "x 2", "x 3", "x 4")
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
