package stores

import (
	"fmt"
	"testing"
	"time"

	"github.com/quorate/quorate/stores/internal/storetest"
)

func TestReopeningCountsForAWhileAfterAPlannedStop(t *testing.T) {
	t.Parallel()
	c := newSleepers(t, 1, Config{})
	addClosed := func(m *Manager) {
		m.files.Store(0)
		c.add(2)
	}
	addClosed(c.nodes[0])
	storetest.Want(t, "replicas without a planned stop", c.nodes[0].Reopening(), 0)
	c.stop(0)
	m := c.start(0)
	addClosed(m)
	for uptime, want := range map[time.Duration]int{0: 2, reopenWait: 0} {
		m.mu.Lock()
		m.started, m.lastDue = time.Now(), uptime
		m.mu.Unlock()
		storetest.Want(t, fmt.Sprint("replicas after ", uptime), m.Reopening(), want)
	}
}
