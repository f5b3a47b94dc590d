package configsvc

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"
	"weak"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/schema"
	"github.com/quorate/quorate/raftnode"
)

// Types of the events a record's stream is made of.
const (
	eventCreated = "StoreCreated"
	eventUpdated = "StoreUpdated"
	eventDeleted = "StoreDeleted"
)

// Kinds of changes, as reported to clients.
const (
	Created = "created"
	Updated = "updated"
	Deleted = "deleted"
)

// change is the data of all three event types. A deletion repeats the incarnation that it ends, and the
// nodes that had its replicas.
type change struct {
	Incarnation uint64   `json:"incarnation"`
	Members     []string `json:"members,omitempty"` // server ids of the first replicas
	// Names of the nodes with a replica; if omitted, those of Members.
	On      []string         `json:"on,omitempty"`
	Options api.StoreOptions `json:"options"`
	// SameAs is set for a store that a backup is restored into, in the event that creates it.
	SameAs []api.SameAs `json:"same_as,omitempty"`
	// Request is the RequestKey of the submission or transaction that made the change, if one did.
	Request string `json:"request,omitempty"`
	// More counts the changes of the same transaction that follow, at the next positions.
	More int `json:"more,omitempty"`
	// Erased is the incarnation up to which the stores of the name are erased; see erasures.go.
	Erased uint64 `json:"erased,omitempty"`
}

// projection is all entries at one position of the config store.
type projection struct {
	entries  map[string]*entry
	order    order
	places   map[string]*places // see placesOf
	decoded  map[string]change  // see decode
	replicas map[string]int     // the number of replicas assigned to each node, by node name
	// Cached result of list; weak because it is larger than the rest of the projection.
	listed    weak.Pointer[[]api.StoreRecord]
	roster    Roster
	departed  time.Time // see Service.Departed
	upgraded  time.Time // when the roster was raised to followersLevel; zero if the cluster was formed at it
	origin    originMetadata
	members   members
	position  uint64
	stores    int // the number of stores that exist
	recent    recent
	erasures  erasures
	followers map[string]*followerRecord // by id; a record never changes
	schemas   *schema.Table
	schemasAt uint64 // the position of their last change
	// requests has the result of each submission and transaction. Like the names of dropped stores, results
	// are never forgotten: a node that was away for a year may deliver a submission again.
	requests map[string]Result
}

func newProjection(founders []string) *projection {
	return &projection{
		entries: make(map[string]*entry), places: make(map[string]*places), replicas: make(map[string]int),
		requests: make(map[string]Result), roster: FoundersRoster(founders),
		followers: make(map[string]*followerRecord), schemas: schema.NewTable(),
	}
}

