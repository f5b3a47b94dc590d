package dashboard

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/server/overview"
)

// damaged is a node that requires users, and whose replica of one store is damaged.
type damaged struct {
	Source
	store string
}

func (damaged) Name() string                            { return "n1" }
func (damaged) Guarded() bool                           { return true }
func (damaged) Presents(_, _ string) (string, api.Role) { return "", "" }

func (d damaged) Situation() overview.Situation {
	return overview.Situation{
		Self: "n1", Own: &overview.Own{}, Facts: map[string]overview.Facts{"n1": {Damaged: []string{d.store}}},
	}
}

func (d damaged) Health() *api.HealthResponse {
	at := d.Situation()
	return at.Health()
}

// TestProbesWithoutAToken: a probe can exclude the replicas of users' stores, and learns no names.
func TestProbesWithoutAToken(t *testing.T) {
	for _, row := range []struct {
		store, path string
		want        int
	}{
		{"orders", "/readyz", http.StatusServiceUnavailable},
		{"orders", "/readyz?exclude=replicas", http.StatusOK},
		{api.ConfigStore, "/readyz?exclude=replicas", http.StatusServiceUnavailable},
	} {
		w := httptest.NewRecorder()
		(&guard{source: damaged{store: row.store}}).ServeHTTP(w, httptest.NewRequest(http.MethodGet, row.path, nil))
		if w.Code != row.want || strings.Contains(w.Body.String(), row.store) {
			t.Errorf("%s with %s damaged: %d, want %d: %s", row.path, row.store, w.Code, row.want, w.Body)
		}
	}
}
