package feed

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// Keys of a stream's metadata.
const (
	keyStore       = "quorate.store"
	keyIncarnation = "quorate.incarnation"
	keyAhead       = "quorate.ahead"
	keyAheadFrom   = "quorate.ahead_from"
)

const headerPosition, headerID = "ce-position", "ce-id"

// stream is a stream as this process has found it, and what it has added since.
type stream struct {
	*JetStream
	handle    jetstream.Stream
	store     *api.StoreInfoResponse // when the stream was opened
	strangers uint64                 // messages of other programs that were found then
	// From the sequence aheadFrom on, sequences are ahead of positions by so many.
	ahead, aheadFrom uint64

	mu          sync.Mutex // guards what is below, and is held while messages are under way
	position    uint64     // that the stream's last sequence stands for
	incarnation uint64
}

// open finds out how far the stream is. It creates one that has not been there.
func (f *JetStream) open(ctx context.Context) (s *stream, err error) {
	s = &stream{JetStream: f}
	s.handle, err = f.To.Stream(ctx, f.Stream)
	if errors.Is(err, jetstream.ErrStreamNotFound) && !f.reached {
		err = s.create(ctx)
	} else {
		err = f.explain("look at", err)
	}
	if err != nil {
		return nil, err
	}
	if err := s.checkConfig(); err != nil {
		return nil, err
	}
	last, err := s.locate(ctx)
	if err != nil {
		return nil, err
	}
	if err := s.compare(ctx, last); err != nil {
		return nil, err
	}
	if err := s.mark(ctx); err != nil {
		return nil, err
	}
	if s.strangers > 0 {
		f.Monitor.Log.Warn("another program has published to the stream; let only feeds do that", "messages", s.strangers, "last_sequence", s.aheadFrom)
	}
	f.reached = true
	return s, s.purgeFillers(ctx)
}

// create makes a stream that begins at the first event which the store still has.
func (s *stream) create(ctx context.Context) error {
	config := jetstream.StreamConfig{
		Name: s.Stream, Description: "The events of Quorate's store " + s.Store.Name(),
		Subjects: []string{s.Stream + ".>", s.Stream}, Replicas: s.Replicas,
	}
	first, err := s.eventAfter(ctx, 0)
	if err != nil {
		return err
	}
	if first.Position > 1 {
		config.FirstSeq = first.Position
	}
	if s.handle, err = s.To.CreateStream(ctx, config); err == nil {
		s.Monitor.Log.Info("the stream is created", "subjects", config.Subjects[0])
	}
	return s.explain("create", err)
}

// eventAfter returns the store's next event, or the zero value.
func (s *stream) eventAfter(ctx context.Context, position uint64) (api.Event, error) {
	ctx, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	for e, err := range s.Store.ReadAll(ctx, client.ReadOptions{From: position, Limit: 1}) {
		return e, s.unread(err)
	}
	return api.Event{}, nil
}

func (s *stream) checkConfig() error {
	var why string
	c := s.handle.CachedInfo().Config
	switch owner := c.Metadata[keyStore]; {
	case owner != "" && owner != s.Store.Name():
		why = "has the events of store " + owner
	case c.Mirror != nil || len(c.Sources) > 0:
		why = "takes messages from other streams"
	case slices.ContainsFunc(c.Subjects, func(subject string) bool { return subject != s.Stream && subject != s.Stream+".>" }):
		why = "has other subjects than " + s.Stream + ".>"
	case c.Sealed:
		why = "is sealed"
	case c.NoAck:
		why = "acknowledges no messages"
	default:
		return nil
	}
	return fmt.Errorf("stream %s %s; give another --stream", s.Stream, why)
}

// locate finds the position that the stream's end stands for. It returns the last message of a
// feed, or nil if that is gone.
func (s *stream) locate(ctx context.Context) (last *jetstream.RawStreamMsg, err error) {
	info := s.handle.CachedInfo()
	noted, end := info.Config.Metadata, info.State.LastSeq
	s.incarnation, s.ahead, s.aheadFrom = number(noted[keyIncarnation]), number(noted[keyAhead]), number(noted[keyAheadFrom])
	if end < s.aheadFrom { // it was made with the config of another stream, or has lost its end
		return nil, fmt.Errorf("stream %s ends at sequence %d, and its metadata knows of %d; %s", s.Stream, end, s.aheadFrom, beginAnew)
	}
	for sequence := end; sequence > s.aheadFrom; sequence-- {
		m, err := s.message(ctx, sequence)
		if err != nil {
			return nil, err
		}
		if m != nil && isFed(m) {
			last, s.ahead = m, sequence-number(m.Header.Get(headerPosition))
		}
		if m == nil || last != nil || noted[keyStore] == "" {
			break
		}
		s.strangers++
	}
	if used := end >= max(info.Config.FirstSeq, 1); used && noted[keyStore] == "" && last == nil {
		return nil, fmt.Errorf("stream %s has had messages that are not known to be a feed's; %s", s.Stream, beginAnew)
	}
	if s.strangers > 0 {
		s.ahead, s.aheadFrom = s.ahead+s.strangers, end
	}
	s.position = end - s.ahead
	return last, nil
}

