package replica

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/budget"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
)

// DefaultLimit is the page size for a request that specifies no limit.
const DefaultLimit = 100

// Catchup waits until this replica can be read as o asks. Linearizable reads go through the read index.
// min_position waits until that position is applied.
//
// Every read begins here, so Catchup also acquires the request's share of memory (the budget.Turn in ctx).
func (s *reader) Catchup(ctx context.Context, o api.ReadOptions) *api.Error {
	turn := budget.TurnOf(ctx)
	switch o.Consistency {
	case "", api.Linearizable:
		turn.Yield()
		if err := s.Group.LinearizableRead(ctx); errors.Is(err, raftnode.ErrClosed) {
			return s.closed()
		} else if err != nil {
			return s.APIError(err)
		}
	case api.Local:
	default:
		return api.ErrBadRequest.With("consistency %q is not known; use %q (default) or %q",
			o.Consistency, api.Linearizable, api.Local)
	}
	if o.MinPosition > 0 && o.MinPosition > s.Machine.LastPosition() {
		turn.Yield()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(s.life, cancel)()
		if err := s.Machine.WaitPosition(ctx, o.MinPosition); err != nil && s.IsClosing() {
			return s.closed()
		} else if err != nil {
			return api.ErrPositionAhead.With("store %s has not reached position %d on this node; "+
				"retry, or ask for a lower min_position", s.Name(), o.MinPosition)
		}
	}
	return turn.Take(ctx)
}

// ReadStream reads a page of one stream. With WaitMS it waits for a first event.
func (s *reader) ReadStream(
	ctx context.Context, stream string, r api.ReadStreamRequest,
) (*api.ReadResponse, *api.Error) {
	if err := api.CheckStreamName(stream); err != nil {
		return nil, err
	}
	limit, err := CheckPage(r.Limit, r.WaitMS, r.Backward)
	if err != nil {
		return nil, err
	}
	if err := checkStreamQuery(r.Query); err != nil {
		return nil, err
	}
	q := fsm.StreamQuery{
		Limit: limit, MaxBytes: api.MaxPageBytes, Backward: r.Backward,
		FromEnd: r.Backward && r.From == nil, Now: s.AgedBy(),
	}
	q.Since, q.NoIndex, q.Query = Micros(r.FromTime), r.NoIndex, r.Query
	if r.From != nil {
		q.From = *r.From
	}
	if err := withSnapshot(&r, &q); err != nil {
		return nil, err
	}
	if err := s.Catchup(ctx, r.ReadOptions); err != nil {
		return nil, err
	}
	other, err := s.continues(ctx, r.Consistency, r.Incarnation, r.Backward, func() (uint64, error) {
		return s.Machine.LastRead(stream, q.From)
	})
	if err != nil {
		return nil, err
	}
	var page fsm.StreamPage
	waits, dropped := r.WaitMS > 0, false
	look := func() (found bool, err error) {
		page, err = s.Machine.ReadStream(stream, q)
		if err == nil && (q.Query != nil || q.Since != nil) && waits && !q.Snapshot {
			q.From = page.Next // do not scan these events again
		}
		found = len(page.Events) > 0 || err == nil && !page.End
		dropped = waits && !found && page.Snapshot != nil
		if dropped {
			page.Snapshot = nil // a read that waits holds no data
		}
		return found, err
	}
	if err = s.poll(ctx, r.WaitMS, look); err == nil && dropped {
		if waits, err = false, budget.TurnOf(ctx).Take(ctx); err == nil {
			err = s.poll(ctx, 0, look)
		}
	}
	if errors.Is(err, api.ErrStreamNotFound) {
		missing := *err
		missing.Incarnation = s.spec.Incarnation
		return nil, &missing
	} else if err != nil {
		return nil, err
	}
	last := page.LastVersion
	res := &api.ReadResponse{
		Type: api.TypeRead, Store: s.Name(), Incarnation: s.spec.Incarnation, Continues: other,
		Stream: stream, Snapshot: page.Snapshot, Events: notNil(page.Events), Next: page.Next, End: page.End,
		LastVersion: &last, LastPosition: page.LastPosition, Applied: page.Applied,
	}
	if r.Query != nil {
		res.Scanned = &page.Scanned
	}
	s.addHistories(res, &r)
	return res, nil
}

// checkStreamQuery refuses a query that cannot select events within one stream.
func checkStreamQuery(q *api.Query) *api.Error {
	if q == nil {
		return nil
	}
	for i := range q.Items {
		if len(q.Items[i].StreamPrefixes) > 0 {
			return api.ErrBadRequest.With("query.items[%d]: stream_prefixes make no sense within one stream; "+
				"leave them out, or read several streams with read.query", i)
		}
	}
	return q.Check("query")
}

