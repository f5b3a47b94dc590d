package sinks

import (
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	server "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

func TestFeeds(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c, h := testcluster.Start(t, 1), newJetStream(t).Start()
		for _, row := range []struct {
			name string
			test func(*feedShop)
		}{
			{"headers", feedHeaders}, {"gone", feedOfWhatIsGone}, {"stranger", feedBesideAStranger},
			{"restored", feedOfAnotherStore},
			{"limits", feedAtLimits}, {"secure", feedWithCredentials}, {"guards", feedGuards},
			{"settings", feedChecksSettings}, {"mirror", feedBesideAMirror}, {"odd", feedOfOddEvents},
			{"erased", feedOfErasures}, {"leaf", feedErasesAcrossALeaf}, {"renamed", feedErasesRenamedSubjects},
			{"denied", feedMayNotPurge}, {"stuck", feedErasesWhileStuck}, {"standby", feedStandbyReports},
			{"gap", feedsAwaitARestore}, {"hang", webhooksThatHang},
			{"request", webhookRequest}, {"failures", webhookFailures}, {"ordered", webhooksInOrder},
		} {
			t.Run(row.name, func(t *testing.T) { row.test(newFeedShop(t, c, row.name).use(h.URL())) })
		}
	})
}

func feedHeaders(s *feedShop) {
	live, err := s.cl.Conn().SubscribeSync("es.headers.event.>")
	s.must(err)
	s.ok(s.store.AppendSeveral(s.Context(), []api.NewEvent{
		{Stream: "a.ä", Type: "Nats-Expected-Last-Sequence: 7", DataBase64: []byte{0, 255}, Tags: []string{"x", "y"}},
		{Stream: "b", Type: "B", ID: " b ", Metadata: []byte(
			`{"ce-position":"9","ce-color":"red","ce-note":"two\r\nlines: 2"}`,
		)},
	}))
	s.feed().Says("caught up").Kill()
	run := s.feed().Says("caught up")
	s.holdsAll()
	for sequence := range uint64(2) {
		want, err := live.NextMsg(testcluster.Patience)
		s.must(err)
		got, err := s.stream().GetMsg(s.Context(), sequence+1)
		s.must(err)
		got.Header.Del(jetstream.ExpectedLastSeqHeader)
		if !reflect.DeepEqual(got.Header, want.Header) {
			s.Errorf("got %v\nlive %v", got.Header, want.Header)
		}
	}
	testcluster.Eventually(s.T, "the store knows how far the feed is", func() error {
		info, err := s.store.Subscription(s.name).Info(s.Context())
		if err == nil && info.Cursor != 2 {
			err = fmt.Errorf("at %d", info.Cursor)
		}
		return err
	})
	run.Signal(syscall.SIGTERM)
	run.Ends(0)
}

// feedOfWhatIsGone: a message's sequence still equals its event's position after events or messages are
// deleted.
func feedOfWhatIsGone(s *feedShop) {
	s.add(slices.Concat([]string{"x A 1", "a A 2"}, slices.Repeat([]string{"x A 0"}, 4000),
		[]string{"a A 3", "x A 4"})...)
	s.ok(s.store.DeleteStream(s.Context(), "x", api.DeleteStreamRequest{}))
	run := s.feed().Says("caught up")
	s.holds("2 a 2", "4003 a 3")
	s.add("b A 5")
	s.holdsAll()
	run.Kill()

	s.must(s.stream().DeleteMsg(s.Context(), 4005))
	s.ok(s.store.DeleteStream(s.Context(), "a", api.DeleteStreamRequest{}))
	s.add("b A 6")
	run = s.feed()
	s.holds("2 a 2", "4003 a 3", "4006 b 6")
	run.Kill()

	config := s.stream().CachedInfo().Config
	for _, age := range []time.Duration{100 * time.Millisecond, 0} {
		config.MaxAge, config.Duplicates = age, age
		s.ok(s.js.UpdateStream(s.Context(), config))
		s.holds()
	}
	s.add("b A 7")
	s.feed()
	s.holds("4007 b 7")
}

func feedBesideAStranger(s *feedShop) {
	s.add("a A 1")
	run := s.feed().Says("caught up")
	s.ok(s.js.Publish(s.Context(), "stranger.test", []byte("hello")))
	s.add("a A 2", "a A 3")
	s.holds("1 a 1", "2 test hello", "3 a 2", "4 a 3")
	run.Says("another program has published").Kill()
	s.must(s.stream().Purge(s.Context()))
	s.add("a A 4")
	s.feed()
	s.holds("5 a 4")
}

