package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/shell"
)

type healthCmd struct {
	URL string `arg:"" optional:"" default:"http://127.0.0.1:8222" env:"QUORATE_HTTP" help:"The node's --http address, or a URL."`
}

// Run exits with 0 if the node is ready and with 1 otherwise, whatever the reason. On a terminal it prints
// one line; elsewhere it prints the node's response.
func (c *healthCmd) Run(e *env) error {
	urls, err := readyURLs(c.URL)
	if err != nil {
		return err
	}
	h, err := askAny(e.ctx, urls)
	if err != nil {
		return err
	}
	person := h.ofNode() && isTerminal(e.stdout)
	if !person {
		fmt.Fprint(e.stdout, string(h.body))
	}
	switch {
	case !h.ok && h.ofNode():
		return fmt.Errorf("%s is not ready: %s", h.Node, h.Summary)
	case !h.ok:
		return fmt.Errorf("the node is not ready: %s", h.status)
	case person && h.Summary != "":
		fmt.Fprintf(e.stdout, "%s is ready, but %s\n", h.Node, h.Summary)
	case person:
		fmt.Fprintf(e.stdout, "%s is ready\n", h.Node)
	}
	return nil
}

// readiness is what a server answers at /readyz.
type readiness struct {
	api.HealthResponse // empty unless the server is a node
	ok                 bool
	status             string
	body               []byte
}

func (r *readiness) ofNode() bool { return r.Node != "" }

// ofQuorate reports whether the server is a node, a view or a feed, and not some other web server.
func (r *readiness) ofQuorate() bool {
	var said struct{ Ready *bool }
	return json.Unmarshal(r.body, &said) == nil && said.Ready != nil
}

// askAny asks all URLs at once. It returns the answer of the first one in the list that is served by
// Quorate, or else the outcome of the first URL.
func askAny(ctx context.Context, urls []string) (*readiness, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	answers, failures, done := make([]*readiness, len(urls)), make([]error, len(urls)),
		make([]sync.WaitGroup, len(urls))
	for i, at := range urls {
		done[i].Go(func() { answers[i], failures[i] = askReady(ctx, at) })
	}
	for i := range urls {
		done[i].Wait()
		if answers[i] != nil && answers[i].ofQuorate() {
			return answers[i], nil
		}
	}
	if answers[0] == nil {
		return nil, failures[0]
	}
	return answers[0], nil
}

func askReady(ctx context.Context, at string) (*readiness, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, at, nil)
	if err != nil {
		return nil, err
	}
	transport := &http.Transport{
		Proxy: unlessHere(http.ProxyFromEnvironment), DialContext: dialWriteFirst, ForceAttemptHTTP2: true,
	}
	res, err := (&http.Client{Transport: transport}).Do(req)
	if err != nil && strings.Contains(err.Error(), "server_id") { // the greeting of a NATS server, in place of a status
		return nil, fmt.Errorf("%s is a NATS port; give the node's --http address, such as %s", req.URL.Host, usualHTTP)
	} else if err != nil {
		return nil, fmt.Errorf("the node does not answer: %w", err)
	}
	defer res.Body.Close()
	r := &readiness{ok: res.StatusCode == http.StatusOK, status: res.Status}
	if r.body, err = io.ReadAll(io.LimitReader(res.Body, 1<<20)); err != nil {
		return nil, err
	}
	if json.Unmarshal(r.body, &r.HealthResponse) != nil {
		r.HealthResponse = api.HealthResponse{}
	}
	return r, nil
}

// writeFirstConn holds back reads until the first write. A NATS server sends its greeting unprompted, and
// net/http discards data that arrives before the request, with an error that does not show the data.
type writeFirstConn struct {
	net.Conn
	readable   <-chan struct{}
	allowReads func()
}

func dialWriteFirst(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	readable := make(chan struct{})
	return &writeFirstConn{conn, readable, sync.OnceFunc(func() { close(readable) })}, nil
}

func (c *writeFirstConn) Read(p []byte) (int, error) {
	<-c.readable
	return c.Conn.Read(p)
}

func (c *writeFirstConn) Write(p []byte) (int, error) {
	defer c.allowReads()
	return c.Conn.Write(p)
}

func (c *writeFirstConn) Close() error {
	defer c.allowReads()
	return c.Conn.Close()
}

// healthCode is the exit code of a command line that cannot be run. Docker reserves 2 for its own
// use: a health check exits 0 or 1.
func healthCode(args []string, code int) int {
	if code == exitUsage && len(args) > 0 && args[0] == "health" {
		return exitRefused
	}
	return code
}

// usualHTTP is the default of a node's --http.
const usualHTTP = "127.0.0.1:8222"

// readyURLs returns the URLs to try for the address that the user gave, the likeliest first. An address
// without a port may mean a node's default port, 8222, or that of HTTP, 80.
func readyURLs(at string) ([]string, error) {
	asURL, err := readyURL(at)
	address, notAddress := shell.ParseAddress(at, usualHTTP, "http")
	if notAddress != nil || at == "" {
		return []string{asURL}, err
	}
	asAddress, notURL := readyURL(address)
	switch {
	case notURL != nil || asAddress == asURL:
		return []string{asURL}, err
	case strings.Contains(at, "://") && err == nil:
		return []string{asURL, asAddress}, nil
	}
	host, _, _ := net.SplitHostPort(address)
	if err == nil && (at == host && !strings.Contains(host, ":") || at == "["+host+"]") {
		return []string{asAddress, asURL}, nil
	}
	return []string{asAddress}, nil
}

// readyURL returns the /readyz URL for a node's --http address or for a URL. A wildcard address is replaced
// with the loopback address.
func readyURL(at string) (string, error) {
	if at == "" { // as when a script passes an unset variable
		at = usualHTTP
	}
	if !strings.Contains(at, "://") {
		at = "http://" + at
	}
	u, err := url.Parse(at)
	if err != nil {
		return "", err
	}
	if u.Scheme != "http" && u.Scheme != "https" {
		return "", fmt.Errorf("health needs HTTP, not %s://; give the node's --http address, such as %s",
			u.Scheme, usualHTTP)
	}
	if ip, port := net.ParseIP(u.Hostname()), u.Port(); u.Hostname() == "" || ip != nil && ip.IsUnspecified() {
		own := "127.0.0.1"
		if ip != nil && ip.To4() == nil {
			own = "[::1]"
		}
		u.Host = own
		if port != "" {
			u.Host += ":" + port
		}
	}
	return strings.TrimSuffix(u.String(), "/") + "/readyz", nil
}

// unlessHere wraps a proxy function so that this machine's own addresses, which no proxy can reach, are
// contacted directly. HTTP_PROXY is set in many containers.
func unlessHere(choose func(*http.Request) (*url.URL, error)) func(*http.Request) (*url.URL, error) {
	return func(r *http.Request) (*url.URL, error) {
		proxy, err := choose(r)
		if proxy == nil || isHere(r.Context(), r.URL.Hostname()) {
			return nil, nil
		}
		return proxy, err
	}
}

func isHere(ctx context.Context, host string) bool {
	own, err := net.InterfaceAddrs()
	if err != nil {
		return false
	}
	found, err := net.DefaultResolver.LookupIPAddr(ctx, host)
	return err == nil && slices.ContainsFunc(found, func(at net.IPAddr) bool {
		return at.IP.IsLoopback() || slices.ContainsFunc(own, func(a net.Addr) bool {
			network, ok := a.(*net.IPNet)
			return ok && network.IP.Equal(at.IP)
		})
	})
}
