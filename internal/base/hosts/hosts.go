// Package hosts decides which HTTP requests a node answers without authentication.
package hosts

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"regexp"
	"slices"
	"strings"
)

// Open lists the host names under which an operator has opened a listener to anyone who can reach it.
type Open []string

// proxyHeaders show that a request has passed through a proxy.
var proxyHeaders = []string{"Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-Ip"}

// Admits reports whether the request is for one of the hosts, or comes from this machine. The Host header is
// checked too, because any site can point its own name at loopback. HTTP/1.0 counts as proxied, because
// proxies use it and browsers do not.
func (o Open) Admits(r *http.Request) bool {
	host := Of(r.Host)
	if slices.ContainsFunc(o, func(named string) bool { return Of(named) == host }) {
		return true
	}
	proxied := !r.ProtoAtLeast(1, 1) || ShowsProxy(r.Header)
	return !proxied && isLoopback(Of(r.RemoteAddr)) && isLoopback(host)
}

// ShowsProxy reports whether a proxy has left one of its headers in the request.
func ShowsProxy(h http.Header) bool {
	return slices.ContainsFunc(proxyHeaders, func(name string) bool { return h[name] != nil })
}

var hostName = regexp.MustCompile(`^[a-z0-9_.:-]+$`)

// Check refuses entries that are not host names.
func (o Open) Check() error {
	for _, host := range o {
		if !hostName.MatchString(Of(host)) {
			return fmt.Errorf("%q is not one host; write it as in the browser's address, "+
				"such as quorate.internal or 10.0.0.1", host)
		}
	}
	return nil
}

// Of returns the host of an address or a URL, without the port.
func Of(address string) string {
	if _, rest, isURL := strings.Cut(address, "://"); isURL {
		address, _, _ = strings.Cut(rest, "/")
	}
	if host, _, err := net.SplitHostPort(address); err == nil {
		address = host
	}
	return strings.ToLower(strings.TrimSuffix(strings.Trim(address, "[]"), "."))
}

func isLoopback(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && ip.IsLoopback()
}
