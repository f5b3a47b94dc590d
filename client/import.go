package client

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
)

// Bounds of one append of an Importer.
const (
	importEvents = 1000
	importBytes  = api.MaxAppendRequest / 4 * 3
)

// Importer appends events in batches, each to the stream it names, in the order in which they are added.
// Consecutive events of one stream stay in one append, so that all or none are written, unless there are more
// than 1,000 of them or the store's limits are lower. Events with ids can be imported again. They are not
// written twice, even if an earlier import was interrupted. An event's append carries the trace of the
// context with which the event was added.
//
// A store remembers the ids of deleted events, so that no retry brings them back, and by default neither does
// an import. Deleted counts such events, and with Undelete they are written again. Events of a stream that is
// erased or hard-deleted are skipped, and also counted in Deleted.
type Importer struct {
	store *Store
	batch []api.NewEvent            // added and not yet appended
	bytes int                       // upper bound of the batch's size
	trace Trace                     // of the batch
	known map[string]importedStream // as they were when the import first saw them
	final map[string]bool           // streams that the store has refused as hard-deleted

	// Undelete writes the events of deleted streams again, under ids derived from their original ids and the
	// stream's first version. The import can therefore be repeated like any other, and then also without
	// Undelete. Events that were truncated from an existing stream are not written again, because they would
	// come after the events that originally followed them.
	Undelete bool
	// Patience is how long one append is retried. Default: 30 seconds.
	Patience time.Duration

	Events     int    // events appended by this import or an earlier one, or skipped
	Duplicates int    // of Events, those that were appended before
	Skipped    int    // of Events, those refused because their stream is erased or hard-deleted
	Deleted    int    // Skipped, plus duplicates that were deleted or truncated and not written again
	Undeleted  int    // of Duplicates, those that were deleted and have been written again
	Position   uint64 // the highest position of any of the events
}

// Import returns an Importer. Call Flush when all events are added.
func (s *Store) Import() *Importer { return &Importer{store: s} }

// Add adds an event. If it returns an error, the event was not added. The error may concern events that were
// added earlier; see Flush.
func (im *Importer) Add(ctx context.Context, e api.NewEvent) error {
	if err := api.CheckStreamName(e.Stream); err != nil {
		return err
	}
	if err := e.Check(0); err != nil {
		return err
	}
	if e.ID == "" {
		e.ID = api.NewEventID()
	}
	size, trace := importSize(&e), TraceFrom(ctx)
	for len(im.batch) > 0 && (len(im.batch) >= importEvents || im.bytes+size > importBytes || im.trace != trace) {
		n := len(im.batch)
		if begin := neighbours(im.batch, e.Stream); begin > 0 && im.trace == trace {
			n = begin
		}
		if err := im.flush(ctx, n); err != nil {
			return err
		}
	}
	im.batch, im.bytes, im.trace = append(im.batch, e), im.bytes+size, trace
	return nil
}

// importSize returns an upper bound of the event's size in a request.
func importSize(e *api.NewEvent) int {
	size := 4*len(e.DataBase64)/3 + len(e.Data) + len(e.Metadata) + len(e.Stream) + len(e.Type) + len(e.ID) + 192
	for _, tag := range e.Tags {
		size += len(tag) + 3
	}
	return size
}

// neighbours returns the index of the first of the consecutive events of stream at the end of the batch.
func neighbours(batch []api.NewEvent, stream string) int {
	begin := len(batch)
	for begin > 0 && batch[begin-1].Stream == stream {
		begin--
	}
	return begin
}

// Flush appends the events that were added. After an error, the events not yet counted in Events are kept,
// whether they are in the store or not. The next Flush, or an Add that has to flush, appends them with the
// same ids. So an event that the store refuses permanently fails every time.
func (im *Importer) Flush(ctx context.Context) error { return im.flush(ctx, len(im.batch)) }

// flush appends the first n events of the batch.
func (im *Importer) flush(ctx context.Context, n int) error {
	if n == 0 {
		return nil
	}
	err := im.append(ctx, im.batch[:n], func(batch []api.NewEvent, skipped int, res *api.AppendSeveralResponse) error {
		deleted, undeleted := 0, 0
		if res.Duplicate {
			var err error
			if deleted, undeleted, err = im.deleted(ctx, batch, res.Results); err != nil {
				return err
			}
			im.Duplicates += len(batch)
		}
		im.batch = im.batch[len(batch)+skipped:]
		im.Events += len(batch) + skipped
		im.Skipped += skipped
		im.Deleted += deleted + skipped
		im.Undeleted += undeleted
		im.Position = max(im.Position, res.Position)
		return nil
	})
	if err != nil {
		return err
	}
	im.batch, im.bytes = slices.Clone(im.batch), 0 // release the appended events
	for i := range im.batch {
		im.bytes += importSize(&im.batch[i])
	}
	return nil
}

