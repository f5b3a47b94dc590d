package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestFloodOfLargeAppends: a client that sends hundreds of appends of 1 MB without waiting gets an answer to each, and
// appends to another store do not notice.
func TestFloodOfLargeAppends(t *testing.T) {
	e2e.Soak(t)
	c := testcluster.StartOnDisk(t, 3, "--log-level", "debug")
	cl := c.Client()
	c.CreateStore(cl, "noisy")
	c.CreateStore(cl, "quiet")
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var wg sync.WaitGroup
	for i, n := range c.Nodes {
		nc := n.Connect()
		wg.Go(func() { // exits when ctx is done
			for k := 0; ctx.Err() == nil; k++ {
				m, err := nc.Request("es.quiet.write.append.a",
					fmt.Appendf(nil, `{"events":[{"id":"%d-%d","type":"T"}]}`, i, k), 4*e2e.RequestTimeout)
				if err != nil || strings.Contains(string(m.Data), `"error"`) {
					t.Errorf("append %d to the quiet store by way of %s: %v %s", k, n.Name, err, data(m))
				}
			}
		})
	}
	const flood = 600
	payload, err := json.Marshal(api.AppendRequest{
		Events: []api.NewEvent{client.Event("Large", strings.Repeat("x", 1<<20-100))},
	})
	if err != nil {
		t.Fatal(err)
	}
	payload = []byte(strings.Replace(string(payload), `"id":"`, `"id":"x`, 1))
	nc := c.Nodes[0].Connect()
	answers := make(chan string, flood)
	inbox := nats.NewInbox()
	if _, err := nc.Subscribe(inbox, func(m *nats.Msg) {
		var reply api.AppendResponse
		if err := json.Unmarshal(m.Data, &reply); err != nil {
			answers <- string(m.Data) + m.Header.Get("Status")
		} else if reply.Error != nil {
			answers <- reply.Error.Name
		} else {
			answers <- "acknowledged"
		}
	}); err != nil {
		t.Fatal(err)
	}
	for range flood {
		if err := nc.PublishRequest("es.noisy.write.append.a", inbox, payload); err != nil {
			t.Fatal(err)
		}
	}
	got := map[string]int{}
	late := time.After(4 * e2e.RequestTimeout)
	for n := range flood {
		select {
		case a := <-answers:
			got[a]++
		case <-late:
			t.Errorf("%d of %d appends have no answer", flood-n, flood)
		}
		if t.Failed() {
			break
		}
	}
	cancel()
	wg.Wait()
	t.Logf("answers: %v", got)
	for a := range got { // the outcome is unknown if the disks are slower than the time-out between nodes
		if !slices.Contains([]string{
			"acknowledged", api.ErrOverloaded.Name, api.ErrDiskBehind.Name, api.ErrOutcomeUnknown.Name,
		}, a) {
			t.Errorf("an answer is %q", a)
		}
	}
	for _, n := range c.Nodes {
		if strings.Contains(n.Log(), "Slow Consumer") {
			t.Errorf("%s cut a connection", n.Name)
		}
	}
}

func data(m *nats.Msg) string {
	if m == nil {
		return ""
	}
	return string(m.Data)
}
