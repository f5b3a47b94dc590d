package configsvc

import (
	"context"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
)

// StreamNotices records which consumers have the notice of an erased stream. The store's leader knows that too, but the
// record outlives the store. Only the leader of the config store can change it.
type StreamNotices struct{ x *Eraser }

// StreamNotice is one delivery of such a notice.
type StreamNotice struct {
	Addressed
	Lease uint64 `json:"lease"`
}

// heldNotice is a StreamNotice that is not settled.
type heldNotice struct {
	StreamNotice
	Until time.Time `json:"until"` // when it times out
}

func (h heldNotice) isOver() bool { return !h.Until.After(time.Now()) }

// mostHeldNotices bounds the record of one name. A subscription has one notice in flight, unless acks come late.
const mostHeldNotices = 2 * api.MaxSubscriptions

// Hold records a delivery. It fails if the store has been recreated, whose events may be with consumers already.
func (ns StreamNotices) Hold(ctx context.Context, n StreamNotice, ackWait time.Duration) *api.Error {
	err := ns.x.changeAcks(ctx, n.Store, func(a *acks) *api.Error {
		if a.Held = slices.DeleteFunc(a.Held, heldNotice.isOver); len(a.Held) >= mostHeldNotices {
			return api.ErrOverloaded.With("consumers have %d notices of erased streams of store %s; "+
				"acknowledge them by their receipts", len(a.Held), n.Store)
		}
		a.Held = append(a.Held, heldNotice{n, time.Now().UTC().Add(ackWait)})
		return nil
	})
	if err == nil {
		err = ns.x.s.Refresh(ctx) // a store that is created after this finds the record
	}
	if err == nil && ns.x.Standing(n.Store).Incarnation > n.Incarnation {
		return api.ErrNotReady.With("store %s has just been recreated; retry", n.Store)
	}
	return err
}

// Release forgets a delivery.
func (ns StreamNotices) Release(ctx context.Context, n StreamNotice) *api.Error {
	return ns.x.changeAcks(ctx, n.Store, func(a *acks) *api.Error {
		a.Held = slices.DeleteFunc(a.Held, func(h heldNotice) bool { return h.StreamNotice == n || h.isOver() })
		return nil
	})
}

// HeldBefore reports whether the consumer may have a notice from an earlier incarnation, by this node's copy of the
// configuration.
func (ns StreamNotices) HeldBefore(to Addressed) (bool, *api.Error) {
	if to.Incarnation <= 1 {
		return false, nil
	}
	a, err := ns.x.acks(to.Store)
	return slices.ContainsFunc(a.Held, func(h heldNotice) bool {
		return h.Consumer == to.Consumer && h.Incarnation < to.Incarnation && !h.isOver()
	}), err
}
