package clients

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

const (
	shownRows    = `<li data-key="(\d+)"`
	shownCommand = `class="command"><code>([^<]*)`
	nextPage     = `rel="next" href="([^"]*)`
)

// runShown runs the command that a page shows.
func runShown(t *testing.T, c *testcluster.Cluster, page string) string {
	t.Helper()
	line := captures(shownCommand, strings.NewReplacer("<span>", "", "</span>", "").Replace(page))[0]
	cmd := exec.CommandContext(t.Context(), "bash",
		"-c", `set -o pipefail; quorate() { "$0" "$@" | cut -b -80; }; `+line, testcluster.Binary(t))
	cmd.Env = append(os.Environ(), "NATS_URL="+c.Nodes[0].URL(), "XDG_CACHE_HOME="+t.TempDir())
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Errorf("%s: %v: %.500s", line, err, out)
	}
	return string(out)
}

// TestConsoleSearch: each kind of search term finds its events, and so does the command that the page shows.
func TestConsoleSearch(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, 1)
	shop, v := fillShop(t, c, c.Client(), 300), e2e.NewVisitor(t, c.Nodes[0])
	for typed, want := range map[string]string{
		"customer:7 cancelled since yesterday": "2", "OrderCancelled since:1h": "4 2",
		"Order*": "4 3 2 1", "order-* customer:7": "3 2 1",
		"order-1 placed": "1", "mail-1200": "5", "3": "3", "the-first": "1",
		"id:cloud": "6 4", `"green sencha"`: "1", "customer:": "",
		markup: "7", markup + "><b>": "7", "customer:7* *cancel*": "4 3 2",
		"order cancelled tag customer:7": "3 2", "placed cancelled": "4 3 2 1",
	} {
		page := v.Sees("events?store=shop&q=" + url.QueryEscape(typed))
		shown, printed := captures(shownRows, page), captures(`(?m)^ +(\d+)  `, runShown(t, c, page))
		if strings.Join(shown, " ") != want || !slices.Equal(shown, printed) {
			t.Errorf("%q: the page shows %v, its command prints %v, want %s", typed, shown, printed, want)
		}
	}
	for query, want := range map[string]int{
		"q=": 310, "q=cart-1*": 120, "q=cart-*&order=oldest": 300, "q=cart-1+text::1": 80, "q=cart-0&order=oldest": 120,
	} {
		var all []string
		for next := []string{"?store=shop&" + query}; next != nil; {
			page := v.Sees("events" + next[0])
			all, next = append(all, captures(shownRows, page)...), captures(nextPage, page)
		}
		slices.Sort(all)
		if len(all) != want || len(slices.Compact(all)) != want {
			t.Errorf("%s: all pages have %d events, want %d different ones", query, len(all), want)
		}
	}
	v.Sees("events?store=shop&q=since:soon", "is not a time", "!No match")
	v.Sees("event?store=shop&position=6", "Caused by OrderCancelled in order-3")
	v.Sees("event?store=shop&position=10", "image/png", "89 50 4e 47")
	v.Sees("stream?store=shop&name=order-1", `"kept"`, "OrderCancelled after the snapshot", "!OrderPlaced after")
	v.Sees("streams?store=shop&q=mail-*", "mail-1204", "!order-1")
	if file := v.Sees("download?store=shop&position=1"); file != `{"tea":"Green Sencha"}` {
		t.Errorf("the download is %q", file)
	}
	e2e.Succeeds(t)(shop.DeleteStream(t.Context(), "order-1", api.DeleteStreamRequest{}))
	for page, status := range map[string]int{
		"event?store=shop&id=the-first": 404, "event?store=shop&position=1": 404, "events?store=none": 404,
		"subscription?store=shop&name=none": 404, "events?store=config": 400, "events?store=shop.write": 400,
		"stream?store=shop&name=a+b": 400, "event?store=shop&position=-1": 400,
		"action?do=drop&store=shop&name=mailer&position=x": 400, "action?do=append": 400,
		"?q=%zz": 400, "?q=" + strings.Repeat("x", 200_000): 400,
	} {
		v.Ask("GET", page, "", status, "All stores")
	}
}

