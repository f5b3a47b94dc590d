package feed

import (
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/form"
)

const headerPosition, headerID, headerSubject = "ce-position", "ce-id", "ce-subject"

// composer turns events into messages. Each message is valid until the next call.
type composer struct {
	subjects      api.Subjects
	store, stream string

	message nats.Msg
	plain   nats.Header // reused header of the last event with JSON data, no tags and no metadata
}

// event returns the message for e. JetStream accepts the message only if the stream's last sequence equals
// after.
func (c *composer) event(e *api.Event, after uint64) *nats.Msg {
	c.message = nats.Msg{Subject: c.stream + "." + e.Stream, Data: e.Body(), Header: c.plain}
	isPlain := e.Data != nil && len(e.Tags) == 0 && len(e.Metadata) == 0
	if h := c.plain; isPlain && h != nil { // reuse the header, since new ones would be most of a feed's allocations
		h[headerID][0], h["ce-type"][0], h[headerSubject][0], h["ce-time"][0] = e.ID, e.Type,
			e.Stream, api.FormatTime(e.Time)
		h["ce-version"][0], h[headerPosition][0], h[jetstream.ExpectedLastSeqHeader][0] = decimal(e.Version),
			decimal(e.Position), decimal(after)
		return &c.message
	}
	c.message.Header = form.EventHeaders(c.subjects, c.store, e)
	c.message.Header.Set(jetstream.ExpectedLastSeqHeader, decimal(after))
	if isPlain {
		c.plain = c.message.Header
	}
	return &c.message
}

// placeholder returns an empty message that occupies the sequence of a deleted event.
func (c *composer) placeholder(position, after uint64) *nats.Msg {
	return &nats.Msg{
		Subject: c.stream,
		Header:  nats.Header{headerPosition: {decimal(position)}, jetstream.ExpectedLastSeqHeader: {decimal(after)}},
	}
}
