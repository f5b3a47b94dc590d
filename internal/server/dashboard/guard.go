package dashboard

import (
	"encoding/json"
	"net/http"
	"strings"

	"github.com/quorate/quorate/api"
)

// guard checks that a visitor may see a path. If the cluster requires users and the port is reachable from
// other machines, the visitor needs a user's token, as the Basic password or as a Bearer token.
type guard struct {
	source Source
	next   http.Handler
}

func (g *guard) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !g.source.Guarded() || r.URL.Path == "/healthz" {
		g.next.ServeHTTP(w, r)
		return
	}
	need := api.Monitor
	if strings.HasPrefix(r.URL.Path, "/debug/") {
		need = api.ClusterAdmin
	}
	user, secret, _ := r.BasicAuth()
	if token, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer "); ok {
		secret = strings.TrimSpace(token)
	}
	name, role := g.source.Presents(user, secret)
	switch {
	case role == api.ClusterAdmin || role == need:
		g.next.ServeHTTP(w, r)
	case r.URL.Path == "/readyz": // load balancers and container supervisors have no token
		answerReady(w, &api.HealthResponse{
			Type: api.TypeHealth, Node: g.source.Name(), Ready: readiness(g.source, r).Ready,
		})
	case name != "":
		http.Error(w, "user "+name+" may not see this: it needs the role "+string(need), http.StatusForbidden)
	default:
		w.Header().Set("WWW-Authenticate", `Basic realm="quorate", charset="UTF-8"`)
		http.Error(w, "this needs a user's name and token. An admin creates them: quorate auth add NAME --role "+
			string(need)+" --token", http.StatusUnauthorized)
	}
}

// readiness returns what /readyz answers. The parameter exclude=replicas is for load balancers: one store
// that is damaged everywhere must not take all nodes out of rotation.
func readiness(s Source, r *http.Request) *api.HealthResponse {
	if r.URL.Query().Get("exclude") != "replicas" {
		return s.Health()
	}
	at := s.Situation()
	return at.Serving()
}

func answerReady(w http.ResponseWriter, h *api.HealthResponse) {
	w.Header().Set("Content-Type", "application/json")
	if !h.Ready {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	json.NewEncoder(w).Encode(h)
}
