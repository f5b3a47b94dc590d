package e2e

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// caller sends requests to the HTTP API of one node.
type caller struct {
	t       *testing.T
	url     string
	client  *http.Client
	headers []string // such as "Accept: text/event-stream"
}

func callerAt(t *testing.T, n *testcluster.Node) caller {
	transport := &http.Transport{ResponseHeaderTimeout: testcluster.Patience}
	t.Cleanup(transport.CloseIdleConnections)
	return caller{t: t, url: n.API + "/v1/", client: &http.Client{Transport: transport}}
}

func (c caller) with(headers ...string) caller {
	c.headers = append(headers, c.headers...)
	return c
}

func (c caller) as(token string) caller { return c.with("Authorization: Bearer " + token) }

// send posts the body, or gets the path if the body is empty.
func (c caller) send(path, body string) (*http.Response, error) {
	method := http.MethodPost
	if body == "" {
		method = http.MethodGet
	}
	r, err := http.NewRequestWithContext(c.t.Context(), method, c.url+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	for _, line := range c.headers {
		if name, value, _ := strings.Cut(line, ": "); name == "Host" {
			r.Host = value
		} else {
			r.Header.Add(name, value)
		}
	}
	return c.client.Do(r)
}

// answer is a whole reply.
type answer struct {
	api.Reply
	status int
	header http.Header
	body   string
}

func (c caller) ask(path, body string) (a answer) {
	c.t.Helper()
	res, err := c.send(path, body)
	if err != nil {
		c.t.Fatal(err)
	}
	defer res.Body.Close()
	raw, err := io.ReadAll(res.Body)
	if err := cmp.Or(err, json.Unmarshal(raw, &a.Reply)); err != nil {
		c.t.Fatalf("%s: %s, %v: %s", path, res.Status, err, raw)
	}
	if a.status, a.header, a.body = res.StatusCode, res.Header, string(raw); a.Error != nil && a.Error.Code != a.status {
		c.t.Errorf("%s has the status %d: %s", path, a.status, raw)
	}
	return a
}

// gets wants the status, and the texts in the reply.
func (c caller) gets(status int, path, body string, texts ...string) answer {
	c.t.Helper()
	a := c.ask(path, body)
	if a.status != status {
		c.t.Fatalf("%s: want %d, got %d %s", path, status, a.status, a.body)
	}
	for _, text := range texts {
		if !strings.Contains(a.body, text) {
			c.t.Errorf("%s: %s lacks %s", path, a.body, text)
		}
	}
	return a
}

// appends writes one event of each type, whose id is its type.
func (c caller) appends(store, stream string, types ...string) {
	c.t.Helper()
	for _, typ := range types {
		testcluster.Eventually(c.t, typ+" is appended", func() error {
			if a := c.ask(store+".write.append."+stream, fmt.Sprintf(`{"events":[{"id":%q,"type":%[1]q}]}`, typ)); a.Error != nil {
				return a.Error
			}
			return nil
		})
	}
}

// eventSource reads server-sent events.
type eventSource struct {
	t      *testing.T
	lines  *bufio.Reader
	lastID string
}

func (c caller) follows(path string) *eventSource {
	c.t.Helper()
	res, err := c.with("Accept: text/event-stream").send(path, "")
	if err != nil || res.StatusCode != http.StatusOK || res.Header.Get("Content-Type") != "text/event-stream" {
		c.t.Fatalf("follow %s: %+v, %v", path, res, err)
	}
	c.t.Cleanup(func() { res.Body.Close() })
	return &eventSource{t: c.t, lines: bufio.NewReader(res.Body)}
}

// next returns an event's id and type, an error's name, ":" for a heartbeat, or "end".
func (s *eventSource) next() string {
	for {
		line, err := s.lines.ReadString('\n')
		var message struct {
			api.Event
			Error *api.Error
		}
		switch field, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": "); {
		case err != nil:
			return "end"
		case field == ":":
			return field
		case field == "id":
			s.lastID = value
		case field != "data":
		case json.Unmarshal([]byte(value), &message) != nil:
			return value
		case message.Error != nil:
			return message.Error.Name
		default:
			return s.lastID + " " + message.Type
		}
	}
}

// has wants the messages next. It passes over heartbeats, which also bound its wait.
func (s *eventSource) has(messages ...string) {
	s.t.Helper()
	for _, want := range messages {
		got := s.next()
		for beats := 0; got == ":" && want != ":" && beats < 4; beats++ {
			got = s.next()
		}
		if got != want {
			s.t.Fatalf("the stream has %q, want %q", got, want)
		}
	}
}