// Micros returns the time in Unix microseconds, rounded up.
func Micros(t *time.Time) *int64 {
	if t == nil {
		return nil
	}
	at := t.Add(time.Microsecond - 1).UnixMicro()
	return &at
}

// ReadAll reads a page of the store in position order. With a query, it reads the events that the query
// selects. With WaitMS it waits for a first event, or until a query has scanned as far as one page may. An
// erasure ends the wait too.
func (s *reader) ReadAll(ctx context.Context, r api.ReadAllRequest) (*api.ReadResponse, *api.Error) {
	limit, err := CheckReadAll(&r)
	if err != nil {
		return nil, err
	}
	q := fsm.AllQuery{
		Limit: limit, MaxBytes: api.MaxPageBytes, Backward: r.Backward, FromEnd: r.Backward && r.After == nil,
		Query: r.Query, Now: s.AgedBy(),
	}
	q.Since = Micros(r.FromTime)
	if r.After != nil {
		q.After = *r.After
	}
	if r.Streams != nil {
		q.Streams = *r.Streams
	} else if r.Query != nil && q.Since == nil && !r.Backward {
		q.Streams = streamsOf(r.Query)
	}
	if err := s.Catchup(ctx, r.ReadOptions); err != nil {
		return nil, err
	}
	after := q.After
	other, err := s.continues(ctx, r.Consistency, r.Incarnation, r.Backward,
		func() (uint64, error) { return after, nil })
	if err != nil {
		return nil, err
	}
	var page fsm.AllPage
	erasures := s.Machine.Gone().Erasures
	if r.Erasures != nil {
		erasures = min(erasures, *r.Erasures)
	}
	err = s.poll(ctx, r.WaitMS, func() (bool, error) {
		var err error
		page, err = s.Machine.ReadAll(q)
		if err == nil && r.WaitMS > 0 {
			q.After = page.Next // do not scan these events again
		}
		return len(page.Events) > 0 || !page.End || page.Erasures > erasures && r.Streams == nil, err
	})
	// The wait found nothing. Report a position beyond the end of the store, since later waits would find
	// nothing either.
	if err == nil && r.WaitMS > 0 && len(page.Events) == 0 {
		err = s.Beyond(ctx, after)
	}
	if err != nil {
		return nil, err
	}
	res := &api.ReadResponse{
		Type: api.TypeRead, Store: s.Name(), Incarnation: s.spec.Incarnation,
		Continues: other, Events: notNil(page.Events), Next: page.Next, End: page.End, LastPosition: page.LastPosition,
		Erasures: page.Erasures, Applied: page.Applied,
	}
	if r.Query != nil {
		res.Scanned = &page.Next
	}
	res.AfterHistory, res.History = s.historyAt(after), s.historyAt(page.Next)
	// A backward read has begun at the end. Any other has lost its position, unless this replica may lag.
	if after > page.LastPosition && (r.Backward || r.Consistency != api.Local) {
		res.AfterHistory, _ = s.Machine.HistoryAt(page.LastPosition)
	}
	return res, nil
}

// streamsOf returns the streams of a query that has only stream prefixes, for which there is no index. Otherwise it
// returns nil.
func streamsOf(q *api.Query) (set api.NameSet) {
	for _, item := range q.Items {
		if len(item.Types)+len(item.TypePrefixes)+len(item.Tags) > 0 {
			return nil
		}
		for _, prefix := range item.StreamPrefixes {
			set = append(set, prefix+"*")
		}
	}
	return set
}

// CheckReadAll checks a request for ReadAll, and returns the limit that applies.
func CheckReadAll(r *api.ReadAllRequest) (int, *api.Error) {
	limit, err := CheckPage(r.Limit, r.WaitMS, r.Backward)
	if err == nil && r.Query != nil {
		err = r.Query.Check("query")
	}
	if err == nil && r.Streams != nil && r.Erasures != nil {
		err = api.ErrBadRequest.With("a read of some streams, as with a token for streams, reports no erasures; " +
			"leave erasures out")
	}
	if err == nil && r.Streams != nil {
		err = r.Streams.Check("streams", api.CheckStreamName)
	}
	return limit, err
}

// lookAgain bounds how many waiting reads of a store look for events at once. An append wakes all of them,
// which may be thousands, and the node's other stores must not wait until the last has finished.
const lookAgain = 2

