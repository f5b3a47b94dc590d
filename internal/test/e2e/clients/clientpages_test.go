package clients

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
)

// changesBetweenPages has the cases in which a store or a token changes while a client reads or is away.
func changesBetweenPages(t *testing.T, d *driver) {
	connect := d.connectPatiently
	t.Run("the token's streams change between pages", func(t *testing.T) {
		const page = `{"type":"t","incarnation":1,"events":[{"position":%d,"stream":"x","type":"Counted"}],"next":%[1]d,%s}`
		script := steps{mockReply(200, fmt.Sprintf(page, 1, `"selection":"a"`)), mockReply(200, fmt.Sprintf(page, 2, `"end":true`))}
		connect(t, startMockNodes(t, script...).urls, nil).start("read", obj{"store": "s", "take": 9}).
			fails(t, 409, "position_unknown")
		m := startMockNodes(t, script...)
		connect(t, m.urls, nil).start("decide", obj{"store": "s", "stream": "x", "most": 0}).fails(t, 403, "forbidden")
	})
	t.Run("the store goes back between pages", func(t *testing.T) {
		m := startMockNodes(t, mockReply(200, `{"type":"t","incarnation":1,"next":1,"history":"a"}`),
			mockReply(200, `{"type":"t","incarnation":1,"next":2,"after_history":"b","end":true}`))
		connect(t, m.urls, nil).start("read", obj{"store": "s", "take": 9}).fails(t, 409, "position_unknown")
	})
	t.Run("follow resumes at a checkpoint", func(t *testing.T) {
		m := startMockNodes(t, mockStream(strings.Replace(mockEvent(3), "7-3", "7-3-3.def", 1), mockHang))
		q := connect(t, m.urls, nil)
		q.start("follow", obj{"store": "s", "selection": obj{"checkpoint": "2\n"}}).fails(t, 400, "bad_request")
		call := q.start("follow", obj{"store": "s", "selection": obj{"checkpoint": "7-2-2.abc"}})
		call.reaches(t, 3).stop(t)
		mustEqual(t, "requests", m.each(func(r mockRequest) any { return r.last + r.body }), "7-2 2.abc{}")
		events, _ := call.seen()
		mustEqual(t, "the checkpoint", events[0].Checkpoint, "7-3-3.def")
	})
	t.Run("a checkpoint keeps its from_time", func(t *testing.T) {
		const began, now = "2026-01-01T00:00:00Z", "2026-02-02T00:00:00Z"
		for checkpoint, want := range map[string]string{"": now, "7-2": "", "7-2-2.abc@" + began: began} {
			m := startMockNodes(t, mockStream(mockEvent(3), mockHang))
			call := connect(t, m.urls, nil).
				start("follow", obj{"store": "s", "selection": obj{"checkpoint": checkpoint, "from_time": now}})
			call.reaches(t, 3).stop(t)
			var sent struct {
				FromTime string `json:"from_time"`
			}
			if err := json.Unmarshal([]byte(m.requests()[0].body), &sent); err != nil {
				t.Fatal(err)
			}
			events, _ := call.seen()
			mustEqual(t, "the from_time after "+checkpoint, sent.FromTime, want)
			mustEqual(t, "the next checkpoint", events[0].Checkpoint, strings.TrimSuffix("7-3@"+want, "@"))
		}
	})
	t.Run("the store goes back during a decision", func(t *testing.T) {
		page := func(version int, taken, more string) http.HandlerFunc {
			return mockReply(200, fmt.Sprintf(`{"type":"t","incarnation":1,"next":%d,%s,"events":`+
				`[{"position":%[1]d,"version":%[3]d,"taken":%q,"stream":"x","type":"Counted"}]}`,
				version+1, more, version, taken))
		}
		const end = `"end":true`
		ok := mockReply(200, `{"type":"t","first_version":1,"version":1,"first_position":2,"position":2}`)
		conflict := mockReply(409, `{"type":"t","error":{"code":409,"name":"wrong_expected_version","description":"d"}}`)
		pages := steps{page(0, "a", `"history":"a"`), page(1, "b", `"after_history":"b",`+end), page(0, "c", end), ok}
		for _, verb := range []string{"update", "decide"} {
			m := startMockNodes(t, pages...)
			call := connect(t, m.urls, nil).start(verb, obj{"store": "s", "stream": "x", "most": 1})
			mustEqual(t, "the state after two pages of "+verb, call.decided(t).State, 1)
		}
		m := startMockNodes(t, page(0, "a", end), conflict, page(0, "b", end), page(0, "b", end), ok)
		connect(t, m.urls, nil).start("update", obj{"store": "s", "stream": "x", "most": 9}).decided(t)
		mustEqual(t, "the requests of an update that begins again", len(m.requests()), 5)
	})
	t.Run("the store goes back between a decision and its append", func(t *testing.T) {
		page := func(taken string) http.HandlerFunc {
			return mockReply(200, fmt.Sprintf(`{"type":"t","incarnation":1,"next":1,"history":%q,"after_history":%[1]q,`+
				`"end":true,"events":[{"position":1,"version":0,"taken":%[1]q,"stream":"x","type":"Counted"}]}`, taken))
		}
		ok := mockReply(200, `{"type":"t","first_version":1,"version":1,"first_position":2,"position":2}`)
		for _, verb := range []string{"update", "decide"} {
			m := startMockNodes(t, page("a"), mockRefusal(409, "position_unknown"), page("b"), page("b"), ok)
			connect(t, m.urls, nil).start(verb, obj{"store": "s", "stream": "x", "most": 9}).decided(t)
			sent := m.each(func(r mockRequest) any { return r.history })
			mustEqual(t, "the histories that "+verb+" sends", sent, ",a,,,b")
		}
	})
	t.Run("a stream is cut between two pages", func(t *testing.T) {
		page := func(version int, end bool) http.HandlerFunc {
			return mockReply(200, fmt.Sprintf(`{"type":"t","incarnation":7,"events":[{"version":%d,"position":9}],`+
				`"next":%d,"end":%t,"last_version":5}`, version, version+1, end))
		}
		m := startMockNodes(t, page(0, false), page(4, true), page(4, true), mockRefusal(403, "forbidden"))
		call := connect(t, m.urls, nil).start("update", obj{"store": "s", "stream": "x", "most": 9})
		call.fails(t, 403, "forbidden")
		mustEqual(t, "states", call.positions(), []uint64{1})
		mustEqual(t, "expected version", exactJSON(t, []byte(m.requests()[3].body)).(obj)["expected_version"],
			any(json.Number("5")))
	})
	t.Run("a stream's first event is another in a recreated store", func(t *testing.T) {
		const page = `{"type":"t","incarnation":%d,"events":[{"version":0,"position":1}],"end":true}`
		m := startMockNodes(t, mockReply(200, fmt.Sprintf(page, 7)), mockRefusal(409, "position_unknown"),
			mockReply(200, fmt.Sprintf(page, 8)), mockRefusal(404, "stream_not_found"), mockRefusal(403, "forbidden"))
		call := connect(t, m.urls, nil).start("update", obj{"store": "s", "stream": "x", "most": 9})
		call.fails(t, 403, "forbidden")
		mustEqual(t, "states", call.positions(), []uint64{1, 0})
	})
}
