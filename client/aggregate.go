package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/quorate/quorate/api"
)

// Aggregates loads and saves the aggregates of one kind: states of type S, each built from the events of its
// own stream.
type Aggregates[S any] struct {
	// Store is where the streams are.
	Store *Store
	// New returns the state of an aggregate that has no events. If New is nil, the zero value is used.
	New func() S
	// Evolve returns the state after an event. For an event that Save has just written, it sees this
	// machine's time. Load passes the cluster's time, and snapshots are always taken from a loaded state.
	Evolve func(S, api.Event) (S, error)
	// SnapshotEvery stores a snapshot whenever the stream's event count reaches or passes a multiple of this
	// number. If it is 0, snapshots are neither stored nor used.
	SnapshotEvery int
	// SnapshotType names the state's format. A snapshot of another type is not used, so change it
	// when S or Evolve change, as "Cart/1" to "Cart/2".
	SnapshotType string
	// SnapshotKeep is how many snapshots of a stream are kept. Default: 2.
	SnapshotKeep int
	// Encode and Decode convert a state to bytes and back. Default: JSON, which needs a state with exported fields.
	Encode func(S) ([]byte, error)
	Decode func([]byte) (S, error)
	// SnapshotFailed is called when a snapshot could not be stored or used. The events are written and
	// nothing is lost, so Save does not return this as an error.
	SnapshotFailed func(stream string, err error)
	// Attempts limits how often Update tries when other clients keep writing to the stream. Default: 30.
	Attempts int
}

// Aggregate is the state of one stream.
type Aggregate[S any] struct {
	Stream  string
	State   S
	Version int64 // of the last event in State, or NoStream if there is none
	// Position is the value to pass to View.WaitFor to wait until a read model has the events in State. It is
	// the position of the last such event, or a later position if State comes from a snapshot alone.
	Position uint64

	incarnation uint64 // of the store that State was read from, or 0
	last        lastEvent
}

// lastEvent is the event with which an aggregate's state ends.
type lastEvent struct {
	stream  string
	version int64
	history api.History // may be unknown
}

// Unchanged returns the condition that the aggregate's stream has the events of State and no others, for a decision
// about another aggregate.
func (g *Aggregate[S]) Unchanged() api.Condition {
	c := StreamAt(g.Stream, g.Version)
	if g.last.stream == g.Stream && g.last.version == g.Version { // the caller may have changed them
		c.History = g.last.history
	}
	return c
}

// basedOn returns the context for a write at g.Version.
func (g *Aggregate[S]) basedOn(ctx context.Context) context.Context {
	return basedOnRead(ctx, g.incarnation, cmp.Or(g.Unchanged().History, api.NoHistory))
}

// loadAttempts limits how often Load starts over because the stream was truncated meanwhile.
const loadAttempts = 10

// errCut means that two pages of a stream are inconsistent, because the stream was deleted or truncated
// between them.
var errCut = errors.New("its events were cut off or deleted between two pages")

// Load returns the current state of the aggregate: its newest snapshot, if snapshots are enabled, and the
// events after it. A stream without events gives an aggregate at version NoStream. If the stream was
// truncated and no snapshot directly precedes the remaining events, the state is built from those events
// alone.
func (a *Aggregates[S]) Load(ctx context.Context, stream string) (*Aggregate[S], error) {
	for attempt := 1; ; attempt++ {
		g, err := a.load(ctx, stream)
		if !errors.Is(err, errCut) {
			return g, err
		}
		if attempt == loadAttempts {
			return nil, fmt.Errorf("aggregate %s: %w, %d times in a row; load it again when it is not being truncated",
				stream, err, attempt)
		}
		giveWay(ctx, attempt)
	}
}

