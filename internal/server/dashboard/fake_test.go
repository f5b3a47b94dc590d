package dashboard

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/server/overview"
)

// fake is a node whose cluster the test controls.
type fake struct {
	mu      sync.Mutex // guards what follows
	own     overview.Own
	facts   overview.Facts
	members []api.NodeInfo
	alerts  []api.Alert
	stores  map[string]api.StoreLeader
	log     []api.StoreLeader // all changes; the index is the revision
	changed chan struct{}     // closed at the next change
}

var began = time.Now().Add(-time.Hour).UTC()

// newFake returns a fake with nodes n1 to nN that share the stores s0, s1 and so on.
func newFake(nodes, stores int) *fake {
	f := &fake{stores: map[string]api.StoreLeader{}, changed: make(chan struct{})}
	for i := range nodes {
		f.members = append(f.members,
			api.NodeInfo{Name: fmt.Sprintf("n%d", i+1), Up: true, Version: "1.2.3", Replicas: stores})
	}
	for i := range stores {
		f.lead(fmt.Sprintf("s%d", i), f.members[i%nodes].Name, "", began)
	}
	return f
}

// lead makes the node the store's leader. An empty node leaves the store leaderless.
func (f *fake) lead(store, node, why string, when time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := api.StoreLeader{Store: store, Leader: node, Since: when, Reason: why, Members: []string{"n1", "n2", "n3"}}
	if old := f.stores[store]; old.Leader != node {
		s.Previous = old.Leader
	}
	f.stores[store] = s
	f.log = append(f.log, s)
	close(f.changed)
	f.changed = make(chan struct{})
}

func (f *fake) Leaders(ctx context.Context, r api.LeadersRequest) *api.LeadersResponse {
	for {
		f.mu.Lock()
		now, changed := api.Revision{Term: 1, N: uint64(len(f.log))}, f.changed
		res := &api.LeadersResponse{Revision: now}
		if r.After == nil {
			for _, s := range f.stores {
				res.Stores = append(res.Stores, s)
			}
		} else {
			res.Changes, res.Stores = true, f.log[r.After.N:]
		}
		f.mu.Unlock()
		if r.After == nil || len(res.Stores) > 0 {
			return res
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return res
		}
	}
}

func (f *fake) Name() string { return "n1" }

func (f *fake) Situation() overview.Situation {
	f.mu.Lock()
	defer f.mu.Unlock()
	own, facts := f.own, f.facts
	return overview.Situation{
		Self: "n1", Nodes: slices.Clone(f.members), Facts: map[string]overview.Facts{"n1": facts},
		Own: &own, Limits: overview.Thresholds,
	}
}

func (f *fake) Cluster() string { return "c1" }

func (f *fake) Alerts() *api.AlertsResponse {
	f.mu.Lock()
	defer f.mu.Unlock()
	return &api.AlertsResponse{Alerts: f.alerts}
}

// change applies a change that is not a change of leadership.
func (f *fake) change(fn func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	fn()
}

// serve serves the page of a node, and returns its URL.
func serve(t *testing.T, f *fake, pace pacing, set ...func(*httptest.Server)) string {
	t.Helper()
	mux, led := http.NewServeMux(), &leaderships{ask: f.Leaders}
	led.update(f.Leaders(t.Context(), api.LeadersRequest{}))
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { // ends with the test
		defer close(done)
		led.follow(ctx)
	}()
	t.Cleanup(func() {
		cancel()
		<-done
	})
	addPage(mux, f, led, pace)
	s := httptest.NewUnstartedServer(mux)
	for _, fn := range set {
		fn(s)
	}
	s.Start()
	t.Cleanup(s.Close)
	t.Cleanup(s.CloseClientConnections)
	return s.URL
}

// get returns the header and body of a response.
func get(t *testing.T, url string) (http.Header, string) {
	t.Helper()
	res, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil || res.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s, %v: %.300s", url, res.Status, err, body)
	}
	return res.Header, string(body)
}

func countAll(t *testing.T, text string, want map[string]int) {
	t.Helper()
	for part, n := range want {
		if got := strings.Count(text, part); got != n {
			t.Errorf("%q is there %d times, want %d", part, got, n)
		}
	}
}

func (f *fake) Violations() map[string]uint64 { return map[string]uint64{"shop": 3} }

func (f *fake) Backups() []api.BackupStatus { return nil }
