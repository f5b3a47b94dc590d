package sqlview

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

const connectTimeout = 10 * time.Second

var databaseForms = regexp.MustCompile(`^(postgres(ql)?://|[a-z_]+\s*=)`)

// ParseDatabase parses a URL or key=value pairs, as psql does. Its error never quotes the text, since a badly
// escaped password may be mistaken for any other part.
func ParseDatabase(text string) (*Database, error) {
	config, err := pgx.ParseConfig(text)
	if file, unread := errors.AsType[*fs.PathError](err); unread { // a certificate or a key
		return nil, file
	}
	if err != nil || !databaseForms.MatchString(text) || strings.ContainsAny(config.Host+config.Database, "@;") {
		return nil, errors.New("it is not of the form postgres://user:password@host:5432/database?sslmode=require; " +
			"in a password, write @ as %40, / as %2F and % as %25, or set PGPASSWORD")
	}
	config.ConnectTimeout = cmp.Or(config.ConnectTimeout, connectTimeout)
	config.DefaultQueryExecMode = pgx.QueryExecModeExec // prepares nothing in the session
	config.RuntimeParams["client_encoding"] = "UTF8"
	return &Database{config}, libpqParameters{&config.Config}.apply()
}

// libpqParameters implements the libpq parameters that pgx does not know, and would otherwise send to the
// server as settings.
type libpqParameters struct{ *pgconn.Config }

// take removes a parameter, and returns its value.
func (p libpqParameters) take(name string) string {
	defer delete(p.RuntimeParams, name)
	return p.RuntimeParams[name]
}

func (p libpqParameters) apply() error {
	p.RuntimeParams["application_name"] = cmp.Or(p.RuntimeParams["application_name"],
		p.take("fallback_application_name"), "quorate view")
	// These parameters can be ignored: they do not affect what is written, or who may read it.
	for _, name := range []string{
		"tcp_user_timeout", "sslcompression", "gsslib", "gssdelegation", "load_balance_hosts", "sslkeylogfile",
	} {
		p.take(name)
	}
	// Ignoring these would weaken the connection.
	for name, harmless := range map[string][]string{
		"gssencmode": {"disable", "prefer"}, "requiressl": {"0"}, "replication": {"0", "false", "off", "no"},
		"sslcrl": nil, "sslcrldir": nil, "requirepeer": nil,
	} {
		if value := p.take(name); value != "" && !slices.Contains(harmless, value) {
			return fmt.Errorf("%s is not supported; leave it out, and protect the connection with sslmode=verify-full",
				name)
		}
	}
	p.useAddresses(p.take("hostaddr"))
	return cmp.Or(p.limitTLS(), p.keepAlive())
}

// routes returns every combination of host and TLS that is tried.
func (p libpqParameters) routes() []*pgconn.FallbackConfig {
	return append([]*pgconn.FallbackConfig{{Host: p.Host, Port: p.Port, TLSConfig: p.TLSConfig}}, p.Fallbacks...)
}

// useAddresses implements hostaddr: each host is dialed at its address, but its name is still verified.
func (p libpqParameters) useAddresses(list string) {
	if list == "" {
		return
	}
	addresses := strings.Split(list, ",")
	if network, _ := pgconn.NetworkAddress(p.Host, p.Port); network == "unix" { // no host was given
		p.Host = addresses[0]
	}
	var hosts []string
	for _, route := range p.routes() {
		hosts = append(hosts, route.Host)
	}
	hosts, lookUp := slices.Compact(hosts), p.LookupFunc
	p.LookupFunc = func(ctx context.Context, host string) ([]string, error) {
		if i := slices.Index(hosts, host); i >= 0 && i < len(addresses) && addresses[i] != "" {
			return addresses[i : i+1], nil
		}
		return lookUp(ctx, host)
	}
}

func (p libpqParameters) limitTLS() error {
	versions := map[string]uint16{
		"": 0, "tlsv1": tls.VersionTLS10, "tlsv1.1": tls.VersionTLS11,
		"tlsv1.2": tls.VersionTLS12, "tlsv1.3": tls.VersionTLS13,
	}
	least, knownLeast := versions[strings.ToLower(p.take("ssl_min_protocol_version"))]
	most, knownMost := versions[strings.ToLower(p.take("ssl_max_protocol_version"))]
	if !knownLeast || !knownMost {
		return errors.New("a version of TLS is written as TLSv1.2 or TLSv1.3")
	}
	for _, route := range p.routes() {
		if route.TLSConfig != nil {
			route.TLSConfig.MinVersion, route.TLSConfig.MaxVersion = least, most
		}
	}
	return nil
}

func (p libpqParameters) keepAlive() (err error) {
	number := func(name, otherwise string) int {
		n, wrong := strconv.Atoi(cmp.Or(strings.TrimSpace(p.take(name)), otherwise))
		if wrong != nil {
			err = fmt.Errorf("%s needs a whole number", name)
		}
		return n
	}
	dialer := &net.Dialer{KeepAlive: -1, KeepAliveConfig: net.KeepAliveConfig{
		Enable: number("keepalives", "1") != 0, Count: number("keepalives_count", "0"),
		Idle:     time.Duration(number("keepalives_idle", "0")) * time.Second,
		Interval: time.Duration(number("keepalives_interval", "0")) * time.Second,
	}}
	p.DialFunc = dialer.DialContext
	return err
}
