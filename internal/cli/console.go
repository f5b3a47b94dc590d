package cli

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/url"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/server/console"
)

type consoleCmd struct {
	clientFlags
	Page string `type:"name" help:"Where your browser reaches --http of any node, through a tunnel or a proxy. Default: at the node that answers." placeholder:"URL"`
}

func (c *consoleCmd) Run(e *env) error {
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		res, err := cl.Ticket(ctx)
		if err != nil {
			return err
		}
		if res.URL, err = consoleURL(c.Page, res, cl.Conn().ConnectedUrlRedacted()); err != nil {
			return err
		}
		if res.Ticket != "" {
			fmt.Fprintf(e.stderr, "this address signs you in as %s, once, within %.0f minutes; do not share it\n",
				res.User, (time.Duration(res.ValidMS) * time.Millisecond).Minutes())
		}
		return c.print(e, res, func(w *tabwriter.Writer) { fmt.Fprintln(w, res.URL) })
	})
}

// consoleURL returns the address to open. A node that listens on all its addresses is reached at
// the host to which the command is connected.
func consoleURL(at string, t *api.TicketResponse, connected string) (string, error) {
	base := cmp.Or(at, t.URL)
	if base == "" {
		return "", fmt.Errorf("node %s was started without --http; name that of another node with --page", t.Node)
	}
	if scheme, _, _ := strings.Cut(t.URL, "://"); !strings.Contains(base, "://") {
		base = cmp.Or(scheme, "http") + "://" + base
	}
	u, err := url.Parse(base)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		return "", usagef("--page is not the address of a web page; " +
			"write it as localhost:8222 or https://quorate.internal/")
	}
	if node, err := url.Parse(connected); err == nil &&
		(u.Hostname() == "" || net.ParseIP(u.Hostname()).IsUnspecified()) {
		u.Host = net.JoinHostPort(node.Hostname(), u.Port())
	}
	folder, _, _ := strings.Cut(u.Path+"/", console.Path) // the URL may have been copied from the browser
	u.Path, u.RawQuery, u.Fragment = strings.TrimRight(folder, "/")+console.Path, "", ""
	if t.Ticket != "" {
		u.Path, u.RawQuery = u.Path+"sign-in", "ticket="+url.QueryEscape(t.Ticket)
	}
	return u.String(), nil
}
