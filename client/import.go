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

	"github.com/nats-io/nuid"

	"github.com/quorate/quorate/api"
)

// Bounds of one append of an Importer.
const (
	importEvents = 1000
	importBytes  = api.MaxAppendRequest / 4 * 3
)

// Importer appends events, each to the stream it names, in the order in which they are added, many
// in one append. Neighbours of one stream stay in one append, so that all or none are written,
// unless there are more than 1,000 of them or the store takes less at once. Events with ids can be
// imported again: what is there already is not written twice, also when an earlier import was cut
// off. An event's append has the trace of the context with which the event was added.
//
// A store remembers the ids of events that were deleted, so that no retry brings them back; no
// import does either. Deleted counts them, and with Undelete they are written again. Events of a
// stream that is erased or deleted forever are skipped, and counted there too.
type Importer struct {
	store *Store
	batch []api.NewEvent            // that were added and are not appended yet
	bytes int                       // of the batch, at most
	trace Trace                     // of the batch
	known map[string]importedStream // as they were when the import met them
	final map[string]bool           // streams that the store has refused as deleted forever

	// Undelete has events written again whose stream was deleted, under ids that are made of their
	// own and the stream's first version. So the import can be repeated like any other, then also
	// without Undelete. Events that were cut off a stream that is there stay away: they would stand
	// behind those that followed them.
	Undelete bool
	// Patience is how long one append is tried; 0: 30 seconds.
	Patience time.Duration

	Events     int    // that were appended, by this import or an earlier one, or skipped
	Duplicates int    // of them, that were appended before
	Skipped    int    // of them, that the store refuses: their stream is erased or deleted forever
	Deleted    int    // the skipped ones, and duplicates that were deleted or cut off, and are not back
	Undeleted  int    // of the duplicates, that were deleted and are back
	Position   uint64 // the highest of all
}

// Import returns an Importer. Call Flush when all events are added.
func (s *Store) Import() *Importer { return &Importer{store: s} }

// Add takes an event, or returns an error and does not. The error may be about events that were
// added before: see Flush.
func (im *Importer) Add(ctx context.Context, e api.NewEvent) error {
	if err := api.CheckStreamName(e.Stream); err != nil {
		return err
	}
	if err := e.Check(0); err != nil {
		return err
	}
	if e.ID == "" {
		e.ID = nuid.Next()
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

// importSize bounds what the event takes in a request.
func importSize(e *api.NewEvent) int {
	size := 4*len(e.DataBase64)/3 + len(e.Data) + len(e.Metadata) + len(e.Stream) + len(e.Type) + len(e.ID) + 192
	for _, tag := range e.Tags {
		size += len(tag) + 3
	}
	return size
}

// neighbours returns where the events of the stream begin with which the batch ends.
func neighbours(batch []api.NewEvent, stream string) int {
	begin := len(batch)
	for begin > 0 && batch[begin-1].Stream == stream {
		begin--
	}
	return begin
}

// Flush appends what was added. After an error what is not counted in Events is kept, whether it is
// in the store or not, and the next Flush, or an Add that has to flush, appends it with the same
// ids; so what the store refuses for good is refused each time.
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
	im.batch, im.bytes = slices.Clone(im.batch), 0 // what was appended is let go
	for i := range im.batch {
		im.bytes += importSize(&im.batch[i])
	}
	return nil
}

// append appends the events, in parts when it has to. It calls done for each part in order, with the
// events that were sent, the number of those that were skipped, and the answer.
func (im *Importer) append(ctx context.Context, events []api.NewEvent, done func([]api.NewEvent, int, *api.AppendSeveralResponse) error) error {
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
		subject: im.store.client.subjects.Write(im.store.name, "append", ""), header: im.trace.header(), body: api.AppendRequest{Events: batch},
	})
	cancel()
	half, final := middle(events), errors.Is(err, api.ErrStreamDeleted)
	switch {
	case final && neighbours(batch, batch[0].Stream) == 0: // it has one stream
		if im.final == nil || len(im.final) >= knownStreams {
			im.final = make(map[string]bool)
		}
		im.final[batch[0].Stream] = true
		return done(nil, len(events), &api.AppendSeveralResponse{})
	case half > 0 && (final || errors.Is(err, api.ErrEventIDConflict) || errors.Is(err, api.ErrTooLarge)):
		// One of the streams is deleted forever, a part is there already, from an import that was
		// cut off or had other neighbours, or the store takes less at once: halves are told apart.
		if err := im.append(ctx, events[:half], done); err != nil {
			return err
		}
		return im.append(ctx, events[half:], done)
	case err != nil:
		return err
	}
	return done(batch, len(events)-len(batch), res)
}

// middle returns where to part the batch: between two streams, as near to its middle as there is
// such a place.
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

// deleted counts the events of a batch, all of which were appended before, that nobody can read any
// more, and brings back those that may come back.
func (im *Importer) deleted(ctx context.Context, batch []api.NewEvent, results []api.StreamResult) (deleted, undeleted int, err error) {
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
		version := next[e.Stream] // the batch lies in the store without a gap, so its events of a stream follow each other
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

// importedStream is what an import found of a stream of which events were appended before.
type importedStream struct {
	first uint64 // version that can be read
	back  string // what the ids end with under which its deleted events come back; empty: they do not
}

const (
	knownStreams  = 100_000 // that an import remembers
	streamsAtOnce = 32      // that are asked for side by side; their reads share rounds at the cluster
)

// look finds out about the streams that are not known.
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
	if !state.Deleted { // perhaps since an import has brought it back, or a part of it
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

// idAgain is the id under which a deleted event comes back: always the same one until the stream is
// deleted again.
func idAgain(id, suffix string) string {
	if len(id)+len(suffix) > api.MaxEventID {
		id = fmt.Sprintf("%x", sha256.Sum256([]byte(id)))
	}
	return id + suffix
}
