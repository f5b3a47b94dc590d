package httpapi

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/form"
	"github.com/quorate/quorate/natsbus/server"
)

const following = "Accept: text/event-stream\r\n\r\n"

func TestAStoreHasAShareOfTheStreams(t *testing.T) {
	m := startMock(t, 32) // 4 requests and 20 streams
	ask := func(store, headers string) net.Conn {
		conn := m.send("GET /v1/"+store+".read.all", headers+following)
		(<-m.asked).Respond([]byte(`{"end":true}`))
		return conn
	}
	follow := func(store string) net.Conn {
		conn := ask(store, "")
		m.gets(conn, 200)
		return conn
	}
	var last net.Conn
	for range 17 {
		last = follow("s")
	}
	m.gets(ask("s", ""), 429)
	m.awaitRequests(2)
	inBrowser := m.gets(ask("s", "Sec-Fetch-Dest: empty\r\n"), 200)
	if text := string(must(io.ReadAll(inBrowser.Body))); !strings.Contains(text, "event: error\ndata: {") ||
		!strings.Contains(text, "overloaded") {
		t.Errorf("a browser gets %q", text)
	}
	if _, ok := m.streams.Acquire(" s", 1); ok { // each user has a share of its own
		t.Error("the streams do not count against the share of their user and store")
	}
	last.Close()
	m.awaitOpen(2, 16)
	follow("s")
	follow("other")
}

// awaitRequests waits until the store s has room for n more requests.
func (m *mock) awaitRequests(n int) {
	must(0, watch.Poll(m.t.Context(), time.Millisecond, func() bool {
		_, ok := m.requests.Acquire(" s", n)
		if ok {
			m.requests.Release(" s", n)
		}
		return ok
	}))
}

// TestAWaitKeepsItsShareUntilTheNodeHasAnswered, even if its client has left.
func TestAWaitKeepsItsShareUntilTheNodeHasAnswered(t *testing.T) {
	m := startMock(t, 32)
	const waits = "GET /v1/s.read.all?wait_ms=60000"
	first := m.send(waits, "\r\n")
	asked := <-m.asked
	m.send(waits, "\r\n")
	<-m.asked
	first.Close()
	if id := <-m.left; id != asked.Header.Get(server.HeaderWaiter) {
		t.Errorf("%q is abandoned instead of %v", id, asked.Header)
	}
	if !m.gets(m.send(waits, "\r\n"), 429).Close {
		t.Error("a connection beyond the share stays open")
	}
	other := m.send("GET /v1/other.read.info", "\r\n")
	(<-m.asked).Respond([]byte("{}"))
	m.gets(other, 200)
	asked.Respond([]byte("{}"))
	m.awaitRequests(1)
}

// TestSilentConnectionsMakeRoom: they displace one another, and not the idle connection of another caller.
func TestSilentConnectionsMakeRoom(t *testing.T) {
	m := startMock(t, 32)
	answered := func(conn net.Conn) {
		(<-m.asked).Respond([]byte("{}"))
		io.Copy(io.Discard, m.gets(conn, 200).Body)
	}
	idle := m.send("GET /v1/s.read.info", "\r\n")
	answered(idle)
	var silent []net.Conn
	for range m.connections.most.Load() {
		silent = append(silent, m.send("GET /v1/s.read.info", ""))
	}
	answered(m.send("GET /v1/other.read.info", "\r\n"))
	if _, err := silent[0].Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the oldest silent connection stays open: %v", err)
	}
	io.WriteString(idle, "GET /v1/s.read.info HTTP/1.1\r\nHost: localhost\r\n\r\n")
	answered(idle)
}

func TestARequestThatWaitsForTheServerKeepsItsConnection(t *testing.T) {
	cs := newConnections()
	cs.most.Store(2)
	add := func(sent string) *connection {
		near, far := net.Pipe()
		t.Cleanup(func() { far.Close() })
		go io.WriteString(far, sent) // ends with the read below
		c := &counted{Conn: near}
		cs.track(c, http.StateNew)
		must(c.Read(make([]byte, len(sent))))
		cs.all[near].since = time.Now().Add(-grace)
		return cs.all[near]
	}
	complete, partial := add("GET / HTTP/1.1\r\n\r\n"), add("GET / HTTP/1.1\r\n")
	if !cs.makeRoom() || cs.all[complete.Conn] == nil || cs.all[partial.Conn] != nil {
		t.Fatal("the connection with the partial request is not the one that has made room")
	}
	cs.most.Store(1)
	complete.since = time.Now().Add(-refusedGrace)
	complete.judged.Store(true)
	complete.refused.Store(true)
	if !cs.makeRoom() {
		t.Error("a refused request keeps its connection")
	}
}

