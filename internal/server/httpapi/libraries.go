package httpapi

import (
	"net/http"
	"strings"
)

// dialect is how a stream departs from the usual form, for libraries that would otherwise lose or change events. The
// standard allows each of these, but programs that read the usual form by hand may rely on it.
type dialect struct {
	// idLast puts a message's id after its data. Polyfills of EventSource resume with an id as soon as they have read
	// its line, and so skip an event whose message was cut off.
	idLast bool
	// charset adds UTF-8 to the content type. Python's requests takes text without a charset for Latin-1.
	charset bool
}

func dialectOf(r *http.Request, resume resumption) dialect {
	h := r.Header
	mayBePolyfill := isBrowser(h) || h["Sec-Fetch-Mode"] != nil || h.Get("Cache-Control") == "no-cache"
	return dialect{
		idLast:  mayBePolyfill && (resume.narrow || resume.marked), // no program for 0.4.0 has either
		charset: strings.Contains(r.UserAgent(), "python-requests"),
	}
}

func (d dialect) contentType() string {
	if d.charset {
		return eventStream + "; charset=utf-8"
	}
	return eventStream
}

// isJavaScript reports whether a browser, fetch or a common library of Node has sent the request.
func isJavaScript(h http.Header) bool {
	agent := h.Get("User-Agent")
	return isBrowser(h) || h["Sec-Fetch-Mode"] != nil || strings.HasPrefix(agent, "axios/") ||
		strings.HasPrefix(agent, "node") || strings.HasPrefix(agent, "got ")
}
