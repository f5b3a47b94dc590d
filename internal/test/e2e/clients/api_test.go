package clients

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	cloudevents "github.com/cloudevents/sdk-go/v2"
	"github.com/getkin/kin-openapi/openapi3"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// startAPI starts nodes with the HTTP API and the store orders.
func startAPI(t *testing.T, nodes int, flags ...string) (*testcluster.Cluster, e2e.Caller) {
	c := testcluster.New(t, nodes, flags...)
	c.ServeAPI()
	c.StartAll()
	at := e2e.CallerAt(t, c.Nodes[0])
	at.Gets(200, "config.write.put.orders", "{}")
	return c, at
}

var exampleNames = strings.NewReplacer("<store>", "orders", "<stream>", "a", "<name>", "a", "<node>",
	"n9", "<user>", "u", "<id>", "i")

// TestEveryVerbOverHTTP checks the node's replies against the openapi.json that it serves.
func TestEveryVerbOverHTTP(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c, at := startAPI(t, 3)
		spec, err := openapi3.NewLoader().LoadFromData([]byte(at.Gets(200, "openapi.json", "").Body))
		if err != nil {
			t.Fatal(err)
		}
		for _, schema := range spec.Components.Schemas {
			schema.Value.AdditionalProperties.Has = new(false)
		}
		operation := func(v api.Verb) *openapi3.Operation {
			return spec.Paths.Value("/v1/" + strings.NewReplacer("<", "{", ">", "}").Replace(v.Subject())).Post
		}
		fits := func(v api.Verb, a e2e.Answer) {
			var reply any
			json.Unmarshal([]byte(a.Body), &reply)
			if err := operation(v).Responses.Status(200).Value.Content["application/json"].Schema.Value.VisitJSON(
				reply,
			); err != nil {
				t.Errorf("%s answers %s: %v", v.Subject(), a.Body, err)
			}
		}
		nc := c.Nodes[0].Connect()
		// The node knows each field of the schema, and refuses the extra field with the same error as over NATS.
		for _, v := range api.Verbs {
			fields := ""
			if body := operation(v).RequestBody; body != nil {
				for _, name := range slices.Sorted(
					maps.Keys(body.Value.Content["application/json"].Schema.Value.Properties),
				) {
					fields += fmt.Sprintf("%q:null,", name)
				}
			}
			subject, body := exampleNames.Replace(v.Subject()), "{"+fields+`"zzz":1}`
			a := at.Gets(400, subject, body, `unknown field \"zzz\"`)
			if m, err := nc.Request("es."+subject, []byte(body), testcluster.Patience); err != nil ||
				string(m.Data)+"\n" != a.Body {
				t.Errorf("%s answers %s over HTTP, and otherwise over NATS: %v", subject, a.Body, err)
			}
		}
		for _, step := range [][2]string{
			{"orders.write.append.a",
				`{"events":[{"id":"1","type":"A","data":{"n":1},"tags":["t"]},{"type":"A","data_base64":"AA=="}]}`},
			{"orders.write.append", `{"events":[{"stream":"b","type":"B"}]}`},
			{"orders.write.appends", `{"appends":[{"stream":"c","events":[{"type":"C"}]}]}`},
			{"orders.write.snapshot.a", `{"version":0,"data":1}`},
			{"orders.write.snapshot_delete.a", `{"version":1}`},
			{"orders.write.subscription.create.a", `{}`},
			{"orders.write.subscription.update.a", `{"ordered":true}`},
			{"orders.write.subscription.fetch.a", `{}`},
			{"orders.write.subscription.nack.a", `{"positions":[1],"park":true}`},
			{"orders.write.subscription.ack.a", `{"positions":[3]}`},
			{"orders.write.view.v", `{"position":1}`},
			{"orders.write.subscription.delete.v", `{}`},
			{"orders.write.metadata.a", `{"max_count":9}`},
			{"orders.write.erase.b", `{}`},
			{"orders.write.erased_ack.a", `{"up_to":1}`},
			{"config.write.txn", `{"request_id":"i","changes":[{"store":"tea","put":{"options":{"nodes":["n1"]}}}]}`},
			{"config.write.erase.tea", `{}`},
			{"config.write.erased_ack.tea", `{"follower":"a","incarnation":1}`},
			{"config.write.backup.orders", `{"every_ms":60000}`},
			{"config.write.user_put.u", `{}`},
			{"cluster.write.balance", `{"plan":true}`},
			{"cluster.write.finish_upgrade", `{"plan":true}`},
			{"cluster.write.verify.orders", `{}`},
			{"cluster.write.drain.n2", `{"plan":true}`},
		} {
			s, _ := api.Subjects{}.Parse("es." + step[0])
			i := slices.IndexFunc(api.Verbs, func(v api.Verb) bool {
				known, _ := api.FindVerb(s)
				return v.Scope == known.Scope && v.Class == s.Class && v.Verb == s.Verb &&
					(v.Name == "") == (s.Name == "")
			})
			fits(api.Verbs[i], at.Gets(200, step[0], step[1]))
		}
		for _, v := range api.Verbs {
			if path := exampleNames.Replace(v.Subject()); v.Class != api.ClassRead {
				at.Gets(405, path, "")
			} else if v.Verb == "event" || v.Verb == "outcomes" {
				fits(v, at.Gets(200, path+"?position=1", ""))
			} else {
				fits(v, at.Gets(200, strings.Replace(path, "erased.orders", "erased.tea", 1), ""))
			}
		}
	})
}

