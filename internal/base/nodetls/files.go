package nodetls

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"time"
)

// lookEvery is how often a certificate's files are checked for changes, while connections arrive.
const lookEvery = 10 * time.Second

// Files tracks the certificates that a node reads from files, which expire. A nil *Files has no certificates.
type Files struct {
	log *slog.Logger

	mu          sync.Mutex // guards what follows
	pairs       []*Pair
	authorities []Certificate
	warned      time.Time // when expiring certificates were last logged
}

// NewFiles returns an empty Files.
func NewFiles(log *slog.Logger) *Files { return &Files{log: log} }

// Pair is a certificate and its key, in two PEM files. When the files are replaced, the next connection uses
// the new certificate, and existing connections stay open.
type Pair struct {
	files     *Files
	cert, key string

	mu     sync.Mutex // guards what follows
	looked time.Time
	seen   [2]time.Time // when the files were written
	pair   *tls.Certificate
	chain  []Certificate
}

// Pair reads a certificate and its key.
func (f *Files) Pair(cert, key string) (*Pair, error) {
	p := &Pair{files: f, cert: cert, key: key}
	if err := p.read(); err != nil {
		return nil, fmt.Errorf("%s, %s: %w", cert, key, err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.pairs = append(f.pairs, p)
	return p, nil
}

// ReadPair reads a certificate and its key.
func ReadPair(cert, key string) (tls.Certificate, error) {
	c, err := os.ReadFile(cert)
	if err != nil {
		return tls.Certificate{}, err
	}
	k, err := os.ReadFile(key)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(Text(c), Text(k))
}

func (p *Pair) read() error {
	p.looked = time.Now()
	written := p.written()
	pair, err := ReadPair(p.cert, p.key)
	if err != nil {
		return err
	}
	p.seen, p.pair, p.chain = written, &pair, nil
	for _, der := range pair.Certificate {
		if c, err := x509.ParseCertificate(der); err == nil {
			p.chain = append(p.chain, ofFile(p.cert, c))
		}
	}
	return nil
}

func (p *Pair) written() (at [2]time.Time) {
	for i, file := range []string{p.cert, p.key} {
		if info, err := os.Stat(file); err == nil {
			at[i] = info.ModTime()
		}
	}
	return at
}

// Now returns the current certificate. If new files cannot be read or do not match, it logs that and keeps
// the previous certificate.
func (p *Pair) Now() *tls.Certificate {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.looked) >= lookEvery {
		p.looked = time.Now()
		if p.written() != p.seen {
			p.renew()
		}
	}
	return p.pair
}

func (p *Pair) renew() {
	before := p.pair
	if err := p.read(); err != nil {
		p.files.log.Warn("a new certificate cannot be used, so the previous one stays in use",
			"cert", p.cert, "key", p.key, "error", err)
		return
	}
	if !slices.EqualFunc(before.Certificate, p.pair.Certificate, slices.Equal) {
		p.files.log.Info("there is a new certificate", "cert", p.cert, "until", p.pair.Leaf.NotAfter)
	}
}

// Renew reads all certificates again, whether their files look new or not.
func (f *Files) Renew() {
	f.mu.Lock()
	pairs := slices.Clone(f.pairs)
	f.mu.Unlock()
	for _, p := range pairs {
		p.mu.Lock()
		p.renew()
		p.mu.Unlock()
	}
}

// Server returns the configuration of a listener that presents the certificate.
func (p *Pair) Server() *tls.Config {
	return &tls.Config{
		MinVersion:     tls.VersionTLS12,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return p.Now(), nil },
	}
}

// Mutual returns the configuration of connections between nodes: both sides present a certificate that an
// authority in the file has signed.
func (p *Pair) Mutual(authorities string) (*tls.Config, error) {
	trusted, err := p.files.Authorities(authorities)
	if err != nil {
		return nil, err
	}
	cfg := p.Server()
	cfg.MinVersion, cfg.RootCAs, cfg.ClientCAs, cfg.ClientAuth = tls.VersionTLS13, trusted, trusted,
		tls.RequireAndVerifyClientCert
	cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return p.Now(), nil }
	return cfg, nil
}

// Authorities reads a file of certificates that the node trusts.
func (f *Files) Authorities(file string) (*x509.CertPool, error) {
	certs, unread, err := authoritiesOf(file)
	if err != nil {
		return nil, err
	}
	if unread != nil {
		f.log.Warn("an authority in a file cannot be read, and is not trusted", "file", file, "error", unread)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range certs {
		f.authorities = append(f.authorities, ofFile(file, c))
	}
	return poolOf(certs), nil
}

// ReadAuthorities reads a file of certificates. Those that cannot be read are left out.
func ReadAuthorities(file string) (*x509.CertPool, error) {
	certs, _, err := authoritiesOf(file)
	if err != nil {
		return nil, err
	}
	return poolOf(certs), nil
}

func poolOf(certs []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, c := range certs {
		pool.AddCert(c)
	}
	return pool
}

// authoritiesOf returns the certificates of a file, and why others in it cannot be read.
func authoritiesOf(file string) (certs []*x509.Certificate, unread, err error) {
	raw, err := os.ReadFile(file)
	if err != nil {
		return nil, nil, err
	}
	for block, rest := pem.Decode(Text(raw)); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			unread = errors.Join(unread, err)
			continue
		}
		certs = append(certs, c)
	}
	if len(certs) == 0 {
		return nil, nil, fmt.Errorf("%s: there is no PEM certificate in it%s", file, because(unread))
	}
	return certs, unread, nil
}

func because(err error) string {
	if err == nil {
		return ""
	}
	return " that can be read: " + err.Error()
}

// Certificate describes a certificate that a node presents or trusts.
type Certificate struct {
	Name  string // its subject and its file
	Until time.Time
}

func ofFile(file string, c *x509.Certificate) Certificate {
	return Certificate{Name: cmp.Or(c.Subject.CommonName, "a certificate") + " in " + file, Until: c.NotAfter}
}

const (
	endsSoon  = 30 * 24 * time.Hour // warn this long before a certificate expires
	warnEvery = 24 * time.Hour      // interval between warnings
)

// InUse returns all certificates. It may be called every second. Once a day it also logs those that expire
// soon, or have expired.
func (f *Files) InUse() (all []Certificate) {
	if f == nil {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.pairs {
		p.Now()
		p.mu.Lock()
		all = append(all, p.chain...)
		p.mu.Unlock()
	}
	all = append(all, f.authorities...)
	slices.SortFunc(all, func(a, b Certificate) int {
		return cmp.Or(a.Until.Compare(b.Until), cmp.Compare(a.Name, b.Name))
	})
	all = slices.Compact(all) // one file may serve several purposes
	if now := time.Now(); now.Sub(f.warned) >= warnEvery {
		f.warned = now
		for _, c := range all {
			switch left := c.Until.Sub(now); {
			case left <= 0:
				f.log.Error("a certificate of this node has expired: "+
					"clients and nodes that check it refuse to connect; replace its file",
					"certificate", c.Name, "until", c.Until.UTC())
			case left < endsSoon:
				f.log.Warn("a certificate of this node expires soon; replace its file",
					"certificate", c.Name, "until", c.Until.UTC(), "days_left", int(left/(24*time.Hour)))
			}
		}
	}
	return all
}
