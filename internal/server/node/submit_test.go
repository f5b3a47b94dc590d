package node_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestSubmittedEverywhere: clients submit the same changes to all nodes at once, while the leadership of the
// configuration moves. Each change is written once.
func TestSubmittedEverywhere(t *testing.T) {
	c := start(t, 3)
	const stores, changes = 3, 24
	var clients sync.WaitGroup
	for i := range c.nodes {
		nc := c.conn(i)
		clients.Go(func() { // ends with its last request
			for n := range changes {
				ask(t, nc, fmt.Sprintf("es.config.submit.put.s%d", n%stores),
					fmt.Sprintf(`{"request_id":"r%d","options":{"description":"%d"}}`, n, n))
			}
		})
	}
	nc := c.conn(0)
	for range 3 {
		ask(t, nc, "es.cluster.write.transfer.config", "")
	}
	clients.Wait()
	for n := range changes {
		testcluster.Eventually(t, fmt.Sprintf("r%d is done", n), func() error {
			if said := ask(t, c.conn(n%3),
				fmt.Sprintf("es.config.read.submission.r%d", n), ""); !strings.Contains(said, api.SubmissionDone) {
				return fmt.Errorf("%s", said)
			}
			return nil
		})
	}
	times := map[string]int{}
	for n := range stores {
		var h api.ConfigHistoryResponse
		if err := json.Unmarshal([]byte(ask(t, nc, fmt.Sprintf("es.config.read.history.s%d", n), "")), &h); err != nil {
			t.Fatal(err)
		}
		for _, change := range h.Changes {
			times[change.RequestID]++
		}
	}
	for n := range changes {
		if got := times[fmt.Sprint("r", n)]; got != 1 {
			t.Errorf("r%d was written %d times", n, got)
		}
	}
	if len(times) != changes {
		t.Errorf("changes of %d requests, wanted %d", len(times), changes)
	}
}
