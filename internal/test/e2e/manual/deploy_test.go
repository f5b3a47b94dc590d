package manual

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/grafana/grafana-foundation-sdk/go/cog"
	"github.com/grafana/grafana-foundation-sdk/go/dashboard"
	"github.com/grafana/grafana-foundation-sdk/go/prometheus"
	"github.com/grafana/grafana-foundation-sdk/go/stat"
	"github.com/grafana/grafana-foundation-sdk/go/timeseries"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

func deployed(t *testing.T, name string) []byte {
	t.Helper()
	raw, err := os.ReadFile(filepath.Join("../../../../deploy", name))
	if err != nil {
		t.Fatal(err)
	}
	return raw
}

var metricName = regexp.MustCompile(`\b(?:quorate|process|go)_[a-z0-9_]+`)

// TestDeployNamesWhatExists: a node exports every metric that an alert, a panel or the manual names, and the
// manual lists every metric of Quorate.
func TestDeployNamesWhatExists(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, 1)
	cl := c.Client()
	c.CreateStore(cl, "orders")
	if _, err := cl.Store("orders").Subscription("mail").Create(t.Context(), api.SubscriptionConfig{}); err != nil {
		t.Fatal(err)
	}
	e2e.NewReaderShell(t, "NATS_URL="+c.Nodes[0].URL()).Paste("quorate backup orders --expect-every 24h")
	schema := api.SchemaPutRequest{Stores: []string{"orders"}, Schema: []byte(`{"properties":{"Placed":{}}}`)}
	if _, err := cl.PutSchema(t.Context(), "shop", schema); err != nil {
		t.Fatal(err)
	}
	clerk := e2e.NewIdentity(t)
	if _, err := cl.PutUser(t.Context(), "clerk", api.UserPutRequest{Keys: []string{clerk.Key}}); err != nil {
		t.Fatal(err)
	}
	if _, err := client.New(c.Nodes[0].Connect(clerk.Login())).Users(t.Context()); !errors.Is(err, api.ErrForbidden) {
		t.Fatalf("somebody without a role lists users: %v", err)
	}
	var exists []string
	for line := range strings.SplitSeq(string(e2e.Scrape(t, c.Nodes[0])), "\n") {
		if name := metricName.FindString(line); name != "" && !strings.HasPrefix(line, "#") &&
			!slices.Contains(exists, name) {
			exists = append(exists, name)
		}
	}
	for _, file := range []string{"prometheus/rules.yaml", "prometheus/rules_test.yaml", "grafana/dashboard.json"} {
		names := metricName.FindAllString(string(deployed(t, file)), -1)
		if len(names) < 15 {
			t.Errorf("%s names %d metrics only", file, len(names))
		}
		for _, name := range names {
			if !slices.Contains(exists, name) {
				t.Errorf("%s names %s, which a node does not give out", file, name)
			}
		}
	}
	manual := string(deployed(t, "../docs/metrics.md"))
	ours := func(name string) bool { return strings.HasPrefix(name, "quorate_") }
	for _, name := range metricName.FindAllString(manual, -1) {
		if ours(name) && !slices.Contains(exists, name) && !slices.Contains(exists, name+"_count") {
			t.Errorf("docs/metrics.md names %s, which a node does not give out", name)
		}
	}
	histogram := regexp.MustCompile(`_seconds_(bucket|sum|count)$`)
	for _, name := range exists {
		name = histogram.ReplaceAllString(name, "_seconds")
		if ours(name) && !strings.Contains(manual, "`"+name+"`") {
			t.Errorf("docs/metrics.md lacks %s", name)
		}
	}
}

// TestGrafanaTakesTheDashboard validates the dashboard against Grafana's own schema.
func TestGrafanaTakesTheDashboard(t *testing.T) {
	t.Parallel()
	runtime := cog.NewRuntime()
	runtime.RegisterPanelcfgVariant(timeseries.VariantConfig())
	runtime.RegisterPanelcfgVariant(stat.VariantConfig())
	runtime.RegisterDataqueryVariant(prometheus.VariantConfig())
	raw := deployed(t, "grafana/dashboard.json")
	var strict, d dashboard.Dashboard //lint:ignore SA1019 every Grafana imports this form, and only new ones the next
	// A valid dashboard yields an empty list of errors. The strict decoder also leaves out the panels.
	if err := strict.UnmarshalJSONStrict(raw); err != nil && err.Error() != "" {
		t.Fatal(err)
	}
	if err := json.Unmarshal(raw, &d); err != nil {
		t.Fatal(err)
	}
	if err := d.Validate(); err != nil {
		t.Error(err)
	}
	ids := map[uint32]bool{}
	for _, p := range d.Panels {
		if p.Panel == nil {
			continue // a row
		}
		if p.Panel.Id == nil || ids[*p.Panel.Id] {
			t.Errorf("panel %s has no id of its own", *p.Panel.Title)
		} else {
			ids[*p.Panel.Id] = true
		}
		if len(p.Panel.Targets) == 0 {
			t.Errorf("panel %s shows nothing", *p.Panel.Title)
		}
	}
	if len(ids) < 20 {
		t.Errorf("only %d panels", len(ids))
	}
}

