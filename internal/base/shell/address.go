package shell

import (
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"regexp"
	"strconv"
	"strings"
)

// DefaultURL is where commands look for a node by default.
const DefaultURL = "nats://127.0.0.1:4222"

const addressForms = "write HOST:PORT, such as 10.0.0.1:4222, n1:4222 or [::1]:4222; " +
	":4222 is every address of this machine"

var hostName = regexp.MustCompile(`^[\pL\pN._-]+$`)

// ParseAddress converts an address as people write it to host:port. usual supplies the parts that are
// omitted: the host if only a port is given, and the port if only a host is given. If usual has no port
// either, the host is returned alone. The text may begin with one of the schemes.
func ParseAddress(text, usual string, schemes ...string) (string, error) {
	rest := text
	if scheme, after, found := strings.Cut(text, "://"); found {
		known := false
		for _, s := range schemes {
			known = known || strings.EqualFold(s, scheme)
		}
		if !known {
			return "", fmt.Errorf("%q: %s:// does not belong here; %s", text, scheme, addressForms)
		}
		rest = strings.TrimRight(after, "/")
	}
	usualHost, usualPort, _ := net.SplitHostPort(usual)
	host, port, err := splitAddress(rest)
	if err != nil {
		return "", fmt.Errorf("%q %w; %s", text, err, addressForms)
	}
	if _, err := strconv.Atoi(host); err == nil && port == "" { // a port alone
		host, port = usualHost, host
	}
	if host == "*" {
		host = ""
	}
	if _, err := netip.ParseAddr(host); err != nil && host != "" && !hostName.MatchString(host) {
		return "", fmt.Errorf("%q: %q is no host; %s", text, host, addressForms)
	}
	if port == "" {
		port = usualPort
	}
	if port == "" {
		return host, nil
	}
	if n, err := strconv.Atoi(port); err != nil || n < -1 || n > 65535 { // 0 and -1 let the system choose
		return "", fmt.Errorf("%q: %q is no port; %s", text, port, addressForms)
	}
	return net.JoinHostPort(host, port), nil
}

// splitAddress takes the port off, if there is one. IPv6 addresses may be without brackets where
// that leaves no doubt.
func splitAddress(text string) (host, port string, err error) {
	if inner, found := strings.CutPrefix(text, "["); found {
		host, port, found = strings.Cut(inner, "]")
		if !found || port != "" && port[0] != ':' {
			return "", "", fmt.Errorf("is not an address")
		}
		return host, strings.TrimPrefix(port, ":"), nil
	}
	at := strings.LastIndexByte(text, ':')
	if at < 0 {
		return text, "", nil
	}
	host, port = text[:at], text[at+1:]
	if !strings.Contains(host, ":") {
		return host, port, nil
	}
	_, wholeErr := netip.ParseAddr(text)
	_, shorterErr := netip.ParseAddr(host)
	switch {
	case wholeErr == nil && shorterErr == nil:
		return "", "", fmt.Errorf("may end with a port or not: write [%s]:%s or [%s]", host, port, text)
	case wholeErr == nil:
		return text, "", nil
	case shorterErr == nil:
		return host, port, nil
	}
	return "", "", fmt.Errorf("is not an address")
}

// ServerURL returns the URL of a node for clients.
func ServerURL(text string) (string, error) {
	scheme, rest, found := strings.Cut(text, "://")
	if !found {
		scheme, rest = "nats", text
	}
	scheme = strings.ToLower(scheme)
	switch scheme {
	case "nats", "tls":
	case "ws", "wss": // these have their own ports and paths
		return text, nil
	case "http", "https":
		return "", fmt.Errorf("%q is a web page's address; a node's begins with nats://, such as %s", text, DefaultURL)
	default:
		return "", fmt.Errorf("%q: a node's address begins with nats://, such as %s", text, DefaultURL)
	}
	user := ""
	if at := strings.LastIndexByte(rest, '@'); at >= 0 {
		user, rest = rest[:at+1], rest[at+1:]
	}
	address, err := ParseAddress(strings.TrimRight(rest, "/"), strings.TrimPrefix(DefaultURL, "nats://"))
	if err != nil {
		return "", err
	}
	if strings.HasPrefix(address, ":") { // an empty host makes sense only for a listener
		address = "127.0.0.1" + address
	}
	server := scheme + "://" + user + address
	if _, err := url.Parse(server); err != nil {
		return "", fmt.Errorf("the address of %s is not a URL; "+
			"write special characters in a user's name or password as %%XX", address)
	}
	return server, nil
}
