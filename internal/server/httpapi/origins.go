package httpapi

import (
	"cmp"
	"net/http"
	"strings"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/hosts"
	"github.com/quorate/quorate/internal/base/nodetls"
)

// admitOrigin refuses the request of a page whose site is not listed, and lets other pages read the reply.
//
// A browser names the origin in every POST and in every request whose reply a page can read. For others, such
// as that of an image, it only indicates that they come from another site.
func admitOrigin(o hosts.Origins, r *http.Request, reply http.Header) *api.Error {
	origin, site := r.Header.Get("Origin"), r.Header.Get("Sec-Fetch-Site")
	switch _, host, isURL := strings.Cut(origin, "://"); {
	case o.Has(origin):
		reply["Access-Control-Allow-Origin"], reply["Access-Control-Expose-Headers"] = []string{origin},
			[]string{"Retry-After, " + api.HeaderWarning}
		return nil
	case site == "same-origin", site == "none": // the page is this site's, or the visitor has typed the address
		return nil
	case site == "" && (!isURL && origin != "null" || strings.EqualFold(host, r.Host)):
		return nil // a sender of CloudEvents may give its bare host name, which no browser does
	}
	return api.ErrForbidden.With("the request comes from a page of another site (%.200s); "+
		"start the node with --api-origin to allow it", cmp.Or(origin, "the browser does not name it"))
}

// allowCredentials lets a listed site's sendBeacon through, which sends nothing otherwise. A page must not read with
// the visitor's certificate, which is the only credential that a browser adds by itself.
func allowCredentials(r *http.Request, reply http.Header) {
	if reply["Access-Control-Allow-Origin"] != nil && nodetls.ClientNames(nodetls.StateOf(r.Context())) == nil {
		reply["Access-Control-Allow-Credentials"] = []string{"true"}
	}
}

// mostEchoed bounds a header that a reply repeats. A proxy takes a node for broken if its headers exceed 4 KiB.
const mostEchoed = 1 << 10

// preflight answers a browser's CORS preflight request.
func (s *Server) preflight(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Allow", "GET, HEAD, POST, OPTIONS")
	h.Set("Access-Control-Allow-Methods", "GET, HEAD, POST")
	if asked := strings.Join(r.Header["Access-Control-Request-Headers"], ","); asked != "" && len(asked) <= mostEchoed {
		h.Set("Access-Control-Allow-Headers", asked) // unknown headers are dropped later
	}
	h.Set("Access-Control-Max-Age", "7200")
	s.send(w, http.StatusNoContent)
}

// fromBrowser reports whether a web page has sent the request, or the EventSource of Node.js.
func fromBrowser(r *http.Request) bool {
	return r.Header["Origin"] != nil || r.Header["Sec-Fetch-Dest"] != nil ||
		r.Header["Sec-Fetch-Mode"] != nil && r.Header.Get("Cache-Control") == "no-cache"
}
