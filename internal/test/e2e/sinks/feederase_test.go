package sinks

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"

	server "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// follower waits until the store lists the named feed in the given state, with the given number of
// unacknowledged erasures.
func (s *feedShop) follower(name, state string, owed uint64) {
	s.Helper()
	testcluster.Eventually(s.T, name+" is "+state, func() error {
		info, err := s.store.Subscription(name).Info(s.Context())
		if err == nil && (info.Erasures != state || info.ErasuresOwed != owed) {
			err = fmt.Errorf("it is %q, and owes %d", info.Erasures, info.ErasuresOwed)
		}
		return err
	})
}

// useAcrossALeaf starts JetStream in the domain far, and returns a leaf node of it that is not started.
func (s *feedShop) useAcrossALeaf() *e2e.Hub {
	h, leaf, port := newJetStream(s.T), newJetStream(s.T), testcluster.FreePorts(s.T, 1)[0]
	h.Opts.JetStreamDomain, h.Opts.LeafNode = "far", server.LeafNodeOpts{Host: "127.0.0.1", Port: port}
	leaf.Opts.JetStream, h.Opts.MaxPayload, leaf.Opts.MaxPayload = false, 64<<10, 64<<10
	leaf.Opts.LeafNode.Remotes = []*server.RemoteLeafOpts{{URLs: []*url.URL{{
		Scheme: "nats-leaf", Host: fmt.Sprint("127.0.0.1:", port),
	}}}}
	s.use(h.Start().URL())
	return leaf
}

// feedErasesAcrossALeaf uses more subjects than one reply may list, and an erased stream whose subject cannot
// be found from its newest events, because their messages are deleted.
func feedErasesAcrossALeaf(s *feedShop) {
	leaf := s.useAcrossALeaf()
	var lines []string
	for i := range 1000 {
		lines = append(lines, fmt.Sprintf("%0100d A 0", i))
	}
	s.add(slices.Concat([]string{"a A 1"}, lines, slices.Repeat([]string{"a A 2"}, api.MaxErasedPositions+1))...)
	start := func() *testcluster.Command {
		return s.feed("--to", leaf.URL(), "--to-domain", "far").Says("caught up")
	}
	leaf.Start()
	run := start()
	stream := s.stream()
	for sequence := uint64(1002); sequence <= 2002; sequence++ {
		s.must(stream.DeleteMsg(s.Context(), sequence))
	}
	var purges, lists atomic.Int64
	s.ok(s.js.Conn().Subscribe("$JS.API.STREAM.*."+s.name, func(m *nats.Msg) {
		if strings.Contains(m.Subject, "PURGE") {
			purges.Add(1)
		} else if strings.Contains(string(m.Data), "subjects_filter") {
			lists.Add(1)
		}
	}))
	s.must(s.js.Conn().Flush())
	s.erase("a")
	s.follower(s.name, api.FollowerDone, 0)
	if state := s.stream().CachedInfo().State; state.Msgs != 1000 || state.FirstSeq != 2 ||
		purges.Load() != 1 || lists.Load() > 0 {
		s.Errorf("%d purges and %d lists have left %+v", purges.Load(), lists.Load(), state)
	}

	// A new process neither rereads the erased stream's positions, nor reads a message that is too large.
	s.add("b A " + strings.Repeat("3", 60<<10))
	run.Says("too large to be read back")
	s.reaches(2003)
	run.Kill()
	var reads atomic.Int64
	s.ok(s.js.Conn().Subscribe("$JS.API.STREAM.MSG.GET."+s.name, func(*nats.Msg) { reads.Add(1) }))
	s.must(s.js.Conn().Flush())
	run = start()
	s.add("b A 4")
	s.reaches(2004)
	if reads.Load() > 3 {
		s.Errorf("a start has read %d messages", reads.Load())
	}

	// If an erased stream's only message cannot cross the leaf, its erasure stays unacknowledged, and
	// the feed continues.
	s.add("c A " + strings.Repeat("5", 60<<10))
	s.reaches(2005)
	s.erase("c")
	run.Says("cannot be read across the leaf")
	s.erase("b")
	run.Says("erasure=3 messages=2")
	s.add("d A 6")
	s.listed(s.name, 2006, 0)
	s.follower(s.name, api.FollowerOwing, 2)
}