// TestAStreamWithoutRoomReadsNothing until a reply of its store has been received.
func TestAStreamWithoutRoomReadsNothing(t *testing.T) {
	m := startMock(t, 4096)
	conn := m.send("GET /v1/s.read.all", following)
	m.replies.Acquire(" s", maxReplyBytes/2)
	(<-m.asked).Respond([]byte(`{}`))
	page := fmt.Appendf(nil, `{"events":[{"position":1,"data":"%s"}],"end":true}`, strings.Repeat("x", largeReply))
	(<-m.asked).Respond(page)
	must(0, watch.Poll(t.Context(), time.Millisecond, func() bool { // a share with a queue grants nothing
		_, ok := m.replies.Acquire(" s", 0)
		return !ok
	}))
	m.replies.Release(" s", maxReplyBytes/2)
	(<-m.asked).Respond(page)
	lines := bufio.NewReader(m.gets(conn, 200).Body)
	for must(lines.ReadString('\n')) != "id: 0-1\n" {
	}
}

func TestRepliesThatAreNotReceivedAreLimited(t *testing.T) {
	m := startMock(t, 4096)
	large := make([]byte, 7<<20) // more than the socket buffers hold
	ask := func(status int) net.Conn {
		conn := m.send("GET /v1/s.read.all", "\r\n")
		(<-m.asked).Respond(large)
		m.gets(conn, status)
		return conn
	}
	var held []net.Conn
	for range maxReplyBytes / 2 / len(large) {
		held = append(held, ask(200))
	}
	ask(429)
	held[0].Close()
	m.awaitOpen(len(held), 0)
	ask(200)
}

func TestStopping(t *testing.T) {
	m := startMock(t, 4096)
	write := m.send("POST /v1/s.write.append.a", "Content-Length: 2\r\n\r\n{}")
	underWay := <-m.asked
	waits := m.send("GET /v1/s.read.all?wait_ms=60000", "\r\n")
	<-m.asked
	arriving := m.send("POST /v1/s.write.append.a", "Expect: 100-continue\r\nContent-Length: 2\r\n\r\n")
	m.gets(arriving, 100)

	m.Drain()
	m.gets(waits, 503)
	stopped := make(chan struct{})
	go func() { m.Shutdown(t.Context()); close(stopped) }()
	io.WriteString(arriving, "{}")
	(<-m.asked).Respond([]byte("{}"))
	if !m.gets(arriving, 200).Close {
		t.Error("the connection of a node that stops stays open")
	}
	select {
	case <-stopped:
		t.Error("Shutdown has returned with a request under way")
	default:
	}
	underWay.Respond([]byte("{}"))
	m.gets(write, 200)
	<-stopped
}

// TestAnEventWakesOnlyItsStreams: the other event streams send no request.
func TestAnEventWakesOnlyItsStreams(t *testing.T) {
	m := startMock(t, 4096)
	answer := func(subject, reply string) {
		t.Helper()
		asked := <-m.asked
		asked.Respond([]byte(reply))
		if asked.Subject != "es.s.read."+subject {
			t.Fatalf("%s is asked, want %s", asked.Subject, subject)
		}
	}
	follow := func(path string) {
		conn := m.send("GET /v1/s.read."+path, following)
		subject, _, _ := strings.Cut(path, "?")
		answer(subject, `{"end":true}`)
		m.gets(conn, 200)
	}
	for i := range fewStreams {
		follow(fmt.Sprint("stream.", i))
	}
	follow(`query?query={"items":[{"tags":["vip"]}]}`)
	for i, step := range [][2]string{
		{`{"stream":"3"}`, "stream.3"},
		{`{"stream":"x","tags":["vip"]}`, "query"},
		{`{"stream":"4"}`, "stream.4"},
	} {
		m.heads <- api.Head{Store: "s", Incarnation: 1, Position: uint64(i + 1)}
		answer("all", fmt.Sprintf(`{"events":[%s],"next":%d,"end":true}`, step[0], i+1))
		answer(step[1], `{"end":true}`)
	}
}

