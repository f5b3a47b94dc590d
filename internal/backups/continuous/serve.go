package continuous

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quorate/quorate/internal/sink"
)

// Serve is Follow, with health checks and metrics at the address, unless that is empty.
func (p *Process) Serve(ctx context.Context, address string) error {
	stop, err := sink.Serve(address, p.Log, p.collect, func() (Status, bool) {
		s := p.Status()
		return s, s.Ready
	})
	if err != nil {
		return err
	}
	defer stop()
	return p.Follow(ctx)
}

func (p *Process) collect(out chan<- prometheus.Metric) {
	s := p.Status()
	give := func(kind prometheus.ValueType, name, help string, value float64) {
		desc := prometheus.NewDesc("quorate_backup_"+name, help, nil, prometheus.Labels{"destination": s.Destination})
		out <- prometheus.MustNewConstMetric(desc, kind, value)
	}
	const gauge, counter = prometheus.GaugeValue, prometheus.CounterValue
	give(gauge, "ready", "1 if every store is backed up as far as its interval allows.",
		map[bool]float64{true: 1}[s.Ready])
	if age, known := s.Age(); known {
		give(gauge, "recovery_point_age_seconds", "How many seconds of writes a loss of all nodes would cost.",
			age.Seconds())
	}
	give(gauge, "stores", "Stores that are backed up.", float64(s.Stores))
	give(gauge, "behind_stores", "Stores that lack writes from before the last round.", float64(s.Behind))
	give(gauge, "stuck_stores", "Stores whose last try has failed.", float64(s.Stuck))
	give(counter, "uploads_total", "Objects that this process has written.", float64(s.Uploads))
	give(counter, "uploaded_bytes_total", "Bytes of those objects.", float64(s.UploadedBytes))
	give(counter, "failures_total", "How often it had to try again.", float64(s.Failures))
	give(counter, "lost_objects_total", "Objects that it has found missing or truncated.", float64(s.LostObjects))
}