// TestConsoleActions: a node that does not lead shows where events are, and executes actions.
func TestConsoleActions(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, 3)
	cl, ok := c.Client(), e2e.Succeeds(t)
	shop := fillShop(t, c, cl, 0)
	ok(shop.Subscription("late").Create(t.Context(), api.SubscriptionConfig{FromEnd: true}))
	info, err := shop.Info(t.Context())
	ok(nil, err)
	node := c.Nodes[slices.IndexFunc(c.Nodes, func(n *testcluster.Node) bool { return n.Name != info.Leader })]
	v := e2e.NewVisitor(t, node)
	for page, want := range map[string]string{
		"event?store=shop&position=8": "has not acknowledged it", "subscription?store=shop&name=mailer": "mail-1202",
		"events?store=shop": "1 in flight · 1 postponed",
	} {
		testcluster.Eventually(t, "the leader answers in time", func() error {
			if under, err := shop.Subscription("mailer").Deliveries(t.Context(), 1); err == nil && under.FromLeader &&
				len(under.Deliveries) == 0 {
				// Fetch again, because a busy machine has caused an election.
				ok(shop.Subscription("mailer").Fetch(t.Context(), 1, 0))
			}
			if !strings.Contains(v.Sees(page), want) {
				return fmt.Errorf("%s does not say %q", page, want)
			}
			return nil
		})
	}
	for position, want := range map[int]string{1: "not selected", 5: "parked", 9: "postponed", 10: "waiting"} {
		v.Sees(fmt.Sprint("event?store=shop&position=", position), "mailer "+want, "late before start")
	}
	ok(shop.ReportView(t.Context(), "totals", api.ViewRequest{Position: 6, Parked: 1}))
	v.Sees("events?store=shop", "totals view 1 parked lag 4")
	v.Sees("subscription?store=shop&name=totals", "Lag 4 Position 6", "!Deliver")
	v.Sees("event?store=shop&position=8", "totals waiting this view has not come to it")
	v.Ask("POST", "action?do=drop&store=shop&name=totals", "", 400)
	const drop = "action?do=drop&store=shop&name=mailer"
	v.Sees(drop+"&position=5", "quorate subscription drop shop mailer 5")
	v.Ask("POST", drop+"&position=5", "", 200, "Dropped 1 event", "Parked 2", "!mail-1200")
	v.Sees("event?store=shop&position=5", "mailer done")
	runShown(t, c, v.Sees(drop))
	v.Sees("subscription?store=shop&name=mailer", "Parked 0", "Nothing is parked")

	v.Ask("POST", "action?do=transfer&store=shop&node="+node.Name, "", 200,
		node.Name+" leads shop", "led by "+node.Name)
	for _, do := range []string{"balance", "drain", "undrain"} {
		v.Sees("action?node=n3&do="+do, "quorate cluster "+do)
		v.Ask("POST", "action?node=n3&do="+do, "", 200, "Appends a second")
		testcluster.Eventually(t, "the page follows "+do, func() error {
			if strings.Contains(v.Sees("nodes"), "Undrain n3") != (do == "drain") {
				return fmt.Errorf("not yet")
			}
			return nil
		})
	}
	for _, n := range c.Nodes {
		if n != node {
			n.Kill()
		}
	}
	v.Sees("events?store=shop&q=mail-1200", "No leader answers", "1 event in the whole stream")
}

// TestConsoleWithoutUsers: the console cannot be reached through a proxy, or under a host name that resolves
// to loopback, unless --console-host names the host. The other pages still answer.
func TestConsoleWithoutUsers(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 1, "--console-host", "named.example")
		v := e2e.NewVisitor(t, c.Nodes[0])
		if out, _, _ := e2e.Quorate(t, c, "", "console"); out != v.At+"\n" {
			t.Errorf("quorate console prints %q", out)
		}
		v.Header.Set("Host", "other.example")
		v.Ask("GET", "", "", 403, "--console-host other.example")
		v.Ask("POST", "action?do=balance", "", 403)
		v.At = "http://" + c.Nodes[0].HTTP
		for _, page := range []string{"/", "/metrics", "/healthz"} {
			v.Sees(page)
		}
		proxy := httptest.NewServer(http.StripPrefix("/n1",
			httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: c.Nodes[0].HTTP})))
		defer proxy.Close()
		v.At, v.Header = proxy.URL+"/n1/console/", http.Header{}
		v.Ask("GET", "", "", 403)
		v.Header.Set("Host", "named.example")
		// The redirect stays under the proxy's path.
		v.Ask("POST", "sign-out", "", 200, "There is no store yet")
	})
}