// message returns nil for one that has expired or was deleted.
func (s *stream) message(ctx context.Context, sequence uint64) (*jetstream.RawStreamMsg, error) {
	m, err := s.handle.GetMsg(ctx, sequence)
	if errors.Is(err, jetstream.ErrMsgNotFound) {
		return nil, nil
	}
	return m, s.explain("read", err)
}

// isFed reports whether a feed has published the message to where it is.
func isFed(m *jetstream.RawStreamMsg) bool {
	return m.Header.Get(headerPosition) != "" && m.Header.Get(jetstream.ExpectedLastSeqHeader) == decimal(m.Sequence-1)
}

// compare fails if the stream has what the store never had. Incarnations do not tell that of a
// store in another cluster.
func (s *stream) compare(ctx context.Context, last *jetstream.RawStreamMsg) (err error) {
	asking, cancel := context.WithTimeout(ctx, s.Timeout)
	defer cancel()
	if s.store, err = s.Store.Info(asking); err != nil {
		return s.unread(err)
	}
	if s.incarnation == 0 || s.position == 0 {
		s.incarnation = s.store.Incarnation
	}
	switch {
	case s.incarnation != s.store.Incarnation: // client.View finds out whether it continues
		return nil
	case s.store.Restoring:
		return s.unread(api.ErrRestoring)
	case s.position > s.store.LastPosition:
		return client.ErrStoreRecreated
	case last == nil || last.Header.Get(headerID) == "":
		return nil
	}
	position := number(last.Header.Get(headerPosition))
	e, err := s.eventAfter(ctx, position-1)
	if err == nil && e.Position == position && strings.TrimSpace(e.ID) != strings.TrimSpace(last.Header.Get(headerID)) {
		return client.ErrStoreRecreated
	}
	return err
}

// mark keeps in the stream's config what its last sequence does not say. That changes rarely.
func (s *stream) mark(ctx context.Context) error {
	was := s.handle.CachedInfo().Config
	c := was
	c.Subjects, c.Metadata = []string{s.Stream + ".>", s.Stream}, map[string]string{}
	maps.Copy(c.Metadata, was.Metadata)
	c.Metadata[keyStore], c.Metadata[keyIncarnation] = s.Store.Name(), decimal(s.incarnation)
	if s.ahead > 0 {
		c.Metadata[keyAhead], c.Metadata[keyAheadFrom] = decimal(s.ahead), decimal(s.aheadFrom)
	}
	if maps.Equal(c.Metadata, was.Metadata) && len(c.Subjects) == len(was.Subjects) {
		return nil
	}
	updated, err := s.To.UpdateStream(ctx, c)
	if err == nil && updated.CachedInfo().Config.Metadata[keyStore] == "" {
		return fmt.Errorf("the server of stream %s keeps no metadata; a feed needs NATS 2.10 or later", s.Stream)
	}
	return s.explain("write the metadata of", err)
}

func (s *stream) checkpoint() client.Checkpoint {
	return client.Checkpoint{Incarnation: s.incarnation, Position: s.position}
}

// watch returns when the stream is away or has another end, which a quiet store would not show.
func (s *stream) watch(ctx context.Context) (err error) {
	for err == nil {
		if err = sleep(ctx, lookEvery); err == nil {
			err = s.checkEnd(ctx)
		}
	}
	return err
}

func (s *stream) checkEnd(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	info, err := s.handle.Info(ctx)
	switch {
	case err != nil:
		return s.explain("look at", err)
	case info.State.LastSeq > s.position+s.ahead:
		return errOvertaken
	case info.State.LastSeq < s.position+s.ahead:
		return temporary{fmt.Errorf("stream %s has gone back to sequence %d", s.Stream, info.State.LastSeq)}
	}
	return nil
}

func decimal(n uint64) string { return strconv.FormatUint(n, 10) }

// number returns 0 for a text that is none.
func number(text string) uint64 {
	n, _ := strconv.ParseUint(text, 10, 64)
	return n
}
