package e2e

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// Caller sends requests to the HTTP API of one node.
type Caller struct {
	t       *testing.T
	ctx     context.Context
	URL     string
	Client  *http.Client
	headers []string // such as "Accept: text/event-stream"
}

// CallerAt returns a caller of the node, without credentials.
func CallerAt(t *testing.T, n *testcluster.Node) Caller {
	transport := &http.Transport{ResponseHeaderTimeout: testcluster.Patience}
	t.Cleanup(transport.CloseIdleConnections)
	return Caller{t: t, ctx: t.Context(), URL: n.API + "/v1/", Client: &http.Client{Transport: transport}}
}

// With returns a caller that also sends the headers, each as "Name: value".
func (c Caller) With(headers ...string) Caller {
	c.headers = append(headers, c.headers...)
	return c
}

// Until returns a caller that leaves when ctx is done.
func (c Caller) Until(ctx context.Context) Caller {
	c.ctx = ctx
	return c
}

// As returns a caller that sends the bearer token.
func (c Caller) As(token string) Caller { return c.With("Authorization: Bearer " + token) }

// Send posts the body, or gets the path if the body is empty.
func (c Caller) Send(path, body string) (*http.Response, error) {
	method := http.MethodPost
	if body == "" {
		method = http.MethodGet
	}
	r, err := http.NewRequestWithContext(c.ctx, method, c.URL+path, strings.NewReader(body))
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
	return c.Client.Do(r)
}

// Answer is a complete reply.
type Answer struct {
	api.Reply
	Status int
	Header http.Header
	Body   string
}

// Ask sends a request as Send does, and checks that an error's code is the HTTP status.
func (c Caller) Ask(path, body string) (a Answer) {
	c.t.Helper()
	res, err := c.Send(path, body)
	if err != nil {
		c.t.Fatal(err)
	}
	defer res.Body.Close()
	raw, err := io.ReadAll(res.Body)
	if err == nil && (len(raw) > 0 || res.StatusCode != http.StatusAccepted) {
		err = json.Unmarshal(raw, &a.Reply)
	}
	if err != nil {
		c.t.Fatalf("%s: %s, %v: %s", path, res.Status, err, raw)
	}
	a.Status, a.Header, a.Body = res.StatusCode, res.Header, string(raw)
	if a.Error != nil && a.Error.Code != a.Status {
		c.t.Errorf("%s has the status %d: %s", path, a.Status, raw)
	}
	return a
}

// Gets sends a request, and checks that the reply has the status and contains the texts.
func (c Caller) Gets(status int, path, body string, texts ...string) Answer {
	c.t.Helper()
	a := c.Ask(path, body)
	if a.Status != status {
		c.t.Fatalf("%s: want %d, got %d %s", path, status, a.Status, a.Body)
	}
	for _, text := range texts {
		if !strings.Contains(a.Body, text) {
			c.t.Errorf("%s: %s lacks %s", path, a.Body, text)
		}
	}
	return a
}

// Appends writes one event of each type, using the type as the event's id.
func (c Caller) Appends(store, stream string, types ...string) {
	c.t.Helper()
	for _, typ := range types {
		testcluster.Eventually(c.t, typ+" is appended", func() error {
			if a := c.Ask(store+".write.append."+stream,
				fmt.Sprintf(`{"events":[{"id":%q,"type":%[1]q}]}`, typ)); a.Error != nil {
				return a.Error
			}
			return nil
		})
	}
}

// EventSource reads server-sent events.
type EventSource struct {
	t        *testing.T
	lines    *bufio.Reader
	LastID   string
	Warnings []string
}

// Follows opens the path as a stream of server-sent events, until the test ends.
func (c Caller) Follows(path string) *EventSource {
	c.t.Helper()
	res, err := c.With("Accept: text/event-stream").Send(path, "")
	if err != nil || res.StatusCode != http.StatusOK || res.Header.Get("Content-Type") != "text/event-stream" {
		c.t.Fatalf("follow %s: %+v, %v", path, res, err)
	}
	c.t.Cleanup(func() { res.Body.Close() })
	return &EventSource{t: c.t, lines: bufio.NewReader(res.Body)}
}

// next returns an event's id and type, an error's name, ":" for a heartbeat, or "end". It keeps warnings aside.
func (s *EventSource) next() string {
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
		case field == "" && value != "":
			s.Warnings = append(s.Warnings, value)
		case field == "id":
			s.LastID = value
		case field != "data":
		case json.Unmarshal([]byte(value), &message) != nil:
			return value
		case message.Error != nil:
			return message.Error.Name
		default:
			return s.LastID + " " + message.Type
		}
	}
}

// Has checks that the given messages come next. It skips heartbeats, which also limit how long it waits.
func (s *EventSource) Has(messages ...string) {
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

// Next waits for an event, and returns its id.
func (s *EventSource) Next() string {
	s.next()
	return s.LastID
}
