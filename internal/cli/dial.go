package cli

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/nodetls"
	"github.com/quorate/quorate/internal/base/shell"
)

const (
	connectTimeout = 5 * time.Second
	knownTimeout   = 2 * time.Second // for connecting to a cached address, and for asking a node about itself
)

// target describes where and how a command connects.
type target struct {
	urls    []string // what the user named, by a flag, a variable, the file or a context
	context string   // the context that urls come from, if any
	def     bool     // urls is the default, because the user named no server
	opts    []nats.Option
}

func (t *target) String() string {
	shown := make([]string, len(t.urls))
	for i, text := range t.urls {
		shown[i] = text
		if u, err := url.Parse(text); err == nil {
			// a user name without a password is a token, so hide it.
			if _, has := u.User.Password(); u.User != nil && !has {
				u.User = url.User("xxxxx")
			}
			shown[i] = u.Redacted()
		}
	}
	where := strings.Join(shown, ",")
	if t.context != "" {
		return where + ", as the nats CLI's context " + t.context + " says"
	}
	return where
}

// connect opens a connection as configured by the flags, the environment or a saved context. The connection
// is closed only when the command has ended, because explaining an error may need it.
func (f *clientFlags) connect(e *env) (*client.Client, func(), error) {
	t, err := f.target(e)
	if err != nil {
		return nil, nil, err
	}
	cl, err := f.dial(e, t)
	if f.userFromEnv && errors.Is(err, nats.ErrAuthorization) {
		// A cluster without users rejects any user, so try anonymously.
		f.User, f.Password = "", ""
		if anybody, asked := f.target(e); asked == nil {
			if as, refused := f.dial(e, anybody); refused == nil {
				cl, t, err = as, anybody, nil
			}
		}
	}
	if err != nil {
		return nil, nil, err
	}
	e.begin(cl, t)
	return cl, func() {}, nil
}

// target determines where and how to connect. The default address is used only if no server is named and no
// context is selected. A user who selected a context means that cluster, and must not end up changing another
// cluster because the intended one is unreachable.
func (f *clientFlags) target(e *env) (*target, error) {
	t := &target{context: f.Context, opts: []nats.Option{
		nats.Name("quorate CLI"), nats.MaxReconnects(-1),
		nats.ReconnectWait(200 * time.Millisecond), nats.Timeout(connectTimeout),
		nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) {
			fmt.Fprintln(e.stderr, "quorate:", err)
		}),
	}}
	if f.Server == "" && f.Context == "" {
		var err error
		if t.context, err = selectedContext(); err != nil {
			return nil, fmt.Errorf("which context the nats CLI has selected: %w", err)
		}
	}
	servers := f.Server
	if t.context != "" {
		c, err := loadContext(t.context)
		if err != nil {
			return nil, fmt.Errorf("%w; --server and --context name another cluster", err)
		}
		opts, err := c.options(e.ctx)
		if err == nil && servers == "" {
			remark := ""
			servers, remark, err = c.servers(e.ctx)
			if remark != "" {
				fmt.Fprintln(e.stderr, "quorate:", remark)
			}
		}
		if err != nil {
			return nil, fmt.Errorf("the nats CLI's context %s: %w", t.context, err)
		}
		t.opts = append(t.opts, opts...)
	}
	if servers == "" {
		servers, t.def = shell.DefaultURL, true
	}
	t.urls = strings.Split(servers, ",")
	if f.Creds != "" {
		t.opts = append(t.opts, credentials(f.Creds))
	}
	if f.User != "" {
		t.opts = append(t.opts, userWithToken(f.User, f.Password))
	}
	if f.TLSCA != "" {
		t.opts = append(t.opts, trusting(f.TLSCA))
	}
	if (f.TLSCert == "") != (f.TLSKey == "") {
		return nil, usagef("--tlscert and --tlskey go together")
	}
	if f.TLSCert != "" {
		if _, err := nodetls.ReadPair(f.TLSCert, f.TLSKey); err != nil {
			return nil, usagef("--tlscert, --tlskey: %w", err)
		}
		t.opts = append(t.opts, clientCertificate(f.TLSCert, f.TLSKey))
	}
	return t, nil
}