const aFetch = "Content-Length: 17\r\n\r\n" + `{"wait_ms":60000}`

func TestAWaitIsAbandonedHoweverItEnds(t *testing.T) {
	m := startMock(t, 1000)
	for how, end := range map[string]func(net.Conn){
		"the link is closed": func(net.Conn) { m.links.closeIf(func(*link) bool { return true }) },
		"a byte comes first": func(conn net.Conn) {
			if runtime.GOOS == "linux" {
				fmt.Fprint(conn, "\r\n")
			}
			conn.Close()
		},
	} {
		conn := m.send("POST /v1/a.write.subscription.fetch.s", aFetch)
		asked := <-m.asked
		end(conn)
		for id := ""; id != asked.Header.Get(server.HeaderWaiter); {
			select {
			case id = <-m.left:
			case <-time.After(50 * time.Second):
				t.Fatalf("%s, and the fetch waits on", how)
			}
		}
		must(0, asked.Respond([]byte("{}")))
	}
}

func TestStalledReadsHoldUpNoFetch(t *testing.T) {
	m := startMock(t, 1000)
	m.replies.Acquire(" a", maxReplyBytes/2)
	conn := m.send("POST /v1/a.write.subscription.fetch.s", aFetch)
	must(0, (<-m.asked).Respond(make([]byte, api.MaxPageBytes)))
	m.gets(conn, http.StatusOK)
}

func TestALargeFilterCountsAsSeveralStreams(t *testing.T) {
	m := startMock(t, 32) // 20 streams
	body := `{"streams":["a"` + strings.Repeat(`,"`+strings.Repeat("s", 500)+`"`, 200) + `]}`
	conn := m.send("POST /v1/a.read.all", fmt.Sprintf("Content-Length: %d\r\n%s%s", len(body), following, body))
	must(0, (<-m.asked).Respond([]byte(`{"end":true}`)))
	m.gets(conn, http.StatusTooManyRequests)
}

// Only an EventSource needs the status 200 for a temporary error.
func TestARefusedAppendOfAPageHasItsStatus(t *testing.T) {
	m := startMock(t, 1000)
	for size := maxRequests; size > 0; size /= 2 {
		for ok := true; ok; _, ok = m.requests.Acquire(" a", size) {
		}
	}
	const page = "Sec-Fetch-Dest: empty\r\nAccept: text/event-stream, application/json\r\n\r\n"
	m.gets(m.send("POST /v1/a.write.append.s", page), http.StatusTooManyRequests)
	m.gets(m.send("GET /v1/a.read.all", page), http.StatusOK)
}

// The leader holds the events of ack: none until the API has them, with room and a client.
func TestAFetchWithoutAcknowledgementsIsConfirmed(t *testing.T) {
	m := startMock(t, 1000)
	const fetched = `{"type":"` + api.TypeSubscriptionFetch + `","store":"a","subscription":"s","id":7,` +
		`"incarnation":2,"unconfirmed":true,"events":[{"position":3,"attempt":1,"data":"%s"}]}`
	conn := m.send("POST /v1/a.write.subscription.fetch.s", aFetch)
	must(0, (<-m.asked).Respond(fmt.Appendf(nil, fetched, "")))
	must(0, (<-m.asked).Respond([]byte(`{"error":{"code":429}}`)))
	must(0, (<-m.asked).Respond([]byte(`{"failed":[{"error":{"code":503}}]}`)))
	ack := <-m.asked
	if text := must(io.ReadAll(m.gets(conn, http.StatusOK).Body)); strings.Contains(string(text), "unconfirmed") {
		t.Errorf("the client gets %s", text)
	}
	fmt.Fprint(conn, "GET /v1/b.read.info HTTP/1.1\r\nHost: localhost\r\n\r\n") // it does not wait for the ack
	must(0, (<-m.asked).Respond([]byte("{}")))
	m.gets(conn, http.StatusOK)
	must(0, ack.Respond([]byte("{}")))

	// The last release sends no ack_wait_ms even if the client must acknowledge.
	conn = m.send("POST /v1/a.write.subscription.fetch.s", aFetch)
	must(0, (<-m.asked).Respond(fmt.Appendf(nil, strings.Replace(fetched, `"unconfirmed":true,`, "", 1), "")))
	m.gets(conn, http.StatusOK)

	conn = m.send("POST /v1/a.write.subscription.fetch.s", aFetch)
	asked := <-m.asked
	for size := maxReplyBytes; size > 0; size /= 2 {
		m.replies.Acquire(" a fetch", size)
	}
	must(0, asked.Respond(fmt.Appendf(nil, fetched, strings.Repeat("x", largeReply))))
	nack := <-m.asked
	must(0, nack.Respond([]byte("{}")))
	m.gets(conn, http.StatusTooManyRequests)
	if got := ack.Subject + string(ack.Data) + nack.Subject; got !=
		`es.a.write.subscription.ack.s{"positions":[3],"id":7,"incarnation":2}es.a.write.subscription.nack.s` {
		t.Error(got)
	}
}

