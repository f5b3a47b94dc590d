package feed

import (
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/sink"
)

// slowAfter is how long work may take before it counts as held up. It is shorter than the time after which
// the monitor would blame the store.
const slowAfter = sink.SilentAfter - 2*time.Second

// holdUps collects the reasons why a feed is held up, and reports the oldest to the monitor.
type holdUps struct {
	monitor *sink.Monitor

	mu      sync.Mutex // guards reasons
	reasons []string
}

// hold reports the reason until release is called.
func (h *holdUps) hold(reason string) (release func()) {
	h.change(func() { h.reasons = append(h.reasons, reason) })
	return func() {
		h.change(func() {
			i := slices.Index(h.reasons, reason)
			h.reasons = slices.Delete(h.reasons, i, i+1)
		})
	}
}

// ifSlow reports the reason once slowAfter has passed, until done is called.
func (h *holdUps) ifSlow(reason string) (done func()) {
	held := make(chan func(), 1)
	timer := time.AfterFunc(slowAfter, func() { held <- h.hold(reason) })
	return func() {
		if !timer.Stop() {
			(<-held)()
		}
	}
}

func (h *holdUps) change(do func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	do()
	if len(h.reasons) > 0 {
		h.monitor.HeldUp(h.reasons[0])
	} else {
		h.monitor.HeldUp("")
	}
}
