package httpapi

import (
	"net/url"
	"strings"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/form"
)

// Live events and feeds publish an event with the CloudEvents attributes that its metadata has, and their consumers
// serve many tenants. So a token for streams may set none that passes the event off as another, or that SDKs refuse.

// checkAttributes checks an event that a token for streams appends.
func checkAttributes(e *api.NewEvent, subjects api.Subjects) *api.Error {
	if len(e.Metadata) == 0 {
		return nil
	}
	a := (&api.Event{Metadata: e.Metadata}).CloudAttributes("") // without data, as if that were bytes
	_, badSource := url.Parse(a["source"])
	_, badSchema := url.Parse(a["dataschema"])
	switch {
	// Compat 0.4.0: its leaders and feeds publish that type, and the data then forges an event.
	case form.AnnouncesEvent(a["datacontenttype"]):
		return api.ErrForbidden.With("with a token for streams, the data cannot have the content type of a " +
			"CloudEvent; nothing was written; send the inner event by itself")
	case strings.HasPrefix(a["source"], subjects.Source("")):
		return api.ErrForbidden.With("a source that begins with %s stands for a store, so a token for streams cannot "+
			"use it; nothing was written", subjects.Source(""))
	case badSource != nil || badSchema != nil:
		return api.ErrBadRequest.With("with a token for streams, source and dataschema must be URIs; " +
			"nothing was written")
	case len(e.DataBase64) > 0 && form.DeclaresJSON(a["datacontenttype"]):
		return api.ErrBadRequest.With("with a token for streams, bytes cannot have a content type of JSON; " +
			"nothing was written; send JSON as application/json in UTF-8, or give the bytes another content type")
	}
	return nil
}
