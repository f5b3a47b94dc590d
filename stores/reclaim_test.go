package stores

import (
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/internal/storetest"
	"github.com/quorate/quorate/stores/replica"
)

// Scrubbing the log waits while there is too much data to move, and a later delete reduces that amount.
func TestAFullDiskScrubsItsLogWhenItCanAffordTo(t *testing.T) {
	t.Parallel()
	d := newDisk(1<<30, 2<<30)
	m, s := openLone(t, Config{Space: d.measure, Reserve: 100 << 20})
	m.Reconcile([]replica.Spec{s.Spec()})
	remove := func(stream string) {
		storetest.MustChange(t, func(done replica.Done) *api.Error {
			return s.DeleteStream(stream, api.DeleteStreamRequest{}, done)
		})
	}
	appendTexts(t, s, "small", "GONE")
	remove("small")
	first, cost := s.Applied(), m.cfg.Node.LogScrubCost()
	appendTexts(t, s, "large", strings.Repeat("GONE", 200_000))
	if err := s.Machine.Flush(); err != nil {
		t.Fatal(err)
	}
	d.fill(m, 0)
	d.fill(m, m.DataDisk.Now().Reserve/2+cost+400_000)
	m.scrubber.Pass()
	if !storetest.ComesTrue(t, func() bool { return !s.Group.Logs(first) }) {
		t.Fatal("the log is not cut")
	}
	remove("large")
	if !storetest.ComesTrue(t, func() bool { return s.Machine.Scrubbed().Entry > 0 }) {
		t.Fatal("the log is not scrubbed")
	}
	if left := filesWith(m, "GONE"); len(left) > 0 {
		t.Errorf("the first scrub has left deleted events in %v", left)
	}
}

func TestAFullDiskTrimsALogThatItCannotScrub(t *testing.T) {
	t.Parallel()
	d := newDisk(1<<30, 2<<30)
	m, s := openLone(t, Config{Space: d.measure, Reserve: 100 << 20})
	m.Reconcile([]replica.Spec{s.Spec()})
	appendTexts(t, s, "old", "GONE")
	if err := m.cfg.Node.ScrubLog(); err != nil || len(filesWith(m, "GONE")) == 0 { // moves it to raft.db
		t.Fatalf("the event is in no file (%v)", err)
	}
	d.fill(m, 20<<20)
	storetest.MustChange(t, func(done replica.Done) *api.Error {
		return s.DeleteStream("old", api.DeleteStreamRequest{}, done)
	})
	if !storetest.ComesTrue(t, func() bool { return len(filesWith(m, "GONE")) == 0 }) ||
		s.Machine.Scrubbed().Entry > 0 {
		t.Errorf("the event is left in %v; scrubbed: %+v", filesWith(m, "GONE"), s.Machine.Scrubbed())
	}
}
