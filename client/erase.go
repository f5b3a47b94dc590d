package client

import (
	"context"
	"errors"
	"iter"

	"github.com/quorate/quorate/api"
)

// EraseStream deletes the stream permanently, and makes every node remove its data, metadata, tags, ids and
// name from all files. It returns once the stream cannot be read any more; use Erased to see when the data is
// gone from the files. It is safe to call again.
func (s *Store) EraseStream(ctx context.Context, stream string, r api.EraseRequest) (*api.EraseResponse, error) {
	return call[api.EraseResponse](ctx, s.client,
		request{subject: s.client.subjects.Write(s.name, "erase", stream), body: r})
}

// Erased returns a page of the store's erasures, and how far each node, subscription, view and feed has
// processed them.
func (s *Store) Erased(ctx context.Context, r api.ErasedRequest) (*api.ErasedResponse, error) {
	return call[api.ErasedResponse](ctx, s.client,
		request{subject: s.client.subjects.Read(s.name, "erased", ""), body: r})
}

// AckErased records that the subscription's consumers have processed the erasures up to a number. Erased
// omits those erasures when its request names the subscription. Call AckErased with UpTo 0 when a consumer
// starts, so that the subscription is listed as a follower before its first erasure.
func (s *Store) AckErased(
	ctx context.Context, subscription string, r api.ErasedAckRequest,
) (*api.ErasedAckResponse, error) {
	return call[api.ErasedAckResponse](ctx, s.client,
		request{subject: s.client.subjects.Write(s.name, "erased_ack", subscription), body: r})
}

// Erasures yields, in order, the store's erasures with a number greater than after.
func (s *Store) Erasures(ctx context.Context, after uint64) iter.Seq2[api.Erasure, error] {
	return s.erasures(ctx, api.ErasedRequest{After: after}, 0)
}

// errFewReplicas is yielded after the erasures of a deleted store if the list may be incomplete.
var errFewReplicas = errors.New("too few of its replicas are left in removed/, and those may have missed some")

// erasures yields the erasures that the request selects. It fails unless all pages come from the given
// incarnation, or from that of the first page if the given one is 0.
func (s *Store) erasures(
	ctx context.Context, from api.ErasedRequest, incarnation uint64,
) iter.Seq2[api.Erasure, error] {
	return func(yield func(api.Erasure, error) bool) {
		r, of := from, incarnation
		r.ListOnly, r.Limit = true, api.MaxErasures
		for {
			page, err := s.Erased(ctx, r)
			if err == nil && of != 0 && page.Incarnation != of {
				err = recreated(page.Incarnation, of)
			}
			if err != nil {
				yield(api.Erasure{}, err)
				return
			}
			for _, e := range page.Erasures {
				r.After = e.Number
				if !yield(e, nil) {
					return
				}
			}
			of = page.Incarnation
			if r.After >= page.Last {
				if r.Deleted > 0 && !page.Complete {
					yield(api.Erasure{}, errFewReplicas)
				}
				return
			}
		}
	}
}
