package dashboard

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores"
	"github.com/quorate/quorate/stores/delivery"
)

// If not every store may have its own series, leaderless stores come first, then the busiest of the last
// minutes. Each leader counts once, including the leaders of deleted stores.
func TestWorstFirst(t *testing.T) {
	scraped := make([]scrapedStore, 10)
	for i := range scraped {
		scraped[i] = scrapedStore{
			store: new(stores.Store), name: fmt.Sprint("s", i), uses: 1,
			leadership: raftnode.Leadership{Leader: "n1"}, elections: 2,
		}
	}
	var h history
	now := time.Now()
	scrape := func(after time.Duration, want ...string) {
		t.Helper()
		now = now.Add(after)
		h.update(scraped, now)
		var got []string
		for _, v := range worstFirst(slices.Clone(scraped), 4, compareStores) {
			got = append(got, v.name)
		}
		if !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
	scrape(0, "s0", "s1", "s2", "s3")
	scraped[9].uses += 100
	scraped[7].leadership.Leader = ""
	scrape(time.Minute, "s7", "s9", "s0", "s1")
	scraped[8].uses += 30
	scrape(time.Minute, "s7", "s9", "s8", "s0")
	scrape(3*activityHalves, "s7", "s9", "s8", "s0")
	scraped[8].uses += 30
	scrape(time.Minute, "s7", "s8", "s9", "s0")
	scraped[8].elections++
	if got := h.update(scraped[8:], now); got != 21 {
		t.Errorf("%v leaders, want 21", got)
	}
	if got := h.update(nil, now); got != 21 {
		t.Errorf("%v leaders when all stores are gone, want 21", got)
	}
	if got := worstFirst(scraped, 10, compareStores); got[0].name != "s0" {
		t.Errorf("a list that is short enough is sorted: %s is first", got[0].name)
	}
}

func TestAWakeIsNoLoss(t *testing.T) {
	now := time.Now()
	for l, want := range map[raftnode.Leadership]bool{
		{Since: now}: true, {Changes: 1, Reason: raftnode.ReasonAsleep}: true,
		{Since: now.Add(-time.Minute)}: false, {Changes: 1, Since: now}: false,
	} {
		if between(l, now) != want {
			t.Errorf("%+v: want %v", l, want)
		}
	}
}

func TestWorstBacklogsFirst(t *testing.T) {
	list := []backlog{
		{"a", delivery.Backlog{Subscription: "idle"}},
		{"b", delivery.Backlog{Lag: 10}},
		{"c", delivery.Backlog{Lag: 3, Parked: 1}},
		{"d", delivery.Backlog{Lag: 20}},
		{"e", delivery.Backlog{Parked: 7}},
	}
	list = append(list, backlog{"f", delivery.Backlog{Failing: 1}}, backlog{"g", delivery.Backlog{OwedSince: 9}},
		backlog{"h", delivery.Backlog{OwedSince: 5}})
	got := ""
	for _, b := range worstFirst(list, 7, compareBacklogs) {
		got += b.store
	}
	if got != "hgcefdb" {
		t.Errorf("got %s, want hgcefdb", got)
	}
}