// poll reads until it finds something, waitMS have passed or EndWaits is called. It also waits for a stream
// that does not exist yet. When the store is about to be closed, waiting reads fail at once. poll holds the
// request's share of memory (budget.Turn) only while it reads, and after it has found something.
func (s *reader) poll(ctx context.Context, waitMS int, read func() (found bool, err error)) *api.Error {
	wait, cancel := context.WithTimeout(ctx, time.Duration(waitMS)*time.Millisecond)
	defer cancel()
	turn, changed := budget.TurnOf(ctx), s.Machine.Changed()
	found, err := read()
	for !found && waitMS > 0 && (err == nil || isNotFound(err)) {
		turn.Yield()
		select {
		case <-changed:
		case <-s.waitsOver.Done():
			cancel()
		case <-s.life.Done():
			if s.Slept() && !isClosed(changed) {
				return ErrFellAsleep
			}
			return s.closed()
		case <-wait.Done():
		}
		select {
		case <-wait.Done(): // keep the previous result
		case <-s.life.Done():
			return s.closed()
		case s.looking <- struct{}{}:
			if turn.Take(wait) == nil { // on failure, changed stays closed, so the loop tries again
				changed = s.Machine.Changed()
				found, err = read()
			}
			<-s.looking
		}
		if wait.Err() != nil {
			break
		}
	}
	if err != nil {
		return s.APIError(err)
	}
	return nil
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func isNotFound(err error) bool { return api.AsError(err).ErrCode == api.ErrStreamNotFound.ErrCode }

// CheckPage checks the paging fields of a read, and returns the limit that applies.
func CheckPage(limit, waitMS int, backward bool) (int, *api.Error) {
	switch {
	case limit < 0 || limit > api.MaxReadLimit:
		return 0, api.ErrBadRequest.With("limit %d is out of range; 1 to %d, or leave it out for %d",
			limit, api.MaxReadLimit, DefaultLimit)
	case waitMS < 0 || waitMS > api.MaxWait:
		return 0, api.ErrBadRequest.With("wait_ms %d is out of range; 0 to %d", waitMS, api.MaxWait)
	case waitMS > 0 && backward:
		return 0, api.ErrBadRequest.With("wait_ms and backward do not go together; new events come at the end")
	case limit == 0:
		return DefaultLimit, nil
	}
	return limit, nil
}

func notNil(events []api.Event) []api.Event {
	if events == nil {
		return []api.Event{}
	}
	return events
}

// Streams lists streams in name order.
func (s *reader) Streams(ctx context.Context, r api.StreamsRequest) (*api.StreamsResponse, *api.Error) {
	limit, aerr := CheckPage(r.Limit, 0, false)
	if aerr != nil {
		return nil, aerr
	}
	if err := s.Catchup(ctx, r.ReadOptions); err != nil {
		return nil, err
	}
	// Read the index before the page, so that the page is at least as new as the index.
	applied, _ := s.Machine.Applied()
	page, next, end, err := s.Machine.Streams(r.Prefix, r.After, limit)
	if err != nil {
		return nil, s.APIError(err)
	}
	res := &api.StreamsResponse{
		Type: api.TypeStreams, Store: s.Name(), Streams: page, End: end, Applied: applied,
	}
	if page == nil {
		res.Streams = []api.StreamInfo{}
	}
	if !end {
		res.Next = next
	}
	return res, nil
}

// Info describes the store as this replica sees it. The caller fills in Node.
func (s *Replica) Info(ctx context.Context, r api.InfoRequest) (*api.StoreInfoResponse, *api.Error) {
	if err := s.Catchup(ctx, r.ReadOptions); err != nil {
		return nil, err
	}
	info, err := s.Machine.Info()
	if err != nil {
		return nil, s.APIError(err)
	}
	history, err := s.Machine.HistoryAt(cmp.Or(r.At, info.LastPosition))
	if err != nil {
		return nil, s.APIError(err)
	}
	l := s.Leadership()
	if r.Consistency == api.Local { // a local read has not confirmed the leader with a majority
		l = s.Seen()
	}
	res := &api.StoreInfoResponse{
		Type: api.TypeStoreInfo, Store: s.Name(), Incarnation: s.spec.Incarnation,
		Leader: raftnode.ServerName(l.Leader), Term: l.Term, Asleep: s.Asleep(), History: history,
		Streams: info.Streams, Events: info.Events, LastPosition: info.LastPosition, DiskBytes: info.DiskBytes,
		Bytes: info.Bytes, Limits: s.Limits(), Restoring: info.Restoring, Applied: info.Applied,
	}
	if res.Asleep {
		res.Term = s.Group.Term()
	}
	for _, id := range s.Readers() {
		res.Readers = append(res.Readers, raftnode.ServerName(id))
	}
	for _, id := range s.Members() {
		res.Members = append(res.Members, raftnode.ServerName(id))
	}
	return res, nil
}

// LastVersion returns the version of the stream's last event in this replica, or
// api.ExpectNoStream.
func (s *core) LastVersion(stream string) (int64, error) {
	info, exists, err := s.Machine.Stream(stream)
	if err != nil || !exists {
		return api.ExpectNoStream, err
	}
	return info.Version, nil
}

// Hash returns a digest of the replica's logical state. Replicas that applied the same entries have the
// same digest.
func (s *core) Hash() ([]byte, error) { return s.Machine.Hash() }

// Applied returns the Raft index this replica has applied.
func (s *core) Applied() uint64 {
	index, _ := s.Machine.Applied()
	return index
}

// Event reads one event, by position or by id.
func (s *reader) Event(ctx context.Context, r api.EventRequest) (*api.ReadResponse, *api.Error) {
	if err := r.Check(); err != nil {
		return nil, err
	}
	if err := s.Catchup(ctx, r.ReadOptions); err != nil {
		return nil, err
	}
	var err error
	if r.Source != "" {
		r.Position, err = s.Machine.PositionOf(r.ID, r.Source)
	}
	if r.Position == 0 && err == nil {
		r.Position, err = s.Machine.PositionOf(r.ID, "")
	}
	var page fsm.AllPage
	if r.Position > 0 && err == nil {
		page, err = s.Page(r.Position-1, r.Position, 1, nil)
	}
	if err != nil {
		return nil, s.APIError(err)
	}
	return &api.ReadResponse{
		Type:  api.TypeRead,
		Store: s.Name(), Incarnation: s.spec.Incarnation, Events: notNil(page.Events), Next: r.Position, End: true,
		LastPosition: s.Machine.LastPosition(), Applied: s.Applied(),
	}, nil
}

// HasID reports whether this replica knows of an event with the id in a stream of the append. The event may be deleted,
// and has no source or that of the append's first event.
func (s *reader) HasID(a *Append, id string) bool {
	position, err := s.Machine.PositionOf(id, "")
	first := fsm.EventRecord{Metadata: api.CompactJSON(a.Events[0].Metadata)}
	if source := first.Source(); source != "" && position == 0 && err == nil {
		position, err = s.Machine.PositionOf(id, source)
	}
	if err != nil || position == 0 {
		return false
	}
	stream, err := s.Machine.StreamAt(position)
	return err == nil &&
		slices.ContainsFunc(a.Events, func(e api.NewEvent) bool { return cmp.Or(a.Stream, e.Stream) == stream })
}

// Types lists the types of the events that the store has had.
func (s *reader) Types(ctx context.Context, r api.TypesRequest) (*api.TypesResponse, *api.Error) {
	if err := s.Catchup(ctx, r.ReadOptions); err != nil {
		return nil, err
	}
	types, more, err := s.Machine.Types(r.Prefix, api.MaxListedTypes)
	if err != nil {
		return nil, s.APIError(err)
	}
	if more || types == nil {
		types = []string{}
	}
	return &api.TypesResponse{Type: api.TypeTypes, Store: s.Name(), Types: types, TooMany: more}, nil
}

// Page reads up to limit events that the query selects, after the position after and up to upTo (0 for no
// bound). It does not call Catchup.
func (s *reader) Page(after, upTo uint64, limit int, q *api.Query) (fsm.AllPage, error) {
	return s.Machine.ReadAll(fsm.AllQuery{
		After: after, UpTo: upTo, Limit: limit, MaxBytes: api.MaxPageBytes, Query: q, Now: s.AgedBy(),
	})
}

// EventBytes returns the approximate size of an event. On a page, its strings may take up to twice as many
// bytes, since names, ids, types and tags contain no control characters, and base64 data takes a third
// more.
func EventBytes(e *api.Event) int {
	n := len(e.Data) + len(e.DataBase64) + len(e.Metadata) + len(e.Stream) + len(e.ID) + len(e.Type) + 256
	for _, tag := range e.Tags {
		n += len(tag) + 4 // with its quotes and comma
	}
	return n
}

// Size returns the position of the last event in this replica and what the replica takes on the
// disk, without the shared log.
func (s *core) Size() (lastPosition uint64, diskBytes int64, err error) {
	info, err := s.Machine.Info()
	return info.LastPosition, info.DiskBytes, err
}

// Uses counts how often the replica's state was needed. The difference between two readings shows how busy
// the store is.
func (s *core) Uses() uint64 { return s.Machine.Uses() }
