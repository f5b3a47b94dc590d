package natsbus

import (
	"context"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
)

// streamNotices has the config store record each $erased that is with a consumer. The events of a recreated store wait
// for it, or that consumer would forget the new stream too.
type streamNotices struct{ *node }

// holdQuestion asks the config store's leader to record a delivery or, without AckWaitMS, to forget it.
type holdQuestion struct {
	configsvc.StreamNotice
	AckWaitMS int `json:"ack_wait_ms,omitempty"`
}

// hold must succeed before the consumer gets the page.
func (ns streamNotices) hold(page *api.SubscriptionFetchResponse) *api.Error {
	if len(page.Events) == 0 || page.Events[0].Erasure == 0 {
		return nil
	}
	q := holdQuestion{AckWaitMS: page.AckWaitMS}
	q.Store, q.Incarnation, q.Consumer, q.Lease = page.Store, page.Incarnation, page.Subscription, page.Lease
	_, err := askConfigLeader[bool](ns.node, askHold, q)
	return err
}

// release is called once the consumer is done. If it fails, the record times out.
func (ns streamNotices) release(subscription string, r receipt) {
	var q holdQuestion
	q.Store, q.Incarnation, q.Consumer, q.Lease = r.store, r.incarnation, subscription, r.lease
	_, _ = askConfigLeader[bool](ns.node, askHold, q)
}

// record runs on the config store's leader.
func (ns streamNotices) record(ctx context.Context, q holdQuestion) (bool, *api.Error) {
	notices := ns.backend.Load().Config.StreamNotices
	if q.AckWaitMS == 0 {
		return true, notices.Release(ctx, q.StreamNotice)
	}
	return true, notices.Hold(ctx, q.StreamNotice, time.Duration(q.AckWaitMS)*time.Millisecond)
}