func TestAppendingOverHTTP(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		_, at := startAPI(t, 3)
		const paid = `{"events":[{"type":"Paid"}]}`
		once := at.With("Idempotency-Key: k", "Expected-Version: -1", "Correlation-Id: c1",
			"X-Other: x", "Nats-TTL: 1s")
		path := "orders.write.append." + url.PathEscape("a/b?#%+é")
		once.Gets(200, path, paid, `"stream":"a/b?#%+é"`, `"duplicate":false`)
		once.Gets(200, path, paid, `"duplicate":true`)
		at.With("Expected-Version: -1").Gets(409, path, paid, `"actual_version":0`)
		at.Gets(200, "orders.read.event?id=k", "", `"metadata":{"correlation-id":"c1"}`)
		at.Gets(200, "orders.read.query?query="+url.QueryEscape(`{"items":[{"types":["Other"]}]}`), "", `"events":[]`)
		at.Gets(400, "orders.write.append.a?expected_version=5", paid, "only reads take parameters")
		at.Gets(400, "orders.read.all?limit=1", `{"after":1}`, "both")
		at.Gets(400, "orders.read.all?a=%zz", "", "percent-encode")
		at.With("Content-Encoding: gzip").Gets(400, "orders.write.append.a", paid, "uncompressed")
		at.Gets(404, "nowhere.write.append.a", paid, "store_not_found")

		at.Gets(200, "config.write.put.slow", `{"options":{"limits":{"max_appends_per_second":1}}}`)
		testcluster.Eventually(t, "the rate is limited", func() error {
			if a := at.Ask("slow.write.append.a", paid); a.Status != 429 || a.Header.Get("Retry-After") != "1" {
				return fmt.Errorf("%d %v", a.Status, a.Header)
			}
			return nil
		})
	})
}

// TestSlowAndLargeRequests: a request that is too slow or too large gets an answer, and writes nothing.
func TestSlowAndLargeRequests(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c, at := startAPI(t, 1)
		const event = `{"events":[{"type":"A"}]}`
		padded := event + strings.Repeat(" ", api.MaxAppendRequest-len(event))
		chunked := func(body string) string {
			return fmt.Sprintf("Transfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n", len(body), body)
		}
		for _, row := range []struct {
			rest   string
			status int // 0 means that the connection is closed
		}{
			{"Content-Length: 99999999999\r\n\r\n", 413},
			{chunked(padded + " "), 413},
			{"Content-Length: 100\r\n\r\n" + event, 408},
			{"Tags: " + strings.Repeat("x", 30<<10) + "\r\n\r\n", 431},
			{"Tags: a\r\n", 0},
			{chunked(padded), 200},
		} {
			conn, err := net.Dial("tcp", strings.TrimPrefix(c.Nodes[0].API, "http://"))
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			conn.SetDeadline(time.Now().Add(testcluster.Patience))
			go io.WriteString(conn, "POST /v1/orders.write.append.a HTTP/1.1\r\nHost: localhost\r\n"+row.rest)
			res, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if row.status == 0 && err != io.ErrUnexpectedEOF ||
				row.status != 0 && (err != nil || res.StatusCode != row.status) {
				t.Errorf("%.50q gets %+v, %v; want %d", row.rest, res, err, row.status)
			}
		}
		at.Gets(200, "orders.read.info", "", `"events":1,`)
	})
}

