package replica

import (
	"cmp"
	"context"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm"
)

// searchStretch is how many events a search reads at a time, once its first page was not enough.
const searchStretch = 1000

// Search reads a page of event summaries. The indexes select by stream, type, tag and time. Search then scans
// the selected events for stream prefixes and text, up to api.MaxSearchEvents and api.MaxSearchBytes.
func (s *reader) Search(ctx context.Context, r api.SearchRequest) (*api.SearchResponse, *api.Error) {
	if err := r.Check(); err != nil {
		return nil, err
	}
	if err := s.Catchup(ctx, r.ReadOptions); err != nil {
		return nil, err
	}
	res := &api.SearchResponse{Type: api.TypeSearch, Store: s.Name(), Events: []api.EventSummary{}}
	limit, contains := cmp.Or(r.Limit, api.MaxSearchLimit), api.Containing(r.Contains)
	events, bytes := api.MaxSearchEvents, api.MaxSearchBytes // remaining budget
	for n := limit; ; n = min(searchStretch, events) {
		page, err := s.candidates(&r, n, bytes)
		if err != nil {
			return nil, s.APIError(err)
		}
		res.Next, res.End, res.LastPosition = page.Next, page.End, cmp.Or(res.LastPosition, page.LastPosition)
		for i := range page.Events {
			e := &page.Events[i]
			if len(res.Events) == limit {
				res.Next, res.End = page.Events[i-1].Position, false
				if r.Stream != "" {
					res.Next = e.Version
				}
				break
			}
			events, bytes = events-1, bytes-EventBytes(e)
			if r.Matches(e.Type, e.Tags, e.Stream) && contains(e) {
				res.Events = append(res.Events, e.Summary())
			}
		}
		// A short page means that the read reached its work limit.
		if page.End || len(res.Events) == limit || len(page.Events) < n || events == 0 || bytes <= 0 {
			return res, nil
		}
		r.From = &page.Next
	}
}

// candidates reads a page of what the indexes select for a search.
func (s *reader) candidates(r *api.SearchRequest, limit, maxBytes int) (fsm.AllPage, error) {
	q := fsm.AllQuery{
		Limit: limit, MaxBytes: maxBytes, Backward: r.Backward, FromEnd: r.Backward && r.From == nil,
		Now: s.AgedBy(), Since: Micros(r.FromTime),
	}
	if r.From != nil {
		q.After = *r.From
	}
	if len(r.Types)+len(r.TypePrefixes)+len(r.Tags) > 0 {
		q.Query = &api.Query{Items: []api.QueryItem{{Types: r.Types, TypePrefixes: r.TypePrefixes, Tags: r.Tags}}}
	}
	if r.Stream == "" {
		return s.Machine.ReadAll(q)
	}
	page, err := s.Machine.ReadStream(r.Stream, fsm.StreamQuery{
		From: q.After, FromEnd: q.FromEnd, Limit: limit, MaxBytes: maxBytes, Backward: q.Backward,
		Now: q.Now, Since: q.Since, Query: q.Query,
	})
	return fsm.AllPage{Events: page.Events, Next: page.Next, End: page.End, LastPosition: page.LastPosition}, err
}
