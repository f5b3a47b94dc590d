package clients

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// startProxy runs the program with its recipe in docs/operations/proxies.md, and returns a caller of it that speaks
// HTTP/2. changes are pairs of old and new text.
func startProxy(t *testing.T, c *testcluster.Cluster, program string, changes ...string) e2e.Caller {
	if _, err := os.Stat("/usr/sbin/" + program); err != nil {
		t.Skipf("NOT RUN: there is no %s; make e2e installs it, as root on Debian", program)
	}
	read := func(file string) string {
		text, err := os.ReadFile(file)
		e2e.Succeeds(t)(nil, err)
		return string(text)
	}
	dir, authority := t.TempDir(), e2e.NewAuthority(t, "proxy")
	write := func(name, text string) string {
		e2e.Succeeds(t)(nil, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		return filepath.Join(dir, name)
	}
	cert, key := authority.Issue(t, "events")
	address := fmt.Sprint("127.0.0.1:", testcluster.FreePorts(t, 1)[0])
	changes = append(changes, "0.0.0.0:443", address, "/etc/ssl/events.crt", cert, "/etc/ssl/events.key", key,
		"/etc/ssl/events.pem", write("events.pem", read(cert)+read(key)), "/var/log/nginx", dir)
	for i, n := range c.Nodes {
		at, shown := strings.TrimPrefix(n.API, "http://"), fmt.Sprintf("10.0.0.%d:5222", i+1)
		changes = append(changes, shown+" ", at+" ", shown, at+" port "+n.HTTP[strings.LastIndex(n.HTTP, ":")+1:])
	}
	recipe := regexp.MustCompile("(?s)```" + program + "\n(.*?)```").
		FindStringSubmatch(read("../../../../docs/operations/proxies.md"))
	recipe[1] = strings.NewReplacer(changes...).Replace(recipe[1])
	args := []string{"-db", "-f", write("haproxy.cfg", recipe[1])}
	if program == "nginx" {
		args = []string{"-e", "stderr", "-p", dir, "-c", write("nginx.conf",
			"daemon off; master_process off; pid pid; error_log stderr; events {}\nhttp { client_body_temp_path a; "+
				"proxy_temp_path b; fastcgi_temp_path c; uwsgi_temp_path d; scgi_temp_path e;\n"+recipe[1]+"}")}
	}
	proxy := exec.CommandContext(t.Context(), "/usr/sbin/"+program, args...)
	proxy.Stderr = t.Output()
	e2e.Succeeds(t)(nil, proxy.Start())
	t.Cleanup(func() { proxy.Wait() })

	roots := x509.NewCertPool()
	roots.AddCert(authority.Cert)
	at := e2e.CallerAt(t, &testcluster.Node{API: "https://" + address})
	transport := at.Client.Transport.(*http.Transport)
	transport.TLSClientConfig, transport.ForceAttemptHTTP2 = &tls.Config{RootCAs: roots}, true
	testcluster.Eventually(t, program+" answers", func() error {
		res, err := at.Send("openapi.json", "")
		if err == nil && (res.Body.Close() != nil || res.StatusCode != http.StatusOK || res.ProtoMajor != 2) {
			return fmt.Errorf("%s %s", res.Proto, res.Status)
		}
		return err
	})
	return at
}

var awkwardNames = []string{"a//b", "a/./b", "/a/", "a%2Fb", "a?b#c", "a+b&c=d", `a\b`, "a;b", "bücher"}

func TestTheRecipesForProxies(t *testing.T) {
	t.Parallel()
	for _, program := range []string{"nginx", "haproxy"} {
		t.Run(program, func(t *testing.T) {
			t.Parallel()
			g, signer, _ := startSigned(t, 3)
			stranger := startProxy(t, g.Cluster, program)
			stranger.Gets(401, "tenant-mine.read.all", "")
			at := stranger.As(signer.token(api.Admin, "tenant-mine", time.Hour))
			const event = `{"events":[{"type":"A"}]}`
			for _, name := range awkwardNames {
				at.Gets(200, "tenant-mine.write.append."+url.PathEscape(name), event)
				at.Gets(200, "tenant-mine.read.stream?name="+url.QueryEscape(name), "", `"last_version":0`)
			}
			at.With("Expected_Version: 7").Gets(409, "tenant-mine.write.append.a", event)
			large := `{"type":"A","data":"` + strings.Repeat("x", 1_000_000) + `"}`
			at.With("Cookie: "+strings.Repeat("x", 12_000)).
				Gets(200, "tenant-mine.write.append.large", `{"events":[`+strings.Repeat(large+",", 2)+large+`]}`)

			// The fetch of a client that has left takes no event.
			at.Gets(200, "tenant-mine.write.subscription.create.mail",
				`{"ack":"none","query":{"items":[{"types":["Placed"]}]}}`)
			waiting := func(want int) {
				t.Helper()
				testcluster.Eventually(t, fmt.Sprint(want, " fetches wait"), func() error {
					info, err := g.Admin.Store("tenant-mine").Subscription("mail").Info(e2e.Patiently(t))
					if err == nil && (info.Waiting == nil || *info.Waiting != want) {
						err = fmt.Errorf("it has %+v", info)
					}
					return err
				})
			}
			leave := e2e.Background(t, func(ctx context.Context) {
				at.Until(ctx).Send("tenant-mine.write.subscription.fetch.mail", `{"wait_ms":60000}`)
			})
			waiting(1)
			leave()
			waiting(0)
			live := at.Follows("tenant-mine.read.stream.order")
			at.Appends("tenant-mine", "order", "Placed")
			live.Has("1-0 Placed")
			at.Gets(200, "tenant-mine.write.subscription.fetch.mail", `{"wait_ms":10000}`, "Placed")

			// No request fails while a node is down.
			g.Nodes[0].Stop()
			for range 6 {
				at.Gets(200, "tenant-mine.write.append.order", event)
			}
			at.Gets(200, "tenant-mine.read.stream.order", "", `"last_version":6`)
		})
	}
}

func TestANameSurvivesAProxyThatRewritesPaths(t *testing.T) {
	t.Parallel()
	g, signer, direct := startSigned(t, 3)
	token := signer.token(api.Writer, "tenant-mine", time.Hour)
	at := startProxy(t, g.Cluster, "nginx", "http://quorate;", "http://quorate/;").As(token)
	const event = `{"events":[{"type":"A"}]}`
	at.Gets(200, "tenant-mine.write.append.x%2F%2Fy", event, `"stream":"x/y"`)
	for _, name := range awkwardNames {
		at.Gets(200, "tenant-mine.write.append?name="+url.QueryEscape(name), event)
		direct.As(token).Gets(200, "tenant-mine.read.stream."+url.PathEscape(name), "", `"last_version":0`)
	}
}

func TestProxiesInFrontOfNodesWithTLS(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../../docs/operations/proxies.md")
	e2e.Succeeds(t)(nil, err)
	authority := e2e.NewAuthority(t, "nodes")
	cert, key := authority.Issue(t, "quorate.internal")
	c := testcluster.New(t, 3, "--tls-cert", cert, "--tls-key", key, "--api-host", "127.0.0.1")
	c.ServeAPI()
	for _, n := range c.Nodes {
		n.Start()
	}
	rows := regexp.MustCompile("(?m)^\\| (nginx|HAProxy) \\| `(.*)` \\| `(.*)` \\|$").
		FindAllStringSubmatch(string(page), -1)
	for _, row := range rows {
		// The nodes' --http is on loopback, so the page says to leave check-ssl out.
		at := startProxy(t, c, strings.ToLower(row[1]), "mode http", "mode http\n  stats uri /v1/stats", row[2],
			strings.NewReplacer("/etc/ssl/ca.crt", authority.File, " check-ssl", "").Replace(row[3]))
		if row[1] == "HAProxy" { // it takes a node for healthy until the first check
			testcluster.Eventually(t, "the health checks pass", func() error {
				res, err := at.Send("stats;csv", "")
				if err != nil {
					return err
				}
				defer res.Body.Close()
				stats, err := io.ReadAll(res.Body)
				if err == nil && strings.Count(string(stats), "L7OK") != len(c.Nodes) {
					err = errors.New(string(stats))
				}
				return err
			})
		}
		testcluster.Eventually(t, row[1]+" reaches a node", func() error {
			res, err := at.Send("cluster.read.info", "")
			if err == nil && (res.Body.Close() != nil || res.StatusCode != http.StatusOK) {
				return errors.New(res.Status)
			}
			return err
		})
	}
	if len(rows) != 2 {
		t.Errorf("the page has %d rows for TLS", len(rows))
	}
}