func TestWhoMayUseTheAPIWithoutUsers(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		_, at := startAPI(t, 1, "--api-host", "events.internal", "--api-origin", "https://shop.example")
		const paid = `{"events":[{"type":"Paid"}]}`
		for _, header := range []string{
			"Host: rebound.example", "X-Forwarded-For: 192.0.2.1", "Origin: https://other.example",
			"Origin: null", "Sec-Fetch-Site: cross-site",
		} {
			at.With(header).Gets(403, "orders.write.append.a", paid, "--api-")
			if a := at.With(header).Gets(403, "orders.read.all",
				""); a.Header.Get("Access-Control-Allow-Origin") != "" {
				t.Errorf("with %s a page can read the reply", header)
			}
		}
		at.As("qt_unknown").Gets(401, "orders.read.all", "", "no user has this token")
		at.With("Host: Events.internal:5222", "Via: proxy").Gets(200, "orders.write.append.a", paid, `"position":1`)
		at.With("Origin: https://shop.example").Gets(200, "orders.write.append.a", paid)
	})
}

func TestAWriteWhoseLeaderFallsSilent(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c, at := startAPI(t, 3)
		at.Gets(200, "cluster.write.transfer.orders", `{"to":"n2"}`)
		at.Appends("orders", "a", "A")
		c.Nodes[1].Signal(syscall.SIGSTOP)
		const event = `{"events":[{"id":"b","type":"B"}]}`
		at.Gets(504, "orders.write.append.a", event, "outcome_unknown")
		at.Gets(200, "orders.write.append.a", event, `"position":2`)
	})
}

// TestHTTPThroughARollingRestart: every request either succeeds or has not been executed.
func TestHTTPThroughARollingRestart(t *testing.T) {
	t.Parallel()
	c, _ := startAPI(t, 3)
	var done atomic.Bool
	var acknowledged, unanswered atomic.Int64
	var writers sync.WaitGroup
	defer writers.Wait()
	defer done.Store(true)
	for w := range 6 {
		var nodes []e2e.Caller
		for _, n := range c.Nodes {
			nodes = append(nodes, e2e.CallerAt(t, n))
		}
		writers.Go(func() {
			for node := w; !done.Load(); {
				// The event has no id, so a duplicate would be counted.
				res, err := nodes[node%3].Send(fmt.Sprint("orders.write.append.w", w), `{"events":[{"type":"A"}]}`)
				if err != nil {
					unanswered.Add(1)
					node++
					continue
				}
				body, _ := io.ReadAll(res.Body)
				res.Body.Close()
				if res.StatusCode == 200 {
					acknowledged.Add(1)
				} else {
					node++
					if !strings.Contains(string(body), "is starting") {
						t.Errorf("%s %s", res.Status, body)
					}
				}
			}
		})
	}
	more := func() {
		least := acknowledged.Load() + 100
		testcluster.Eventually(t, "appends are acknowledged", func() error {
			if n := acknowledged.Load(); n < least {
				return fmt.Errorf("%d of %d", n, least)
			}
			return nil
		})
	}
	for _, n := range c.Nodes {
		more()
		if code := n.Stop(); code != 0 {
			t.Errorf("%s ends with %d", n.Name, code)
		}
		n.Start()
		c.WaitReady()
	}
	more()
	done.Store(true)
	writers.Wait()
	if info, err := c.Client().Store("orders").Info(e2e.Patiently(t)); err != nil ||
		int64(info.Events) != acknowledged.Load() || unanswered.Load() == 0 {
		t.Errorf("%d appends were acknowledged and %d found no node; the store has %+v, %v",
			acknowledged.Load(), unanswered.Load(), info, err)
	}
}

