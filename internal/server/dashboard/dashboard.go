package dashboard

import (
	"context"
	"net/http"
	"net/http/pprof"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/server/cluster"
	"github.com/quorate/quorate/internal/server/overview"
	"github.com/quorate/quorate/stores"
)

// Source is the node, as the dashboard reads it.
type Source interface {
	Name() string
	Health() *api.HealthResponse
	Situation() overview.Situation // all problems that the node knows of are derived from this
	Directory() *cluster.Directory
	OpenStores() []*stores.Store
	LogStats() map[string]float64
	TransportStats() map[string]float64
	AuthRequired() bool
	// Guarded reports whether visitors need a user. Presents returns the user of a token, and that user's
	// role for the cluster: Monitor, ClusterAdmin, or none.
	Guarded() bool
	Presents(user, token string) (name string, role api.Role)
	Forbidden() map[string]uint64  // the number of refused requests, by user
	Violations() map[string]uint64 // the number of appends that did not fit, by schema
	Vitals() Vitals
	// Leaders returns the leadership table, or its changes since r.After. It waits up to r.WaitMS for a
	// change.
	Leaders(ctx context.Context, r api.LeadersRequest) *api.LeadersResponse
	Alerts() *api.AlertsResponse
	Backups() []api.BackupStatus
}

// sourceReader adapts a Source to the reader interface.
type sourceReader struct{ Source }

func (r sourceReader) Cluster() string { return r.Directory().ClusterID() }

// Dashboard is the handler of all paths.
type Dashboard struct {
	http.Handler
	stop context.CancelFunc
	done chan struct{} // closed when the goroutine that follows the leadership table has ended
}

// New returns a Dashboard that follows the leadership table until Close. withPprof adds /debug/pprof/.
func New(s Source, withPprof bool) *Dashboard {
	registry := prometheus.NewRegistry()
	registry.MustRegister(collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), &collector{source: s})
	registry.MustRegister(&usersCollector{s})
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain")
		w.Write([]byte("ok\n"))
	})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		answerReady(w, overview.Short(readiness(s, r)))
	})
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	if withPprof {
		mux.HandleFunc("GET /debug/pprof/", pprof.Index)
		mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
		mux.HandleFunc("GET /debug/pprof/symbol", pprof.Symbol)
		mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	}
	ctx, cancel := context.WithCancel(context.Background())
	d := &Dashboard{Handler: &guard{s, mux}, stop: cancel, done: make(chan struct{})}
	led := &leaderships{ask: s.Leaders}
	addPage(mux, sourceReader{s}, led, usualPacing)
	go func() { // ends with Close
		defer close(d.done)
		led.follow(ctx)
	}()
	return d
}

// Close stops following the leadership table.
func (d *Dashboard) Close() {
	d.stop()
	<-d.done
}
