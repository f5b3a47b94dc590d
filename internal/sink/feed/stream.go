package feed

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/internal/sink"
)

// Keys of a stream's metadata.
const (
	keyStore       = "quorate.store"
	keyIncarnation = "quorate.incarnation"
	keyCluster     = "quorate.cluster"   // the cluster whose store has last matched the stream, or a pattern's first
	keyID          = "quorate.id"        // tells a pattern's stream from others of its name, but not from its backups
	keyRecovered   = "quorate.recovered" // of a pattern's stream: see patternFeed.recovered
	keyAhead       = "quorate.ahead"
	keyAheadFrom   = "quorate.ahead_from"
	keyErased      = "quorate.erased"
	keyPurges      = "quorate.purges"  // of a pattern's stream: counts the erasures that were followed
	keyDropped     = "quorate.dropped" // the incarnation whose erasure has emptied the stream
)

// stream is the state of a JetStream stream: what this process found on opening it, plus what it has added since.
type stream struct {
	*JetStream
	created   int64                  // in Unix seconds
	dropped   bool                   // it is being emptied, since its store is erased
	remote    bool                   // the stream may be on the other side of a leaf node
	store     *api.StoreInfoResponse // as of when the stream was opened
	strangers uint64                 // number of messages from other programs, found when the stream was opened
	// From the sequence aheadFrom on, each sequence equals its position plus ahead.
	ahead, aheadFrom uint64

	mu          sync.Mutex   // guards what is below, and is held while messages are under way
	config      streamConfig // as last checked
	position    uint64       // the position that corresponds to the stream's last sequence
	incarnation uint64
	erased      client.ErasureMark // erasures up to this mark have been purged
}

// open checks the stream and finds its position. It creates the stream if that is missing and has never been
// found by this process. A standby opens the stream at each look, so it compares events only if the store may have
// gone back since.
func (f *JetStream) open(ctx context.Context, works bool) (s *stream, err error) {
	s = &stream{JetStream: f}
	info, err := f.api.info(ctx, "")
	if errors.Is(err, jetstream.ErrStreamNotFound) && !f.reached {
		info, err = s.create(ctx)
	} else {
		err = f.explain("look at", err)
	}
	if err != nil {
		return nil, err
	}
	s.config, s.created, s.remote = info.Config, info.Created.Unix(), f.api.isRemote(info)
	s.erased, _ = s.notedMark()
	unknown, err := s.config.judge(f.Stream, f.Store.Name())
	if err != nil {
		return nil, err
	}
	reconnects := f.Client.Conn().Stats().Reconnects
	if s.store, err = f.storeInfo(ctx); err != nil {
		return nil, err
	}
	last, err := s.locate(ctx, info.State.LastSeq)
	if err != nil {
		return nil, err
	}
	if err := s.tolerate(strings.Join(unknown, ", "),
		f.reached || last != nil || s.config.Metadata[keyStore] != ""); err != nil {
		return nil, err
	}
	f.fed, f.fedFrom = s.incarnation, s.config.Metadata[keyCluster]
	now := storeEpoch{reconnects, s.store.Term}
	if err := s.compare(ctx, last, info.State.LastTime, works || now != f.compared); err != nil {
		return nil, err
	}
	f.compared = now
	if err := s.mark(ctx); err != nil {
		return nil, err
	}
	if s.strangers > 0 {
		f.Monitor.Log.Warn("another program has published to the stream; let only feeds do that",
			"messages", s.strangers, "last_sequence", s.aheadFrom)
	}
	if !f.reached && s.incarnation == s.store.Incarnation {
		s.noteCluster(ctx)
	}
	f.reached = true
	return s, s.purgePlaceholders(ctx)
}

// storeEpoch changes when a store goes back in time: the connection breaks or, behind a hub, the term is another.
type storeEpoch struct{ reconnects, term uint64 }

// noteCluster records whose erasure of the store may empty the stream. The feed works without that.
func (s *stream) noteCluster(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, answerWait)
	defer cancel()
	if who, err := s.Client.Whoami(ctx); err == nil && s.config.Metadata[keyCluster] != who.Cluster {
		_ = s.note(ctx, map[string]string{keyCluster: who.Cluster})
	}
}

// storeInfo returns the store's info. It fails while the store is being restored.
func (f *JetStream) storeInfo(ctx context.Context) (*api.StoreInfoResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, storeWait)
	defer cancel()
	info, err := f.Store.Info(ctx)
	if err == nil {
		err = checkRestore(ctx, f.Client, info)
	}
	return info, f.unread(err)
}

// create creates a stream that begins at the first event that the store still has.
func (s *stream) create(ctx context.Context) (*streamInfo, error) {
	config := jetstream.StreamConfig{
		Description: "The events of Quorate's store " + s.Store.Name(),
		Metadata:    map[string]string{keyStore: s.Store.Name()},
	}
	first, err := s.eventAfter(ctx, 0)
	if err != nil {
		return nil, err
	}
	if first.Position > 1 {
		config.FirstSeq = first.Position
	}
	return s.createWith(ctx, config)
}

