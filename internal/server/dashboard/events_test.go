package dashboard

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/server/overview"
)

// stream is an open page, as a browser reads it.
type stream struct {
	t     *testing.T
	lines *bufio.Scanner
	id    string            // identifies the state that the page has
	shows map[string]string // the sections of the page
	close context.CancelFunc
}

func open(t *testing.T, url, last string) *stream {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	if last != "" {
		req.Header.Set("Last-Event-ID", last)
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	if res.StatusCode != http.StatusOK || res.Header.Get("Content-Type") != "text/event-stream" {
		t.Fatalf("%s, %v", res.Status, res.Header)
	}
	s := &stream{t: t, lines: bufio.NewScanner(res.Body), id: last, shows: map[string]string{}, close: cancel}
	s.lines.Buffer(nil, 1<<20)
	return s
}

// event returns the name and data of the next event.
func (s *stream) event() (name, data string) {
	s.t.Helper()
	for s.lines.Scan() {
		field, value, _ := strings.Cut(s.lines.Text(), ": ")
		switch field {
		case "event":
			name = value
		case "data":
			data = value
		case "id":
			s.id = value
		case "":
			return name, data
		}
	}
	s.t.Fatalf("the stream has ended: %v", s.lines.Err())
	return "", ""
}

// next returns the sections of the page that the next update changes.
func (s *stream) next() (parts []string) {
	s.t.Helper()
	for {
		name, data := s.event()
		if name != "parts" {
			continue
		}
		var in []part
		if err := json.Unmarshal([]byte(data), &in); err != nil {
			s.t.Fatalf("%v: %.300s", err, data)
		}
		for _, p := range in {
			parts = append(parts, string(p.HTML))
			s.shows[p.ID] = string(p.HTML)
		}
		return parts
	}
}

// until reads until the section with the id shows the text.
func (s *stream) until(id, text string) {
	s.t.Helper()
	for !strings.Contains(s.shows[id], text) {
		s.next()
	}
}

var quick = pacing{look: 5 * time.Millisecond, beat: 20 * time.Millisecond, send: time.Minute}

// TestANodeGoes: open pages see the node's stores move, and a page that was disconnected misses nothing.
func TestANodeGoes(t *testing.T) {
	f := newFake(3, 6)
	where := serve(t, f, quick) + "/events"
	a, b := open(t, where, ""), open(t, where, "")
	for _, s := range []*stream{a, b} {
		if parts := s.next(); len(parts) != len(partNames) || !strings.Contains(parts[0], "All is well") {
			t.Errorf("a page that has nothing is sent %q", parts)
		}
	}
	b.close()

	f.change(func() { f.members[1].Up = false })
	f.lead("s2", "", "silence", time.Now().Add(-overview.ElectionTime))
	a.until("state", "1 store without a leader")
	f.lead("s2", "n3", "election", time.Now())
	f.lead("s1", "n3", "silence", time.Now())
	f.lead("s4", "n3", "silence", time.Now())
	a.until("moves", "s1, s4")
	a.until("state", "1 of 3 nodes is down: n2")

	again := open(t, where+"?after="+b.id, "")
	parts := strings.Join(again.next(), "\n")
	countAll(t, parts, map[string]int{
		`n2 <span aria-label="to">→</span> n3`: 1, "<h2>1 of 3 nodes is down: n2": 1, "without a leader": 0,
		"s1, s4": 1, `<b>4</b> led`: 1, `<b>0</b> led`: 1,
	})

	same := open(t, where+"?after="+b.id, again.id) // the id in the browser's header is newer than the id in the URL
	for range 3 {
		if name, data := same.event(); name != "beat" {
			t.Errorf("a page that has it all is sent %s: %.200s", name, data)
		}
	}
	if other := open(t, where, "another."+strings.Split(again.id, ".")[1]); len(other.next()) != len(partNames) {
		t.Error("a page of another process of the node is not sent all")
	}
}

// TestAReaderThatHangs: the hanging client is dropped, and other clients are not affected.
func TestAReaderThatHangs(t *testing.T) {
	f := newFake(3, 200)
	ended := make(chan string, 1)
	small := func(s *httptest.Server) {
		inner := s.Config.Handler
		s.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			inner.ServeHTTP(w, r)
			if r.FormValue("who") != "" {
				ended <- r.FormValue("who")
			}
		})
		s.Config.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
			c.(*net.TCPConn).SetWriteBuffer(4096)
			return ctx
		}
	}
	impatient := quick
	impatient.send = 2 * time.Second
	where := serve(t, f, impatient, small)
	conn, err := net.Dial("tcp", strings.TrimPrefix(where, "http://"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.(*net.TCPConn).SetReadBuffer(4096)
	// This client sends its request and never reads.
	fmt.Fprintf(conn, "GET /events?who=hangs HTTP/1.1\r\nHost: %s\r\n\r\n", strings.TrimPrefix(where, "http://"))
	well := open(t, where+"/events", "")
	timeout := time.After(time.Minute)
	for i := 0; ; i++ {
		f.lead("s0", f.members[(i+1)%3].Name, fmt.Sprint("why", i), time.Now())
		well.until("moves", fmt.Sprint("why", i))
		select {
		case who := <-ended:
			if who != "hangs" {
				t.Errorf("%s was dropped", who)
			}
			return
		case <-timeout:
			t.Fatal("it is still served")
		default:
		}
	}
}

// TestTooManyPages: pages beyond the limit get a response that says what to do.
func TestTooManyPages(t *testing.T) {
	e := &events{}
	e.open.Store(maxOpen)
	w := httptest.NewRecorder()
	e.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/events", nil))
	if w.Code != http.StatusServiceUnavailable || !strings.Contains(w.Body.String(), "open that of another node") ||
		e.open.Load() != maxOpen {
		t.Errorf("%d %s, %d open", w.Code, w.Body, e.open.Load())
	}
}