// promtool returns the path of Prometheus' own checker.
func promtool(t *testing.T) string {
	t.Helper()
	path, err := exec.LookPath("promtool")
	if err != nil {
		t.Skip("NOT RUN: there is no promtool; make e2e installs Debian's package prometheus when it is run as root")
	}
	return path
}

// TestAlerts: Prometheus accepts the rules and the scrape configuration, every alert is raised when it should
// be, and none for a sound cluster.
func TestAlerts(t *testing.T) {
	e2e.Soak(t)
	t.Parallel()
	promtool := promtool(t)
	e2e.Run(t, promtool, "check", "rules", "../../../../deploy/prometheus/rules.yaml")
	e2e.Run(t, promtool, "check", "config", "../../../../deploy/prometheus/prometheus.yaml")
	e2e.Run(t, promtool, "test", "rules", "../../../../deploy/prometheus/rules_test.yaml")
}

// TestPanelsAskWhatPrometheusUnderstands lets promtool parse the panels' queries as if they were rules.
func TestPanelsAskWhatPrometheusUnderstands(t *testing.T) {
	t.Parallel()
	promtool := promtool(t)
	var d struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	if err := json.Unmarshal(deployed(t, "grafana/dashboard.json"), &d); err != nil {
		t.Fatal(err)
	}
	type rule struct {
		Record string `json:"record"`
		Expr   string `json:"expr"`
	}
	var rules []rule
	for _, p := range d.Panels {
		for _, target := range p.Targets {
			expr := strings.NewReplacer("$job", "quorate", "$instance", ".*",
				"$__rate_interval", "1m").Replace(target.Expr)
			if strings.Contains(expr, "$") {
				t.Errorf("%s has a variable that nobody fills in", target.Expr)
			}
			rules = append(rules, rule{fmt.Sprintf("panel:%d", len(rules)), expr})
		}
	}
	if len(rules) < 30 {
		t.Errorf("only %d questions", len(rules))
	}
	// JSON is valid YAML.
	raw, err := json.Marshal(map[string]any{"groups": []any{map[string]any{"name": "panels", "rules": rules}}})
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "panels.yaml")
	if err := os.WriteFile(file, raw, 0o600); err != nil {
		t.Fatal(err)
	}
	e2e.Run(t, promtool, "check", "rules", file)
}

var alertRule = regexp.MustCompile(`(?s)- alert: (\w+)\n(.*?)(?:\n\n|$)`)

// TestAlertsSayWhatToDo: each alert has a severity, a sentence, and a link to a part of the manual that
// exists. Each alert is also tested.
func TestAlertsSayWhatToDo(t *testing.T) {
	t.Parallel()
	rules, tests := string(deployed(t, "prometheus/rules.yaml")), string(deployed(t, "prometheus/rules_test.yaml"))
	var headings []string
	for line := range strings.SplitSeq(string(deployed(t, "../docs/metrics.md")), "\n") {
		if title, ok := strings.CutPrefix(line, "## "); ok {
			headings = append(headings, strings.ReplaceAll(strings.ToLower(strings.Trim(title, "?")), " ", "-"))
		}
	}
	severity := regexp.MustCompile(`severity: (critical|warning)\n`)
	sentence := regexp.MustCompile(`summary: ".{30,}: .{10,}\."\n`) // what the alert means, and what to do
	link := regexp.MustCompile(
		`runbook_url: https://github\.com/quorate/quorate/blob/main/docs/metrics\.md#([a-z-]+)(?:\n|$)`,
	)
	found := alertRule.FindAllStringSubmatch(rules, -1)
	if len(found) != strings.Count(rules, "alert:") || len(found) < 10 {
		t.Errorf("%d alerts were looked at", len(found))
	}
	for _, m := range found {
		name, text := m[1], m[2]
		if !severity.MatchString(text) || !sentence.MatchString(text) {
			t.Errorf("%s lacks a severity, or a sentence that says what it means and what to do:\n%s", name, text)
		}
		if to := link.FindStringSubmatch(text); to == nil || !slices.Contains(headings, to[1]) {
			t.Errorf("%s has no link to a part of docs/metrics.md that exists: %v", name, to)
		}
		if !strings.Contains(tests, `alertname="`+name+`"`) {
			t.Errorf("rules_test.yaml never raises %s", name)
		}
	}
}
