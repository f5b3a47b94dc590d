package fsm

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"
)

// BenchmarkCreate creates a state file and closes it.
func BenchmarkCreate(b *testing.B) {
	dir := b.TempDir()
	for i := 0; b.Loop(); i++ {
		if err := openAt(b, filepath.Join(dir, fmt.Sprint(i))).Close(); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkWake opens a state file, finds that it needs no maintenance, and closes it.
func BenchmarkWake(b *testing.B) {
	for _, c := range []struct {
		name    string
		streams int
		change  func(f *FSM, stream string)
	}{
		{"small", 1, func(*FSM, string) {}},
		{"large", 20_000, func(*FSM, string) {}},
		{"truncated", 20_000, func(f *FSM, stream string) { truncate(b, f, stream, 4) }},
		{"aged", 20_000, func(f *FSM, stream string) { setMaxAge(b, f, stream, 100) }},
	} {
		b.Run(c.name, func(b *testing.B) {
			path := filepath.Join(b.TempDir(), "state.db")
			f := openAt(b, path)
			f.cfg.OnDirty = func() {}
			for i := range c.streams {
				mustApply(b, f, bigEvents(fmt.Sprint("s", i), 0, 5, 300))
				c.change(f, fmt.Sprint("s", i))
			}
			must := func(err error) {
				if err != nil {
					b.Fatal(err)
				}
			}
			took := map[string]time.Duration{}
			timed := func(name string, step func()) {
				began := time.Now()
				step()
				took[name] += time.Since(began)
			}
			tendAndClose := func() {
				timed("scavenge", func() { scavenge(b, f) })
				timed("expirable", func() {
					for more := true; more; {
						var err error
						_, more, err = f.Expirable(testTime, 16)
						must(err)
					}
				})
				timed("next-expiry", func() { _, err := f.NextExpiry(testTime); must(err) })
				timed("close", func() { must(f.Close()) })
			}
			tendAndClose()
			clear(took)
			for b.Loop() {
				timed("open", func() { f = openAt(b, path) })
				tendAndClose()
			}
			for name, d := range took {
				b.ReportMetric(float64(d.Microseconds())/float64(b.N), name+"-µs")
			}
		})
	}
}
