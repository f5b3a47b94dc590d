package manual

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/quorate/quorate/internal/test/e2e"
)

// TestPrometheusWithTokenAndTLS: Prometheus accepts the settings that are commented out in the
// scrape configuration.
func TestPrometheusWithTokenAndTLS(t *testing.T) {
	t.Parallel()
	promtool := promtool(t)
	commented := regexp.MustCompile(`(?m)^    #(\w+: )`)
	config := deployed(t, "prometheus/prometheus.yaml")
	if n := len(commented.FindAll(config, -1)); n != 3 {
		t.Errorf("%d lines are comments, want those of authorization, scheme and tls_config", n)
	}
	dir := t.TempDir()
	for name, raw := range map[string][]byte{
		"prometheus.yaml": commented.ReplaceAll(config, []byte("    $1")),
		"rules.yaml":      deployed(t, "prometheus/rules.yaml"), "quorate.token": []byte("t"), "ca.pem": nil,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), raw, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	e2e.Run(t, promtool, "check", "config", filepath.Join(dir, "prometheus.yaml"))
}

// TestAlertsTellClustersApart: with several clusters in one Prometheus, each has its own alerts.
func TestAlertsTellClustersApart(t *testing.T) {
	t.Parallel()
	e2e.Run(t, promtool(t), "test", "rules", "../../../../deploy/prometheus/clusters_test.yaml")
}