// TestConsoleSessions: a visitor sees what the role allows, for as long as the visitor's credentials are valid.
func TestConsoleSessions(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		g, ok := e2e.StartGuarded(t, 2), e2e.Succeeds(t)
		fillShop(t, g.Cluster, g.Admin, 0)
		g.CreateStore(g.Admin, "payroll")
		ok(g.Admin.Store("payroll").Append(t.Context(), "a", []api.NewEvent{{Type: "Paid"}}, api.ExpectAny))
		v := e2e.NewVisitor(t, g.Nodes[1])
		v.Ask("GET", "events?store=shop", "", 401, "!OrderPlaced")
		v.Ask("POST", "sign-in", "token=secret-of-none", 401, "No user has this token")

		pages := []string{
			"events?store=shop", "download?store=shop&position=1", "subscription?store=shop&name=mailer",
			"activity?store=shop", "activity?store=payroll", "events?store=payroll", "nodes",
		}
		for token, statuses := range map[string][]int{
			g.AddWithToken(t, api.Reader, "shop"):   {200, 200, 200, 200, 403, 403, 403},
			g.AddWithToken(t, api.Consumer, "shop"): {403, 403, 200, 200, 403, 403, 403},
			g.AddWithToken(t, api.Monitor):          {403, 403, 403, 200, 200, 403, 200},
		} {
			v.Ask("POST", "sign-in", "next=../metrics&token=+"+token+"%0D%0A", 200, "Sign out")
			for i, page := range pages {
				v.Ask("GET", page, "", statuses[i])
			}
			v.Ask("POST", "action?do=drain&node=n1", "", 403)
		}
		v.Ask("POST", "sign-in", "token=secret-of-reader", 200, "shop", "!payroll")
		ok(g.Admin.PutUser(t.Context(), "reader", api.UserPutRequest{Tokens: []string{strings.Repeat("0", 64)}}))
		v.Ask("GET", "", "", 401, "Your session has ended")

		// A ticket from one node can be used to sign in at another node, but only once.
		creds := filepath.Join(t.TempDir(), "boss.creds")
		e2e.Quorate(t, g.Cluster, "", "auth", "add", "boss", "--role", "cluster-admin", "--out", creds,
			"--user", "cluster-admin", "--password", g.AddWithToken(t, api.ClusterAdmin))
		out, errs, _ := e2e.Quorate(t, g.Cluster, "", "console", "--creds", creds, "--page", g.Nodes[1].HTTP)
		ticket, printed := strings.CutPrefix(strings.TrimSpace(out), v.At+"sign-in?ticket=")
		if !printed {
			t.Fatalf("quorate console prints %q, %q", out, errs)
		}
		v.Sees("sign-in?ticket="+ticket, "!Sign out") // like a link preview
		v.Ask("POST", "sign-in", "ticket="+ticket, 200, "boss Sign out", "payroll")
		v.Sees("action?do=drain&node=n1")
		testcluster.Eventually(t, "the audit tells a question from an action", func() error {
			if !strings.Contains(g.Nodes[0].Log()+g.Nodes[1].Log(),
				"user=boss asks=cluster.write.drain name=n1 outcome=planned") {
				return fmt.Errorf("no line says so")
			}
			return nil
		})
		e2e.NewVisitor(t, g.Nodes[0]).Ask("POST", "sign-in", "ticket="+ticket, 401, "used already")
		at, _ := url.Parse(v.At)
		cookies := v.Jar.Cookies(at)
		v.Ask("POST", "sign-out", "", 401)
		v.Jar.SetCookies(at, cookies)
		v.Ask("GET", "", "", 401, "Your session has ended")

		own, err := client.New(g.Nodes[1].Connect(g.AddUser("till",
			api.Grant{Role: api.Reader, Stores: []string{"shop"}}).Login())).Ticket(t.Context())
		ok(nil, err)
		v.Ask("POST", "sign-in", "ticket="+own.Ticket, 200, "till Sign out", "!payroll")
		ok(g.Admin.DeleteUser(t.Context(), "till", api.UserDeleteRequest{}))
		v.Ask("GET", "", "", 401)
		for _, secret := range []string{"secret-of", ticket[3:], cookies[0].Value} {
			if strings.Contains(g.Nodes[0].Log()+g.Nodes[1].Log(), secret) {
				t.Errorf("a log has %s", secret)
			}
		}
	})
}
