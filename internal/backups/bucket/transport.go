package bucket

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"
)

func (c S3Config) transport() (http.RoundTripper, error) {
	stall := cmp.Or(c.Stall, 30*time.Second)
	t := &http.Transport{
		Proxy: http.ProxyFromEnvironment, MaxIdleConnsPerHost: 32, DisableCompression: true,
		IdleConnTimeout: stall / 2, // a request must not get a connection whose deadline is about to pass
		TLSClientConfig: &tls.Config{MinVersion: tls.VersionTLS12},
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := (&net.Dialer{Timeout: stall}).DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return progressing{conn, stall}, nil
		},
	}
	if path := c.Getenv("AWS_CA_BUNDLE"); path != "" {
		pem, err := os.ReadFile(path)
		if err != nil {
			return nil, fmt.Errorf("AWS_CA_BUNDLE: %w", err)
		}
		if t.TLSClientConfig.RootCAs = x509.NewCertPool(); !t.TLSClientConfig.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("AWS_CA_BUNDLE: %s has no certificate in PEM", path)
		}
	}
	return onlyS3{t}, nil
}

// onlyS3 refuses the answers of proxies that the library would take for an empty list, or for a missing object.
type onlyS3 struct{ http.RoundTripper }

func (t onlyS3) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Body != nil && r.Body != http.NoBody {
		body := &lent{ReadCloser: r.Body}
		defer body.takeBack()
		r = r.Clone(r.Context())
		r.Body = body
	}
	res, err := t.RoundTripper.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	fits := true
	switch found := res.StatusCode == http.StatusOK; {
	case found && r.Method == http.MethodGet && (r.URL.Query().Has("list-type") || r.URL.Query().Has("uploads")):
		fits = strings.HasPrefix(peekRoot(res), "List")
	case found:
		fits = res.Header.Get("ETag") != "" || !strings.HasPrefix(res.Header.Get("Content-Type"), "text/html")
	case res.StatusCode == http.StatusNotFound && r.Method != http.MethodHead:
		fits = peekRoot(res) == "Error"
	}
	if !fits {
		res.Body.Close()
		return nil, errNotS3
	}
	return res, nil
}

// lent is a request's body that ends with the answer. If that comes early, net/http keeps reading, while the library
// rewinds the same reader to try again.
type lent struct {
	io.ReadCloser
	mu    sync.Mutex
	ended bool
}

func (l *lent) Read(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ended {
		return 0, io.EOF
	}
	return l.ReadCloser.Read(p)
}

func (l *lent) takeBack() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ended = true
}

// peekRoot returns the name of the body's first XML element, and leaves the body to be read.
func peekRoot(res *http.Response) string {
	body := bufio.NewReader(res.Body)
	res.Body = struct {
		io.Reader
		io.Closer
	}{body, res.Body}
	start, _ := body.Peek(body.Size()) // a shorter body is an error
	for d := xml.NewDecoder(bytes.NewReader(start)); ; {
		token, err := d.Token()
		if root, ok := token.(xml.StartElement); ok || err != nil {
			return root.Name.Local
		}
	}
}

var errNotS3 = errors.New("the answer is not that of an S3 service; check AWS_ENDPOINT_URL, and any proxy")

// progressing is a connection that fails once nothing has moved for a while, however long a transfer takes.
type progressing struct {
	net.Conn
	stall time.Duration
}

func (c progressing) Read(p []byte) (int, error) {
	c.SetDeadline(time.Now().Add(c.stall))
	return c.Conn.Read(p)
}

func (c progressing) Write(p []byte) (int, error) {
	c.SetDeadline(time.Now().Add(c.stall))
	return c.Conn.Write(p)
}
