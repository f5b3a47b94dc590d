package natsbus

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/form"
	"github.com/quorate/quorate/natsbus/server"
	"github.com/quorate/quorate/stores"
	"github.com/quorate/quorate/stores/delivery"
	"github.com/quorate/quorate/stores/replica"
)

// A subscription with a deliver_subject publishes its events there like live events, but with a reply
// subject. A client acknowledges an event by responding, and "+ACK" acknowledges too. The other responses are
// the same as in JetStream.
const (
	// Not processed; may be followed by {"delay_ms":…,"reason":…}, {"later_ms":…}, or JetStream's {"delay":…}
	// in nanoseconds.
	wordNak      = "-NAK"
	wordTerm     = "+TERM" // park the event; the rest of the body is the reason
	wordProgress = "+WPI"  // still in progress: restart the acknowledgement timer

	headerAttempt = "Quorate-Attempt"
	headerDue     = "Quorate-Due"
)

var _ delivery.Pusher = (*Publisher)(nil)

// Wanted implements delivery.Pusher.
func (p *Publisher) Wanted(store, subject string) bool {
	if p.foreign() != "" { // a pushed event's acknowledgement would be refused, or go to the other cluster
		return false
	}
	return p.mayPush(store, subject) == nil &&
		(p.server.Clients.Interest(subject) > 0 || p.hub.WantsPush(store, subject))
}

// Push implements delivery.Pusher.
func (p *Publisher) Push(
	s *replica.Replica, subscription string, id uint64, config *api.SubscriptionConfig, e *api.DeliveredEvent,
) error {
	m := &nats.Msg{
		Subject: config.DeliverSubject, Data: e.Body(), Header: form.EventHeaders(p.subjects, s.Name(), &e.Event),
	}
	m.Header[headerAttempt] = []string{strconv.Itoa(e.Attempt)}
	if !e.Due.IsZero() {
		m.Header[headerDue] = []string{api.FormatTime(e.Due)}
	}
	if config.Ack != api.AckNone {
		m.Reply = p.subjects.Write(s.Name(), "subscription.ack", fmt.Sprintf("%s.%d.%d.%d",
			subscription, e.Position, id, e.Attempt))
	}
	if p.hub.Push(s.Name(), m) {
		return nil
	}
	return p.server.Clients.PublishMsg(m)
}

// newPushAck decodes a consumer's response to a pushed event. Its subject is
// write.subscription.ack.<name>.<position>.<id of the subscription>.<attempt>. Without the last two tokens,
// as when it is typed by hand, it applies to whichever subscription has the name, and whichever delivery is
// in flight.
func newPushAck(r *request) (*write, *api.Error) {
	name, last, _ := strings.Cut(r.subject.Name, ".")
	var of [3]uint64 // position, id, attempt
	for i, token := range strings.Split(last, ".") {
		n, err := strconv.ParseUint(token, 10, 63)
		if err != nil || i == len(of) {
			return nil, api.ErrBadSubject.With("%q is not a position, "+
				"with or without a subscription's id and an attempt; a subject that acknowledges one event is "+
				"…write.subscription.ack.<name>.<position>.<id>.<attempt>", last)
		}
		of[i] = n
	}
	position, id := of[0], of[1]
	if err := api.CheckSubscriptionName(name); err != nil {
		return nil, err
	}
	h := form.Lower(r.msg.Header)
	code, why := h[strings.ToLower(api.HeaderErrorCode)], h[strings.ToLower(api.HeaderError)]
	raw := r.msg.Data
	w := change(nil).of(api.SubscriptionAckRequest{})
	w.Weight, w.Payload = 0, func() ([]byte, error) { return raw, nil }
	nack := api.SubscriptionNackRequest{Positions: []uint64{position}, ID: id}
	if of[2] > 0 {
		nack.Attempts = []int{int(of[2])}
	}
	switch body := bytes.TrimSpace(raw); {
	case bytes.HasPrefix(body, []byte(wordNak)):
		var q struct {
			DelayMS int           `json:"delay_ms"`
			Delay   time.Duration `json:"delay"`
			LaterMS api.Delays    `json:"later_ms"`
			Reason  string        `json:"reason"`
		}
		if err := api.Unmarshal(body[len(wordNak):], &q); err != nil {
			return nil, err
		}
		nack.DelayMS, nack.LaterMS, nack.Reason = max(q.DelayMS, int(q.Delay.Milliseconds())), q.LaterMS, q.Reason
	case bytes.HasPrefix(body, []byte(wordTerm)):
		nack.Park, nack.Reason = true, string(bytes.TrimSpace(body[len(wordTerm):]))
	case bytes.HasPrefix(body, []byte(wordProgress)):
		w.begins(func(s *stores.Store, done replica.Done) *api.Error {
			return s.ExtendSubscription(name, id, position, done)
		})
		return w, nil
	case code != "" || why != "": // the consumer is a service and reports an error
		nack.Reason = why
	default:
		w.begins(func(s *stores.Store, done replica.Done) *api.Error {
			return s.AckSubscription(name, api.SubscriptionAckRequest{Positions: nack.Positions, ID: id}, done)
		})
		return w, nil
	}
	nack.Reason = strings.ToValidUTF8(nack.Reason[:min(len(nack.Reason), api.MaxReason)], "")
	if !nack.Park && len(nack.LaterMS) == 0 { // put the details into the payload, because forwarding drops the headers
		details, err := api.Marshal(map[string]any{"delay_ms": nack.DelayMS, "reason": nack.Reason})
		if err != nil {
			return nil, api.ErrInternal.With("encode the request: %v", err)
		}
		raw = append([]byte(wordNak+" "), details...)
	}
	w.of(nack)
	w.begins(func(s *stores.Store, done replica.Done) *api.Error { return s.NackSubscription(name, nack, done) })
	return w, nil
}

// mayHavePushed refuses a deliver_subject that the asker must not choose. Users and clients of a hub must
// not send anything to other clients, so they may only have events pushed to subjects that only the store's
// users can receive.
func (r *request) mayHavePushed(subject string) *api.Error {
	err := r.at.mayPush(r.subject.Store, subject)
	own := r.at.subjects.Push(r.subject.Store, "")
	if err == nil && (r.fromHub || r.asker != server.NoUser) && !strings.HasPrefix(subject, own) {
		return api.ErrBadRequest.With("deliver_subject %q cannot be received by any user or by any client of a hub; "+
			"choose one under %s, as in %smail", subject, own, own)
	}
	return err
}
