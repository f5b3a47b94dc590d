package clients

import (
	"fmt"
	"net/url"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
)

func TestFollowingOverHTTP(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c, at := startAPI(t, 3, e2e.SleepSoon...)
		s := e2e.NewSleepers(t, c)
		at.Appends("orders", "a", "A1", "A2")
		all, later := at.Follows("orders.read.all?after=1"), at.Follows("orders.read.stream.b")
		selected := at.Follows("orders.read.query?query=" + url.QueryEscape(`{"items":[{"type_prefixes":["B"]}]}`))
		all.Has("1-2 A2")
		s.SleepThrough("followers wait", func() { all.Has(":", ":", ":") }, "orders")
		at.Appends("orders", "b", "B1")
		all.Has("1-3 B1")
		later.Has("1-0 B1")
		selected.Has("1-3 B1")
		if n := s.Metric(c.Nodes[0], "api_streams"); n != 3 {
			t.Errorf("the node counts %d streams", n)
		}

		c.Nodes[0].Kill()
		at = e2e.CallerAt(t, c.Nodes[1])
		at.Appends("orders", "b", "B2")
		at.With("Last-Event-ID: 1-0").Follows("orders.read.stream.b").Has("1-1 B2")
		all = at.With("Last-Event-ID: " + all.LastID).Follows("orders.read.all?after=1")
		all.Has("1-4 B2")
		resumes := at.With("Accept: text/event-stream")
		resumes.Gets(409, "orders.read.all?after=5", "", "position_unknown")
		resumes.Gets(409, "orders.read.stream.b?from=3", "", "position_unknown")
		at.With("Last-Event-ID: 1-1, 1-3").Follows("orders.read.all").Has("1-4 B2")
		at.With("Last-Event-ID: 0-0").Follows("orders.read.stream.b").Has("1-0 B1")
		at.With("Last-Event-ID: 0").Follows("orders.read.stream.b").Has("1-1 B2")
		at.With("Last-Event-ID: 0").Follows("orders.read.all?after=3").Has("1-4 B2")
		at.Gets(400, "orders.read.stream.*", "", "bad_name") // a proxy has dropped the parameter name
		at.With("Last-Event-ID: 1-1").Gets(400, "orders.read.all", "", "send Accept")
		resumes.Gets(400, "orders.read.info", "", "can be followed")

		at.Gets(200, "config.write.delete.orders", "{}")
		all.Has("store_not_found", "end")
		resumes.Gets(404, "orders.read.all", "")
		at.Gets(200, "config.write.put.orders", "{}")
		at.Appends("orders", "b", "N1", "N2", "N3", "N4", "N5")
		resumes.Gets(409, "orders.read.all?last_event_id=1-4", "", "recreated")

		all = at.Follows("orders.read.all?last_event_id=2-4")
		all.Has("2-5 N5")
		c.Nodes[1].Stop()
		all.Has("shutting_down", "end")
	})
}

// TestFollowerOfAnotherHistory resumes in a second cluster. Like one that was recovered, it has other events under the
// same incarnation and positions.
func TestFollowerOfAnotherHistory(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		_, at := startAPI(t, 1)
		at.Appends("orders", "b", "B1")
		at.Appends("orders", "a", "A1")
		_, other := startAPI(t, 1)
		other.Appends("orders", "a", "X1")
		other.Appends("orders", "b", "X2", "X3")
		ids := map[string]string{}
		for _, path := range []string{"orders.read.stream.a?history", "orders.read.all?history=true&streams=a"} {
			ids[path] = at.Follows(path).Next()
		}
		at.Appends("orders", "a", "A2")
		for path, id := range ids {
			parts, plain := strings.Split(id, "-"),
				strings.NewReplacer("history=true&", "", "history", "").Replace(path)
			for _, headers := range [][]string{
				{"Last-Event-ID: " + id}, {"Last-Event-ID: " + parts[0] + "-" + parts[1], "Last-Event-History: " +
					parts[2]},
			} {
				other.With(append(headers, "Accept: text/event-stream")...).Gets(409, plain, "", "position_unknown")
				if next := at.With(headers...).Follows(plain).Next(); !strings.Contains(next, "-3.") {
					t.Errorf("%s resumes after %s with %s", path, id, next)
				}
			}
		}

		// An id holds only for the streams that were followed, and that of the whole store for all of them.
		ofA := url.QueryEscape(`{"items":[{"stream_prefixes":["a"]}]}`)
		for path, other := range map[string]string{
			"orders.read.stream.a?history":           "orders.read.stream.b?history",
			"orders.read.all?history=true&streams=a": "orders.read.all?history&streams=a&streams=b",
			"orders.read.all?history&query=" + ofA:   "orders.read.all?history",
		} {
			at.With("Last-Event-ID: "+at.Follows(path).Next(), "Accept: text/event-stream").
				Gets(409, other, "", "other streams")
		}
		ofTypes := func(types string) string {
			return "orders.read.all?history&query=" + url.QueryEscape(`{"items":[{"types":[`+types+`]}]}`)
		}
		at.With("Last-Event-ID: " + at.Follows(ofTypes(`"A1","A2"`)).Next()).Follows(ofTypes(`"A2","A1"`))
		whole := at.Follows("orders.read.all?history").Next()
		at.With("Last-Event-ID: " + whole).Follows("orders.read.all?history&streams=a").Next()

		// A follower that resumes without a new event keeps its id, which any later state of the store accepts.
		for _, path := range []string{"orders.read.stream.b?history", "orders.read.all?history&streams=b"} {
			id := at.Follows(path).Next()
			again := at.With("Last-Event-ID: " + id).Follows(path)
			if again.Has(":"); again.LastID != "" {
				t.Errorf("the id %s of %s has become %s", id, path, again.LastID)
			}
		}
		at.With("Last-Event-ID: 0-1", "Accept: text/event-stream").Gets(409, "orders.read.all?incarnation=2", "")

		at.Appends("orders", "gone", "G")
		at.Gets(200, "orders.write.delete.gone", `{"expected_version":0}`)
		for _, path := range []string{
			"orders.read.all?after=4&history", "orders.read.stream.a?from=2&history",
			"orders.read.stream.gone?from=1&history",
		} {
			idle := at.Follows(path)
			idle.Has(":")
			other.With("Last-Event-ID: "+idle.LastID, "Accept: text/event-stream").Gets(409, path, "", "does not have")
		}

		late := other.Follows("orders.read.stream.c?from=4")
		other.Appends("orders", "c", "C1")
		late.Has("position_unknown", "end")
	})
}

