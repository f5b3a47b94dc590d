package configsvc

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/replica"
)

// Result is what a write has changed.
type Result struct {
	Position uint64             // of the last change in the config store
	Changes  []api.ChangedStore // in the order of the request
	// On names, for each of Changes, the nodes that have a replica of the store, or had one until it was
	// deleted.
	On [][]string
}

func (r *Result) add(store, typ string, version uint64, c *change) {
	r.Changes = append(r.Changes,
		api.ChangedStore{Store: store, Kind: kindOf(typ), Version: version, Incarnation: c.Incarnation})
	r.On = append(r.On, c.nodes())
}

// wish is a requested change of one record. decide turns it into an event; load counts the replicas that
// each node should have, including those of earlier wishes.
type wish struct {
	store    string
	expected *int64
	decide   func(old entry, exists bool, load map[string]int) (string, change, *api.Error)
	asked    api.StoreChange // what a client has asked for
}

// Write carries the changes out, all or none. This node must lead the config store. It returns when they
// are committed; stores then open and close on every member. A request that has an id is carried out once:
// the next try gets the first result.
func (s *Service) Write(ctx context.Context, id string, changes []api.StoreChange) (*Result, *api.Error) {
	for i := range changes {
		if err := changes[i].Check(); err != nil {
			return nil, err
		}
	}
	if err := s.Placer.Settle(ctx); err != nil { // the first store may be created before the driver's first pass
		return nil, err
	}
	return s.write(ctx, id, s.wishes(changes))
}

func (s *Service) wishes(changes []api.StoreChange) []wish {
	wishes := make([]wish, len(changes))
	for i, c := range changes {
		wishes[i] = wish{
			c.Store, c.ExpectedVersion, func(old entry, exists bool, load map[string]int) (string, change, *api.Error) {
				if c.Delete {
					return drop(c.Store, old, exists, load)
				}
				return s.put(c.Store, c.Put, old, exists, load)
			}, c,
		}
	}
	return wishes
}

func (s *Service) put(
	store string, p *api.StorePut, old entry, exists bool, load map[string]int,
) (string, change, *api.Error) {
	options := p.Options
	if err := s.checkNames(options, old, exists); err != nil {
		return "", change{}, err
	}
	if exists && len(p.SameAs) > 0 && !slices.EqualFunc(p.SameAs, old.sameAs, api.SameAs.Matches) {
		return "", change{}, api.ErrBadRequest.With("same_as applies to a new store, and this one exists; " +
			"delete it first, or leave same_as out")
	}
	typ, c := eventCreated, change{Incarnation: max(old.incarnation, Catalogue{s}.Reserved()) + 1, SameAs: p.SameAs}
	if exists {
		typ, c = eventUpdated, change{
			Incarnation: old.incarnation, Members: old.first, On: old.on, Options: old.options(),
		}
	} else {
		// Take a higher incarnation, so that clients cannot mistake this store for those.
		for _, same := range p.SameAs {
			c.Incarnation = max(c.Incarnation, same.Incarnation+1)
		}
	}
	if options != nil {
		c.Options = *options
	}
	err := s.place(store, &c, exists, load)
	return typ, c, err
}