// append appends the events, in parts when it has to. It calls done for each part in order, with the
// events that were sent, the number of those that were skipped, and the answer.
func (im *Importer) append(
	ctx context.Context, events []api.NewEvent, done func([]api.NewEvent, int, *api.AppendSeveralResponse) error,
) error {
	batch := events
	if len(im.final) > 0 {
		batch = slices.DeleteFunc(slices.Clone(events), func(e api.NewEvent) bool { return im.final[e.Stream] })
	}
	if len(batch) == 0 {
		return done(nil, len(events), &api.AppendSeveralResponse{})
	}
	patience := im.Patience
	if patience <= 0 {
		patience = askPatience
	}
	try, cancel := context.WithTimeout(ctx, patience)
	res, err := call[api.AppendSeveralResponse](try, im.store.client, request{
		subject: im.store.client.subjects.Write(im.store.name, "append", ""), header: im.trace.header(),
		body: api.AppendRequest{Events: batch},
	})
	cancel()
	half, final := middle(events), errors.Is(err, api.ErrStreamDeleted)
	switch {
	case final && neighbours(batch, batch[0].Stream) == 0: // all events of the batch are in one stream
		if im.final == nil || len(im.final) >= knownStreams {
			im.final = make(map[string]bool)
		}
		im.final[batch[0].Stream] = true
		return done(nil, len(events), &api.AppendSeveralResponse{})
	case half > 0 && (final || errors.Is(err, api.ErrEventIDConflict) || errors.Is(err, api.ErrTooLarge) ||
		errors.Is(err, api.ErrSchemaViolation)):
		// One of the streams is hard-deleted, or some events exist from an import that was interrupted or
		// batched differently, or the store's limits are lower, or an event does not fit. Try each half separately.
		if err := im.append(ctx, events[:half], done); err != nil {
			return err
		}
		return im.append(ctx, events[half:], done)
	case err != nil:
		return err
	}
	return done(batch, len(events)-len(batch), res)
}

// middle returns where to split the batch: at the boundary between two streams that is nearest to its middle.
func middle(batch []api.NewEvent) int {
	half := len(batch) / 2
	for i := range half + 1 {
		for _, at := range []int{half - i, half + i} {
			if at > 0 && at < len(batch) && batch[at].Stream != batch[at-1].Stream {
				return at
			}
		}
	}
	return half
}

// deleted handles a batch whose events were all appended earlier. It counts those that have been deleted
// since, and writes again those that Undelete applies to.
func (im *Importer) deleted(
	ctx context.Context, batch []api.NewEvent, results []api.StreamResult,
) (deleted, undeleted int, err error) {
	if err := im.look(ctx, results); err != nil {
		return 0, 0, err
	}
	next := make(map[string]uint64, len(results))
	for _, r := range results {
		next[r.Stream] = r.FirstVersion
	}
	var again []api.NewEvent
	for _, e := range batch {
		s := im.known[e.Stream]
		version := next[e.Stream] // The batch is contiguous in the store, so a stream's versions are consecutive.
		next[e.Stream]++
		switch {
		case version >= s.first:
		case s.back != "":
			e.ID = idAgain(e.ID, s.back)
			again = append(again, e)
		default:
			deleted++
		}
	}
	if len(again) == 0 {
		return deleted, 0, nil
	}
	err = im.append(ctx, again, func(back []api.NewEvent, skipped int, res *api.AppendSeveralResponse) error {
		deleted, undeleted = deleted+skipped, undeleted+len(back)
		im.Position = max(im.Position, res.Position)
		return nil
	})
	return deleted, undeleted, err
}

// importedStream is what an import has learned about a stream that has duplicates.
type importedStream struct {
	first uint64 // the first version that can be read
	back  string // id suffix for undeleting its events; empty if they are not undeleted
}

const (
	knownStreams  = 100_000 // streams that an import remembers
	streamsAtOnce = 32      // concurrent lookups; the cluster batches their reads
)

// look fetches the state of the streams that are not known yet.
func (im *Importer) look(ctx context.Context, results []api.StreamResult) error {
	if im.known == nil || len(im.known)+len(results) > knownStreams {
		im.known = make(map[string]importedStream, len(results))
	}
	ctx, cancel := context.WithTimeout(ctx, askPatience)
	defer cancel()
	var (
		mu     sync.Mutex // guards im.known and failed
		failed error
		all    sync.WaitGroup
		slots  = make(chan struct{}, streamsAtOnce)
	)
	for _, r := range results {
		slots <- struct{}{}
		mu.Lock()
		_, known := im.known[r.Stream]
		mu.Unlock()
		if known {
			<-slots
			continue
		}
		all.Go(func() { // ends with its answers, or ctx
			defer func() { <-slots }()
			s, err := im.stream(ctx, r.Stream)
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				im.known[r.Stream] = s
			} else if failed == nil {
				failed = err
				cancel()
			}
		})
	}
	all.Wait()
	return failed
}

func (im *Importer) stream(ctx context.Context, name string) (s importedStream, err error) {
	state, err := im.store.StreamState(ctx, name)
	if err != nil {
		return s, err
	}
	s.first = state.FirstVersion
	if s.first == 0 || state.Tombstoned || state.Deleted && !im.Undelete {
		return s, nil
	}
	back := fmt.Sprintf("~%d", state.FirstVersion)
	if !state.Deleted { // an earlier import may have undeleted all or part of the stream
		for e, err := range im.store.ReadStream(ctx, name, ReadOptions{Limit: 1}) {
			if err != nil {
				return s, err
			}
			if !strings.HasSuffix(e.ID, back) {
				return s, nil
			}
		}
	}
	s.back = back
	return s, nil
}

// idAgain returns the id under which a deleted event is written again. It stays the same until the stream is
// deleted again.
func idAgain(id, suffix string) string {
	if len(id)+len(suffix) > api.MaxEventID {
		id = fmt.Sprintf("%x", sha256.Sum256([]byte(id)))
	}
	return id + suffix
}
