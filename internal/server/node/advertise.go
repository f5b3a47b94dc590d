package node

import (
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"
)

// advertisedAs validates an advertised address, and returns it as host:port. If no port is given it uses 0,
// which stands for the listener's port. An IPv6 address without a port needs no brackets.
func advertisedAs(given string) (string, error) {
	if given == "" {
		return "", nil
	}
	if strings.Contains(given, "://") || strings.ContainsAny(given, "/@, ") {
		return "", fmt.Errorf("%q is not one host, or host:port", given)
	}
	host, port := strings.TrimSuffix(strings.TrimPrefix(given, "["), "]"), "0"
	if strings.Contains(given, ":") && net.ParseIP(host) == nil {
		var err error
		if host, port, err = net.SplitHostPort(given); err != nil {
			return "", fmt.Errorf("%q is not host:port: %w", given, err)
		}
		if n, err := strconv.Atoi(port); err != nil || n < 1 || n > 65535 {
			return "", fmt.Errorf("%q has no valid port", given)
		}
	}
	return net.JoinHostPort(host, port), nil
}

// checkReachable rejects a wildcard address, which can be listened on but not connected to.
func checkReachable(advertised string) error {
	host, _, err := net.SplitHostPort(advertised)
	if ip := net.ParseIP(host); err == nil && (host == "" || ip != nil && ip.IsUnspecified()) {
		return fmt.Errorf("%q is not an address that others can connect to; name this machine's", host)
	}
	return nil
}

// advertised returns where other nodes reach a listener. A listener on all addresses is
// reached by the host's name.
func advertised(given, listening string) (string, error) {
	host, port, err := net.SplitHostPort(listening)
	if err != nil {
		return "", err
	}
	if given != "" {
		to, at, err := net.SplitHostPort(given)
		if at != "0" {
			port = at
		}
		return net.JoinHostPort(to, port), err
	}
	if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
		if host, err = os.Hostname(); err != nil {
			return "", err
		}
	}
	return net.JoinHostPort(host, port), nil
}
