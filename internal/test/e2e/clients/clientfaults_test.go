package clients

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestClientsWithFaults runs the clients in other languages against mock nodes, which give answers that real
// nodes do not give on demand.
func TestClientsWithFaults(t *testing.T) {
	t.Parallel()
	for _, l := range httpClients {
		t.Run(l.name, func(t *testing.T) {
			if _, err := exec.LookPath(l.runtime); err != nil {
				l.skip(t)
			}
			clientFaults(t, startDriver(t, l))
		})
	}
}

// mockNodes are two servers that share one script. Each request to either server gets the script's next step,
// and the last step is repeated.
type mockNodes struct {
	urls []string
	mu   sync.Mutex
	got  []mockRequest
}

type mockRequest struct {
	node                    int
	verb, body, token, last string
	at                      time.Time
}

func startMockNodes(t *testing.T, script ...http.HandlerFunc) *mockNodes {
	m := &mockNodes{}
	for node := range 2 {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body) // a truncated body fails the comparisons
			m.mu.Lock()
			step := script[min(len(m.got), len(script)-1)]
			m.got = append(m.got, mockRequest{node, strings.TrimPrefix(r.URL.RequestURI(), "/v1/s."), string(body),
				strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "),
				r.Header.Get("Last-Event-ID") + " " + r.Header.Get("Last-Event-History"), time.Now()})
			m.mu.Unlock()
			step(w, r)
		}))
		t.Cleanup(func() { server.CloseClientConnections(); server.Close() })
		m.urls = append(m.urls, server.URL)
	}
	return m
}

func (m *mockNodes) requests() []mockRequest {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clip(m.got)
}

// each returns one field of all requests.
func (m *mockNodes) each(field func(mockRequest) any) string {
	var all []string
	for _, r := range m.requests() {
		all = append(all, fmt.Sprint(field(r)))
	}
	return strings.Join(all, ",")
}

func (m *mockNodes) await(t *testing.T, requests int) {
	t.Helper()
	testcluster.Eventually(t, fmt.Sprint("there are ", requests, " requests"), func() error {
		if got := m.requests(); len(got) < requests {
			return fmt.Errorf("there are %+v", got)
		}
		return nil
	})
}