// reaches waits until the stream ends at the sequence.
func (s *feedShop) reaches(sequence uint64) {
	s.Helper()
	testcluster.Eventually(s.T, "the stream grows", func() error {
		if last := s.stream().CachedInfo().State.LastSeq; last != sequence {
			return fmt.Errorf("it ends at %d, want %d", last, sequence)
		}
		return nil
	})
}

// feedErasesRenamedSubjects: a subject is purged if it has no other stream's messages.
func feedErasesRenamedSubjects(s *feedShop) {
	transform := &jetstream.SubjectTransformConfig{Source: s.name + ".*.*", Destination: s.name + ".by.{{wildcard(1)}}"}
	s.ok(s.js.CreateStream(s.Context(), jetstream.StreamConfig{
		Name: s.name, Subjects: []string{s.name + ".>"}, SubjectTransform: transform,
	}))
	s.add("x.a A 1", "y.a A 2", "y.b A 3", "x.a A 4", "z A 5")
	run := s.feed().Says("caught up")
	s.erase("x.a")
	s.holds("2 by.y 2", "3 by.y 3", "5 z 5")
	s.follower(s.name, api.FollowerDone, 0)
	s.erase("y.a")
	run.Says("the same subject")
	s.erase("z")
	s.holds("2 by.y 2", "3 by.y 3")
	s.add("w A 6")
	s.listed(s.name, 6, 0)
	s.follower(s.name, api.FollowerOwing, 2)
	run.Kill()
	s.must(s.stream().DeleteMsg(s.Context(), 2))
	s.feed()
	s.follower(s.name, api.FollowerDone, 0)
}

func feedMayNotPurge(s *feedShop) {
	s.ok(s.js.CreateStream(s.Context(), jetstream.StreamConfig{Name: s.name, DenyPurge: true}))
	s.add("a A 1")
	run := s.feed().Says("caught up")
	s.erase("a")
	run.Says("denies purges")
	s.add("b A 2")
	s.listed(s.name, 2, 0)
	s.follower(s.name, api.FollowerUnknown, 0)
}

// feedErasesWhileStuck: neither a full stream nor an event that is too large delays an erasure.
func feedErasesWhileStuck(s *feedShop) {
	config := jetstream.StreamConfig{Name: s.name, MaxMsgs: 3, Discard: jetstream.DiscardNew, MaxMsgSize: 1000}
	s.ok(s.js.CreateStream(s.Context(), config))
	s.add("a A 1", "b A 2", "c A 3", "d A 4", "d A "+strings.Repeat("5", 1000))
	run := s.feed().Says("maximum messages exceeded")
	s.erase("a")
	run.Ends(1, "max_msg_size")
	s.holds("2 b 2", "3 c 3", "4 d 4")
	s.erase("b")
	s.feed().Ends(1, "max_msg_size")
	s.holds("3 c 3", "4 d 4")
}

// feedStandbyReports: the store learns of an erasure that the working process has not reported.
func feedStandbyReports(s *feedShop) {
	s.add("a A 1", "b A 2", "c A 3")
	first, second := s.feed("--no-report").Says("caught up"), s.feed().Says("caught up")
	s.follower(s.name, api.FollowerDone, 0)
	second.Signal(syscall.SIGSTOP)
	s.add("d A 4")
	s.holdsAll()
	second.Signal(syscall.SIGCONT)
	second.Says("standing by")
	s.erase("a")
	s.follower(s.name, api.FollowerDone, 0)
	first.Kill()
	s.erase("b")
	s.follower(s.name, api.FollowerDone, 0)
	s.holds("3 c 3", "4 d 4")
}
