package natsbus

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/peer"
	"github.com/quorate/quorate/stores/delivery"
)

// surveyor asks all nodes what consumers may still have from them. The notice of an erasure waits for that, whether
// it is of a stream or of a store.
type surveyor struct{ *node }

// orphansWait is how long a node has to answer.
const orphansWait = time.Second

// orphansQuestion asks a node for the delivery.Orphans of a subscription.
type orphansQuestion struct {
	delivery.Origin
	Position uint64          `json:"position,omitempty"` // the node first applies the configuration up to here
	Except   uint64          `json:"except,omitempty"`   // see delivery.Orphans.Has
	Settled  []delivery.Held `json:"settled,omitempty"`  // the node first forgets these
}

type orphansAnswer struct {
	Held    bool      `json:"held,omitempty"` // a consumer may still have an event
	Started time.Time `json:"started"`        // the node knows nothing of what it has delivered before
}

func (s surveyor) answer(ctx context.Context, q orphansQuestion) (orphansAnswer, *api.Error) {
	s.orphans.Settle(q.Origin, q.Settled)
	err := s.backend.Load().Config.AwaitConverged(ctx, q.Position) // the store's deliveries have ended
	return orphansAnswer{Held: s.orphans.Has(q.Origin, q.Except), Started: s.started}, err
}

// survey asks the nodes. What they have forgotten counts only if it may have happened after since.
func (s surveyor) survey(ctx context.Context, q orphansQuestion, since time.Time) (found delivery.Survey) {
	be := s.backend.Load()
	forgets := func(at time.Time) {
		if at.After(since) && at.After(found.Forgotten) {
			found.Forgotten = at
		}
	}
	forgets(be.Config.Departed())
	var mu sync.Mutex // guards found
	// Readers are asked too, since one may just have lost its vote.
	peer.Each(ctx, be.Directory.Members(), orphansWait, func(ctx context.Context, id string) error {
		a, err := askPeer[orphansAnswer](ctx, s.node, id, askOrphans, q)
		mu.Lock()
		defer mu.Unlock()
		if err != nil { // a silent node may have delivered anything, and this one may still be doing so
			a = &orphansAnswer{Started: time.Now(), Held: id == s.cfg.ServerID}
		}
		forgets(a.Started)
		found.Held = found.Held || a.Held
		return nil
	})
	return found
}

// ofStore is delivery.Memory.Survey.
func (s surveyor) ofStore(ctx context.Context, of delivery.Origin, except uint64) delivery.Survey {
	be := s.backend.Load()
	if be == nil { // the node is starting
		return delivery.Survey{Held: true}
	}
	known := be.Config.Eraser.Standing(of.Store) // a consumer may still have the stream's events of a deleted store
	since := slices.MinFunc([]time.Time{cmp.Or(known.Deleted, known.Origin), known.Origin}, time.Time.Compare)
	return s.survey(ctx, orphansQuestion{Origin: of, Except: except}, since)
}

// settle tells the store's former leaders that the consumer is done with these deliveries. Nodes drop a store one by
// one, so the drop itself may move its leader.
func (s surveyor) settle(ctx context.Context, subscription string, v *verdict) {
	s.survey(ctx, orphansQuestion{
		Store: v.store, Incarnation: v.incarnation, Subscription: subscription,
		Settled: delivery.HeldOf(v.Leases, v.Positions),
	}, time.Time{})
}