func feedOfAnotherStore(s *feedShop) {
	backup := filepath.Join(s.dir, "backup")
	restore := func() {
		s.ok(s.cl.DeleteStore(s.Context(), s.name, api.ConfigDeleteRequest{}))
		s.quorate("restore", s.name, backup).Ends(0)
	}
	s.add("a A 1")
	run := s.feed().Says("caught up")
	s.quorate("backup", s.name, backup).Ends(0)
	restore()
	s.add("a A 2")
	s.holds("1 a 1", "2 a 2")
	s.feed().Says("caught up").Kill()
	restore()
	s.add("b A 2", "b A 3")
	run.Ends(1, "restored from an older backup", "another --stream")
	s.feed().Ends(1, "restored from an older backup")

	config := s.stream().CachedInfo().Config
	config.Metadata = nil // without metadata, the feed must detect the restore from the last message
	s.ok(s.js.UpdateStream(s.Context(), config))
	s.feed().Ends(1, "restored from an older backup")
	s.holds("1 a 1", "2 a 2")
}

// TestAFeedIntoAWorkQueueAfterALoss: no message is left that would show which events the feed has published.
func TestAFeedIntoAWorkQueueAfterALoss(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newFeedShop(t, testcluster.Start(t, 1), "queue").use(newJetStream(t).Start().URL())
		s.ok(s.js.CreateStream(s.Context(), jetstream.StreamConfig{
			Name: s.name, Subjects: []string{s.name + ".>"}, Retention: jetstream.WorkQueuePolicy,
		}))
		s.add("a A 1")
		goBack := s.c.Snapshot(s.c.Nodes...)
		s.add("a A 2")
		s.feed().Says("caught up").Kill()
		worker, err := s.stream().CreateConsumer(s.Context(), jetstream.ConsumerConfig{})
		s.must(err)
		for range 2 {
			m, err := worker.Next()
			s.must(err)
			s.must(m.DoubleAck(s.Context()))
		}
		run := s.feed().Says("caught up")
		run.Kill()
		s.lacks(run, "recovery")
		goBack(time.Minute)
		s.c.WaitReady()
		s.add("b A 2")
		s.feed().Says("lost events in a recovery")
	})
}

// TestAFeedAfterALossAndADelete: the store no longer has the event that took the place of the feed's last one.
func TestAFeedAfterALossAndADelete(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newFeedShop(t, testcluster.Start(t, 1), "shop").use(newJetStream(t).Start().URL())
		s.add("a A 1")
		goBack := s.c.Snapshot(s.c.Nodes...)
		s.add("a A 2", "b A 3")
		s.feed().Says("caught up").Kill()
		s.erase("b")
		s.feed().Says("caught up").Kill()
		s.add("b2 A 4")
		s.feed().Says("caught up").Kill()
		goBack(time.Minute)
		s.c.WaitReady()
		s.add("c A 2", "d A 3", "d A 4")
		s.erase("d")
		s.feed().Ends(1, "does not have the events that were fed")
		s.proves(s.name, api.FollowerUnknown) // the store has lost its entry too
	})
}

// TestAStandbyAfterALoss: the working feed dies in an outage, and the store reuses a position or an erasure's number.
func TestAStandbyAfterALoss(t *testing.T) {
	for _, lost := range []string{"event", "erasure"} {
		t.Run(lost, func(t *testing.T) { e2e.Virtual(t, e2e.Never, func(t *testing.T) { standbyAfterALoss(t, lost) }) })
	}
}

func standbyAfterALoss(t *testing.T, lost string) {
	s := newFeedShop(t, testcluster.Start(t, 1), "shop").use(newJetStream(t).Start().URL())
	s.add("a A 1", "b A 2", "c A 3")
	goBack := s.c.Snapshot(s.c.Nodes...)
	working, standby := s.feed().Says("caught up"), s.feed().Says("caught up")
	standby.Signal(syscall.SIGSTOP)
	s.add("d A 4")
	s.holdsAll()
	standby.Signal(syscall.SIGCONT)
	standby.Says("standing by")
	standby.Signal(syscall.SIGSTOP)
	if lost == "erasure" {
		goBack = s.c.Snapshot(s.c.Nodes...)
		s.erase("a")
		s.follower(s.name, api.FollowerDone, 0)
	}
	working.Kill()
	goBack(0)
	s.c.WaitReady()
	if lost == "event" {
		s.add("e A 4")
		standby.Signal(syscall.SIGCONT)
		standby.Ends(1, "does not have the events that were fed")
		return
	}
	s.erase("b")
	standby.Signal(syscall.SIGCONT)
	s.follower(s.name, api.FollowerDone, 0)
	s.holds("3 c 3", "4 d 4")
}

// TestAFeedLeavesNoEntryInAnotherCluster, where it would hold up the proofs of erasures.
func TestAFeedLeavesNoEntryInAnotherCluster(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		js := newJetStream(t).Start().URL()
		s := newFeedShop(t, testcluster.Start(t, 1), "shop").use(js)
		s.add("a A 1", "a A 2")
		s.feed().Says("caught up").Kill()
		other := newFeedShop(t, testcluster.Start(t, 1), "shop").use(js)
		other.add("b A 1")
		other.feed().Ends(1, "does not have the events that were fed")
		if all, err := other.cl.Store("shop").Subscriptions(s.Context()); len(all) > 0 || err != nil {
			t.Errorf("the store lists %+v, %v", all, err)
		}
	})
}

