package configsvc

import (
	"slices"
	"strings"
	"time"
	"unique"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/replica"
)

// entry is what the projection knows about a name: its record, or that the store is deleted. A deleted name
// keeps its stream, so versions and incarnations continue to count. Entries share their common data with
// one another, and with the records and specs built from them.
type entry struct {
	name                     string
	id, version, incarnation uint64
	created, updated         time.Time
	sameAs                   []api.SameAs
	description              string
	otherOptions             unique.Handle[api.StoreOptions]
	former                   unique.Handle[string] // see formerNodes
	*places

	deleted    bool
	moved      bool // the list of nodes (on) has changed since the store was created
	hadReaders bool
}

func (e *entry) options() api.StoreOptions {
	o := e.otherOptions.Value()
	o.Description = e.description
	return o
}

func (e *entry) setOptions(o api.StoreOptions) {
	e.description, o.Description = o.Description, ""
	e.otherOptions = unique.Make(o)
}

func (e *entry) record() api.StoreRecord {
	return api.StoreRecord{
		Store: e.name, ID: e.id, Version: e.version, Incarnation: e.incarnation, SameAs: e.sameAs, Options: e.options(),
		Members: e.voters, Readers: e.readers, Created: e.created, Updated: e.updated,
	}
}

func (e *entry) spec() replica.Spec {
	return replica.Spec{
		Name: e.name, ID: e.id, Incarnation: e.incarnation, SameAs: e.sameAs, Limits: e.options().Limits,
		Members: e.first, Wanted: e.voters, Moved: e.moved, Stayed: e.stayed(),
		Readers: e.readers, HadReaders: e.hadReaders,
	}
}

// moveTo records that the replicas should be on these nodes.
func (e *entry) moveTo(on []string) {
	if slices.Equal(e.on, on) {
		return
	}
	former := e.formerNodes()
	for _, name := range e.on {
		if !slices.Contains(on, name) {
			former = append(former, name)
		}
	}
	slices.Sort(former)
	e.former, e.moved = unique.Make(strings.Join(slices.Compact(former), " ")), true
}

// formerNodes returns the nodes that have lost their replica of the store at some time, even if they have one
// again.
func (e *entry) formerNodes() []string {
	if !e.moved {
		return nil
	}
	return strings.Fields(e.former.Value())
}

// stayed returns the value for replica.Spec.Stayed.
func (e *entry) stayed() (bits uint16) {
	former := e.formerNodes()
	for i, id := range e.first {
		if e.moved && !slices.Contains(former, raftnode.ServerName(id)) {
			bits |= 1 << i
		}
	}
	return bits
}

// places describes where some stores have their replicas. Its slices are never modified.
type places struct {
	first       []string // server ids of the first replicas
	on          []string // names of the nodes that are to have a replica
	readerNames api.NodeNames

	voters, readers []string // server ids; updated when the roster changes
	set             nodeSet  // the nodes of on, as a set; updated when the roster changes
}

func (at *places) follow(r *Roster) {
	at.set = r.setOf(at.on)
	at.voters, at.readers = slices.Clip(r.IDsOf(at.on)),
		slices.Clip(r.readersOf(api.StoreOptions{Readers: at.readerNames}, at.on))
}

// placesOf returns the shared value for these places. Nodes are few, so these values are never freed.
func (p *projection) placesOf(first, on []string, readers api.NodeNames) *places {
	key := append(make([]byte, 0, 256), readers...)
	for _, names := range [][]string{first, on} {
		key = append(key, '\n')
		for _, name := range names {
			key = append(append(key, name...), ',')
		}
	}
	at := p.places[string(key)]
	if at == nil {
		at = &places{first: slices.Clip(first), on: slices.Clip(on), readerNames: readers}
		at.follow(&p.roster)
		p.places[string(key)] = at
	}
	return at
}
