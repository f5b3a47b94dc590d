package form

import (
	"testing"

	"github.com/nats-io/nats.go"
)

func TestNoFormChangesText(t *testing.T) {
	const event = `{"specversion":"1.0","type":"T",`
	for name, m := range map[string]*nats.Msg{
		"JSON":                 received(nil, `{"events":[{"id":"b`+"\xe4"+`r","type":"T"}]}`),
		"a message id":         received(nats.Header{"Nats-Msg-Id": {"b\xe4r"}}, `{"events":[{"type":"T"}]}`),
		"the header of an id":  received(nats.Header{"ce-type": {"T"}, "ce-id": {"b\xe4r"}}, ""),
		"the header of a tag":  received(nats.Header{"ce-type": {"T"}, "tags": {"b\xe4r"}}, ""),
		"the header of source": received(nats.Header{"ce-type": {"T"}, "ce-source": {"b\xe4r"}}, ""),
		"a header's name":      received(nats.Header{"ce-type": {"T"}, "ce-b\xe4r": {"a"}}, ""),
		"a content type":       received(nats.Header{"ce-type": {"T"}, "content-type": {"text/b\xe4r"}}, "a"),
		"a structured id":      received(nil, event+`"id":"\ud83d"}`),
		"a structured source":  received(nil, event+`"source":"\ud83d"}`),
		"an attribute's name":  received(nil, event+`"\ud83d":"a"}`),
		"text as data":         received(nil, event+`"datacontenttype":"text/plain","data":"\ud83d"}`),
		"a batch":              received(nats.Header{"content-type": {BatchedMode}}, "["+event+`"tags":"\ud83d"}]`),
	} {
		a, _, err := decodeAppend(m, "s")
		if err == nil {
			err = a.Check()
		}
		if err == nil {
			t.Errorf("%s is accepted as %+v", name, a.Events)
		}
	}
	a, _, err := decodeAppend(received(nil, event+`"id":"\ufffd","data":"\ud83d"}`), "s")
	if err != nil || a.Events[0].ID != "\ufffd" || string(a.Events[0].Data) != `"\ud83d"` {
		t.Errorf("a CloudEvent that loses nothing: %+v, %v", a, err)
	}
}
