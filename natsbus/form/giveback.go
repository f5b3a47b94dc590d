package form

import (
	"bytes"
	"encoding/json"

	"github.com/quorate/quorate/api"
)

// GiveBack returns the request that gives the events of a fetch's answer back without counting an attempt.
// The payload is nil if the answer has no events, or is not the answer to a fetch.
func GiveBack(subjects api.Subjects, answer []byte) (subject string, payload []byte) {
	var res struct {
		api.Reply
		Store        string `json:"store"`
		Subscription string `json:"subscription"`
		ID           uint64 `json:"id"`
		Events       []struct {
			Position uint64 `json:"position"`
			Attempt  int    `json:"attempt"`
			Erasure  uint64 `json:"erasure"`
			Receipt  string `json:"receipt"`
		} `json:"events"`
	}
	if json.Unmarshal(answer, &res) != nil || len(res.Events) == 0 ||
		res.Type != api.TypeSubscriptionFetch && res.Type != api.TypeFetch {
		return "", nil
	}
	nack, all := api.SubscriptionNackRequest{ID: res.ID, Unseen: true}, api.NackRequest{Unseen: true}
	for _, e := range res.Events {
		all.Receipts, nack.Erasure = append(all.Receipts, e.Receipt), e.Erasure
		if e.Erasure == 0 {
			nack.Positions, nack.Attempts = append(nack.Positions, e.Position), append(nack.Attempts, e.Attempt)
		}
	}
	if res.Type == api.TypeFetch {
		payload, _ = api.Marshal(all) // cannot fail: it has only text
		return subjects.Write(api.ClusterStore, "nack", res.Subscription), payload
	}
	payload, _ = api.Marshal(nack) // cannot fail: nack has only numbers
	return subjects.Write(res.Store, "subscription.nack", res.Subscription), payload
}

// Confirm returns the request that acknowledges the events in the answer to a subscription's fetch, if its client
// need not do that. Otherwise the payload is nil.
func Confirm(subjects api.Subjects, answer []byte) (subject string, payload []byte) {
	if head, _, _ := bytes.Cut(answer, []byte(`"events":`)); bytes.Contains(head, []byte(`"ack_wait_ms":`)) {
		return "", nil // the usual case, which needs no decoding
	}
	var res api.SubscriptionFetchResponse
	if json.Unmarshal(answer, &res) != nil || len(res.Events) == 0 || res.AckWaitMS > 0 {
		return "", nil
	}
	ack := api.SubscriptionAckRequest{ID: res.ID}
	for i := range res.Events {
		ack.Positions = append(ack.Positions, res.Events[i].Position)
	}
	payload, _ = api.Marshal(ack) // cannot fail: it has only numbers
	return subjects.Write(res.Store, "subscription.ack", res.Subscription), payload
}
