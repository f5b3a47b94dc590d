package sinks

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/api"
)

// feedChecksSettings: the settings are checked at the start, and when they change.
func feedChecksSettings(s *feedShop) {
	config := jetstream.StreamConfig{
		Name: s.name, SubjectTransform: &jetstream.SubjectTransformConfig{Source: ">", Destination: "in.>"},
	}
	s.ok(s.js.CreateStream(s.Context(), config))
	s.add("a A 1")
	s.feed().Ends(1, "not known to keep each event exactly once", "subject_transform")

	edit := func(change func(*jetstream.StreamConfig)) {
		config := s.stream().CachedInfo().Config
		change(&config)
		s.ok(s.js.UpdateStream(s.Context(), config))
	}
	edit(func(c *jetstream.StreamConfig) { c.SubjectTransform = nil })
	run := s.feed().Says("caught up")
	edit(func(c *jetstream.StreamConfig) { c.SubjectTransform = config.SubjectTransform })
	run.Says("not known to keep each event exactly once").Kill()
	run = s.feed().Says("not known to keep each event exactly once", "caught up")
	edit(func(c *jetstream.StreamConfig) { c.MaxAge, c.SubjectDeleteMarkerTTL = time.Hour, time.Hour })
	run.Ends(1, "delete markers")
	s.feed().Ends(1, "delete markers")
}

// feedBesideAMirror: the mirror would answer some direct gets, without the feed's header.
func feedBesideAMirror(s *feedShop) {
	s.ok(s.js.CreateStream(s.Context(), jetstream.StreamConfig{Name: s.name, AllowDirect: true}))
	s.ok(s.js.CreateStream(s.Context(), jetstream.StreamConfig{
		Name: "COPY", Mirror: &jetstream.StreamSource{Name: s.name}, MirrorDirect: true,
	}))
	direct, err := s.js.Conn().SubscribeSync("$JS.API.DIRECT.GET." + s.name)
	s.must(err)
	for i := range 3 {
		s.add(fmt.Sprint("a A ", i))
		s.feed().Says("caught up").Kill()
	}
	s.must(s.js.Conn().Flush())
	if n, _, _ := direct.Pending(); n > 0 || s.stream().CachedInfo().State.LastSeq != 3 {
		s.Errorf("%d direct gets; the stream is %+v", n, s.stream().CachedInfo().State)
	}
}

// feedOfOddEvents: every event that a store accepts is either fed and can be erased, or is reported by the feed.
func feedOfOddEvents(s *feedShop) {
	names := []string{
		strings.Repeat("<", api.MaxStreamName), strings.Repeat("a.", 255) + "a", "\u00a0a\u2003",
		`"\%$`, "{{wildcard(1)}}", "\ufffd", s.name,
	}
	for _, name := range names {
		s.ok(s.store.AppendSeveral(s.Context(), []api.NewEvent{{
			Stream: name, Type: "Nats-Rollup: all",
			ID:       "Nats-Expected-Last-Sequence: 0" + fmt.Sprintf("%d%.1s", len(name), name),
			Data:     json.RawMessage(`"\u0000"`),
			Metadata: json.RawMessage(`{"Nats-TTL":"1s","ce-":"x","ce-subject":"other","ce-a":"Nats-Msg-Id: 1","ce-b":"\u001b\ud800","traceparent":"00-1-2-01"}`),
		}}))
	}
	run := s.feed().Says("caught up")
	s.holdsAll()
	run.Kill()
	run = s.feed().Says("caught up")
	for _, name := range names {
		s.erase(name)
	}
	s.holds()
	s.ok(s.store.AppendSeveral(s.Context(), []api.NewEvent{{
		Stream: "big", Type: "A", Metadata: fmt.Appendf(nil, `{"ce-note":"%070000d"}`, 0),
	}}))
	run.Ends(1, "position 8", "header size")
}
