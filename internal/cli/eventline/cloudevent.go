package eventline

import (
	"bytes"
	"cmp"
	"encoding/json"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/form"
)

// cloudEvent holds the members of a CloudEvent in the JSON format.
type cloudEvent map[string]json.RawMessage

// asCloudEvent returns nil if the object is not a CloudEvent.
func asCloudEvent(raw []byte) (c cloudEvent) {
	if !bytes.Contains(raw, []byte(`"specversion"`)) || json.Unmarshal(raw, &c) != nil || c["specversion"] == nil {
		return nil
	}
	return c
}

// read returns the same event that an append of raw would write, so that an import and an append recognise
// each other as retries. Unlike an append, it rejects an invalid time, since otherwise a whole file could
// lose its times.
func (c cloudEvent) read(raw []byte, o Options) (api.NewEvent, error) {
	if o.NoTimes {
		delete(c, "time")
		var err error
		if raw, err = api.Marshal(c); err != nil {
			return api.NewEvent{}, err
		}
	}
	e, err := form.StructuredEvent(raw)
	if err != nil {
		return api.NewEvent{}, err
	}
	if time := c["time"]; time != nil {
		var timed api.NewEvent
		if err := api.Unmarshal([]byte(`{"time":`+string(time)+`}`), &timed); err != nil {
			return api.NewEvent{}, err
		}
		e.Time = timed.Time
	}
	e.Stream = o.Stream
	if e.Stream == "" {
		if e.Stream, err = c.stream(cmp.Or(o.StreamAttribute, "subject")); err != nil {
			return api.NewEvent{}, err
		}
	}
	return *e, nil
}

// stream returns the stream name in the attribute, which may be a string or a number.
func (c cloudEvent) stream(attribute string) (string, *api.Error) {
	const instead = "name another attribute, as in --stream-attribute source, " +
		"or put all into one stream with quorate append STORE STREAM --ndjson"
	var name string
	var number json.Number
	if json.Unmarshal(c[attribute], &name) != nil && json.Unmarshal(c[attribute], &number) == nil {
		name = number.String()
	}
	if name == "" {
		return "", api.ErrBadName.With("the CloudEvent has no %q that names its stream; %s", attribute, instead)
	}
	if err := api.CheckStreamName(name); err != nil {
		return "", err.With("the CloudEvent's %q is its stream: %s; or %s", attribute, err.Description, instead)
	}
	return name, nil
}