// Without chunks, some clients wait for more bytes, and take the death of a node for the end of the reply.
func TestAStreamHasChunks(t *testing.T) {
	m := startMock(t, 1000)
	conn := m.send("GET /v1/s.read.all", following)
	must(0, (<-m.asked).Respond([]byte(`{"end":true}`)))
	res := m.gets(conn, http.StatusOK)
	m.Drain()
	if text, err := io.ReadAll(res.Body); err != nil || len(res.TransferEncoding) != 1 ||
		!strings.Contains(string(text), "shutting_down") {
		t.Errorf("%v, %v: %s", res.TransferEncoding, err, text)
	}
}

func TestAProxyMayAskForTheOptionsOfTheServer(t *testing.T) {
	m := startMock(t, 1000)
	m.gets(m.send("OPTIONS *", "\r\n"), http.StatusOK)
}

func TestAStreamIsNotCompressed(t *testing.T) {
	m := startMock(t, 1000)
	conn := m.send("GET /v1/s.read.all", following)
	must(0, (<-m.asked).Respond([]byte(`{"end":true}`)))
	if got := m.gets(conn, http.StatusOK).Header.Get("Cache-Control"); got != "no-store, no-transform" {
		t.Errorf("Cache-Control is %q", got)
	}
}

func TestAStreamEndsIfItsClientKeepsSending(t *testing.T) {
	m := startMock(t, 1000)
	conn := m.send("GET /v1/s.read.all", following)
	must(0, (<-m.asked).Respond([]byte(`{"end":true}`)))
	m.gets(conn, http.StatusOK)
	m.awaitOpen(0, 1)
	conn.Write(make([]byte, 60_000)) // it may be cut short
	m.awaitOpen(0, 0)
}

func TestHeaderLinesAreCountedAsTheyArrive(t *testing.T) {
	m := startMock(t, 1000)
	body := "{" + strings.Repeat("\n ", 3*maxHeaders) + "}"
	conn := m.send("POST /v1/s.read.all", fmt.Sprintf("Content-Length: %d\r\n\r\n%s", len(body), body))
	must(0, (<-m.asked).Respond([]byte("{}")))
	m.gets(conn, http.StatusOK)
	fmt.Fprint(conn, "\n\n\nGET /v1/s.read.all HTTP/1.1\r\n"+strings.Repeat("a:\r\n", maxHeaders+2))
	m.gets(conn, http.StatusRequestHeaderFieldsTooLarge)
}

// TestClientThatHasFinishedSending shuts down its side of the connection, as nc -N does.
func TestClientThatHasFinishedSending(t *testing.T) {
	m := startMock(t, 1000)
	for range 20 { // the reply races with the node's notice of the shutdown
		conn := m.send("POST /v1/s.write.append.a", "Content-Length: 2\r\n\r\n{}")
		must(0, conn.(*net.TCPConn).CloseWrite())
		must(0, (<-m.asked).Respond([]byte("{}")))
		m.gets(conn, http.StatusOK)
	}
}

