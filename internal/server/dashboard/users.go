package dashboard

import "github.com/prometheus/client_golang/prometheus"

// Metrics about who may use the cluster.
var (
	descAuth = prometheus.NewDesc("quorate_auth_required",
		"1 when clients need a user, 0 when anyone who reaches the node may do everything.", nil, nil)
	descForbidden = prometheus.NewDesc("quorate_forbidden_total",
		"Requests of the user that were refused since start, since it may not make them.", []string{"user"}, nil)
)

type usersCollector struct{ source Source }

func (c *usersCollector) Describe(ch chan<- *prometheus.Desc) {
	ch <- descAuth
	ch <- descForbidden
}

func (c *usersCollector) Collect(ch chan<- prometheus.Metric) {
	ch <- prometheus.MustNewConstMetric(descAuth, prometheus.GaugeValue, flag(c.source.AuthRequired()))
	for user, n := range c.source.Forbidden() {
		ch <- prometheus.MustNewConstMetric(descForbidden, prometheus.CounterValue, float64(n), user)
	}
}
