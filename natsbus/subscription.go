package natsbus

import (
	"cmp"
	"strings"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores"
)

// newSubscriptionChange decodes a request of a subscription's verb.
func newSubscriptionChange(r *request) (*write, *api.Error) {
	verb, _ := strings.CutPrefix(r.subject.Verb, "subscription.")
	if verb == "ack" && strings.Contains(r.subject.Name, ".") {
		return newPushAck(r)
	}
	name, raw := r.subject.Name, r.msg.Data
	if _, known := api.FindVerb(r.subject); !known {
		return nil, api.UnknownVerb(r.subject)
	}
	if err := api.CheckSubscriptionName(name); err != nil {
		return nil, err
	}
	w := change(raw)
	if verb == "ack" || verb == "nack" {
		w.Weight = 0 // they come in crowds, which the subscription itself bounds
	}
	var err *api.Error
	switch verb {
	case "create":
		var q api.SubscriptionConfig
		if err = w.decode(raw, &q); err == nil {
			err = q.Complete(r.at.cfg.Server.Prefix)
		}
		if err == nil && q.DeliverSubject != "" {
			err = r.mayHavePushed(q.DeliverSubject)
		}
		w.begins(func(s *stores.Store, done stores.Done) *api.Error { return s.CreateSubscription(name, q, done) })
	case "update":
		var q api.SubscriptionUpdateRequest
		err = w.decode(raw, &q)
		if to := q.DeliverSubject; err == nil && to != nil && *to != "" {
			err = cmp.Or(api.CheckDeliverSubject(*to, r.at.cfg.Server.Prefix), r.mayHavePushed(*to))
		}
		w.begins(func(s *stores.Store, done stores.Done) *api.Error { return s.UpdateSubscription(name, q, done) })
	case "fetch":
		return newFetch(r)
	case "ack":
		var q api.SubscriptionAckRequest
		err = w.decode(raw, &q)
		w.begins(func(s *stores.Store, done stores.Done) *api.Error { return s.AckSubscription(name, q, done) })
	case "nack":
		var q api.SubscriptionNackRequest
		err = w.decode(raw, &q)
		w.begins(func(s *stores.Store, done stores.Done) *api.Error { return s.NackSubscription(name, q, done) })
	case "replay":
		var q api.SubscriptionReplayRequest
		err = w.decode(raw, &q)
		w.begins(func(s *stores.Store, done stores.Done) *api.Error { return s.ReplaySubscription(name, q, done) })
	case "drop":
		var q api.SubscriptionDropRequest
		err = w.decode(raw, &q)
		w.begins(func(s *stores.Store, done stores.Done) *api.Error { return s.DropParked(name, q, done) })
	case "delete":
		err = w.decode(raw, &api.SubscriptionDeleteRequest{})
		w.begins(func(s *stores.Store, done stores.Done) *api.Error { return s.DeleteSubscription(name, done) })
	}
	return w, err
}
