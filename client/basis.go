package client

import (
	"cmp"
	"context"
	"strconv"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
)

// basis identifies the events on which a write was decided. What is zero is not checked.
type basis struct {
	incarnation uint64
	history     api.History // the value of api.HeaderHistory
}

type basisKey struct{}

// BasedOn returns a context under which appends and snapshots fail with api.ErrPositionUnknown, unless the store has
// this incarnation. With that of a Message, it keeps a reaction out of a later store of the same name.
func BasedOn(ctx context.Context, incarnation uint64) context.Context {
	return context.WithValue(ctx, basisKey{}, basis{incarnation: incarnation})
}

// basedOnRead returns the context for one write that follows a read. An incarnation that the caller has named stays.
func basedOnRead(ctx context.Context, incarnation uint64, history api.History) context.Context {
	return context.WithValue(ctx, basisKey{}, basis{cmp.Or(incarnationOf(ctx), incarnation), history})
}

func basisOf(ctx context.Context) basis {
	b, _ := ctx.Value(basisKey{}).(basis)
	return b
}

func incarnationOf(ctx context.Context) uint64 { return basisOf(ctx).incarnation }

func appendHeader(ctx context.Context, conditions []api.Condition) nats.Header {
	b := basisOf(ctx)
	for _, c := range conditions {
		if c.History != "" {
			b.history = cmp.Or(b.history, api.NoHistory) + "," + c.History
		}
	}
	return b.addTo(traceHeader(ctx))
}

// addTo returns the headers, which may be nil, with those of the basis.
func (b basis) addTo(h nats.Header) nats.Header {
	if h == nil && b != (basis{}) {
		h = nats.Header{}
	}
	if b.incarnation > 0 {
		h.Set(api.HeaderIncarnation, strconv.FormatUint(b.incarnation, 10))
	}
	if b.history != "" {
		h.Set(api.HeaderHistory, string(b.history))
	}
	return h
}