// dial connects to one of the servers that were named, or to another node of the cluster that was
// reached there before.
func (f *clientFlags) dial(e *env, t *target) (*client.Client, error) {
	nc, err := nats.Connect(strings.Join(t.urls, ","), t.opts...)
	if err == nil {
		return client.New(nc, client.WithPrefix(f.Prefix)), nil
	}
	if errors.Is(err, nats.ErrAuthorization) {
		how := "this cluster requires a user: " +
			"give your credentials with --creds or NATS_CREDS, or a token with --user and --password"
		switch {
		case f.Creds != "":
			how = "the cluster does not know the user of " + f.Creds + ", or not any more"
		case f.User != "":
			how = "the cluster does not know the user " + f.User + " with this token, or not any more"
		}
		return nil, fmt.Errorf("connect to %s: %w; %s", t, err, how)
	}
	if !isAbsence(err) {
		return nil, fmt.Errorf("connect to %s: %w", t, err)
	}
	var tried []string
	var seen time.Time
	all := loadKnown()
	for _, named := range t.urls {
		before, reached := all.find(hostPort(named))
		if !reached {
			continue
		}
		seen = before.Seen
		for _, address := range others(hostPort(named), before.Servers) {
			if slices.Contains(tried, address) ||
				slices.ContainsFunc(t.urls, func(u string) bool { return hostPort(u) == address }) {
				continue
			}
			tried = append(tried, address)
			if cl := f.dialKnown(e, t, named, address, before.ID); cl != nil {
				fmt.Fprintf(e.stderr, "quorate: %s does not answer; %s is asked, which belongs to the same cluster\n",
					t, address)
				return cl, nil
			}
		}
	}
	return nil, t.absent(err, tried, seen)
}

// absent returns the error for when no server answers. If a cluster was reached there before, this is an
// outage, and the message does not suggest quorate dev.
func (t *target) absent(err error, tried []string, seen time.Time) error {
	switch {
	case len(tried) > 0:
		return fmt.Errorf("connect to %s: %w; nor does another of its nodes answer, %s; the cluster was there at %s: "+
			"is the network up, and do its nodes run?", t, err, strings.Join(tried, ", "), seen.Format(time.DateTime))
	case !seen.IsZero():
		return fmt.Errorf("connect to %s: %w; a node was there at %s: does it run?", t, err, seen.Format(time.DateTime))
	case t.def && knownFile() != "":
		return fmt.Errorf("connect to %s: %w; is a node up there? Choose another with --server; "+
			"to try things: quorate dev", t, err)
	}
	return fmt.Errorf("connect to %s: %w; is a node up there? Choose another with --server or --context", t, err)
}

// isAbsence reports whether err means that no server answered, as opposed to a server refusing the connection.
func isAbsence(err error) bool {
	var network net.Error
	return errors.Is(err, nats.ErrNoServers) || errors.Is(err, nats.ErrTimeout) ||
		errors.Is(err, io.EOF) || errors.As(err, &network)
}

// dialKnown connects to a cached address of the cluster that was once reached at the named address. The
// cached address may belong to another cluster by now, so dialKnown checks the cluster id before any other
// request.
func (f *clientFlags) dialKnown(e *env, t *target, named, address, id string) *client.Client {
	u, err := url.Parse(named)
	if err != nil {
		return nil
	}
	host := u.Hostname()
	u.Host = address
	opts := append(slices.Clone(t.opts), nats.Timeout(knownTimeout))
	nc, err := nats.Connect(u.String(), append(opts, certifiedAs(host))...)
	if errors.Is(err, nats.ErrSecureConnWanted) { // certifiedAs turns on TLS, which the server may not offer
		nc, err = nats.Connect(u.String(), opts...)
	}
	if err != nil {
		return nil
	}
	cl := client.New(nc, client.WithPrefix(f.Prefix))
	ctx, cancel := context.WithTimeout(e.ctx, knownTimeout)
	defer cancel()
	if info, err := cl.ClusterInfo(ctx); err != nil || info.Cluster != id {
		nc.Close()
		return nil
	}
	return cl
}

// certifiedAs expects a certificate for the host name that the user knows, whichever address is dialed.
func certifiedAs(host string) nats.Option {
	return func(o *nats.Options) error {
		if net.ParseIP(host) != nil {
			return nil
		}
		if o.TLSConfig == nil {
			o.TLSConfig = &tls.Config{MinVersion: tls.VersionTLS12}
		}
		o.TLSConfig.ServerName = host
		return nil
	}
}