func (s *stream) createWith(ctx context.Context, config jetstream.StreamConfig) (*streamInfo, error) {
	config.Name, config.Subjects, config.Replicas = s.Stream, s.subjects(), s.Replicas
	info, err := s.api.create(ctx, config)
	if err == nil {
		s.Monitor.Log.Info("the stream is created", "subjects", config.Subjects[0])
	}
	return info, s.explain("create", err)
}

// subjects returns the subjects that the stream takes. Once its store is erased it takes no events, not even those
// that another process has already sent.
func (s *stream) subjects() []string {
	if s.dropped {
		return []string{s.Stream}
	}
	return []string{s.Stream + ".>", s.Stream}
}

// eventAfter returns the store's next event, or the zero value.
func (s *stream) eventAfter(ctx context.Context, position uint64) (api.Event, error) {
	ctx, cancel := context.WithTimeout(ctx, storeWait)
	defer cancel()
	for e, err := range s.Store.ReadAll(ctx, client.ReadOptions{From: position, Limit: 1}) {
		return e, s.unread(err)
	}
	return api.Event{}, nil
}

// eventUpTo returns the store's last event up to the position, or the zero value. It gives up after two pages, since
// all of a large store may have expired.
func (s *stream) eventUpTo(ctx context.Context, position uint64) (api.Event, error) {
	reading, cancel := context.WithTimeout(ctx, storeWait)
	defer cancel()
	pages := 0
	o := client.ReadOptions{From: position + 1, Backward: true, Limit: 1, OnPage: func() {
		if pages++; pages > 2 {
			cancel()
		}
	}}
	for e, err := range s.Store.ReadAll(reading, o) {
		if err == nil || pages <= 2 {
			return e, s.unread(err)
		}
	}
	return api.Event{}, nil
}

// tolerate returns an error if the stream has settings that are not known to be safe. If a feed has already
// published to the stream, it only warns, once.
func (s *stream) tolerate(unknown string, fed bool) error {
	if unknown != "" && !fed {
		return fmt.Errorf("stream %s has settings that are not known to keep each event exactly once: %s; "+
			"remove them, or give another --stream", s.Stream, unknown)
	}
	if unknown != "" && unknown != s.tolerated {
		s.Monitor.Log.Warn("the stream has settings that are not known to keep each event exactly once",
			"settings", unknown)
	}
	s.tolerated = unknown
	return nil
}

// locate finds the position that corresponds to the stream's end. It returns the last message that a feed
// published, or nil if that message has been removed.
func (s *stream) locate(ctx context.Context, end uint64) (last *message, err error) {
	noted := s.config.Metadata
	s.incarnation, s.ahead, s.aheadFrom = number(noted[keyIncarnation]), number(noted[keyAhead]),
		number(noted[keyAheadFrom])
	if end < s.aheadFrom { // created from another stream's config, or has lost its last messages
		return nil, fmt.Errorf("stream %s ends at sequence %d, and its metadata knows of %d; %s",
			s.Stream, end, s.aheadFrom, startOver)
	}
	for sequence := end; sequence > s.aheadFrom; sequence-- {
		m, err := s.messageAt(ctx, sequence)
		if err != nil {
			return nil, err
		}
		if m != nil && m.isFed() {
			last, s.ahead = m, sequence-m.position()
		}
		if m == nil || last != nil || noted[keyStore] == "" {
			break
		}
		s.strangers++
	}
	if used := end >= max(s.config.FirstSeq, 1); used && noted[keyStore] == "" && last == nil {
		return nil, fmt.Errorf("stream %s has had messages that are not known to be a feed's; %s", s.Stream, startOver)
	}
	if s.strangers > 0 {
		s.ahead, s.aheadFrom = s.ahead+s.strangers, end
	}
	s.position = end - s.ahead
	return last, nil
}

// message reads a message. It returns nil if the message has expired or was deleted.
func (s *stream) message(ctx context.Context, q messageQuery) (*message, error) {
	m, err := s.api.message(ctx, q)
	return m, s.explain("read", err)
}

// messageAt reads the message at a sequence near the stream's end. Across a leaf node it returns nil if the
// event is too large to be read, or if its size is unknown because the store has deleted it.
func (s *stream) messageAt(ctx context.Context, sequence uint64) (*message, error) {
	if position := sequence - s.ahead; s.remote && sequence > s.ahead && s.config.Metadata[keyStore] != "" {
		e, err := s.eventAfter(ctx, position-1)
		if has := e.Position == position; err != nil || has && !s.isReadable(&e) ||
			!has && position <= s.store.LastPosition {
			return nil, err
		}
	}
	return s.message(ctx, messageQuery{Sequence: sequence})
}

