package hosts

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"unicode"
)

// Origins lists the sites whose pages may use a listener, in the form of the header Origin. A host that begins with
// "*." stands for all of its subdomains.
type Origins []string

// maxOrigin is more than any scheme, host and port need.
const maxOrigin = 512

// ParseOrigins normalizes sites as a browser does. A site that no browser would name is left out, with a warning.
func ParseOrigins(sites []string) (o Origins, warnings []string, _ error) {
	for _, site := range sites {
		u, err := url.Parse(site)
		if err != nil || u.Scheme == "" || u.Host == "" || strings.Trim(u.Path, "/") != "" {
			return nil, nil, fmt.Errorf("%q is not a web site; write it as the browser does, like https://shop.example",
				site)
		}
		usual := map[string]string{"http": ":80", "https": ":443"}[u.Scheme]
		host := strings.TrimSuffix(strings.TrimSuffix(strings.ToLower(u.Host), usual), ":")
		switch domain := strings.TrimPrefix(host, "*."); {
		case strings.Contains(domain, "*"), domain == "":
			warnings = append(warnings, site+" matches no page; a wildcard is written as in https://*.shop.example")
		case strings.ContainsFunc(host, func(r rune) bool { return r > unicode.MaxASCII }):
			warnings = append(warnings, site+" matches no page; write its host in Punycode, as browsers send it")
		default:
			o = append(o, u.Scheme+"://"+host)
		}
	}
	return o, warnings, nil
}

// Has reports whether the value of a header Origin names one of the sites.
func (o Origins) Has(origin string) bool {
	origin = strings.ToLower(origin)
	return len(origin) <= maxOrigin && slices.ContainsFunc(o, func(site string) bool {
		scheme, domain, wild := strings.Cut(site, "*")
		if !wild {
			return origin == site
		}
		rest, sameScheme := strings.CutPrefix(origin, scheme)
		labels, below := strings.CutSuffix(rest, domain)
		return sameScheme && below && labels != "" && !strings.ContainsAny(labels, "/:@")
	})
}

// Exact divides the sites into those of http or https without a wildcard, which nats-server can compare, and others.
func (o Origins) Exact() (exact, others []string) {
	for _, site := range o {
		scheme, _, _ := strings.Cut(site, ":")
		if (scheme == "http" || scheme == "https") && !strings.Contains(site, "*") {
			exact = append(exact, site)
		} else {
			others = append(others, site)
		}
	}
	return exact, others
}