// TestAWriteThatWasAbandonedDuringAPause: another node has written it, and its events may be erased by now.
func TestAWriteThatWasAbandonedDuringAPause(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("NOT RUN: other systems do not report that a client has left")
	}
	m := startMock(t, 1000)
	m.pauses.turn.Lock() // requests queue, as during a pause
	abandoned := m.send("POST /v1/s.write.append.abandoned", "Content-Length: 2\r\n\r\n{}")
	must(0, abandoned.(*net.TCPConn).CloseWrite())
	awaited := m.send("POST /v1/s.write.append.awaited", "Content-Length: 2\r\n\r\n{}")
	m.pauses.seen--
	m.pauses.turn.Unlock()
	m.gets(abandoned, api.ErrNotReady.Code)
	asked := <-m.asked
	if must(0, asked.Respond([]byte("{}"))); !strings.HasSuffix(asked.Subject, "awaited") {
		t.Errorf("%s is passed on", asked.Subject)
	}
	m.gets(awaited, http.StatusOK)
}

func TestAWriteMayOutliveItsUsersConnection(t *testing.T) {
	m := startMock(t, 1000)
	conn := m.send("POST /v1/s.write.append.a", "Content-Length: 2\r\n\r\n{}")
	<-m.asked
	m.links.closeIf(func(*link) bool { return true })
	m.gets(conn, api.ErrOutcomeUnknown.Code)
}

// TestAnAnnouncedPreconditionIsRefused: nginx passes the announcement on, and drops the trailer.
func TestAnAnnouncedPreconditionIsRefused(t *testing.T) {
	m := startMock(t, 1000)
	const path, chunked = "POST /v1/s.write.append.a", "Transfer-Encoding: chunked\r\n"
	m.gets(m.send(path, chunked+"Trailer: If-Match\r\n\r\n0\r\n\r\n"), http.StatusBadRequest)
	m.gets(m.send(path, "Content-Length: 0\r\nTrailer: Digest, Expected-Version\r\n\r\n"), http.StatusBadRequest)
	conn := m.send(path, chunked+"Trailer: Digest\r\n\r\n0\r\n\r\n")
	must(0, (<-m.asked).Respond([]byte("{}")))
	m.gets(conn, http.StatusOK)
}

// A proxy that cannot send the whole body takes the node for dead.
func TestTheBodyOfAMalformedRequestIsRead(t *testing.T) {
	m := startMock(t, 1000)
	body := strings.Repeat("x", 3<<20)
	conn := m.send("POST /v1/s.write.append.a", fmt.Sprintf("a(b: 1\r\nContent-Length: %d\r\n\r\n", len(body)))
	m.gets(conn, 400)
	if _, err := fmt.Fprint(conn, body); err != nil {
		t.Error(err)
	}
}

// net/http refuses the header by itself, and would then wait for the body.
func TestAnUnknownExpectHoldsNoConnection(t *testing.T) {
	m := startMock(t, 1000)
	m.gets(m.send("POST /v1/s.write.append.a", "Expect: x\r\nContent-Length: 5\r\n\r\n"), 417)
	m.connections.mu.Lock()
	defer m.connections.mu.Unlock()
	for _, c := range m.connections.all {
		if c.awaitsServer() {
			t.Error("the connection cannot be closed to make room")
		}
	}
}

// The leader subscribes to the writes, so no node of this release may see them.
func TestWhatAnOldLeaderIgnoresGetsAWarning(t *testing.T) {
	m := startMock(t, 1000)
	m.old.Store(true)
	for _, c := range []struct{ header, body, want string }{
		{"Store-History: 0123456789abcdef", "{}", form.WarnOldHistory},
		{"Store-History: none", "{}", ""},
		{"ce-type: A", "{}", warnOldEvent},
		{"Content-Type: application/json", `{"specversion":"1.0"}`, warnOldEvent},
	} {
		conn := m.send("POST /v1/s.write.append.a",
			fmt.Sprintf("%s\r\nContent-Length: %d\r\n\r\n%s", c.header, len(c.body), c.body))
		must(0, (<-m.asked).Respond([]byte(`{"type":"t"}`)))
		if got := m.gets(conn, http.StatusOK).Header.Get(api.HeaderWarning); got != c.want {
			t.Errorf("%s: the warning is %q", c.header, got)
		}
	}
}
