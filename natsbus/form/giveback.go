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
		Incarnation  uint64 `json:"incarnation"`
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
	nack := api.SubscriptionNackRequest{ID: res.ID, Incarnation: res.Incarnation, Unseen: true}
	all := api.NackRequest{Unseen: true}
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

// Confirm returns the request that acknowledges what a fetch's answer marks as unconfirmed, and the answer without
// that mark. The payload is nil if there is no mark.
func Confirm(subjects api.Subjects, answer []byte) (subject string, payload, unmarked []byte) {
	if head, _, _ := bytes.Cut(answer, []byte(`"events":`)); !bytes.Contains(head, []byte(`"unconfirmed":`)) {
		return "", nil, answer
	}
	// Encoding what was just decoded cannot fail.
	var all api.FetchResponse
	if json.Unmarshal(answer, &all) == nil { // in the answer of one subscription, the mark is no list
		payload, _ = api.Marshal(api.AckRequest{Receipts: all.Unconfirmed})
		all.Unconfirmed = nil
		unmarked, _ = api.Marshal(&all)
		return subjects.Write(api.ClusterStore, "ack", all.Subscription), payload, unmarked
	}
	var one api.SubscriptionFetchResponse
	if json.Unmarshal(answer, &one) != nil {
		return "", nil, answer
	}
	ack := api.SubscriptionAckRequest{ID: one.ID, Incarnation: one.Incarnation}
	for i := range one.Events {
		ack.Positions = append(ack.Positions, one.Events[i].Position)
	}
	one.Unconfirmed = false
	payload, _ = api.Marshal(ack)
	unmarked, _ = api.Marshal(&one)
	return subjects.Write(one.Store, "subscription.ack", one.Subscription), payload, unmarked
}
