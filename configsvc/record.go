package configsvc

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores"
)

// Types of the events a record's stream is made of.
const (
	eventCreated = "StoreCreated"
	eventUpdated = "StoreUpdated"
	eventDeleted = "StoreDeleted"
)

// Kinds of changes, as clients are told them.
const (
	Created = "created"
	Updated = "updated"
	Deleted = "deleted"
)

// change is the data of all three. A deletion repeats the incarnation that it ends, and where that had
// its replicas.
type change struct {
	Incarnation uint64           `json:"incarnation"`
	Members     []string         `json:"members,omitempty"` // server ids of the first replicas
	On          []string         `json:"on,omitempty"`      // names of the nodes that have one; left out: those of Members
	Options     api.StoreOptions `json:"options"`
	// SameAs is of a store that a backup is restored into, and stands where it was created.
	SameAs []api.SameAs `json:"same_as,omitempty"`
	// Request is the id of the submission or transaction that made the change, if one did.
	Request string `json:"request,omitempty"`
	// More counts the changes of the same transaction that follow, at the next positions.
	More int `json:"more,omitempty"`
}

// entry is what the projection knows of a name: its record, or that it is gone. A name that was
// deleted keeps its stream, so versions and incarnations go on.
type entry struct {
	record     api.StoreRecord // without Members, which follow from the rest
	deleted    bool
	first      []string // server ids of the first replicas
	on         []string // names of the nodes that are to have a replica
	moved      bool     // on has changed since the store was created
	hadReaders bool
}

// projection is all entries at one position of the config store.
type projection struct {
	entries  map[string]entry
	replicas map[string]int    // how many each node is to have, by name
	listed   []api.StoreRecord // see list; nil: as nobody has asked since the last event
	roster   Roster
	members  members
	position uint64
	stores   int // how many exist
	recent   recent
	// requests has what became of each submission and transaction. None is ever left out, like the
	// names of dropped stores: a node that was away for a year may deliver again what it had
	// delivered.
	requests map[string]Result
}

func newProjection(founders []string) *projection {
	return &projection{
		entries: make(map[string]entry), replicas: make(map[string]int), requests: make(map[string]Result), roster: FoundersRoster(founders),
		members: members{users: make(map[string]*User), versions: make(map[string]uint64)},
	}
}

// apply is a pure function of projection and event.
func (p *projection) apply(e api.Event) error {
	p.listed = nil
	p.recent.add(&e)
	if e.Stream == rosterStream {
		return p.applyRoster(e)
	}
	if AboutUsers(e.Stream) {
		p.position = e.Position
		return p.members.apply(e)
	}
	var c change
	if err := json.Unmarshal(e.Data, &c); err != nil {
		return fmt.Errorf("config event %d of %s: %w", e.Position, e.Stream, err)
	}
	now := p.entries[e.Stream]
	r := now.record
	r.Version, r.Updated = e.Version, e.Time
	switch e.Type {
	case eventCreated:
		r = api.StoreRecord{
			Store: e.Stream, ID: e.Position, Version: e.Version, Incarnation: c.Incarnation, SameAs: c.SameAs,
			Options: c.Options, Created: e.Time, Updated: e.Time,
		}
		now = entry{first: c.Members, on: c.nodes()}
	case eventUpdated:
		r.Options = c.Options
		on := c.nodes()
		now.moved = now.moved || !slices.Equal(now.on, on)
		now.on = on
	case eventDeleted:
	default:
		return fmt.Errorf("config event %d of %s has the unknown type %q: this node needs a newer version", e.Position, e.Stream, e.Type)
	}
	now.record, now.deleted = r, e.Type == eventDeleted
	now.hadReaders = now.hadReaders || r.Options.Readers != ""
	p.count(p.entries[e.Stream], -1)
	p.count(now, 1)
	p.entries[e.Stream] = now
	p.position = e.Position
	if c.Request != "" {
		done := p.requests[c.Request]
		done.Position = e.Position
		done.add(e.Stream, e.Type, e.Version, &c)
		p.requests[c.Request] = done
	}
	return nil
}

// count adds the replicas of a record to those of the nodes, so many times.
func (p *projection) count(e entry, times int) {
	if e.deleted || e.record.Store == "" {
		return
	}
	p.stores += times
	for _, name := range e.on {
		p.replicas[name] += times
	}
}

// whole parts events behind the last one that ends a transaction, or belongs to none: events come in
// pages, a page may end within a transaction, and nobody is to see a part of one.
func whole(events []api.Event) (now, later []api.Event) {
	n := len(events)
	for ; n > 0; n-- {
		var c change
		if e := &events[n-1]; e.Stream == rosterStream || json.Unmarshal(e.Data, &c) != nil || c.More == 0 { // what cannot be read is for apply to refuse
			break
		}
	}
	return events[:n], events[n:]
}

// nodes returns the names of the nodes that are to have a replica.
func (c *change) nodes() []string {
	if c.On != nil {
		return c.On
	}
	names := make([]string, len(c.Members))
	for i, id := range c.Members {
		names[i] = raftnode.ServerName(id)
	}
	return names
}

// describe turns an event of the config store into what is published about it.
func describe(e api.Event) (*api.ConfigEvent, error) {
	var c change
	if err := json.Unmarshal(e.Data, &c); err != nil {
		return nil, err
	}
	said := &api.ConfigEvent{
		Type: api.TypeConfigEvent, ID: e.ID, Time: e.Time, Kind: kindOf(e.Type), Store: e.Stream, Version: e.Version, Incarnation: c.Incarnation,
		Position: e.Position, RequestID: c.Request, More: c.More,
	}
	if e.Type != eventDeleted {
		said.Options, said.On = &c.Options, c.nodes()
	}
	return said, nil
}

// kindOf returns what a type of events is called for clients.
func kindOf(typ string) string {
	switch typ {
	case eventCreated:
		return Created
	case eventUpdated:
		return Updated
	}
	return Deleted
}

// get returns the record of a store that exists.
func (p *projection) get(name string) (api.StoreRecord, bool) {
	e, ok := p.entries[name]
	e.record.Members, e.record.Readers = p.roster.IDsOf(e.on), p.roster.readersOf(e.record.Options, e.on)
	return e.record, ok && !e.deleted
}

// list returns the records of all stores that exist, in name order. The list is not the caller's to
// change.
func (p *projection) list() []api.StoreRecord {
	if p.listed != nil {
		return p.listed
	}
	list := make([]api.StoreRecord, 0, len(p.entries))
	for _, name := range slices.Sorted(maps.Keys(p.entries)) {
		if r, ok := p.get(name); ok {
			list = append(list, r)
		}
	}
	p.listed = slices.Clip(list)
	return p.listed
}

// specs returns all stores, and where each is to have its replicas.
func (p *projection) specs() []stores.Spec {
	var specs []stores.Spec
	for _, r := range p.list() {
		spec, _ := p.spec(r.Store)
		specs = append(specs, spec)
	}
	return specs
}

// spec returns one store.
func (p *projection) spec(name string) (stores.Spec, bool) {
	r, ok := p.get(name)
	if !ok {
		return stores.Spec{}, false
	}
	e := p.entries[name]
	return stores.Spec{
		Name: r.Store, ID: r.ID, Incarnation: r.Incarnation, SameAs: r.SameAs, Members: e.first, Wanted: r.Members, Moved: e.moved, Limits: r.Options.Limits,
		Readers: r.Readers, HadReaders: e.hadReaders,
	}, true
}
