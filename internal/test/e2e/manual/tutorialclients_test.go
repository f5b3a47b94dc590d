package manual

import (
	"context"
	"fmt"
	"net"
	"regexp"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
	"github.com/quorate/quorate/internal/test/testports"
)

// TestTutorialsOfTheClients follows the tutorials in TypeScript and Python, in an empty folder. The ports and the
// database differ from the page, and what it installs from a registry is Debian's or a stand-in.
func TestTutorialsOfTheClients(t *testing.T) {
	t.Parallel()
	for _, language := range []string{"typescript", "python"} {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			e2e.Needs(t, "curl", "psql", "npm", "tsc", "chromium")
			page := e2e.ManualPage(t, "start/tutorial-"+language+".md")
			checkLength(t, page)
			port := fmt.Sprint(testcluster.FreePorts(t, 1)[0])
			offset := testports.FreeOffset(t, 4222, 4223, 4224, 5222, 5223, 5224, 6222, 6223, 6224,
				7222, 7223, 7224, 8222, 8223, 8224)
			r := &tutorialReader{address: "127.0.0.1:" + port}
			r.ReaderShell = e2e.NewReaderShell(t, "no_proxy=localhost", fmt.Sprint("QUORATE_PORT_OFFSET=", offset))
			r.Patience = 4 * testcluster.Patience
			r.DebianPython()
			r.AddPackages()
			r.followForTenants(strings.NewReplacer(
				"8080", port, "postgres://localhost/shop", testcluster.StartPostgres(t).URL,
				"npm install --save-dev typescript @types/node", fmt.Sprintf(
					"install -D %q node_modules/@types/node/index.d.ts", e2e.Testdata(t, "node.d.ts")),
				"npx tsc", "tsc", "-m venv", "-m venv --system-site-packages",
			).Replace(page))
		})
	}
}

var saveAsFile = regexp.MustCompile("^Save this as `([\\w.]+)`")

func checkLength(t *testing.T, page string) {
	lines := 0
	for _, step := range tutorialStep.FindAllStringSubmatch(page, -1) {
		if step[2] != "" {
			lines += len(strings.FieldsFunc(step[3], func(c rune) bool { return c == '\n' }))
		}
	}
	if words := len(strings.Fields(page)); lines > 120 || words > 1200 {
		t.Errorf("the page has %d words and %d lines of code; 1,200 and 120 are allowed", words, lines)
	}
}

func (r *tutorialReader) followForTenants(page string) {
	t, last := r.T, ""
	for block := range strings.SplitSeq(page[strings.Index(page, "## Set up"):], "\n```\n\n") {
		text, code, found := strings.Cut(block, "```")
		language, code, _ := strings.Cut(code+"\n", "\n")
		if strings.Contains(text, "A live page") {
			r.watchPage()
		}
		paragraphs := strings.Split(strings.TrimSpace(text), "\n\n")
		switch name := saveAsFile.FindStringSubmatch(paragraphs[len(paragraphs)-1]); {
		case !found:
		case name != nil:
			r.save(name[1], code)
		case language == "" && last != "": // a query, whose answer follows the events
			testcluster.Eventually(t, last+"prints "+code, func() error {
				if out, _ := r.Command(t.Context(), r.sourced+last).CombinedOutput(); string(out) != code {
					return fmt.Errorf("it prints %s", out)
				}
				return nil
			})
			last = ""
		case language == "" && r.printed != code:
			t.Fatalf("the page shows\n%sand the commands print\n%s", code, r.printed)
		case language == "":
		case language != "sh":
			t.Fatalf("the page does not say what to do with\n%s", code)
		case strings.HasPrefix(code, "psql "), strings.HasPrefix(code, "quorate read "):
			last = code
		case strings.HasPrefix(code, "export "):
			r.sourced += code
		case strings.HasPrefix(code, "quorate view "):
			r.leaveRunning(code, func() bool { return true })
		case strings.Contains(code, " service."):
			r.leaveRunning(code, func() bool {
				conn, err := net.Dial("tcp", r.address)
				return err == nil && conn.Close() == nil
			})
		default:
			r.run(strings.ReplaceAll(code, "curl ", "curl -sS "))
		}
	}
}

// watchPage opens an order's page in a browser, places the order, and sees it there.
func (r *tutorialReader) watchPage() {
	t, url := r.T, "http://"+strings.Replace(r.address, "127.0.0.1", "localhost", 1)+"/acme/order-3"
	ctx, cancel := context.WithTimeout(t.Context(), 4*testcluster.Patience)
	defer cancel()
	ctx, cancel = chromedp.NewExecAllocator(ctx, append(chromedp.DefaultExecAllocatorOptions[:],
		chromedp.ExecPath("chromium"), chromedp.WSURLReadTimeout(2*testcluster.Patience), chromedp.NoSandbox,
		chromedp.Flag("no-proxy-server", true),
		chromedp.Flag("host-resolver-rules", "MAP localhost 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"))...)
	defer cancel()
	ctx, cancel = chromedp.NewContext(ctx)
	defer cancel()
	e2e.Succeeds(t)(nil, chromedp.Do(ctx, chromedp.Navigate(url)))
	r.Paste("curl -fsS -X POST " + url + "?total=5")
	testcluster.Eventually(t, "the page shows the order", func() error {
		text, err := chromedp.Run(ctx, chromedp.Evaluate[string]("log.textContent"))
		if err == nil && !strings.HasPrefix(text, "OrderPlaced\n") {
			err = fmt.Errorf("it shows %q", text)
		}
		return err
	})
	r.PasteSaying(fmt.Sprintf(`curl -sS "$(curl -sS %s | grep -o 'http[^"]*' | sed s/order-3/order-1/)"`, url), "forbidden")
}
