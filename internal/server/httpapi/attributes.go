package httpapi

import (
	"encoding/json"
	"net/url"
	"regexp"
	"strings"
	"time"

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
	// Without data, the content type is that of bytes. The late time lets no time of the sender count as invalid.
	a := (&api.Event{Metadata: e.Metadata, Time: time.Now().AddDate(1, 0, 0)}).CloudAttributes("")
	isJSON := func(data []byte) bool { return unportable(data) == "" && json.Valid(data) }
	switch {
	// Compat 0.4.0: its leaders and feeds publish that type, and the data then forges an event.
	case form.AnnouncesEvent(a["datacontenttype"]):
		return api.ErrForbidden.With("with a token for streams, the data cannot have the content type of a " +
			"CloudEvent; nothing was written; send the inner event by itself")
	case strings.HasPrefix(a["source"], subjects.Source("")):
		return api.ErrForbidden.With("a source that begins with %s stands for a store, so a token for streams cannot "+
			"use it; nothing was written", subjects.Source(""))
	case !isValidURI(a["source"], false) || a["dataschema"] != "" && !isValidURI(a["dataschema"], true):
		return api.ErrBadRequest.With("with a token for streams, a source must be a URI or a path, and a dataschema " +
			"a URI; nothing was written; percent-encode spaces and other special characters")
	case !form.IsStrictTime(a["time"]):
		return api.ErrBadRequest.With("with a token for streams, the time of a CloudEvent must be in RFC 3339, " +
			"as in 2026-03-04T05:06:07Z; nothing was written")
	case len(e.DataBase64) > 0 && form.DeclaresJSON(a["datacontenttype"]) && !isJSON(e.DataBase64):
		return api.ErrBadRequest.With("the event's bytes have a content type of JSON, and many consumers cannot " +
			"decode them; nothing was written; send JSON in UTF-8, or give the bytes another content type")
	}
	return nil
}

var uriCharacters = regexp.MustCompile(`^([\w.~:/?#[\]@!$&'()*+,;=-]|%[[:xdigit:]]{2})*$`)

// isValidURI reports whether the text is a URI reference of RFC 3986.
func isValidURI(text string, needsScheme bool) bool {
	u, err := url.Parse(text)
	return err == nil && uriCharacters.MatchString(text) && (u.IsAbs() || !needsScheme)
}