// load is one attempt of Load. The events of one page are consistent, even if some between them have expired.
// Two pages are consistent if the second begins where the first ended: a truncation or a delete removes the
// start of the stream, so it would leave a gap there.
func (a *Aggregates[S]) load(ctx context.Context, stream string) (*Aggregate[S], error) {
	g, res, err := a.firstPage(ctx, stream)
	if errors.Is(err, api.ErrStreamNotFound) {
		incarnation := api.AsError(err).Incarnation
		return &Aggregate[S]{Stream: stream, State: a.fresh(), Version: NoStream, incarnation: incarnation}, nil
	}
	if err != nil {
		return nil, err
	}
	for {
		if err := a.evolve(g, res.Events); err != nil {
			return nil, err
		}
		if res.End {
			g.incarnation = res.Incarnation
			if res.LastVersion != nil {
				g.Version = max(g.Version, *res.LastVersion) // also if the last events were deleted
			}
			g.last = lastEvent{stream, int64(res.Next) - 1, res.History}
			return g, nil
		}
		next, incarnation, history := res.Next, res.Incarnation, res.History
		res, err = a.Store.readPage(ctx, request{
			subject: a.Store.client.subjects.Read(a.Store.name, "stream", stream),
			body:    api.ReadStreamRequest{From: &next, Limit: defaultPageSize},
		})
		if errors.Is(err, api.ErrStreamNotFound) {
			return nil, errCut
		}
		if err != nil {
			return nil, err
		}
		if res.Incarnation != incarnation && res.Incarnation > 0 && incarnation > 0 ||
			g.Version != NoStream && begins(res) != next || history.Differs(res.AfterHistory) {
			return nil, errCut
		}
	}
}

// firstPage returns the state of the newest snapshot, or a fresh one, and the first page of the
// events that follow it.
func (a *Aggregates[S]) firstPage(ctx context.Context, stream string) (*Aggregate[S], *api.ReadResponse, error) {
	g := &Aggregate[S]{Stream: stream, State: a.fresh(), Version: NoStream}
	unfit := int64(NoStream) // version of a snapshot that is followed by a gap in the events
	for attempt := 1; a.SnapshotEvery > 0; attempt++ {
		res, err := a.Store.readAggregate(ctx, stream, true)
		if err != nil || res.Snapshot == nil {
			return g, res, err
		}
		version := int64(res.Snapshot.Version)
		state, err := a.decode(res.Snapshot)
		if err == nil && begins(res) == res.Snapshot.Version+1 {
			g.State, g.Version, g.Position = state, version, res.LastPosition
			return g, res, nil
		}
		if err == nil && version != unfit && attempt < loadAttempts {
			// The client that truncated the stream may have stored a newer snapshot first, which the next
			// read finds. Otherwise that read returns the same snapshot again.
			unfit = version
			continue
		}
		if err == nil {
			err = fmt.Errorf("after the snapshot of version %d events are gone up to version %d; "+
				"the events are read instead; keep a snapshot before events are cut", version, begins(res))
		}
		a.snapshotFailed(stream, err)
		break
	}
	res, err := a.Store.readAggregate(ctx, stream, false)
	return g, res, err
}

// begins returns the version of a page's first event, or for an empty page the version of the next event.
func begins(res *api.ReadResponse) uint64 {
	switch {
	case len(res.Events) > 0:
		return res.Events[0].Version
	case res.End && res.LastVersion != nil:
		return uint64(*res.LastVersion + 1)
	}
	return res.Next
}

func (a *Aggregates[S]) fresh() S {
	if a.New != nil {
		return a.New()
	}
	var zero S
	return zero
}

func (a *Aggregates[S]) evolve(g *Aggregate[S], events []api.Event) error {
	for _, e := range events {
		state, err := a.Evolve(g.State, e)
		if err != nil {
			return fmt.Errorf("aggregate %s, version %d, %s: %w", g.Stream, e.Version, e.Type, err)
		}
		g.State, g.Version, g.Position = state, int64(e.Version), e.Position
	}
	return nil
}

// Save appends events to the aggregate's stream, updates g with them, and stores a snapshot when one is due.
// It fails with api.ErrWrongVersion if another client has written to the stream since g was loaded, or if
// the store has been recreated or restored since, or has lost events of g. Events whose ids are already in the
// stream, such as those of a repeated command, are not written twice, even if others have written to the stream
// since. g is then updated with them, unless it already includes them.
func (a *Aggregates[S]) Save(
	ctx context.Context, g *Aggregate[S], events ...api.NewEvent,
) (*api.AppendResponse, error) {
	return a.SaveIf(ctx, g, nil, events...)
}

// SaveIf is like Save, with additional conditions on other streams or on queries, such as Aggregate.Unchanged.
func (a *Aggregates[S]) SaveIf(
	ctx context.Context, g *Aggregate[S], conditions []api.Condition, events ...api.NewEvent,
) (*api.AppendResponse, error) {
	if len(events) == 0 {
		return nil, nil
	}
	res, err := a.Store.Append(g.basedOn(ctx), g.Stream, events, g.Version, conditions...)
	if isOfAnotherStore(err) && cmp.Or(incarnationOf(ctx), g.incarnation) == g.incarnation {
		return nil, fmt.Errorf("%w: %w", api.ErrWrongVersion.With("load the aggregate again"), err)
	} else if err != nil {
		return nil, err
	}
	before := g.Version
	if err := a.follow(ctx, g, events, res); err != nil {
		return res, err
	}
	if n := int64(a.SnapshotEvery); n > 0 && (g.Version+1)/n > (before+1)/n {
		if err := a.snapshot(ctx, g.Stream); err != nil {
			a.snapshotFailed(g.Stream, err)
		}
	}
	return res, nil
}