func clientFaults(t *testing.T, d *driver) {
	type steps = []http.HandlerFunc
	reply := func(status int, body string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status); io.WriteString(w, body) }
	}
	errorBody := func(code int, name, more string) string {
		return fmt.Sprintf(`{"type":"t","error":{"code":%d,"name":%q,"description":"d"%s}}`, code, name, more)
	}
	refuse := func(code int, name string) http.HandlerFunc { return reply(code, errorBody(code, name, "")) }
	hang := func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }
	drop := func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }
	stream := func(text string, then ...http.HandlerFunc) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "text/event-stream")
			w.Header().Set("Transfer-Encoding", "identity")
			io.WriteString(w, "retry: 1000\n\n: \n\n"+text)
			w.(http.Flusher).Flush()
			for _, step := range then {
				step(w, r)
			}
		}
	}
	event := func(position int) string { return fmt.Sprintf("id: 7-%d\ndata: {\"position\":%[1]d}\n\n", position) }
	ok, unauthorized := reply(200, `{"type":"t"}`), refuse(401, "unauthorized")
	nodeOf, tokenOf := func(r mockRequest) any { return r.node }, func(r mockRequest) any { return r.token }
	one := obj{"store": "s", "stream": "x", "events": ofTypes("A")}
	write, read := obj{"subject": "s.write.delete.x"}, obj{"subject": "s.read.info"}
	nobody := fmt.Sprint("http://127.0.0.1:", testcluster.FreePorts(t, 1)[0])
	// No attempt times out, however slow the machine is, unless a case asks for that.
	connect := func(t *testing.T, urls []string, options obj) *driverCall {
		all := obj{"try_timeout": 30_000}
		maps.Copy(all, options)
		return d.connect(t, urls, all)
	}

	for name, c := range map[string]struct {
		op      string
		fields  obj
		options obj
		script  steps
		nodes   string // the nodes that were asked, in order
		code    int
		err     string
	}{
		"an append is repeated": {"append", one,
			nil, steps{drop, reply(502, "<html>"), refuse(504, "outcome_unknown"), refuse(503, "no_leader"), ok},
			"0,1,0,1,0", 0, ""},
		"forbidden is final": {"append", one, nil, steps{refuse(403, "forbidden")}, "0", 403, "forbidden"},
		"a refusal after a lost answer": {"append", one, nil, steps{drop, refuse(403, "forbidden")},
			"0,1", 504, "outcome_unknown"},
		"a conflict after a lost answer": {"append", one, nil,
			steps{drop, refuse(409, "wrong_expected_version")}, "0,1", 409, "wrong_expected_version"},
		"a pause beyond the deadline": {"append", one, nil,
			steps{reply(429, errorBody(429, "rate_limited", `,"retry_after_ms":60000`))}, "0", 429, "rate_limited"},
		"a proxy refuses":   {"append", one, nil, steps{reply(404, "<html>")}, "0", 404, "http_error"},
		"a proxy redirects": {"append", one, nil, steps{reply(302, "<html>")}, "0", 302, "http_error"},
		"a read is repeated": {"request", read, nil,
			steps{drop, reply(200, `{"type":`), refuse(504, "timeout"), ok}, "0,1,0,1", 0, ""},
		"a write is repeated after refusals": {"request", write, nil,
			steps{refuse(503, "no_leader"), refuse(429, "overloaded"), ok}, "0,1,0", 0, ""},
		"an append after a proxy's 408": {"append", one, nil, steps{reply(408, "<html>"), ok}, "0,1", 0, ""},
		"a write with a proxy's 408":    {"request", write, nil, steps{reply(408, "<html>")}, "0", 408, "http_error"},
		"a write without an answer":     {"request", write, nil, steps{drop}, "0", 504, "outcome_unknown"},
		"a write with a proxy's 503": {"request", write, nil,
			steps{reply(503, "upstream reset")}, "0", 504, "outcome_unknown"},
		"a fixed token is tried once": {"request", read, obj{"token": "a"},
			steps{unauthorized}, "0", 401, "unauthorized"},
		"a fresh token is tried once": {"request", read, obj{"tokens": []string{"a", "b", "c"}},
			steps{unauthorized}, "0,0", 401, "unauthorized"},
		"no token after a lost answer": {"append", one, obj{"tokens": []string{"a"}},
			steps{drop, unauthorized}, "0,1", 504, "outcome_unknown"},
		"a fresh token expires during the outage": {"request", read, obj{"tokens": []string{"a", "b", "c"}},
			steps{unauthorized, drop, unauthorized, ok}, "0,0,1,1", 0, ""},
	} {
		t.Run(name, func(t *testing.T) {
			m := startMockNodes(t, c.script...)
			if call := connect(t, m.urls, c.options).start(c.op, c.fields); c.err == "" {
				call.succeeds(t)
			} else {
				call.fails(t, c.code, c.err)
			}
			mustEqual(t, "nodes", m.each(nodeOf), c.nodes)
			for _, r := range m.requests() {
				mustEqual(t, "the body of a retry", r.body, m.requests()[0].body)
			}
		})
	}

	t.Run("the token's streams change between pages", func(t *testing.T) {
		const page = `{"type":"t","incarnation":1,"events":[{"position":%d,"stream":"x","type":"Counted"}],"next":%[1]d,%s}`
		script := steps{reply(200, fmt.Sprintf(page, 1, `"selection":"a"`)), reply(200, fmt.Sprintf(page, 2, `"end":true`))}
		connect(t, startMockNodes(t, script...).urls, nil).start("read", obj{"store": "s", "take": 9}).
			fails(t, 409, "position_unknown")
		m := startMockNodes(t, script...)
		call := connect(t, m.urls, nil).start("decide", obj{"store": "s", "stream": "x", "most": 1})
		mustEqual(t, "the state of a decision that begins again", call.decided(t).State, 1)
		partial := startMockNodes(t, reply(200, fmt.Sprintf(page, 1, `"selection":"a","end":true`)))
		connect(t, partial.urls, nil).start("decide", obj{"store": "s", "stream": "x", "most": 9}).
			fails(t, 403, "forbidden")
	})
	t.Run("the store goes back between pages", func(t *testing.T) {
		m := startMockNodes(t, reply(200, `{"type":"t","incarnation":1,"next":1,"history":"a"}`),
			reply(200, `{"type":"t","incarnation":1,"next":2,"after_history":"b","end":true}`))
		connect(t, m.urls, nil).start("read", obj{"store": "s", "take": 9}).fails(t, 409, "position_unknown")
	})
	t.Run("follow resumes at a checkpoint", func(t *testing.T) {
		m := startMockNodes(t, stream(strings.Replace(event(3), "7-3", "7-3-3.def", 1), hang))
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
			m := startMockNodes(t, stream(event(3), hang))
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
		page := func(version int, id, more string) http.HandlerFunc {
			return reply(200, fmt.Sprintf(`{"type":"t","incarnation":1,"next":%d,%s,"events":`+
				`[{"position":%[1]d,"version":%[3]d,"id":%q,"stream":"x","type":"Counted"}]}`, version+1, more, version, id))
		}
		const end = `"end":true`
		ok := reply(200, `{"type":"t","first_version":1,"version":1,"first_position":2,"position":2}`)
		conflict := reply(409, `{"type":"t","error":{"code":409,"name":"wrong_expected_version","description":"d"}}`)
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
	t.Run("a node does not answer", func(t *testing.T) {
		silent, well := startMockNodes(t, hang), startMockNodes(t, ok)
		connect(t, []string{silent.urls[0], well.urls[0]}, obj{"try_timeout": 200}).start("append", one).succeeds(t)
	})
	t.Run("a node is down", func(t *testing.T) {
		connect(t, []string{nobody, startMockNodes(t, ok).urls[0]}, nil).start("request", write).succeeds(t)
		connect(t, []string{nobody}, obj{"timeout": 200}).start("append", one).fails(t, 503, "unreachable")
	})
	t.Run("a certificate is not trusted", func(t *testing.T) {
		server := httptest.NewUnstartedServer(ok)
		server.Config.ErrorLog = log.New(io.Discard, "", 0)
		server.StartTLS()
		defer server.Close()
		connect(t, []string{server.URL, startMockNodes(t, ok).urls[0]}, nil).start("request", write).succeeds(t)
		connect(t, []string{server.URL}, obj{"timeout": 200}).start("append", one).fails(t, 503, "unreachable")
	})
	t.Run("spaces around URLs and tokens", func(t *testing.T) {
		m := startMockNodes(t, drop, unauthorized, ok)
		urls := []string{m.urls[0] + " ", " " + m.urls[1] + "/\n"}
		connect(t, urls, obj{"tokens": []string{"a\n", " b\r\n"}}).start("request", read).succeeds(t)
		connect(t, urls, obj{"token": "c\n"}).start("request", read).succeeds(t)
		mustEqual(t, "tokens", m.each(tokenOf), "a,a,b,c")
		mustEqual(t, "nodes", m.each(nodeOf), "0,1,1,0")
	})
	t.Run("a broken token is not quoted", func(t *testing.T) {
		q := connect(t, startMockNodes(t, ok).urls, obj{"tokens": []string{"secret\nsecret", "a"}})
		if e := q.start("append", one).fails(t, 401, "unauthorized"); strings.Contains(e.Description, "secret") {
			t.Error(e)
		}
		q.start("append", one).succeeds(t)
	})
	t.Run("missing names and versions are not sent", func(t *testing.T) {
		m := startMockNodes(t, refuse(403, "forbidden"))
		q := connect(t, m.urls, nil)
		q.start("append", obj{"store": "s", "stream": nil, "events": ofTypes("A")}).fails(t, 400, "bad_name")
		q.start("consume", obj{"store": "s", "subscription": nil}).fails(t, 400, "bad_name")
		q.start("read", obj{"store": nil}).fails(t, 400, "bad_name")
		if d.name != "java" { // in Java, the expected version is a long
			for _, version := range []any{nil, "NaN"} {
				q.start("append", obj{"store": "s", "stream": "x", "events": ofTypes("A"), "expected": version}).
					fails(t, 400, "bad_request")
			}
		}
		if d.name == "javascript" { // the JavaScript driver puts NaN into the body
			q.start("request", obj{"subject": "s.write.delete.x", "body": "NaN"}).fails(t, 400, "bad_request")
		}
		mustEqual(t, "requests", len(m.requests()), 0)
	})
	t.Run("an unknown outcome has the ids", func(t *testing.T) {
		m := startMockNodes(t, drop, refuse(503, "no_leader"))
		call := connect(t, m.urls, obj{"timeout": 300}).start("append", one)
		call.fails(t, 504, "outcome_unknown")
		m.await(t, 1)
		var sent api.AppendRequest
		e2e.Succeeds(t)(nil, json.Unmarshal([]byte(m.requests()[0].body), &sent))
		mustEqual(t, "the event has an id", sent.Events[0].ID != "", true)
		mustEqual(t, "the error's events", call.end.Unsent, sent.Events)
	})
	t.Run("the node says how long to pause", func(t *testing.T) {
		m := startMockNodes(t, reply(429, errorBody(429, "rate_limited", `,"retry_after_ms":300`)), ok)
		connect(t, m.urls, nil).start("append", one).succeeds(t)
		if pause := m.requests()[1].at.Sub(m.requests()[0].at); pause < 290*time.Millisecond {
			t.Errorf("the pause was %v", pause)
		}
	})
	t.Run("pages are read when they are needed", func(t *testing.T) {
		m := startMockNodes(t, reply(200, `{"type":"t","events":[],"next":4,"incarnation":7}`),
			reply(200, `{"type":"t","events":[{"position":5}],"next":5,"incarnation":7}`))
		connect(t, m.urls, nil).start("read", obj{"store": "s", "take": 1}).succeeds(t)
		mustEqual(t, "nodes", m.each(nodeOf), "0,0")
		mustEqual(t, "the second request", exactJSON(t, []byte(m.requests()[1].body)),
			exactJSON(t, []byte(`{"after":4,"incarnation":7}`)))
	})
	t.Run("follow resumes", func(t *testing.T) {
		failed := func(code int, name string) string {
			return "event: error\ndata: " + errorBody(code, name, "") + "\n\n"
		}
		m := startMockNodes(t, stream(event(1)+event(2)[:20]), stream(strings.TrimSuffix(event(2), "\n")),
			reply(502, "<html>"), stream(event(2)+failed(401, "unauthorized")), stream(failed(401, "unauthorized")),
			stream(strings.Replace(event(3), "7-3", "7-3-3.abc", 1)+failed(503, "shutting_down")),
			stream(failed(409, "position_unknown")))
		call := connect(t, m.urls, obj{"tokens": []string{"a", "b", "c"}}).start("follow", obj{"store": "s"})
		call.fails(t, 409, "position_unknown")
		mustEqual(t, "events", call.positions(), []uint64{1, 2, 3})
		mustEqual(t, "Last-Event-ID", m.each(func(r mockRequest) any { return r.last }),
			" none,7-1 none,7-1 none,7-1 none,7-2 none,7-2 none,7-3 3.abc")
		mustEqual(t, "tokens", m.each(tokenOf), "a,a,a,a,b,c,c")
		mustEqual(t, "nodes", m.each(nodeOf), "0,1,0,1,1,1,0")
	})
	t.Run("follow leaves a silent node", func(t *testing.T) {
		silent, well := startMockNodes(t, stream("", hang)), startMockNodes(t, stream(event(1), hang))
		connect(t, []string{silent.urls[0], well.urls[0]}, obj{"silence": 300}).
			start("follow", obj{"store": "s"}).reaches(t, 1).stop(t)
	})
	t.Run("stopping closes the connection", func(t *testing.T) {
		for op, step := range map[string]http.HandlerFunc{"follow": stream("", hang), "consume": hang} {
			closed := make(chan struct{})
			m := startMockNodes(t, func(w http.ResponseWriter, r *http.Request) { step(w, r); close(closed) }, hang)
			call := connect(t, m.urls, obj{"try_timeout": 600_000, "timeout": 600_000, "silence": 600_000}).
				start(op, obj{"store": "s", "subscription": "w"})
			m.await(t, 1)
			call.stop(t)
			// Node 18 may be unable to close the request before the response begins.
			if d.runtime == "node" && op == "consume" {
				continue
			}
			select {
			case <-closed:
			case <-time.After(testcluster.Patience):
				t.Fatalf("%s has left its connection open", op)
			}
		}
	})
	t.Run("consume says which delivery it means", func(t *testing.T) {
		batch := reply(200, `{"type":"t","id":9,"incarnation":7,"events":[{"position":1,"type":"Fails","attempt":3},`+
			`{"position":2,"type":"Fails","attempt":9},{"position":3,"type":"Fails","attempt":1},`+
			`{"position":4,"type":"Last","attempt":1},{"position":5,"type":"A","attempt":2}]}`)
		withBackoff := reply(200, `{"type":"t","config":{"backoff_ms":5}}`)
		m := startMockNodes(t, drop, batch, ok, ok, refuse(403, "forbidden"), ok, withBackoff, ok, ok)
		connect(t, m.urls, nil).start("consume", obj{"store": "s", "subscription": "w", "failures": 3}).succeeds(t)
		mustEqual(t, "requests", strings.Split(m.each(func(r mockRequest) any {
			body := exactJSON(t, []byte(r.body)).(obj)
			delete(body, "reason")
			return fmt.Sprint(strings.TrimPrefix(r.verb, "write.subscription."), " ", body)
		}), ","), []string{
			"fetch.w map[limit:10 wait_ms:10000]", "fetch.w map[limit:10 wait_ms:10000]",
			"read.subscription.w map[]", "nack.w map[attempts:[3] delay_ms:4000 id:9 incarnation:7 positions:[1]]",
			"read.subscription.w map[]", "nack.w map[attempts:[9] delay_ms:60000 id:9 incarnation:7 positions:[2]]",
			"read.subscription.w map[]", "nack.w map[attempts:[1] id:9 incarnation:7 positions:[3]]",
			"ack.w map[id:9 incarnation:7 positions:[4]]",
			"nack.w map[attempts:[2] id:9 incarnation:7 positions:[5] unseen:true]",
		})
	})
	t.Run("consume repeats an ack, and gives back what has waited too long", func(t *testing.T) {
		batch := reply(200, `{"type":"t","id":9,"ack_wait_ms":2,"events":[{"position":1,"attempt":1,"type":"A"},`+
			`{"position":2,"attempt":1,"type":"A"}]}`)
		m := startMockNodes(t, batch, drop, ok, ok, hang)
		call := connect(t, m.urls, nil).start("consume", obj{"store": "s", "subscription": "w"})
		m.await(t, 5)
		call.stop(t)
		mustEqual(t, "events", call.positions(), []uint64{1})
		mustEqual(t, "requests", m.each(func(r mockRequest) any { return strings.Split(r.verb, ".")[2] }),
			"fetch,ack,ack,nack,fetch")
	})
	t.Run("events that have failed before come last, and one in a fetch", func(t *testing.T) {
		batch := reply(200, `{"type":"t","ack_wait_ms":3600000,"events":[{"position":1,"attempt":3,"type":"A"},`+
			`{"position":2,"attempt":2,"type":"Last"},{"position":3,"attempt":1,"type":"A"}]}`)
		m := startMockNodes(t, batch, ok)
		call := connect(t, m.urls, nil).start("consume", obj{"store": "s", "subscription": "w"}).succeeds(t)
		mustEqual(t, "events", call.positions(), []uint64{3, 2})
		mustEqual(t, "requests", m.each(func(r mockRequest) any { return strings.Split(r.verb, ".")[2] }),
			"fetch,ack,nack,ack")
	})
	t.Run("the notice of an erased store waits as long as its subscription", func(t *testing.T) {
		m := startMockNodes(t, reply(200, `{"type":"t","config":{"ack_wait_ms":7}}`), refuse(403, "forbidden"))
		connect(t, m.urls, nil).start("consume", obj{"store": "s", "subscription": "w", "erasures": true}).
			fails(t, 403, "forbidden")
		fetch := exactJSON(t, []byte(m.requests()[1].body)).(obj)
		mustEqual(t, "the fetch", fmt.Sprint(fetch["config"], fetch["keep_existing"]), "map[ack_wait_ms:7] true")
	})
	t.Run("a decision with an unknown outcome is not made again", func(t *testing.T) {
		m := startMockNodes(t, refuse(404, "stream_not_found"), drop, refuse(403, "forbidden"))
		q := connect(t, m.urls, nil)
		call := q.start("update", obj{"store": "s", "stream": "x", "most": 1})
		call.fails(t, 504, "outcome_unknown")
		q.start("resend", obj{"target": call.number}).fails(t, 504, "outcome_unknown")
		mustEqual(t, "what is sent again", m.requests()[3].body, m.requests()[1].body)
		mustEqual(t, "decisions and their events", fmt.Sprint(len(call.positions()), len(call.end.Unsent)), "1 1")
	})
	t.Run("a stream is cut between two pages", func(t *testing.T) {
		page := func(version int, end bool) http.HandlerFunc {
			return reply(200, fmt.Sprintf(`{"type":"t","incarnation":7,"events":[{"version":%d,"position":9}],`+
				`"next":%d,"end":%t,"last_version":5}`, version, version+1, end))
		}
		m := startMockNodes(t, page(0, false), page(4, true), page(4, true), refuse(403, "forbidden"))
		call := connect(t, m.urls, nil).start("update", obj{"store": "s", "stream": "x", "most": 9})
		call.fails(t, 403, "forbidden")
		mustEqual(t, "states", call.positions(), []uint64{1})
		mustEqual(t, "expected version", exactJSON(t, []byte(m.requests()[3].body)).(obj)["expected_version"],
			any(json.Number("5")))
	})
	t.Run("a stream's first event is another in a recreated store", func(t *testing.T) {
		const page = `{"type":"t","incarnation":%d,"events":[{"version":0,"position":1}],"end":true}`
		m := startMockNodes(t, reply(200, fmt.Sprintf(page, 7)), refuse(409, "position_unknown"),
			reply(200, fmt.Sprintf(page, 8)), refuse(404, "stream_not_found"), refuse(403, "forbidden"))
		call := connect(t, m.urls, nil).start("update", obj{"store": "s", "stream": "x", "most": 9})
		call.fails(t, 403, "forbidden")
		mustEqual(t, "states", call.positions(), []uint64{1, 0})
	})
	t.Run("names that a proxy could change are parameters", func(t *testing.T) {
		for name, sent := range map[string]string{
			"a/b.ü": ".a%2Fb.%C3%BC", "a//b": "?name=a%2F%2Fb", "a/../b": "?name=a%2F..%2Fb", "a/": "?name=a%2F",
			"a%2Fb+c": "?name=a%252Fb%2Bc",
		} {
			m := startMockNodes(t, ok)
			q := connect(t, m.urls, nil)
			q.start("append", obj{"store": "s", "stream": name, "events": ofTypes("A")}).succeeds(t)
			q.start("request", obj{"subject": "s.write.delete." + name}).succeeds(t)
			q.start("append", obj{"store": "x/../s", "stream": name, "events": ofTypes("A")}).fails(t, 400, "bad_name")
			mustEqual(t, "URLs", m.each(func(r mockRequest) any { return r.verb }),
				"write.append"+sent+",write.delete"+sent)
		}
	})
	t.Run("a token function fails once", func(t *testing.T) {
		q := connect(t, startMockNodes(t, ok).urls, obj{"tokens": []any{"fails", "a"}})
		q.start("append", one).fails(t, 401, "unauthorized")
		q.start("append", one).succeeds(t)
	})
	t.Run("a node of 0.4.0 knows no parameter", func(t *testing.T) {
		old := reply(400,
			`{"type":"t","error":{"code":400,"name":"bad_request","description":"only reads take parameters"}}`)
		m := startMockNodes(t, old, ok, old)
		q := connect(t, m.urls, nil)
		q.start("request", obj{"subject": "s.write.delete.a#"}).succeeds(t)
		q.start("request", obj{"subject": "s.write.delete.a//"}).fails(t, 400, "bad_request")
		mustEqual(t, "URLs", m.each(func(r mockRequest) any { return r.verb }),
			"write.delete?name=a%23,write.delete.a%23,write.delete?name=a%2F%2F")
	})
	t.Run("a snapshot is refused", func(t *testing.T) {
		q := connect(t, startMockNodes(t, refuse(403, "forbidden")).urls, nil)
		q.start("read", obj{"store": "s", "selection": obj{"stream": "x", "snapshot": true}}).
			fails(t, 400, "bad_request")
	})
	t.Run("a token function hangs", func(t *testing.T) {
		m := startMockNodes(t, ok)
		q := connect(t, m.urls, obj{"tokens": []string{"hangs", "a"}, "timeout": 300})
		if d.name == "python" || d.name == "java" { // the function runs in the thread of the first request
			q.start("append", one)
			testcluster.Eventually(t, "it hangs", func() error {
				if len(q.positions()) == 0 {
					return errors.New("it was not called")
				}
				return nil
			})
			testcluster.Eventually(t, "it is called again", func() error { return q.start("append", one).wait() })
			return
		}
		q.start("append", one).fails(t, 503, "no_token")
		testcluster.Eventually(t, "it is called again", func() error { return q.start("append", one).wait() })
		connect(t, m.urls, obj{"tokens": []string{"hangs"}, "timeout": 600_000}).
			start("follow", obj{"store": "s"}).stop(t)
	})
	t.Run("a token in the URL", func(t *testing.T) {
		m := startMockNodes(t, drop, ok)
		q := connect(t, []string{strings.Replace(m.urls[0], "//", "//app:se%2Fcret@", 1)}, nil)
		q.start("append", one).succeeds(t)
		_, retries := q.seen()
		mustEqual(t, "tokens", m.each(tokenOf), "se/cret,se/cret")
		mustEqual(t, "the logged URL", retries, m.urls[:1])
	})
	t.Run("a proxy loses its route", func(t *testing.T) {
		m := startMockNodes(t, stream(event(1)), reply(404, "no route"), stream(event(2), hang))
		connect(t, m.urls, nil).start("follow", obj{"store": "s"}).reaches(t, 2).stop(t)
	})
}
