package httpapi

import (
	"cmp"
	"net/http"
	"slices"
	"strings"

	"github.com/quorate/quorate/api"
)

// origins lists the other sites whose pages may use the API, in the form of the Origin header.
type origins []string

func newOrigins(sites []string) (o origins) {
	for _, site := range sites {
		site = strings.TrimRight(strings.ToLower(site), "/")
		if strings.HasPrefix(site, "https:") {
			site = strings.TrimSuffix(site, ":443")
		} else {
			site = strings.TrimSuffix(site, ":80")
		}
		o = append(o, site)
	}
	return o
}

// admit refuses the request of a page whose site is not listed, and lets other pages read the reply.
//
// A browser names the origin in every POST and in every request whose reply a page can read. For others, such
// as that of an image, it only indicates that they come from another site.
func (o origins) admit(r *http.Request, reply http.Header) *api.Error {
	origin, site := r.Header.Get("Origin"), r.Header.Get("Sec-Fetch-Site")
	switch _, host, _ := strings.Cut(origin, "://"); {
	case slices.Contains(o, origin):
		reply["Access-Control-Allow-Origin"], reply["Access-Control-Expose-Headers"] = []string{origin},
			[]string{"Retry-After"}
		return nil
	case site == "same-origin", site == "none": // the page is this site's, or the visitor has typed the address
		return nil
	case site == "" && (origin == "" || strings.EqualFold(host, r.Host)):
		return nil
	}
	return api.ErrForbidden.With("the request comes from a page of another site (%.200s); "+
		"start the node with --api-origin to allow it", cmp.Or(origin, "the browser does not name it"))
}

// preflight answers a browser's CORS preflight request.
func preflight(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Allow", "GET, POST, OPTIONS")
	h.Set("Access-Control-Allow-Methods", "GET, POST")
	h["Access-Control-Allow-Headers"] = r.Header["Access-Control-Request-Headers"] // unknown headers are dropped later
	h.Set("Access-Control-Max-Age", "7200")
	w.WriteHeader(http.StatusNoContent)
}

// fromBrowser reports whether a web page has sent the request.
func fromBrowser(r *http.Request) bool {
	return r.Header["Origin"] != nil || r.Header["Sec-Fetch-Dest"] != nil
}
