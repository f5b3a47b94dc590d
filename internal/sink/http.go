package sink

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/quorate/quorate/api"
)

// Serve answers /healthz, /readyz and /metrics for a worker until stop is called. It does nothing without an address.
func Serve[S any](
	address string, log *slog.Logger, collect prometheus.CollectorFunc, status func() (_ S, ready bool),
) (stop func() error, err error) {
	if address == "" {
		return func() error { return nil }, nil
	}
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return nil, fmt.Errorf("--http: %w; give each process an address of its own", err)
	}
	ready := func(w http.ResponseWriter, _ *http.Request) {
		s, ready := status()
		w.Header().Set("Content-Type", "application/json")
		if !ready {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		json.NewEncoder(w).Encode(s)
	}
	metrics := prometheus.NewRegistry()
	metrics.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	metrics.MustRegister(collect)
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	mux.HandleFunc("GET /readyz", ready)
	mux.HandleFunc("GET /{$}", ready)
	mux.Handle("GET /metrics", promhttp.HandlerFor(metrics, promhttp.HandlerOpts{}))
	server := &http.Server{Handler: mux, ReadTimeout: 10 * time.Second, WriteTimeout: 10 * time.Second}
	go server.Serve(listener) // exits when stop is called
	log.Info("serving /healthz, /readyz and /metrics", "address", listener.Addr().String())
	return server.Close, nil
}

func (m *Monitor) ready() (Status, bool) {
	s := m.Status()
	s.StuckStores = m.stuck()
	return s, s.Ready
}

func (m *Monitor) collect(out chan<- prometheus.Metric) {
	give := func(kind prometheus.ValueType, name, help string, value uint64) {
		desc := prometheus.NewDesc("quorate_"+m.Kind+"_"+name, help, nil,
			prometheus.Labels{"store": m.Store, m.Kind: m.Name})
		out <- prometheus.MustNewConstMetric(desc, kind, float64(value))
	}
	s, one := m.Status(), map[bool]uint64{true: 1}
	give(prometheus.GaugeValue, "ready", "1 if the process has caught up or stands by.", one[s.Ready])
	give(prometheus.GaugeValue, "active", "1 if this process does the work.",
		one[s.State == Following || s.State == CatchingUp])
	give(prometheus.GaugeValue, "position", "Up to where the events are done; 0 while it stands by.", s.Position)
	give(prometheus.GaugeValue, "lag_events", "Positions between that and the store's last.", s.Lag)
	give(prometheus.CounterValue, "events_total", "Events that this process has done.", s.Events)
	give(prometheus.CounterValue, "parked_events_total", "Events that this process has parked.", s.Parked)
	give(prometheus.CounterValue, "failures_total", "How often it had to try again.", s.Failures)
	if !api.IsPattern(m.Store) {
		return
	}
	give(prometheus.GaugeValue, "stores", "Stores of the pattern that are followed.", uint64(s.Stores))
	give(prometheus.GaugeValue, "stuck_stores", "Stores of the pattern whose last try has failed.", uint64(s.Stuck))
	stuck := prometheus.NewDesc("quorate_"+m.Kind+"_stuck", "1 for each of the first 100 stuck stores.",
		[]string{"store"}, prometheus.Labels{m.Kind: m.Name})
	for _, s := range m.stuck() {
		out <- prometheus.MustNewConstMetric(stuck, prometheus.GaugeValue, 1, s.Store)
	}
}