func TestCloudEventsSDKOverHTTP(t *testing.T) {
	t.Parallel()
	c, at := startAPI(t, 1)
	sender, err := cloudevents.NewClientHTTP(cloudevents.WithTarget(at.URL+"orders.write.append.sensor"),
		cloudevents.WithRoundTripper(at.Client.Transport))
	if err != nil {
		t.Fatal(err)
	}
	when := time.Date(2020, 1, 2, 3, 4, 5, 0, time.UTC)
	var want []string
	for _, mode := range []string{"binary", "structured"} {
		ctx := cloudevents.WithEncodingBinary(t.Context())
		if mode == "structured" {
			ctx = cloudevents.WithEncodingStructured(t.Context())
		}
		for media, data := range map[string]string{"application/json": `{"c":21}`, "text/plain": "21 °C"} {
			e := cloudevents.NewEvent()
			e.SetID(mode + " " + media + " 100%")
			e.SetSource("/hall/1")
			e.SetType("Gemessen.Küche")
			e.SetTime(when)
			e.SetExtension("unit", "celsius")
			e.SetDataContentType(media)
			e.DataEncoded = []byte(data)
			for range 2 {
				if result := sender.Send(ctx, e); !cloudevents.IsACK(result) {
					t.Fatalf("%s: %v", e.ID(), result)
				}
			}
			want = append(want, fmt.Sprint(e.ID(), e.Type(), e.Source(), "celsius", media, data, when))
			e.SetType("Other")
			if !cloudevents.IsNACK(sender.Send(ctx, e)) {
				t.Errorf("%s is acknowledged with another type", e.ID())
			}
		}
	}
	var got []string
	for e, err := range c.Client().Store("orders").ReadAll(e2e.Patiently(t), client.ReadOptions{}) {
		if err != nil {
			t.Fatal(err)
		}
		a := e.CloudAttributes("")
		got = append(got, fmt.Sprint(e.ID, e.Type, a["source"], a["unit"], a["datacontenttype"],
			string(e.Body()), e.Time))
	}
	if !slices.Equal(got, want) {
		t.Errorf("the store has\n%q, want\n%q", got, want)
	}
	at.With("Content-Type: application/cloudevents-batch+json").Gets(200, "orders.write.append.sensor",
		`[{"specversion":"1.0","id":"1","source":"/a","type":"A"},{"specversion":"1.0","id":"2","source":"/a","type":"A"}]`, `"position":6`)
}

func TestTheAPIWithTLS(t *testing.T) {
	t.Parallel()
	ca := e2e.NewAuthority(t, "ca")
	cert, key := ca.Issue(t, "node")
	c, plain := startAPI(t, 1, "--tls-cert", cert, "--tls-key", key, "--tls-client-ca", ca.File)
	plain.Gets(200, "config.write.user_put.till",
		`{"certificates":["till-1"],"grants":[{"role":"reader","stores":["orders"]}]}`)
	plain.Appends("orders", "a", "A")
	own, err := tls.LoadX509KeyPair(ca.Issue(t, "till-1"))
	if err != nil {
		t.Fatal(err)
	}
	at, roots := e2e.CallerAt(t, c.Nodes[0]), x509.NewCertPool()
	roots.AddCert(ca.Cert)
	at.URL = strings.Replace(at.URL, "http:", "https:", 1)
	at.Client.Transport.(*http.Transport).TLSClientConfig = &tls.Config{
		RootCAs: roots, Certificates: []tls.Certificate{own},
	}
	at.Gets(200, "config.read.whoami", "", `"user":"till"`)
	at.Gets(403, "orders.write.append.a", "{}")
	all := at.Follows("orders.read.all")
	plain.Appends("orders", "a", "B")
	all.Has("1-1 A", "1-2 B")
}