// follow updates g with the events that res reports as written. If res is a duplicate, the same events were
// sent earlier, possibly long ago.
func (a *Aggregates[S]) follow(
	ctx context.Context, g *Aggregate[S], events []api.NewEvent, res *api.AppendResponse,
) error {
	switch {
	case res.Duplicate && int64(res.Version) <= g.Version:
		return nil // g.State already includes the events
	case res.Duplicate && (g.Version < 0 || int64(res.FirstVersion) != g.Version+1):
		loaded, err := a.Load(ctx, g.Stream) // other events lie in between, or the stream was deleted since
		if err == nil {
			*g = *loaded
		}
		return err
	}
	written, now := make([]api.Event, len(events)), time.Now().UTC()
	for i, e := range events {
		written[i] = api.Event{
			Position: res.FirstPosition + uint64(i), Stream: g.Stream, Version: res.FirstVersion + uint64(i),
			ID: e.ID, Type: e.Type, Time: now, Data: e.Data,
			DataBase64: e.DataBase64, Metadata: e.Metadata, Tags: e.Tags,
		}
	}
	g.last = lastEvent{g.Stream, int64(res.Version), res.History}
	return a.evolve(g, written)
}

// Update loads the aggregate, calls decide to choose the events, and saves them. If another client wrote to
// the stream or deleted it meanwhile, it starts over. It returns the aggregate with the events applied. decide may be
// called several times, and must have no side effects. Its error is returned unchanged.
func (a *Aggregates[S]) Update(
	ctx context.Context, stream string, decide func(S) ([]api.NewEvent, error),
) (*Aggregate[S], error) {
	attempts := a.Attempts
	if attempts <= 0 {
		attempts = defaultAttempts
	}
	for attempt := 1; ; attempt++ {
		g, err := a.Load(ctx, stream)
		if err != nil {
			return nil, err
		}
		events, err := decide(g.State)
		if err != nil {
			return g, err
		}
		var exists []api.Condition
		if g.Version != NoStream { // a deleted stream still matches its last version
			exists = []api.Condition{StreamAt(stream, Exists)}
		}
		if _, err = a.SaveIf(ctx, g, exists, events...); errors.Is(err, api.ErrCondition) {
			err = api.ErrWrongVersion.With("stream %s was deleted since it was read; nothing was written", stream)
		}
		if !errors.Is(err, api.ErrWrongVersion) {
			return g, err
		}
		if attempt == attempts {
			return nil, fmt.Errorf("gave up after %d tries, because another client wrote to the stream each time: %w",
				attempts, err)
		}
		giveWay(ctx, attempt)
	}
}

// snapshot loads the aggregate from the stored events, and stores its state as a snapshot.
func (a *Aggregates[S]) snapshot(ctx context.Context, stream string) error {
	g, err := a.Load(ctx, stream)
	if err != nil {
		return err
	}
	encode := a.Encode
	if encode == nil {
		encode = func(s S) ([]byte, error) { return api.Marshal(s) }
	}
	data, err := encode(g.State)
	if err != nil {
		return err
	}
	keep := a.SnapshotKeep
	if keep <= 0 {
		keep = 2
	}
	r := api.SnapshotPutRequest{Version: uint64(g.Version), Type: a.SnapshotType, Keep: keep}
	snapshotData(&r, data)
	_, err = a.Store.PutSnapshot(g.basedOn(ctx), g.Stream, r)
	return err
}

func (a *Aggregates[S]) decode(snap *api.Snapshot) (S, error) {
	state := a.fresh()
	if snap.Type != a.SnapshotType {
		return state, fmt.Errorf("the snapshot of version %d has type %q, wanted %q; the events are read instead",
			snap.Version, snap.Type, a.SnapshotType)
	}
	if a.Decode != nil {
		return a.Decode(snap.Body())
	}
	err := json.Unmarshal(snap.Body(), &state)
	return state, err
}

func (a *Aggregates[S]) snapshotFailed(stream string, err error) {
	if a.SnapshotFailed != nil {
		a.SnapshotFailed(stream, fmt.Errorf("snapshot of %s: %w", stream, err))
	}
}
