package nodetls

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func secrets(t *testing.T, n int) (drawn []string) {
	t.Helper()
	for range n {
		s, err := NewSecret()
		if err != nil {
			t.Fatal(err)
		}
		drawn = append(drawn, s)
	}
	return drawn
}

// greet has one node dial another, and returns the error of the handshake.
func greet(t *testing.T, from, to *tls.Config) error {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	served := make(chan error, 1)
	go func() { // ends when the connection does
		nc, err := l.Accept()
		if err == nil {
			defer nc.Close()
			nc, err = (&Link{TLS: to}).Accept(nc)
		}
		if err == nil {
			_, err = io.Copy(nc, io.LimitReader(nc, 2))
		}
		served <- err
	}()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	nc, err := (&Link{TLS: from}).Dial(ctx, &net.Dialer{}, l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	got := make([]byte, 2)
	if _, err = nc.Write([]byte("hi")); err == nil {
		_, err = io.ReadFull(nc, got)
	}
	nc.Close()
	if theirs := <-served; err == nil {
		err = theirs
	}
	return err
}

// TestChangeOfSecret: two rounds of restarts replace a secret, and all nodes can connect to each other throughout.
func TestChangeOfSecret(t *testing.T) {
	s := secrets(t, 2)
	stages := [][]string{{s[0]}, {s[0], s[1]}, {s[1], s[0]}, {s[1]}}
	node := func(name string, stage int) *tls.Config {
		cfg, err := OfSecrets(name, stages[stage]...)
		if err != nil {
			t.Fatal(err)
		}
		return cfg
	}
	for i := range stages {
		for k := range stages {
			x, y := node("n1", i), node("n2", k)
			switch err := greet(t, x, y); {
			case i-k <= 1 && k-i <= 1 && err != nil:
				t.Errorf("a node of stage %d speaks with one of stage %d: %v", i, k, err)
			case i == 0 && k == 3 && err == nil:
				t.Error("who knows only the old secret is let in")
			}
		}
	}
}

// far is a listener whose connections claim to come from another machine.
type far struct{ net.Listener }

func (l far) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	return farConn{nc}, err
}

type farConn struct{ net.Conn }

func (farConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 1} }

// TestListen: connections from the same machine may omit TLS. Clients on other machines get a reply that asks
// them to use it.
func TestListen(t *testing.T) {
	cfg, err := OfSecrets("n1", secrets(t, 1)...)
	if err != nil {
		t.Fatal(err)
	}
	public := &tls.Config{Certificates: cfg.Certificates}
	for _, c := range []struct {
		far, optional bool
		scheme        string
		status        int
		text          string
	}{
		{false, false, "http", 200, "hello"}, {false, false, "https", 200, "hello"},
		{true, false, "http", 400, "use https://"}, {true, false, "https", 200, "hello"},
		{true, true, "http", 200, "hello"}, {true, true, "https", 200, "hello"},
	} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		from := l
		if c.far {
			from = far{l}
		}
		srv := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			io.WriteString(w, "hello")
		})}
		go srv.Serve(Listen(from, public, c.optional)) // ends with Close
		client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{
			RootCAs: cfg.RootCAs, ServerName: cfg.ServerName,
		}}}
		res, err := client.Get(c.scheme + "://" + l.Addr().String())
		if err != nil {
			t.Errorf("%+v: %v", c, err)
		} else {
			body, _ := io.ReadAll(res.Body)
			res.Body.Close()
			if res.StatusCode != c.status || !strings.Contains(string(body), c.text) {
				t.Errorf("%+v: got %d, %s", c, res.StatusCode, body)
			}
		}
		client.CloseIdleConnections()
		srv.Close()
	}
}

func TestReadSecrets(t *testing.T) {
	s := secrets(t, 2)
	for content, want := range map[string]string{
		s[0]:                                   s[0],
		"\ufeff" + s[0] + "\r\n":               s[0],
		"# ours\n\n  " + s[1] + " \n" + s[0]:   s[1] + " " + s[0],
		"":                                     "error: no secret",
		"hunter2":                              "error: must be random",
		s[0][:23]:                              "error: 23 characters",
		"\xff\xfe" + s[0]:                      "error: save it as UTF-8",
		"-----BEGIN CERTIFICATE-----\n" + s[0]: "error: holds a certificate",
		strings.Repeat(s[0]+"\n", 9):           "error: 9 secrets",
		strings.Repeat(s[0]+"\n", 500):         "error: it must have one secret",
	} {
		file := filepath.Join(t.TempDir(), "secret")
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := ReadSecrets(file)
		if text, wrong := strings.CutPrefix(want, "error: "); wrong {
			if err == nil || !strings.Contains(err.Error(), text) {
				t.Errorf("%.40q: got %q, %v; want an error with %q", content, got, err, text)
			}
		} else if err != nil || strings.Join(got, " ") != want {
			t.Errorf("%.40q: got %q, %v; want %q", content, got, err, want)
		}
	}
	if _, err := ReadSecrets(filepath.Join(t.TempDir(), "none")); err == nil {
		t.Error("a file that is not there is read")
	}
}

// TestNewCertificate: files that are replaced are seen by the next connection; when they are broken, the
// previous certificate stays in use.
func TestNewCertificate(t *testing.T) {
	dir := t.TempDir()
	cert, key := filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	write := func(name string) {
		writePair(t, name, cert, key)
		later := time.Now().Add(time.Duration(len(name)) * time.Hour) // quick writes may get the same mtime
		if err := os.Chtimes(cert, later, later); err != nil {
			t.Fatal(err)
		}
	}
	write("a")
	p, err := NewFiles(slog.New(slog.DiscardHandler)).Pair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	seen := func() string {
		p.mu.Lock()
		p.looked = time.Now().Add(-2 * lookEvery)
		p.mu.Unlock()
		return p.Now().Leaf.Subject.CommonName
	}
	write("bb")
	if got := seen(); got != "bb" {
		t.Errorf("got the certificate of %s, want bb", got)
	}
	if err := os.WriteFile(key, []byte("half a fi"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := seen(); got != "bb" {
		t.Errorf("with a broken key: got the certificate of %s, want bb", got)
	}
	write("ccc")
	if got := seen(); got != "ccc" {
		t.Errorf("got the certificate of %s, want ccc", got)
	}
}

// writePair writes a certificate and its key.
func writePair(t *testing.T, name, cert, key string) {
	t.Helper()
	cfg, err := OfSecrets(name, secrets(t, 1)...)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(cfg.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	for file, block := range map[string]*pem.Block{
		cert: {Type: "CERTIFICATE", Bytes: cfg.Certificates[0].Certificate[0]},
		key:  {Type: "PRIVATE KEY", Bytes: der},
	} {
		if err := os.WriteFile(file, pem.EncodeToMemory(block), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}
