package form

import (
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
		} `json:"events"`
	}
	if json.Unmarshal(answer, &res) != nil || res.Type != api.TypeSubscriptionFetch || len(res.Events) == 0 {
		return "", nil
	}
	nack := api.SubscriptionNackRequest{ID: res.ID, Unseen: true}
	for _, e := range res.Events {
		nack.Positions, nack.Attempts = append(nack.Positions, e.Position), append(nack.Attempts, e.Attempt)
	}
	payload, _ = api.Marshal(nack) // cannot fail: nack has only numbers
	return subjects.Write(res.Store, "subscription.nack", res.Subscription), payload
}