func (s *stream) isReadable(e *api.Event) bool {
	const otherHeaders = 2048
	return s.api.isReadable(len(e.Body()) + 2*len(e.Metadata) + len(e.Tags)*api.MaxTag + otherHeaders)
}

// clocksDiffer is how far JetStream's clock may be behind the cluster's without a warning from compare.
const clocksDiffer = time.Second

// compare returns an error if the stream has events that the store never had. Comparing incarnations is not
// enough, since the store may be in another cluster. If the last message is gone, as from a work queue, only the time
// at which it was published is left. That relies on two clocks, and so leads only to a warning.
func (s *stream) compare(ctx context.Context, last *message, published time.Time, events bool) error {
	if s.incarnation == 0 || s.position == 0 {
		s.incarnation = s.store.Incarnation
	}
	switch {
	case s.config.Metadata[keyDropped] != "" && s.position > 0:
		return client.ErrStoreRecreated
	case s.incarnation != s.store.Incarnation: // client.View checks whether the new store continues the old
		return nil
	case s.position > s.store.LastPosition:
		return client.ErrStoreRecreated
	case s.position == 0 || !events:
		return nil
	}
	position := s.position
	if last != nil {
		position = last.position()
	}
	e, err := s.eventUpTo(ctx, position)
	if err == nil && e.Position < position { // the store has removed the later ones
		if last = nil; e.Position > 0 && e.Position+s.ahead > s.aheadFrom {
			last, err = s.messageAt(ctx, e.Position+s.ahead)
		}
	}
	switch {
	case err != nil, last != nil && last.header.Get(headerID) == "":
		return err
	case last != nil && !last.hasEvent(&e):
		return client.ErrStoreRecreated
	case last == nil && published.Unix() > 0 && e.Accepted().Sub(published) > clocksDiffer:
		s.Monitor.Log.Warn("the stream's last message is older than the event at its position; unless JetStream's "+
			"clock is behind, the store has lost events in a recovery, and those that took their places are not "+
			"published; "+startOver, "position", s.position)
	}
	return nil
}

// mark records in the stream's metadata the part of the feed's state that cannot be derived from the last
// sequence. That part rarely changes.
func (s *stream) mark(ctx context.Context) error {
	keys := map[string]string{keyStore: s.Store.Name(), keyIncarnation: decimal(s.incarnation)}
	if s.ahead > 0 {
		keys[keyAhead], keys[keyAheadFrom] = decimal(s.ahead), decimal(s.aheadFrom)
	}
	if s.config.with(s.subjects(), keys) == nil {
		return nil
	}
	return s.note(ctx, keys)
}

// note writes keys of the metadata. An update replaces all settings, so it reads them first.
func (s *stream) note(ctx context.Context, keys map[string]string) error {
	info, err := s.look(ctx)
	if err != nil {
		return err
	}
	if changed := info.Config.with(s.subjects(), keys); changed != nil {
		if info, err = s.api.update(ctx, changed); err != nil {
			return s.explain("write the metadata of", err)
		}
	}
	s.config = info.Config
	if s.config.Metadata[keyStore] == "" {
		return fmt.Errorf("the server of stream %s keeps no metadata; a feed needs NATS 2.10 or later", s.Stream)
	}
	return nil
}

// look fetches the stream's info. It fails with errChanged if the settings have changed since they were
// checked.
func (s *stream) look(ctx context.Context) (*streamInfo, error) {
	info, err := s.api.info(ctx, "")
	if err == nil && !info.Config.sameAs(&s.config) {
		return nil, errChanged
	}
	return info, s.explain("look at", err)
}

func (s *stream) checkpoint() client.Checkpoint {
	return client.Checkpoint{Incarnation: s.incarnation, Position: s.position}
}

// watch returns when the store is gone, the stream is unreachable, or its settings or its last sequence have
// changed. With an idle store, the feed would not notice otherwise.
func (s *stream) watch(ctx context.Context, v *client.View) (err error) {
	for err == nil {
		if err = watch.Pause(ctx, lookEvery); err == nil {
			err = s.checkEnd(ctx)
		}
		if gone := v.Status().Err; errors.Is(gone, api.ErrStoreNotFound) {
			return s.unread(gone)
		}
	}
	return err
}

func (s *stream) checkEnd(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	info, err := s.look(ctx)
	switch {
	case err != nil:
		return err
	case info.State.LastSeq > s.position+s.ahead:
		return errOvertaken
	case info.State.LastSeq < s.position+s.ahead:
		return sink.Temporary(fmt.Errorf("stream %s has gone back to sequence %d", s.Stream, info.State.LastSeq))
	}
	return nil
}

func decimal(n uint64) string { return strconv.FormatUint(n, 10) }

// number parses a decimal number. It returns 0 if the text is not a number.
func number(text string) uint64 {
	n, _ := strconv.ParseUint(text, 10, 64)
	return n
}
