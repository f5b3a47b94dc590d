package clients

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// leaves runs steps that navigate to another page, and returns that page's status.
func (b *tab) leaves(steps ...chromedp.Action[chromedp.Void]) int {
	b.t.Helper()
	res, err := chromedp.RunResponse(b.ctx, steps...)
	if err != nil {
		b.t.Fatal(err)
	}
	return int(res.Status)
}

// enters types into an element, and presses Enter.
func (b *tab) enters(selector, keys string) int {
	b.t.Helper()
	b.has(selector)
	b.number(fmt.Sprintf("(e => (e.focus({focusVisible: true}), e.select?.(), 0))(document.querySelector(%q))",
		selector))
	return b.leaves(chromedp.KeyEvent(keys + kb.Enter))
}

// TestConsoleInABrowser answers a developer's questions by keyboard, on a phone. With QUORATE_SOAK
// the store has ten million events, and the times of the pages are printed.
func TestConsoleInABrowser(t *testing.T) {
	t.Parallel()
	browser, ok, events := needBrowser(t), e2e.Succeeds(t), 30_000
	if e2e.Soaking {
		events = 10_000_000
	}
	g := e2e.StartGuarded(t, 1)
	shop := fillShop(t, g.Cluster, g.Admin, events)
	b, at := openTab(t, browser, 360), "http://"+g.Nodes[0].HTTP+"/console/"

	// A link from a colleague leads to the sign-in form, and then to its page. A user with the role reader
	// needs no JavaScript, and may not replay.
	ok(chromedp.Call(b.ctx, emulation.SetScriptExecutionDisabled,
		emulation.SetScriptExecutionDisabledParams{Value: true}))
	b.do(chromedp.Navigate(at + "events?store=shop&q=the-first"))
	b.enters("#token", g.AddWithToken(t, api.Reader, "shop"))
	b.says(".events", "Green Sencha")
	b.enters("[name=q]", "customer:7 cancelled since:yesterday")
	b.says("#looked", "1 event in the whole store")
	b.says(".events", "order-1")
	b.enters("[name=q]", "sencha")
	b.says("#looked", "No match in the newest 20,000 of")
	b.enters("[rel=next]", "")
	if e2e.Soaking {
		b.says("#looked", "The rest is not read yet")
		b.enters(".order a:last-child", "")
	}
	b.says(".events", "Green Sencha")
	const replay = "action?do=replay&store=shop&name=mailer"
	b.do(chromedp.Navigate(at + replay))
	b.enters("#confirm", "")
	b.says("main", "User reader may not")
	b.enters(".session form button", "")
	b.has("#token")
	ok(chromedp.Call(b.ctx, emulation.SetScriptExecutionDisabled, emulation.SetScriptExecutionDisabledParams{}))

	ticket, err := g.Admin.Ticket(t.Context())
	ok(nil, err)
	b.do(chromedp.Navigate(at + "sign-in?ticket=" + ticket.Ticket))
	b.enters("#stores .lead a", "")
	b.has("#live.on")
	ok(shop.Append(t.Context(), "order-9", []api.NewEvent{{Type: "JustCame"}}, api.ExpectAny))
	b.says(".events li", "JustCame")
	// chromedp also types a key that the page has consumed as a shortcut, hence the backspace.
	b.leaves(chromedp.KeyEvent("/" + kb.Backspace + "mail-1200" + kb.Enter))
	b.enters(".events .type", "")
	b.says("#outcomes", "no such mailbox")
	b.says("#cause", "OrderPlaced")
	b.says("#facts", "admin")
	b.enters("#outcomes .button", "")
	b.says(".command", "quorate subscription replay shop mailer 5")
	b.enters("#confirm", "")
	b.says("#note", "1 event will be delivered again")
	g.Nodes[0].WaitLog("user=admin asks=shop.write.subscription.replay name=mailer outcome=done")

	g.CreateStore(g.Admin, "clicks")
	b.do(chromedp.Navigate(at))
	testcluster.Eventually(t, "the store that writes most comes first", func() error {
		for range 20 {
			ok(g.Admin.Store("clicks").Append(t.Context(), "a", []api.NewEvent{{Type: "Clicked"}}, api.ExpectAny))
		}
		if b.number(`+(document.querySelector('#busiest a')?.innerText === 'clicks')`) == 0 {
			return fmt.Errorf("another one does")
		}
		return nil
	})

	staysTextAndFits(b, at)
	triesFromAnotherOrigin(b, at, replay)
	if info, err := shop.Subscription("mailer").Info(t.Context()); err != nil || info.Parked != 2 {
		t.Errorf("one of three parked events was replayed: %+v, %v", info, err)
	}
	if e2e.Soaking {
		b.do(chromedp.Navigate("about:blank"))
		timePages(t, g)
	}
}

