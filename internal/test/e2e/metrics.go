package e2e

import (
	"io"
	"net/http"
	"testing"

	"github.com/quorate/quorate/internal/test/testcluster"
)

// Scrape returns the body of the node's /metrics.
func Scrape(t *testing.T, n *testcluster.Node) []byte {
	t.Helper()
	res, err := http.Get("http://" + n.HTTP + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil || res.StatusCode != http.StatusOK {
		t.Fatalf("%s: %v", res.Status, err)
	}
	return body
}

// MetricsOf returns the text of the node's /metrics, whatever the HTTP status is.
func MetricsOf(t testing.TB, n *testcluster.Node) string {
	t.Helper()
	res, err := http.Get("http://" + n.HTTP + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(body)
}