// checkNames refuses names that no node has. A name that the store's options already have is accepted, even
// if its node has been removed since.
func (s *Service) checkNames(options *api.StoreOptions, old entry, exists bool) *api.Error {
	if options == nil {
		return nil
	}
	var has api.StoreOptions
	if exists {
		has = old.options()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	r := &s.state.roster
	for _, o := range []struct {
		field       string
		given, kept api.NodeNames
	}{{"nodes", options.Nodes, has.Nodes}, {"leaders", options.Leaders, has.Leaders}, {"readers",
		options.Readers, has.Readers}} {
		for _, name := range o.given.List() {
			if slices.Contains(o.kept.List(), name) {
				continue
			}
			n := r.Find(name)
			if n == nil {
				return api.ErrUnknownNode.With("options.%s: %q is not a node of this cluster; its nodes are %s",
					o.field, name, strings.Join(r.Names(), ", "))
			}
			if err := n.checkRole(o.field); err != nil {
				return err
			}
		}
	}
	return nil
}

func drop(store string, old entry, exists bool, load map[string]int) (string, change, *api.Error) {
	if !exists {
		return "", change{}, api.ErrConfigNotFound.With("there is no store %q to delete", store)
	}
	for _, name := range old.on {
		load[name]--
	}
	return eventDeleted, change{Incarnation: old.incarnation, On: old.on, Options: old.options()}, nil
}

// Request returns the result of the submission or transaction with the id, if this node has applied it.
func (s *Service) Request(id string) (Result, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	done, ok := s.state.requests[id]
	return done, ok
}

// AwaitRequest returns once this node has applied the request.
func (s *Service) AwaitRequest(ctx context.Context, id string) *api.Error {
	return s.waitFor(ctx, func() bool { return len(s.state.requests[id].Changes) > 0 })
}

// write builds events from the newest records, and appends them on condition that those records' versions are
// unchanged. If another write came between, it starts over. A refused request writes nothing, so nothing
// proves that this node's records were current: another leader may have written while this process was
// paused. So a refusal is checked once more after a linearizable read.
func (s *Service) write(ctx context.Context, id string, wishes []wish) (*Result, *api.Error) {
	for fresh := false; ; {
		last, old, err := s.entriesAt(ctx, wishes)
		if err != nil {
			return nil, err
		}
		if done, ok := s.Request(id); ok && id != "" {
			// The lookup comes after entriesAt, so it sees a projection at least as new as the records.
			return &done, s.checkSame(ctx, id, &done, wishes)
		}
		events, refused := s.decide(id, wishes, last, old)
		if refused != nil {
			if fresh {
				return nil, refused
			}
			if err := s.store.Load().Catchup(ctx, api.ReadOptions{}); err != nil {
				return nil, err
			}
			fresh = true
			continue
		}
		if id != "" { // the store refuses it if another write with the id is not projected yet
			events[0].ID = fmt.Sprintf("%.16x", sha256.Sum256([]byte(id)))
		}
		result, err := s.append(events, last)
		switch {
		case err == nil:
			return result, nil
		case errors.Is(err, api.ErrEventIDConflict):
			if err = s.AwaitRequest(ctx, id); err == nil {
				continue
			}
		case (errors.Is(err, api.ErrWrongVersion) || errors.Is(err, api.ErrCondition)) && ctx.Err() == nil:
			continue
		}
		return nil, err
	}
}

// entriesAt returns the last version of each wish's record, and its entry in the projection. It waits until
// the projection has reached that version.
func (s *Service) entriesAt(ctx context.Context, wishes []wish) (last []int64, old []entry, _ *api.Error) {
	last, old = make([]int64, len(wishes)), make([]entry, len(wishes))
	for i, w := range wishes {
		var err error
		if last[i], err = s.store.Load().LastVersion(w.store); err != nil {
			return nil, nil, api.AsError(err)
		}
		if last[i] < 0 {
			continue
		}
		aerr := s.waitFor(ctx, func() bool {
			e, ok := s.state.entries[w.store]
			if ok {
				old[i] = *e
			}
			return ok && old[i].version >= uint64(last[i])
		})
		if aerr != nil {
			return nil, nil, aerr
		}
	}
	return last, old, nil
}

// decide builds the events for the wishes. If there are several, a refusal names the wish at fault, or all
// whose version differs from the expected one.
func (s *Service) decide(id string, wishes []wish, last []int64, old []entry) ([]api.NewEvent, *api.Error) {
	s.mu.Lock()
	load := s.state.load()
	s.mu.Unlock()
	events := make([]api.NewEvent, len(wishes))
	var wrong []api.FailedCondition
	for i, w := range wishes {
		exists := last[i] >= 0 && !old[i].deleted
		refused := checkExpected(w.store, w.expected, last[i], exists)
		if refused != nil && len(wishes) > 1 {
			wrong = append(wrong, api.FailedCondition{
				Index: i, Stream: w.store, ExpectedVersion: w.expected, ActualVersion: refused.ActualVersion,
			})
			continue
		}
		var typ string
		var c change
		if refused == nil {
			typ, c, refused = w.decide(old[i], exists, load)
		}
		if refused != nil && len(wishes) > 1 {
			refused = refused.With("changes[%d]: %s; nothing was written", i, refused.Description)
		}
		if refused != nil && len(wrong) == 0 {
			return nil, refused
		}
		c.Request, c.More = id, len(wishes)-1-i
		data, err := json.Marshal(c)
		if err != nil {
			return nil, api.AsError(err)
		}
		events[i] = api.NewEvent{Stream: w.store, Type: typ, Data: data}
	}
	if len(wrong) > 0 {
		refused := api.ErrCondition.With("%d of %d records are not at their expected version, "+
			"that of store %s for one; nothing was written", len(wrong), len(wishes), wrong[0].Stream)
		refused.Failed = wrong
		return nil, refused
	}
	return events, nil
}

// append writes the events if each of their streams is still at its last version.
func (s *Service) append(events []api.NewEvent, last []int64) (*Result, *api.Error) {
	a := &replica.Append{Expected: api.ExpectAny, Events: events}
	if len(events) == 1 { // a single event needs only an expected version, no conditions
		a.Stream, a.Expected = events[0].Stream, last[0]
	} else {
		for i := range events {
			a.Conditions = append(a.Conditions, api.Condition{Stream: events[i].Stream, Version: &last[i]})
		}
	}
	if err := a.Check(); err != nil {
		return nil, err
	}
	reply, err := replica.Await(func(done replica.Done) *api.Error { return s.store.Load().Begin(a, done) })
	if err != nil {
		return nil, err
	}
	var versions []uint64
	result := &Result{}
	switch r := reply.(type) {
	case *api.AppendResponse:
		result.Position, versions = r.Position, []uint64{r.Version}
	case *api.AppendSeveralResponse:
		result.Position = r.Position
		for _, one := range r.Results { // in the order of the events: each has a stream of its own
			versions = append(versions, one.Version)
		}
	}
	for i := range events {
		var c change
		if err := json.Unmarshal(events[i].Data, &c); err != nil {
			return nil, api.AsError(err)
		}
		result.add(events[i].Stream, events[i].Type, versions[i], &c)
	}
	return result, nil
}

func checkExpected(name string, expected *int64, last int64, exists bool) *api.Error {
	if !exists {
		last = api.ExpectNoStream
	}
	return checkVersion("the record of store "+name, last, expected)
}

// checkVersion refuses a change unless the record is as expected. actual is api.ExpectNoStream if there is none.
func checkVersion(what string, actual int64, expected *int64) (e *api.Error) {
	switch {
	case expected == nil, *expected == actual, *expected == api.ExpectAny,
		*expected == api.ExpectExists && actual != api.ExpectNoStream:
		return nil
	case actual == api.ExpectNoStream:
		e = api.ErrWrongVersion.With("%s does not exist, and was expected to", what)
	case *expected == api.ExpectNoStream:
		e = api.ErrWrongVersion.With("%s is at version %d, and was expected not to exist", what, actual)
	default:
		e = api.ErrWrongVersion.With("%s is at version %d, not %d", what, actual, *expected)
	}
	e.ActualVersion = &actual
	return e
}
