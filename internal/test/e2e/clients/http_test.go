package clients

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestHTTP looks at what a node serves to people, supervisors and Prometheus.
func TestHTTP(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		c.CreateStore(cl, "orders")
		get := func(path string) (int, string) {
			t.Helper()
			ctx, cancel := context.WithTimeout(context.Background(), e2e.RequestTimeout)
			defer cancel()
			req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+c.Nodes[0].HTTP+path, nil)
			if err != nil {
				t.Fatal(err)
			}
			res, err := http.DefaultClient.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			defer res.Body.Close()
			body, err := io.ReadAll(res.Body)
			if err != nil {
				t.Fatal(err)
			}
			return res.StatusCode, string(body)
		}
		for path, want := range map[string][]string{
			"/":        {"Quorate", "orders", "n1", "n2", "n3", "ready"},
			"/healthz": {"ok"},
			"/readyz":  {`"ready":true`},
			"/metrics": {"quorate_ready 1", `quorate_store_has_leader{store="orders"} 1`,
				`quorate_member_up{member="n2"} 1`, `quorate_log_total{what="syncs"}`,
				`quorate_transport_total{what="writes"}`, "go_goroutines"},
		} {
			testcluster.Eventually(t, path+" says how things are", func() error { // the page is updated a moment later
				code, body := get(path)
				for _, w := range want {
					if code != http.StatusOK || !strings.Contains(body, w) {
						return fmt.Errorf("%d, without %q:\n%.2000s", code, w, body[strings.Index(body, "<body")+1:])
					}
				}
				return nil
			})
		}
		if code, _ := get("/nosuch"); code != http.StatusNotFound {
			t.Errorf("/nosuch: %d", code)
		}
		if code, _ := get("/debug/pprof/"); code != http.StatusNotFound {
			t.Errorf("/debug/pprof/ without --pprof: %d", code)
		}
		c.Nodes[1].Kill()
		c.Nodes[2].Kill()
		for path, want := range map[string]int{"/readyz": http.StatusServiceUnavailable, "/": http.StatusOK} {
			testcluster.Eventually(t, path+" says that the node is not ready, the dead first", func() error {
				code, body := get(path)
				_, after, found := strings.Cut(body, "2 of 3 nodes are down: n2, n3")
				if code != want || !found || !strings.Contains(after, "config store has no leader") {
					return fmt.Errorf("%d, %.500s", code, body)
				}
				return nil
			})
		}
	})
}
