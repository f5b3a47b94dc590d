package clients

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/test/testcluster"
)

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
	history                 string // the header Store-History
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
				r.Header.Get("Last-Event-ID") + " " + r.Header.Get("Last-Event-History"), r.Header.Get("Store-History"),
				time.Now()})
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

// connectPatiently connects so that no attempt times out, however slow the machine is, unless the options ask for that.
func (d *driver) connectPatiently(t *testing.T, urls []string, options obj) *driverCall {
	all := obj{"try_timeout": 30_000}
	maps.Copy(all, options)
	return d.connect(t, urls, all)
}

type steps = []http.HandlerFunc

func mockReply(status int, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status); io.WriteString(w, body) }
}

func mockError(code int, name, more string) string {
	return fmt.Sprintf(`{"type":"t","error":{"code":%d,"name":%q,"description":"d"%s}}`, code, name, more)
}

func mockRefusal(code int, name string) http.HandlerFunc {
	return mockReply(code, mockError(code, name, ""))
}

func mockHang(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

func mockDrop(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }

func mockStream(text string, then ...http.HandlerFunc) http.HandlerFunc {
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

func mockEvent(position int) string {
	return fmt.Sprintf("id: 7-%d\ndata: {\"position\":%[1]d}\n\n", position)
}