// feedAtLimits: an event that the stream does not accept is not skipped.
func feedAtLimits(s *feedShop) {
	config := jetstream.StreamConfig{
		Name: s.name, Subjects: []string{"limits.>"}, MaxMsgs: 2, Discard: jetstream.DiscardNew, MaxMsgSize: 1000,
	}
	s.ok(s.js.CreateStream(s.Context(), config))
	s.add("a A 1", "a A 2", "a A 3", "a A "+strings.Repeat("4", 1000), "a A 5")
	run := s.feed().Says("position 3", "maximum messages exceeded")
	s.must(s.stream().Purge(s.Context()))
	run.Ends(1, "position 4", "max_msg_size")
	s.holds("3 a 3")

	config.MaxMsgs, config.MaxMsgSize = 0, 0
	s.ok(s.js.UpdateStream(s.Context(), config)) // this update drops the metadata
	run = s.feed().Says("caught up")
	s.must(s.js.DeleteStream(s.Context(), s.name))
	run.Says("it is gone")
	s.ok(s.js.CreateStream(s.Context(), config))
	s.holdsAll()
	s.add("a A " + strings.Repeat("6", api.MaxEventData))
	run.Ends(1, "position 6", "max_payload")
}

func feedWithCredentials(s *feedShop) {
	h, ca := newJetStream(s.T), e2e.NewAuthority(s.T, "hub")
	cert, key := ca.Issue(s.T, "hub")
	secure, err := server.GenTLSConfig(&server.TLSConfigOpts{
		CertFile: cert, KeyFile: key, CaFile: ca.File, Verify: true,
	})
	s.must(err)
	h.Opts.TLSConfig, h.Opts.TLSTimeout, h.Opts.AuthTimeout, h.Opts.JetStreamDomain = secure, 60, 60, "far"
	h.Opts.Users = []*server.User{
		{Username: "test", Password: "test"},
		{Username: "feed", Password: "hush", Permissions: &server.Permissions{
			Publish: &server.SubjectPermission{Allow: []string{
				"secure", "secure.>", "$JS.API.STREAM.*.secure", "$JS.API.STREAM.MSG.GET.secure",
			}},
		}},
	}
	s.use(h.Start().URL(), nats.UserInfo("test", "test"), nats.RootCAs(ca.File), nats.ClientCert(cert, key))
	s.add("a A 1")
	flags := []string{"--to-tlsca", ca.File, "--to-tlscert", cert, "--to-tlskey", key}
	s.feed(append(flags, "--to", strings.Replace(s.url, "//", "//hush@", 1))...).Ends(1, "//xxxxx@", "--to-creds")
	s.feed(append(flags, "--to-user", "feed", "--to-password", "hush")...).Says("caught up").Kill()
	s.add("a A 2")
	saved := s.file("context",
		fmt.Sprintf(`{"url":%q,"user":"test","password":"test","ca":%q,"cert":%q,"key":%q,"jetstream_domain":"far"}`,
			s.url, ca.File, cert, key))
	s.quorate("feed", s.name, "--to-context", saved, "--stream", s.name)
	s.holdsAll()
}

func feedGuards(s *feedShop) {
	s.ok(s.js.CreateStream(s.Context(), jetstream.StreamConfig{Name: "WIDE", Subjects: []string{"TAKEN.>"}}))
	s.ok(s.js.CreateStream(s.Context(), jetstream.StreamConfig{
		Name: "FED", Metadata: map[string]string{"quorate.store": "bank"},
	}))
	s.ok(s.js.CreateStream(s.Context(), jetstream.StreamConfig{Name: "USED"}))
	s.ok(s.js.Publish(s.Context(), "USED", nil))
	s.feed("--stream", "WIDE").Ends(1, "other subjects")
	s.feed("--stream", "TAKEN").Ends(1, "overlap")
	s.feed("--stream", "FED").Ends(1, "events of store bank")
	s.feed("--stream", "USED").Ends(1, "not known to be a feed's")
	s.feed("--replicas", "3").Ends(1, "leave --replicas out")
	s.feed("--stream", "es").Ends(2, "take requests")
	s.feed("--stream", "a.>").Ends(2, "--stream GUARDS")
	s.feed("--type", "A").Ends(2, "--type does not go")
	s.quorate("feed", s.name).Ends(2, "say where")
	web := strings.Replace(s.url, "nats", "http", 1)
	s.quorate("feed", s.name, "--to", web).Ends(2, "--secret-file", "openssl")
	s.webhooks(web, "--stream", "A").Ends(2, "--stream does not go")
	s.webhooks(web+"x").Ends(2, "not a URL")
}
