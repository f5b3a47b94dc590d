package clients

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/quorate/quorate/internal/test/testcluster"
)

// tab is a page in a headless browser.
type tab struct {
	t   *testing.T
	ctx context.Context

	mu       sync.Mutex // guards the fields below
	faults   []string   // errors that the browser reported
	requests []string   // URLs that the page has requested
}

// needBrowser skips the test when no browser is installed.
func needBrowser(t *testing.T) (program string) {
	t.Helper()
	program, err := exec.LookPath("chromium")
	if err != nil {
		t.Skip("NOT RUN: the page in a browser needs the program chromium; make e2e installs it")
	}
	return program
}

// openTab opens a tab of a new browser.
func openTab(t *testing.T, browser string, width int64) *tab {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 4*testcluster.Patience)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewExecAllocator(ctx, append(chromedp.DefaultExecAllocatorOptions[:],
		chromedp.ExecPath(browser), chromedp.WSURLReadTimeout(2*testcluster.Patience),
		chromedp.NoSandbox, // root cannot use the sandbox
		chromedp.Flag("no-proxy-server", true),
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"))...)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewContext(ctx)
	t.Cleanup(cancel)
	b := &tab{t: t, ctx: ctx}
	if err := chromedp.Listen(ctx, b.hear); err != nil {
		t.Fatal(err)
	}
	b.do(chromedp.EmulateViewport(width, 800))
	return b
}

func (b *tab) hear(event any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch e := event.(type) {
	case *network.EventRequestWillBeSent:
		b.requests = append(b.requests, e.Request.URL)
	case *runtime.EventExceptionThrown:
		b.faults = append(b.faults, e.ExceptionDetails.Text)
	case *runtime.EventConsoleAPICalled:
		b.faults = append(b.faults, fmt.Sprintf("console.%s", e.Type))
	case *log.EventEntryAdded:
		b.faults = append(b.faults, e.Entry.Text)
	}
}

func (b *tab) do(steps ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	if err := chromedp.Do(b.ctx, steps...); err != nil {
		b.t.Fatal(err)
	}
}

// number evaluates a JavaScript expression that yields a number.
func (b *tab) number(expression string) int {
	b.t.Helper()
	n, err := chromedp.Run(b.ctx, chromedp.Evaluate[int](expression))
	if err != nil {
		b.t.Fatalf("%s: %v", expression, err)
	}
	return n
}

// has waits until the selector finds something.
func (b *tab) has(selector string) {
	b.t.Helper()
	testcluster.Eventually(b.t, "the page has "+selector, func() error {
		if b.number(fmt.Sprintf("document.querySelectorAll(%q).length", selector)) == 0 {
			// The text is only for the failure message.
			text, _ := chromedp.Run(b.ctx, chromedp.Evaluate[string]("document.body.innerText"))
			return fmt.Errorf("it shows\n%.1500s", text)
		}
		return nil
	})
}

// says waits until the text of an element has the words.
func (b *tab) says(selector, words string) {
	b.t.Helper()
	testcluster.Eventually(b.t, selector+" says "+words, func() error {
		text, err := chromedp.Run(b.ctx, chromedp.Evaluate[string](fmt.Sprintf("document.querySelector(%q).innerText",
			selector)))
		if err == nil && !strings.Contains(text, words) {
			err = fmt.Errorf("it says %.1500s", text)
		}
		return err
	})
}

// TestPageInABrowser: an open page shows leaderships move as they move in the cluster. It also works on a
// phone, and by keyboard.
func TestPageInABrowser(t *testing.T) {
	t.Parallel()
	browser := needBrowser(t)
	c := testcluster.Start(t, 3)
	b := openTab(t, browser, 360)
	cl := c.Client()
	for _, name := range []string{"orders", "billing"} {
		c.CreateStore(cl, name)
	}
	move := func(store, to string) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), testcluster.Patience)
		defer cancel()
		if _, err := cl.Transfer(ctx, store, to); err != nil {
			t.Fatal(err)
		}
	}
	move("orders", "n2")
	at := "http://" + c.Nodes[0].HTTP + "/"

	b.do(chromedp.Navigate(at))
	b.has(`[data-node=n2] [data-store=orders]`) // this node's leadership table has caught up

	// Without JavaScript, the page is a static snapshot.
	if _, err := chromedp.Call(b.ctx, emulation.SetScriptExecutionDisabled,
		emulation.SetScriptExecutionDisabledParams{Value: true}); err != nil {
		t.Fatal(err)
	}
	b.do(chromedp.Navigate(at + "?q=order"))
	b.says("#live", "Reload for news")
	b.says("#found", "orders")
	if _, err := chromedp.Call(b.ctx, emulation.SetScriptExecutionDisabled,
		emulation.SetScriptExecutionDisabledParams{}); err != nil {
		t.Fatal(err)
	}

	b.do(chromedp.Navigate(at))
	b.has("#live.on")
	b.has("#state.well")
	b.number("window.flights = 0, Element.prototype.animate = (old => function (...a) { window.flights++; " +
		"return old.apply(this, a) })(Element.prototype.animate), 0")
	move("orders", "n3")
	b.has(`[data-node=n3] [data-store=orders]`)
	b.says("#moves tbody", "n2 → n3")
	if b.number("window.flights") == 0 {
		t.Error("one does not see the leadership move")
	}

	// Find a store by keyboard: the search comes right after the links that skip to it.
	b.do(chromedp.KeyEvent(kb.Tab), chromedp.KeyEvent(kb.Enter), chromedp.KeyEvent(kb.Tab), chromedp.KeyEvent("bill"))
	b.says("#found", "billing")
	if wide := b.number("document.documentElement.scrollWidth"); wide > 360 {
		t.Errorf("on a phone the page is %d wide", wide)
	}

	c.Nodes[2].Kill()
	b.has(`[data-node=n3].down`)
	b.says("#state", "1 of 3 nodes is down: n3")
	b.has(`[data-node=n1] [data-store=orders], [data-node=n2] [data-store=orders]`)
	b.says("#said", "n3") // announced to screen readers

	b.mu.Lock()
	for _, r := range b.requests {
		if !strings.HasPrefix(r, at) && !strings.HasPrefix(r, "data:") {
			t.Errorf("the page asked %s", r)
		}
	}
	if len(b.faults) > 0 {
		t.Errorf("the browser says %q", b.faults)
	}
	b.mu.Unlock()

	// The page's node hangs, dies and comes back, and the page follows each change.
	c.Nodes[0].Signal(syscall.SIGSTOP)
	b.says("#live", "Not live since")
	c.Nodes[0].Signal(syscall.SIGCONT)
	b.has("#live.on")
	c.Nodes[2].Start()
	c.WaitReady()
	c.Nodes[0].Kill()
	b.says("#live", "Not live since")
	c.Nodes[0].Start()
	b.has("#live.on")
	b.has("#state.well")
	if b.number("performance.getEntriesByType('navigation').length") != 1 || b.number("window.flights") == 0 {
		t.Error("the page was loaded again")
	}
}
