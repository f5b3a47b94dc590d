package cluster

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestMetrics checks /metrics against Prometheus' rules ("Metric and label naming"), against the names that
// are in users' dashboards, and against what a client has done.
func TestMetrics(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 1)
		cl := client.New(c.Connect(), client.WithTryTimeout(testcluster.Patience)) // a retry would be counted
		c.CreateStore(cl, "orders")
		orders := cl.Store("orders")
		for _, expected := range []int64{api.ExpectNoStream, api.ExpectNoStream, 0} { // the second one is refused
			if _, err := orders.Append(t.Context(), "order-1", []api.NewEvent{{Type: "T"}}, expected); err != nil &&
				!errors.Is(err, api.ErrWrongVersion) {
				t.Fatal(err)
			}
		}
		for _, err := range orders.ReadStream(t.Context(), "order-1", client.ReadOptions{}) {
			if err != nil {
				t.Fatal(err)
			}
		}
		var body []byte
		for _, line := range []string{
			`quorate_requests_total{kind="append"} 3`, `quorate_requests_total{kind="read"} 1`,
			`quorate_errors_total{name="wrong_expected_version"} 1`, `quorate_errors_total{name="internal"} 0`,
			`quorate_append_duration_seconds_count 2`, `quorate_append_duration_seconds_bucket{le="+Inf"} 2`,
			`quorate_read_duration_seconds_count 1`,
			`quorate_client_connections 1`, `quorate_cluster_nodes 1`,
			`quorate_cluster_nodes_up 1`, `quorate_serving 1`, `quorate_replicas{state="open"} 1`,
			`quorate_stores_led 2`, `quorate_alerts{kind="no_leader"} 0`,
		} {
			testcluster.Eventually(t, "the metrics have "+line, func() error {
				body = e2e.Scrape(t, c.Nodes[0])
				if !bytes.Contains(body, []byte("\n"+line+"\n")) {
					return errors.New("they have not")
				}
				return nil
			})
		}
		problems, err := promlint.New(bytes.NewReader(body)).Lint()
		if err != nil || len(problems) > 0 {
			t.Errorf("%+v, %v", problems, err)
		}
		for name := range strings.FieldsSeq(`quorate_ready quorate_stores quorate_store_leads quorate_store_has_leader quorate_store_term quorate_store_elections_total quorate_store_last_position
		quorate_store_disk_bytes quorate_store_scavenged_events_total quorate_store_given_back_bytes_total quorate_member_up quorate_log_total quorate_transport_total
		quorate_build_info quorate_log_syncs_total quorate_log_writes_total quorate_log_entries_total quorate_log_written_bytes_total
		quorate_transport_sent_frames_total quorate_transport_writes_total quorate_transport_sent_bytes_total quorate_transport_received_frames_total quorate_transport_received_bytes_total
		quorate_transport_dropped_frames_total quorate_transport_broken_connections_total quorate_transport_refused_connections_total`) {
			if !bytes.Contains(body, []byte("\n"+name)) {
				t.Errorf("there is no %s", name)
			}
		}
	})
}
