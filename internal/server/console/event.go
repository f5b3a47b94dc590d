package console

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/quorate/quorate/api"
)

type eventData struct {
	api.Event
	Content, Meta              *body
	By, Causation, Correlation string
	Trace, TraceURL            string
	Cause                      *api.Event // nil if the index of ids does not have it
	Deliveries                 []api.Delivery
	More                       int // the number of further deliveries
	FromLeader                 bool
}

// event reads the event that the URL names.
func (v *visit) event() (api.Event, error) {
	e, found, err := v.store.Event(v.ctx,
		api.EventRequest{ReadOptions: v.options, Position: positionOf(v.Param("position")), ID: v.Param("id")})
	if err == nil && !found {
		err = &api.Error{
			Code:        404,
			Description: "the store has no such event: it was not appended yet, or it is gone from its stream",
		}
	}
	return e, err
}

func eventPage(v *visit) (any, error) {
	if err := v.openStore(); err != nil {
		return nil, err
	}
	e, err := v.event()
	if err != nil {
		return nil, err
	}
	v.Title, v.Every = e.Type, 3
	d := &eventData{
		Event:   e,
		Content: bodyOf("Data", e.Data, e.DataBase64, v.To("download", "position", e.Position)),
		Meta:    bodyOf("Metadata", e.Metadata, nil, v.To("download", "position", e.Position, "part", "metadata")),
	}
	if err := d.trace(v); err != nil {
		return nil, err
	}
	ask := api.OutcomesRequest{Position: e.Position}
	if v.Stale { // otherwise the leader answers, since it knows what is in flight
		ask.ReadOptions = v.options
	}
	res, err := v.store.Outcomes(v.ctx, ask)
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(res.Deliveries, func(a, b api.Delivery) int {
		return cmp.Compare(slices.Index(api.DeliveryStates, a.State), slices.Index(api.DeliveryStates, b.State))
	})
	d.Deliveries, d.FromLeader = res.Deliveries, res.FromLeader
	if v.Param("subscriptions") == "" {
		d.Deliveries, d.More = first(d.Deliveries, fewSubscriptions)
	}
	return d, nil
}

// trace reads the event's user, trace, causation and correlation from its metadata.
func (d *eventData) trace(v *visit) error {
	var metadata map[string]json.RawMessage
	json.Unmarshal(d.Metadata, &metadata) // an event may have no metadata
	text := func(key string) (s string) {
		if len(metadata[key]) <= api.MaxSearchText { // a longer value is shown only as part of the metadata
			json.Unmarshal(metadata[key], &s) // a value that is not a string leaves s empty
		}
		return s
	}
	d.By, d.Causation, d.Correlation = text(api.MetadataUser), text(api.HeaderCausation), text(api.HeaderCorrelation)
	if m := traceparent.FindStringSubmatch(text(api.HeaderTraceparent)); m != nil {
		d.Trace, d.TraceURL = m[1], v.console.TraceURL.of(m[1])
	}
	if api.CheckEventID(d.Causation) != nil {
		return nil
	}
	cause, found, err := v.store.Event(v.ctx,
		api.EventRequest{ReadOptions: v.options, ID: d.Causation, Source: text("ce-source")})
	if found {
		d.Cause = &cause
	}
	return err
}

// file is a response that the browser downloads, and never shows or runs.
type file []byte

// download returns data as a file.
func download(v *visit) (any, error) {
	if err := v.openStore(); err != nil {
		return nil, err
	}
	name, data, err := v.file()
	if err != nil {
		return nil, err
	}
	ending := "bin"
	if json.Valid(data) {
		ending = "json"
	}
	v.w.Header().Set("Content-Type", "application/octet-stream")
	v.w.Header().Set("Content-Disposition", fmt.Sprintf(`attachment; filename="%s-%s.%s"`, v.Store, name, ending))
	return file(data), nil
}

func (v *visit) file() (name string, data []byte, err error) {
	if stream := v.Param("snapshot"); stream != "" {
		s, err := v.store.Snapshot(v.ctx, stream)
		if err != nil {
			return "", nil, err
		}
		return "snapshot", s.Body(), nil
	}
	e, err := v.event()
	if v.Param("part") == "metadata" {
		return plain(e.Position) + "-metadata", e.Metadata, err
	}
	return plain(e.Position), e.Body(), err
}
