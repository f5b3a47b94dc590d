package feed

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

const (
	// DefaultConcurrency is the default number of concurrent requests for one store. PatternConcurrency is
	// the default for a pattern, and allows each store the same number of requests.
	DefaultConcurrency, PatternConcurrency = 8, 32
	// MaxConcurrency bounds the requests that a process has under way.
	MaxConcurrency = 256
	maxAnswer      = 64 << 10 // bytes that are read of an answer's headers, and of its body
	maxRetryAfter  = api.MaxNackDelay * time.Millisecond
)

// Receiver is the one address that webhooks go to.
type Receiver struct {
	NoTrace bool // leave out the headers of an event's trace

	url     *url.URL
	secrets Secrets
	timeout time.Duration
	// Unlike an http.Client, an http.Transport follows no redirects, and does not put the URL into its
	// errors.
	transport *http.Transport
}

// NewReceiver returns a Receiver for an http:// or https:// address. The timeout applies to each request.
func NewReceiver(address string, secrets Secrets, secure *tls.Config, timeout time.Duration) (*Receiver, error) {
	u, err := url.Parse(address)
	if err != nil || u.Hostname() == "" || number(u.Port()) > 65535 || strings.Contains(u.RawQuery, " ") {
		return nil, errors.New("that is not a URL like https://example.com/hooks; write special characters as %XX")
	}
	return &Receiver{url: u, secrets: secrets, timeout: timeout, transport: &http.Transport{
		DialContext: (&net.Dialer{Timeout: timeout}).DialContext, TLSHandshakeTimeout: timeout,
		TLSClientConfig: secure, DisableCompression: true, MaxResponseHeaderBytes: maxAnswer,
		MaxIdleConnsPerHost: MaxConcurrency, IdleConnTimeout: time.Minute,
	}}, nil
}

// String returns the receiver's URL without the parts that may be secret: user, path and query.
func (r *Receiver) String() string { return r.url.Scheme + "://" + r.url.Host }

// exposed reports whether requests leave the machine unencrypted.
func (r *Receiver) exposed() bool {
	host := r.url.Hostname()
	return r.url.Scheme == "http" && host != "localhost" && !net.ParseIP(host).IsLoopback()
}

// payload is the body of a webhook. The Standard Webhooks specification defines type, timestamp and data.
type payload struct {
	Type       string          `json:"type"`
	Timestamp  string          `json:"timestamp"`
	Data       json.RawMessage `json:"data"`
	DataBase64 []byte          `json:"data_base64,omitempty"`
	Store      string          `json:"store"`
	Stream     string          `json:"stream"`
	Version    uint64          `json:"version"`
	Position   uint64          `json:"position"`
	ID         string          `json:"id"`
	Tags       []string        `json:"tags,omitempty"`
	Metadata   json.RawMessage `json:"metadata,omitempty"`
}

func (r *Receiver) request(ctx context.Context, m *client.Message) (*http.Request, error) {
	store, e := m.Store().Name(), &m.Event
	body, err := api.Marshal(payload{
		Type: e.Type, Timestamp: api.FormatTime(e.Time), Data: e.Data, DataBase64: e.DataBase64, Store: store,
		Stream: e.Stream, Version: e.Version, Position: e.Position, ID: e.ID, Tags: e.Tags, Metadata: e.Metadata,
	})
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, r.url.String(), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	// The event's own id is unsuitable: it is unique only within one store, and may contain dots, which
	// separate the parts of the signed text.
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %d %d %s", store, e.Position, e.Time.UnixMicro(), e.ID))
	id, now := fmt.Sprintf("msg_%x", sum[:16]), strconv.FormatInt(time.Now().Unix(), 10)
	req.Header = http.Header{
		"Content-Type": {"application/json"}, "User-Agent": {"quorate/" + api.Version},
		"webhook-id": {id}, "webhook-timestamp": {now}, "webhook-signature": {r.secrets.sign(id, now, body)},
		"Idempotency-Key": nil, // not sent; lets net/http retry if an idle connection was closed
	}
	if !r.NoTrace && m.ContinuesTrace() {
		// Unlike TraceOf, CausedBy leaves out values that a header cannot have.
		t := client.TraceFrom(client.CausedBy(context.Background(), m.Event))
		if t.Parent != "" {
			req.Header.Set(api.HeaderTraceparent, t.Parent)
		}
		if t.Parent != "" && t.State != "" {
			req.Header.Set(api.HeaderTracestate, t.State)
		}
	}
	if user := r.url.User; user != nil {
		password, _ := user.Password()
		req.SetBasicAuth(user.Username(), password)
	}
	return req, nil
}

