package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/quoratetest"
)

func TestReadyURL(t *testing.T) {
	for given, want := range map[string]string{
		"127.0.0.1:8222":           "http://127.0.0.1:8222/readyz",
		"https://n1.example/node/": "https://n1.example/node/readyz",
		"0.0.0.0:8222":             "http://127.0.0.1:8222/readyz",
		":8222":                    "http://127.0.0.1:8222/readyz",
		"[::]:8222":                "http://[::1]:8222/readyz",
		"http://0.0.0.0":           "http://127.0.0.1/readyz",
		"[2001:db8::1]:8222":       "http://[2001:db8::1]:8222/readyz",
		"nats://127.0.0.1:4222":    "",
		"http://a b":               "",
	} {
		if got, err := readyURL(given); got != want || (err == nil) != (want != "") {
			t.Errorf("%s: got %q, %v, want %q", given, got, err, want)
		}
	}
}

// The health command accepts every form of a node's --http, since in a container both read the same
// QUORATE_HTTP.
func TestHealthTakesWhatTheNodeTakes(t *testing.T) {
	for given, want := range map[string]string{
		"":                   "127.0.0.1:8222",
		"n1:9000":            "n1:9000",
		"n1":                 "n1:8222 n1",
		"0.0.0.0":            "127.0.0.1:8222 127.0.0.1",
		"http://n1":          "n1 n1:8222",
		"http://n1/node":     "n1/node",
		"9000":               "127.0.0.1:9000",
		"*:9000":             "127.0.0.1:9000",
		"::1":                "[::1]:8222",
		"[2001:db8::1]":      "[2001:db8::1]:8222 [2001:db8::1]",
		"https://n1.example": "https://n1.example",
	} {
		urls, err := readyURLs(given)
		if got := strings.NewReplacer("http://", "", "/readyz", "").Replace(strings.Join(urls, " ")); got != want ||
			err != nil {
			t.Errorf("%q: got %q, %v, want %q", given, got, err, want)
		}
	}
}

func TestHealthPrefersTheAnswerOfQuorate(t *testing.T) {
	serve := func(body string) string {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			io.WriteString(w, body)
		}))
		t.Cleanup(server.Close)
		return server.URL
	}
	const ofNode, ofView = `{"node":"n1","ready":false}`, `{"ready":true}`
	node, view, other, unusable := serve(ofNode), serve(ofView), serve("hello"), "http://a b"
	for want, urls := range map[string][]string{
		ofNode: {node, view}, ofView: {other, unusable, view}, "hello": {other, unusable},
	} {
		if got, err := askAny(t.Context(), urls); err != nil || string(got.body) != want {
			t.Errorf("got %+v, %v, want %s", got, err, want)
		}
	}
	if got, err := askAny(t.Context(), []string{unusable, other}); err == nil {
		t.Errorf("another server has answered for a node: %+v", got)
	}
}

// TestHealthAsksNoProxyForThisMachine: HTTP_PROXY is set in many containers, and no proxy reaches their own addresses.
func TestHealthAsksNoProxyForThisMachine(t *testing.T) {
	proxy := &url.URL{Scheme: "http", Host: "proxy.invalid:3128"}
	choose := unlessHere(func(*http.Request) (*url.URL, error) { return proxy, nil })
	for at, want := range map[string]*url.URL{
		"http://127.0.0.1:8222/": nil,
		"http://localhost:8222/": nil,
		"http://[::1]:8222/":     nil,
		"http://192.0.2.1:8222/": proxy,
	} {
		if got, err := choose(httptest.NewRequestWithContext(t.Context(), http.MethodGet, at, nil)); got != want ||
			err != nil {
			t.Errorf("%s: got %v, %v, want %v", at, got, err, want)
		}
	}
}

// TestHealthExits0Or1: Docker accepts no other exit code from a health check.
func TestHealthExits0Or1(t *testing.T) {
	ready := true
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		h := api.HealthResponse{Node: "n1", Ready: ready, Summary: "2 of 3 nodes are down: n2, n3"}
		if !ready {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		json.NewEncoder(w).Encode(h)
	}))
	defer node.Close()
	health := func(args ...string) (code int, out, errs string) {
		var o, e bytes.Buffer
		code = run(&env{ctx: t.Context(), stdout: &o, stderr: &e}, append([]string{"health"}, args...))
		return code, o.String(), e.String()
	}
	if code, out, errs := health(node.URL); code != 0 || !json.Valid([]byte(out)) || errs != "" {
		t.Errorf("ready: %d, %q, %q", code, out, errs)
	}
	ready = false
	if code, out, errs := health(node.URL); code != 1 || !json.Valid([]byte(out)) ||
		errs != "quorate: n1 is not ready: 2 of 3 nodes are down: n2, n3\n" {
		t.Errorf("not ready: %d, %q, %q", code, out, errs)
	}
	node.Close()
	for _, args := range [][]string{{node.URL}, {"http://a b"}, {"--no-such-flag"}, {"a", "b"}} {
		if code, _, errs := health(args...); code != 1 || errs == "" {
			t.Errorf("%s: exit code %d, %q", strings.Join(args, " "), code, errs)
		}
	}
	t.Setenv("QUORATE_CONFIG", "/no/such/file")
	if code, _, _ := health(node.URL); code != 1 {
		t.Errorf("a file that is not there: exit code %d", code)
	}
}

// If the node does not answer in time, health reports that, and does not suggest that the majority is lost.
func TestHealthOfASilentNode(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	var errs bytes.Buffer
	code := run(&env{ctx: ctx, stdout: io.Discard, stderr: &errs}, []string{"health", "127.0.0.1:1"})
	if said := errs.String(); code != 1 || !strings.Contains(said, "the node does not answer") ||
		strings.Contains(said, "majority") {
		t.Errorf("exit code %d, %s", code, said)
	}
}

// TestHealthAtTheNATSPort: the server's greeting may arrive before or after the request is sent.
func TestHealthAtTheNATSPort(t *testing.T) {
	address := strings.TrimPrefix(quoratetest.StartCluster(t, 1).URL(), "nats://")
	// Blocks until a second client has connected, so that the greeting has been sent.
	awaitGreeting := func(httptrace.GotConnInfo) {
		nc, err := nats.Connect(address, nats.Timeout(time.Minute))
		if err != nil {
			t.Error(err)
			return
		}
		nc.Close()
	}
	for name, trace := range map[string]*httptrace.ClientTrace{
		"prompt request": {},
		"late request":   {GotConn: awaitGreeting},
	} {
		var errs bytes.Buffer
		e := &env{ctx: httptrace.WithClientTrace(t.Context(), trace), stdout: io.Discard, stderr: &errs}
		if code := run(e, []string{"health", address}); code != 1 ||
			!strings.Contains(errs.String(), "is a NATS port") {
			t.Errorf("%s: exit code %d, %s", name, code, &errs)
		}
	}
}
