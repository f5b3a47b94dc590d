package client

import (
	"errors"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
)

// listedViews returns the tracker of a CatchUp that has received these heads. It has no cluster.
func listedViews(loaded map[string]Progress, heads ...api.Head) *tracker {
	t := newViewJob(&Views{Stores: new(Client).Across("t-*"), OnStuck: func(string, error) {}}, loaded, nil)
	t.takeLocked(&api.HeadsResponse{Heads: heads, Whole: true, End: true})
	return t
}

// If CatchUp retried stuck stores, it would never end with hundreds of leaderless stores: some retry would
// always be running.
func TestCatchUpEndsWithoutTryingStuckStoresAgain(t *testing.T) {
	for _, follow := range []bool{true, false} {
		tr := listedViews(nil, api.Head{Store: "t-1", Incarnation: 1, Applied: 3, Position: 1})
		tr.end(t.Context(), tr.beginLocked(follow), errors.New("it has no leader"))
		st := tr.stores["t-1"]
		st.stuck.last = st.stuck.last.Add(-longestRetry)
		tr.planLocked(st)
		if tried := tr.beginLocked(follow) != nil; tried != follow || tr.turns.idle() == follow {
			t.Errorf("follow is %v, and tried again is %v", follow, tried)
		}
	}
}

// A store may be recreated just after a list of heads has omitted it. CatchUp receives no later heads, and
// must still read the store.
func TestAStoreThatTheListLacksIsReadIfItExists(t *testing.T) {
	tr := listedViews(map[string]Progress{"t-1": {Checkpoint: Checkpoint{Incarnation: 1, Position: 2}}})
	v := tr.beginLocked(false)
	// The state in which viewJob.advance leaves such a store.
	v.st.head.Dropped, v.st.verify, v.st.state = false, true, viewed{}
	tr.end(t.Context(), v, nil)
	if tr.beginLocked(false) == nil {
		t.Errorf("the store is not read; caught up: %v", tr.caughtUpLocked())
	}
}

// After a reconnect, another node lists all stores again. That list includes the changes made in the meantime.
func TestAChangeInALaterListIsReported(t *testing.T) {
	first := api.Head{Store: "t-1", Incarnation: 1, Position: 2}
	hidden := api.Head{Store: "t-1", Incarnation: 1, Dropped: true}
	for name, c := range map[string]struct {
		lists    []api.Head
		reported bool
	}{
		"first list":    {[]api.Head{first}, false},
		"unchanged":     {[]api.Head{first, first}, false},
		"visible again": {[]api.Head{first, hidden, first}, true}, // its user may have got the role since the start
		"new":           {[]api.Head{{Store: "t-0", Incarnation: 1}, first}, true},
		"appended":      {[]api.Head{first, {Store: "t-1", Incarnation: 1, Position: 3}}, true},
		"recreated":     {[]api.Head{first, {Store: "t-1", Incarnation: 2, Position: 1}}, true},
	} {
		tr := listedViews(nil, c.lists[0])
		j := tr.job
		j.Name = "sums"
		for i, h := range c.lists {
			if i > 0 {
				tr.takeLocked(&api.HeadsResponse{Heads: []api.Head{h}, Whole: true, End: true})
			}
			if h.Store != "t-1" {
				continue
			}
			if !h.Dropped {
				tr.stores["t-1"].state.moveTo(Checkpoint{Incarnation: h.Incarnation, Position: h.Position}, "")
			}
		}
		if got := !j.reportDue(tr.stores["t-1"], time.Now()).IsZero(); got != c.reported {
			t.Errorf("%s: a report is due: %v, want %v", name, got, c.reported)
		}
	}
}

func TestAViewWakesNoStoreWhoseHeadChangesWhileItSleeps(t *testing.T) {
	head := api.Head{Store: "t-1", Incarnation: 1, Applied: 5, Position: 2}
	tr := listedViews(map[string]Progress{"t-1": {Checkpoint: Checkpoint{Incarnation: 1, Position: 2}}}, head)
	tr.job.Name = "sums"
	isDueAfter := func(h api.Head) bool {
		tr.takeLocked(&api.HeadsResponse{Heads: []api.Head{h}, End: true})
		return !tr.job.reportDue(tr.stores["t-1"], time.Now()).IsZero()
	}
	if head.Unsure = true; isDueAfter(head) {
		t.Error("a report is due to a store that sleeps")
	}
	if head.Unsure, head.Applied = false, 6; !isDueAfter(head) {
		t.Error("no report is due to a store that was written to")
	}
}

func TestAViewFindsAStoreThatItReadsAndMayNotFollow(t *testing.T) {
	read := Progress{Checkpoint: Checkpoint{Incarnation: 1, Position: 2}}
	tr := listedViews(map[string]Progress{"t-1": read, "t-2": read},
		api.Head{Store: "t-0", Incarnation: 1}, api.Head{Store: "t-1", Incarnation: 1, Position: 2},
		api.Head{Store: "t-2", Incarnation: 1, Position: 2})
	for reach, want := range map[string]string{"*": "", "t-*": "", "t*": "", "t-1": "t-2", "t-2": "t-1"} {
		if got := tr.job.readBeyond(&api.FollowerResponse{Allowed: []string{reach}}); got != want {
			t.Errorf("with a role for %s: %q, want %q", reach, got, want)
		}
	}
}