// staysTextAndFits checks pages that have markup in all names, at twice the font size.
func staysTextAndFits(b *tab, at string) {
	for _, page := range []string{
		"", "nodes", "events?store=shop&q=" + url.QueryEscape(markup),
		"event?store=shop&position=7", "streams?store=shop",
		"stream?store=shop&name=" + url.QueryEscape(markup), "subscriptions?store=shop",
		"subscription?store=shop&name=mailer",
	} {
		b.do(chromedp.Navigate(at + page))
		if strings.Contains(page, "shop") {
			b.says("main", strings.ReplaceAll(markup, "\u202e", `\u202e`))
		}
		if b.number(`document.querySelectorAll('img, main script').length + document.documentElement.outerHTML.includes('\u202e')`) > 0 {
			b.t.Errorf("%s: a name is more than text", page)
		}
		if wide := b.number("document.documentElement.style.fontSize = '200%', " +
			"document.documentElement.scrollWidth"); wide > 360 {
			b.t.Errorf("%s is %d wide on a phone", page, wide)
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, r := range b.requests {
		if !strings.HasPrefix(r, at) && !strings.HasPrefix(r, "data:") {
			b.t.Errorf("a page asked %s", r)
		}
	}
	for _, fault := range b.faults {
		if !strings.Contains(fault, "status of 401") && !strings.Contains(fault, "status of 403") {
			b.t.Errorf("the browser says %q", fault)
		}
	}
}

// triesFromAnotherOrigin makes a page from another port try to read the console and press its buttons. The
// browser sends the cookie.
func triesFromAnotherOrigin(b *tab, at, action string) {
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `<!doctype html><form method="post" action="%s"><button>Go</button></form><p id="got"></p>
<script>fetch(%q, {credentials: 'include'}).then(() => 'read', () => 'refused').then(text => got.innerText = text)</script>`,
			at+action, at)
	}))
	defer other.Close()
	b.do(chromedp.Navigate(other.URL))
	b.says("#got", "refused")
	if status := b.enters("button", ""); status != http.StatusForbidden {
		b.t.Errorf("another origin's form gets the status %d", status)
	}
}

// timePages adds 10,000 stores, 1,000 subscriptions and events of a megabyte, and prints how long
// the pages take.
func timePages(t *testing.T, g *e2e.Guarded) {
	ctx, ok := t.Context(), e2e.Succeeds(t)
	for i := range 100 {
		var changes []api.StoreChange
		for j := range 100 {
			changes = append(changes, api.StoreChange{Store: fmt.Sprint("tenant-", 100*i+j), Put: &api.StorePut{}})
		}
		ok(g.Admin.ChangeStores(ctx, changes...))
		ok(g.Admin.Store("clicks").Append(ctx, "large", []api.NewEvent{{
			Type: "Large", Data: []byte("[" + strings.Repeat(`{"a":123},`, 100_000) + "0]"),
		}}, api.ExpectAny))
	}
	for i := range api.MaxSubscriptions - 1 {
		ok(g.Admin.Store("shop").Subscription(fmt.Sprint("worker-", i)).Create(ctx, api.SubscriptionConfig{}))
	}
	v := e2e.NewVisitor(t, g.Nodes[0])
	v.Ask("POST", "sign-in", "token="+g.AddWithToken(t, api.ClusterAdmin), 200)
	for _, page := range []string{
		"", "?q=999", "nodes", "activity?store=shop", "events?store=shop", "events?store=shop&q=the-first",
		"events?store=shop&q=customer:7+cancelled+since:yesterday",
		"events?store=shop&q=sencha", "events?store=shop&q=order-*", "event?store=shop&position=5",
		"streams?store=shop", "stream?store=shop&name=cart-7",
		"subscriptions?store=shop", "subscription?store=shop&name=mailer",
		"events?store=clicks", "events?store=clicks&q=sencha",
		"event?store=clicks&position=" + captures(shownRows, v.Sees("events?store=clicks"))[0],
	} {
		took := make([]time.Duration, 21)
		for i := range took {
			began := time.Now()
			v.Sees(page)
			took[i] = time.Since(began).Round(100 * time.Microsecond)
		}
		slices.Sort(took)
		t.Logf("median %8v, %8v to %8v: /console/%s", took[10], took[0], took[20], page)
	}
}