// failure describes a failed request.
type failure struct {
	reason     string
	gone       bool // the receiver wants no more webhooks
	busy       bool // other events would fail too
	away       bool // the receiver is unreachable, so events of other stores would fail too
	unanswered bool // the receiver may still be working on the request
	retryAfter time.Duration
}

// Is lets client.Message.Fail tell a request that has got no answer from one that was refused.
func (f *failure) Is(target error) bool { return f.unanswered && target == client.ErrOutcomeUnknown }

func (f *failure) Error() string { return f.reason }

// pause returns how long to stop sending to a busy receiver.
func (f *failure) pause(c *api.SubscriptionConfig) time.Duration {
	return max(min(busyPause, c.Backoff(1)), f.retryAfter)
}

// delay returns how long the event is to wait, or 0 if the subscription's backoff is enough.
func (f *failure) delay(c *api.SubscriptionConfig, attempt int) time.Duration {
	if f.retryAfter > c.Backoff(attempt) {
		return f.retryAfter
	}
	return 0
}

// post sends the event once, and returns nil if the receiver has taken it.
func (r *Receiver) post(ctx context.Context, m *client.Message) *failure {
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	req, err := r.request(ctx, m)
	if err != nil {
		return &failure{reason: err.Error()}
	}
	return r.send(req)
}

func (r *Receiver) send(req *http.Request) *failure {
	// The error does not show whether the request has left: when a kept connection breaks, the transport dials again.
	var sent atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { sent.Store(true) }}
	res, err := r.transport.RoundTrip(req.WithContext(httptrace.WithClientTrace(req.Context(), trace)))
	switch {
	case err == nil:
	case req.Context().Err() != nil:
		return &failure{reason: fmt.Sprintf("%s does not answer within %v", r, r.timeout), unanswered: true}
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return &failure{reason: fmt.Sprintf("%s: %v; --to-tlsca names the CA to trust", r, err), busy: true, away: true}
	default:
		failed, ok := errors.AsType[*net.OpError](err)
		away := ok && failed.Op == "dial" || errors.As(err, new(*tls.CertificateVerificationError))
		return &failure{reason: fmt.Sprintf("%s: %v", r, err), busy: true, away: away, unanswered: sent.Load()}
	}
	defer res.Body.Close()
	// After 101 the body is the connection itself, which the context does not limit.
	if res.StatusCode != http.StatusSwitchingProtocols {
		io.CopyN(io.Discard, res.Body, maxAnswer) // drain the body so that the connection can be reused
	}
	return r.judge(res)
}

func (r *Receiver) judge(res *http.Response) *failure {
	code := res.StatusCode
	if code/100 == 2 {
		return nil
	}
	f := &failure{
		reason: strings.TrimSpace(fmt.Sprintf("%s answers %d %s", r, code, http.StatusText(code))),
		gone:   code == http.StatusGone, unanswered: code == http.StatusGatewayTimeout || code == http.StatusBadGateway,
		busy: code == http.StatusTooManyRequests ||
			code >= http.StatusBadGateway && code <= http.StatusGatewayTimeout,
		retryAfter: retryAfter(res.Header.Get("Retry-After"), time.Now()),
	}
	if code/100 == 3 {
		f.reason += "; no redirect is followed, so give --to the final address"
	}
	return f
}

// retryAfter reads seconds, or a date (RFC 9110, 10.2.3).
func retryAfter(header string, now time.Time) time.Duration {
	if at, err := http.ParseTime(header); err == nil {
		return min(max(at.Sub(now), 0), maxRetryAfter)
	}
	return time.Duration(min(number(header), uint64(maxRetryAfter.Seconds()))) * time.Second
}