// TestFollowersResumeAfterARestore: it is into another cluster, where the store has been created beforehand.
func TestFollowersResumeAfterARestore(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		c, at := startAPI(t, 1)
		backup := filepath.Join(t.TempDir(), "backup")
		at.Appends("orders", "a", "A1", "A2")
		c.StartCommand(t, nil, "backup", "orders", backup).Ends(0)
		at.Appends("orders", "b", "B1")
		const path = "orders.read.stream.a?from=2&history"
		idle := at.Follows(path)
		idle.Has(":")

		next, other := startAPI(t, 1)
		next.StartCommand(t, nil, "restore", "orders", backup).Ends(0)
		other.Appends("orders", "a", "A3")
		id := other.With("Last-Event-ID: " + idle.LastID).Follows(path).Next()
		incarnation, rest, _ := strings.Cut(id, "-")
		if incarnation == "1" || !strings.HasPrefix(rest, "2-3.") {
			t.Errorf("a follower from the stream's end resumes after %s with %s", idle.LastID, id)
		}
		other.With("Last-Event-ID: 1-1").Follows("orders.read.all").Has(incarnation + "-2 A2")
		other.With("Last-Event-ID: 1-3", "Accept: text/event-stream").Gets(409, "orders.read.all", "")

		g := e2e.StartGuarded(t, 1)
		g.CreateStore(g.Admin, "orders")
		creds := e2e.CredsOf(t, g.AddUser("ops", e2e.GrantOf(api.Admin, "orders")))
		g.StartCommand(t, nil, "restore", "orders", backup, "--creds", creds).Ends(0, "keeps its incarnation")
	})
}

// TestManyFollowersOfOneStore connects the followers to a node without a replica, and finally cuts that node off.
func TestManyFollowersOfOneStore(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c, at := startAPI(t, 3)
		at.Gets(200, "config.write.put.far", `{"options":{"nodes":["n2"]}}`)
		var streams []*e2e.EventSource
		for i := range 20 {
			streams = append(streams, at.Follows(fmt.Sprint("far.read.stream.s", i)))
		}
		near, vip := at.Follows("orders.read.all"),
			at.Follows("far.read.query?query="+url.QueryEscape(`{"items":[{"tags":["vip"]}]}`))
		for i, s := range streams {
			at.Appends("far", fmt.Sprint("s", i), fmt.Sprint("A", i))
			s.Has(fmt.Sprint("1-0 A", i))
		}
		at.Gets(200, "far.write.append", `{"events":[`+strings.Repeat(`{"stream":"x","type":"X"},`, 2500)+
			`{"stream":"s7","type":"Last","tags":["vip"]}]}`)
		streams[7].Has("1-1 Last")
		vip.Has("1-2521 Last")

		c.Nodes[1].Kill()
		c.Nodes[2].Kill()
		near.Has("no_leader", "end")
	})
}

// TestAFollowerCatchesUpOverManyPages uses events of the largest size, and many small ones.
func TestAFollowerCatchesUpOverManyPages(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		_, at := startAPI(t, 1)
		large := fmt.Sprintf(`{"type":"A","data":"%s"}`, strings.Repeat("x", api.MaxEventData-2))
		at.Gets(200, "orders.write.append.a",
			`{"events":[`+strings.Repeat(large+",", 3)+strings.Repeat(`{"type":"A"},`, 2500)+`{"type":"A"}]}`)
		all := at.Follows("orders.read.all")
		for i := range 2504 {
			all.Has(fmt.Sprintf("1-%d A", i+1))
		}
	})
}
