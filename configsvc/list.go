package configsvc

import (
	"context"
	"iter"
	"slices"
	"strings"
	"weak"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/replica"
)

// order holds all entries sorted by name. New entries wait in the field come, and are merged in at the next
// listing.
type order struct{ sorted, come []*entry }

func search(sorted []*entry, name string) int {
	i, _ := slices.BinarySearchFunc(sorted, name, func(e *entry, name string) int {
		return strings.Compare(e.name, name)
	})
	return i
}

// merge merges the new entries into the sorted ones, moving each sorted entry at most once.
func (o *order) merge() {
	slices.SortFunc(o.come, func(a, b *entry) int { return strings.Compare(a.name, b.name) })
	end := len(o.sorted)
	o.sorted = append(o.sorted, o.come...)
	for before, e := range slices.Backward(o.come) {
		i := search(o.sorted[:end], e.name)
		copy(o.sorted[i+before+1:], o.sorted[i:end])
		o.sorted[i+before], end = e, i
	}
	o.come = nil
}

// from yields the existing stores in name order, starting at name.
func (o *order) from(name string) iter.Seq[*entry] {
	return func(yield func(*entry) bool) {
		o.merge()
		for _, e := range o.sorted[search(o.sorted, name):] {
			if !e.deleted && !yield(e) {
				return
			}
		}
	}
}

// list returns the records of all stores that exist, in name order. The caller must not modify the list.
func (p *projection) list() []api.StoreRecord {
	if list := p.listed.Value(); list != nil {
		return *list
	}
	list := make([]api.StoreRecord, 0, p.stores)
	for e := range p.order.from("") {
		list = append(list, e.record())
	}
	p.listed = weak.Make(&list)
	return list
}

// specs returns all stores, and where each is to have its replicas.
func (p *projection) specs() (specs []replica.Spec) {
	specs = slices.Grow(specs, p.stores)
	for e := range p.order.from("") {
		specs = append(specs, e.spec())
	}
	return specs
}

func (p *projection) page(
	after string, limit int, shows func(store string) bool,
) (page []api.StoreRecord, next string) {
	page = []api.StoreRecord{}
	for e := range p.order.from(after) {
		if e.name == after || !shows(e.name) {
			continue
		}
		if len(page) == limit {
			return page, page[limit-1].Store
		}
		page = append(page, e.record())
	}
	return page, ""
}

// List returns a page of the records that the requesting user may see. The limit must be 1 or more.
func (s *Service) List(
	ctx context.Context, q api.ConfigListRequest, sees func(store string) bool,
) (*api.ConfigListResponse, *api.Error) {
	if err := s.Catchup(ctx, q.ReadOptions); err != nil {
		return nil, err
	}
	part := strings.ToLower(q.Contains)
	s.mu.Lock()
	defer s.mu.Unlock()
	res := &api.ConfigListResponse{
		Type: api.TypeConfigList, Applied: s.store.Load().Applied(), Position: s.state.position,
	}
	res.Stores, res.Next = s.state.page(q.After, q.Limit, func(store string) bool {
		return strings.Contains(strings.ToLower(store), part) && sees(store)
	})
	return res, nil
}