// apply is a pure function of projection and event.
func (p *projection) apply(e api.Event) error {
	p.listed = weak.Pointer[[]api.StoreRecord]{}
	p.recent.add(&e)
	if e.Stream == rosterStream {
		return p.applyRoster(e)
	}
	if e.Stream == originStream {
		return p.applyOrigin(e)
	}
	if strings.HasPrefix(e.Stream, backupStreams) {
		p.position = e.Position
		return nil
	}
	if strings.HasPrefix(e.Stream, followerStream) {
		return p.applyFollower(e)
	}
	if strings.HasPrefix(e.Stream, schemaStream) {
		return p.applySchema(e)
	}
	if aboutUsers(e.Stream) {
		p.position, p.members.position = e.Position, e.Position
		err := p.members.apply(e)
		if name, isUser := strings.CutPrefix(e.Stream, userStream); isUser {
			p.followUser(name, e.Time)
		}
		return err
	}
	c, err := p.decode(e.Data)
	if err != nil {
		return fmt.Errorf("config event %d of %s: %w", e.Position, e.Stream, err)
	}
	now := p.entries[e.Stream]
	switch {
	case e.Type != eventCreated && e.Type != eventUpdated && e.Type != eventDeleted:
		return fmt.Errorf("config event %d of %s has the unknown type %q: this node needs a newer version",
			e.Position, e.Stream, e.Type)
	case now != nil:
		p.count(now, -1)
	case e.Type != eventCreated:
		return fmt.Errorf("config event %d changes the store %s, which was never created", e.Position, e.Stream)
	default:
		now = &entry{name: strings.Clone(e.Stream)}
		p.entries[now.name], p.order.come = now, append(p.order.come, now)
	}
	switch on := c.nodes(); e.Type {
	case eventCreated:
		*now = entry{name: now.name, id: e.Position, incarnation: c.Incarnation, sameAs: c.SameAs, created: e.Time}
		now.places = p.placesOf(c.Members, on, c.Options.Readers)
	case eventUpdated:
		now.moveTo(on)
		now.places = p.placesOf(now.first, on, c.Options.Readers)
	case eventDeleted:
		if !now.deleted {
			p.erasures.ended(now)
		}
	}
	if c.Erased > 0 {
		p.erasures.erase(api.StoreErasure{Store: now.name, Incarnation: c.Erased, Position: e.Position, Time: e.Time})
	}
	now.deleted = e.Type == eventDeleted
	if !now.deleted {
		now.setOptions(c.Options)
		c.On = now.on // so that the request's result shares the slice
	}
	now.version, now.updated = e.Version, e.Time
	now.hadReaders = now.hadReaders || now.readerNames != ""
	p.count(now, 1)
	p.members.follow(now, &p.order)
	p.position = e.Position
	if c.Request != "" {
		done := p.requests[c.Request]
		done.Position = e.Position
		done.add(now.name, e.Type, e.Version, &c)
		p.requests[c.Request] = done
	}
	return nil
}

// mostDecoded bounds what decode remembers.
const mostDecoded = 256

// decode reads the data of an event. Most stores are created with the same bytes as others, and a
// start reads them all.
func (p *projection) decode(data []byte) (change, error) {
	if c, known := p.decoded[string(data)]; known {
		return c, nil
	}
	var c change
	if err := json.Unmarshal(data, &c); err != nil || c.Request != "" {
		return c, err
	}
	if p.decoded == nil || len(p.decoded) == mostDecoded {
		p.decoded = make(map[string]change)
	}
	p.decoded[string(data)] = c
	return c, nil
}

// count adds the record's replicas to the per-node counts, multiplied by times.
func (p *projection) count(e *entry, times int) {
	if e.deleted {
		return
	}
	p.stores += times
	for _, name := range e.on {
		p.replicas[name] += times
	}
}

// splitAtTransactionEnd splits events after the last one that ends a transaction or belongs to none.
// Events come in pages, a page may end within a transaction, and a partial transaction must never be visible.
func splitAtTransactionEnd(events []api.Event) (now, later []api.Event) {
	n := len(events)
	for ; n > 0; n-- {
		var c change
		if e := &events[n-1]; e.Stream == rosterStream || json.Unmarshal(e.Data, &c) != nil || c.More == 0 {
			// An event that cannot be decoded is passed on, so that applying it reports the error.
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

// describe converts an event of the config store to the form that is published to clients.
func describe(e api.Event) (*api.ConfigEvent, error) {
	var c change
	if err := json.Unmarshal(e.Data, &c); err != nil {
		return nil, err
	}
	event := &api.ConfigEvent{
		Type: api.TypeConfigEvent, ID: e.ID, Time: e.Time,
		Kind: kindOf(e.Type), Store: e.Stream, Version: e.Version, Incarnation: c.Incarnation, Position: e.Position,
		RequestID: RequestID(c.Request), More: c.More, Erased: c.Erased,
	}
	if e.Type != eventDeleted {
		event.Options, event.On = &c.Options, c.nodes()
	}
	return event, nil
}

// kindOf returns the name under which clients know an event type.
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
	if e := p.find(name); e != nil {
		return e.record(), true
	}
	return api.StoreRecord{}, false
}

// find returns the entry of a store that exists, or nil.
func (p *projection) find(name string) *entry {
	if e := p.entries[name]; e != nil && !e.deleted {
		return e
	}
	return nil
}
