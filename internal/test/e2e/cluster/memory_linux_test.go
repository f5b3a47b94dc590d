package cluster

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

const (
	atOnce    = 1000
	memoryCap = 1_000_000_000
)

// costly is the most expensive request of a verb that the store "big" can answer.
type costly struct {
	name    string // the subject after the verb; % stands for the request's number
	payload string
	refused *api.Error // the usual reply, if it is an error
	races   bool       // the requests all change the same thing, so some fail in other ways
}

var megabyte = `"` + strings.Repeat("x", 1<<20-100) + `"`

var manyReceipts = `{"receipts":[` + strings.Repeat(`"big.1.0.1.0.1.0",`, 999) + `"big.1.0.1.0.1.0"]}`

const endedStore = `{"store":"ended","incarnation":1,"time":"2026-01-01T00:00:00Z"}`

// costliest has an entry for each of api.Verbs.
var costliest = map[string]costly{
	"<store>.write.append.<stream>": {name: "w", payload: `{"events":[{"type":"T","data":` + megabyte + `}]}`},
	"<store>.write.append": {
		payload: `{"events":[` + strings.Repeat(`{"type":"T","stream":"w"},`, 999) + `{"type":"T","stream":"w"}]}`,
	},
	"<store>.write.appends": {
		payload: `{"appends":[` + strings.Repeat(`{"stream":"w","events":[{"type":"T"}]},`, 999) + `{}]}`,
	},
	"<store>.write.snapshot.<stream>":        {name: "a", payload: `{"version":0,"data":` + megabyte + `}`},
	"<store>.write.snapshot_delete.<stream>": {name: "b"},
	"<store>.write.restore": {
		payload: `{"restore":"r","step":"events","page":` + megabyte + `}`, refused: api.ErrRestoreRefused,
	},
	"<store>.read.backup":           {},
	"<store>.read.backup_keys":      {},
	"<store>.write.delete.<stream>": {name: "b"},
	"<store>.write.erase.<stream>":  {name: "c"},
	"<store>.write.erased_ack.<name>": {
		name: "s0", payload: `{"up_to":1}`, refused: api.ErrSubscriptionNotFound,
	},
	"<store>.read.erased":             {},
	"<store>.write.truncate.<stream>": {name: "a", payload: `{"before":0}`},
	"<store>.write.metadata.<stream>": {
		name: "a", payload: `{"custom":{"a":"` + strings.Repeat("x", 65_000) + `"}}`,
	},
	"<store>.read.stream.<stream>":             {name: "a", payload: `{"snapshot":true,"from":0}`},
	"<store>.read.snapshot.<stream>":           {name: "a"},
	"<store>.read.snapshots.<stream>":          {name: "a"},
	"<store>.read.metadata.<stream>":           {name: "a"},
	"<store>.read.all":                         {},
	"<store>.read.query":                       {payload: `{"query":{"items":[{"types":["Small"]}]},"limit":10000}`},
	"<store>.read.event":                       {payload: `{"position":1}`},
	"<store>.read.search":                      {payload: `{"contains":["x y"]}`},
	"<store>.read.types":                       {},
	"<store>.read.streams":                     {payload: `{"limit":10000}`},
	"<store>.read.info":                        {},
	"<store>.write.subscription.create.<name>": {name: "s%", payload: wordyConfig},
	"<store>.write.subscription.update.<name>": {name: "s%", payload: `{"ack_wait_ms":600000}`},
	"<store>.write.subscription.fetch.<name>":  {name: "s%", payload: `{"limit":1000}`},
	"<store>.write.subscription.ack.<name>":    {name: "s%", payload: `{"positions":[2]}`},
	"<store>.write.subscription.nack.<name>":   {name: "s%", payload: `{"positions":[1],"park":true}`},
	"<store>.write.subscription.replay.<name>": {name: "s1"},
	"<store>.write.subscription.drop.<name>":   {name: "s1", payload: `{"all":true}`},
	"<store>.write.subscription.delete.<name>": {name: "none"},
	"<store>.write.view.<name>":                {name: "view", payload: `{"position":1}`, refused: api.ErrTooLarge},
	"<store>.read.subscriptions":               {},
	"<store>.read.subscription.<name>":         {name: "s%"},
	"<store>.read.parked.<name>":               {name: "s0"},
	"<store>.read.deliveries.<name>":           {name: "s%"},
	"<store>.read.outcomes":                    {payload: `{"position":1}`},
	"config.write.put.<store>":                 {name: "big", races: true},
	"config.write.delete.<store>":              {name: "none", refused: api.ErrConfigNotFound},
	"config.write.txn":                         {payload: `{"changes":[{"store":"big","put":{}}]}`, races: true},
	"config.submit.put.<store>":                {name: "big", payload: `{"request_id":"put"}`},
	"config.submit.delete.<store>":             {name: "none", payload: `{"request_id":"delete"}`},
	"config.read.get.<store>":                  {name: "big"},
	"config.read.list":                         {},
	"config.read.history.<store>":              {name: "big"},
	"config.read.changes":                      {},
	"config.read.submission.<id>":              {name: "put"},
	"config.write.backup.<store>":              {name: "big", payload: `{"every_ms":0}`},
	"config.read.backup.<store>":               {name: "big"},
	"config.write.erase.<store>":               {name: "none", refused: api.ErrConfigNotFound},
	"config.write.erased_ack.<store>": {
		name: "none", payload: `{"follower":"f","incarnation":1}`, refused: api.ErrConfigNotFound,
	},
	"config.write.backup_job": {
		payload: `{"destination":"d","stores":["*"],"trouble":"` + strings.Repeat("x", api.MaxTrouble) + `"}`,
	},
	"config.write.restore": {
		payload: `{"ended":[` + strings.Repeat(endedStore+",", api.MaxStoreChanges-1) + endedStore + `]}`,
	},
	"config.read.catalogue":               {},
	"config.read.erased.<store>":          {name: "none", refused: api.ErrConfigNotFound},
	"config.read.erasures":                {},
	"config.write.user_put.<user>":        {name: "bob"},
	"config.write.user_delete.<user>":     {name: "none", refused: api.ErrConfigNotFound},
	"config.write.auth":                   {payload: `{"name_users":true}`},
	"config.read.users":                   {},
	"config.read.whoami":                  {},
	"config.read.ticket":                  {},
	"cluster.read.info":                   {},
	"cluster.read.leaders":                {},
	"cluster.read.health":                 {},
	"cluster.write.transfer.<store>":      {name: "big", payload: `{"to":"n1"}`},
	"cluster.write.verify.<store>":        {name: "big"}, // each request starts its own run
	"cluster.write.add.<node>":            {name: "n9", refused: api.ErrUnknownNode},
	"cluster.write.replace.<node>":        {name: "n9", refused: api.ErrUnknownNode},
	"cluster.write.remove.<node>":         {name: "n9", refused: api.ErrUnknownNode},
	"cluster.write.drain.<node>":          {name: "n9", refused: api.ErrUnknownNode},
	"cluster.write.undrain.<node>":        {name: "n1"},
	"cluster.write.set":                   {payload: `{"plan":true,"replicas":1}`},
	"cluster.write.finish_upgrade":        {payload: `{"plan":true}`},
	"cluster.write.balance":               {payload: `{"plan":true}`},
	"cluster.read.usage":                  {payload: `{"limit":10000,"descriptions":true}`},
	"cluster.read.alerts":                 {},
	"config.write.follower.<name>":        {name: "f", payload: `{"stores":"big*"}`},
	"config.write.follower_delete.<name>": {name: "none", refused: api.ErrConfigNotFound},
	"config.write.schema_put.<name>":      {name: "s", payload: `{"stores":["other"],"schema":` + wordySchema + `}`},
	"config.write.schema_delete.<name>":   {name: "none", refused: api.ErrConfigNotFound},
	"config.read.schemas":                 {payload: `{"name":"s"}`},
	"config.read.followers":               {},
	"cluster.write.fetch.<name>":          {name: "s%", payload: `{"stores":"big","limit":1000}`},
	"cluster.write.ack.<name>":            {name: "s%", payload: manyReceipts},
	"cluster.write.nack.<name>":           {name: "s%", payload: manyReceipts},
	"cluster.read.heads":                  {payload: `{"limit":10000}`},
	"cluster.read.activity":               {payload: `{"nodes":true}`},
}

// wordyConfig is a subscription's config of nearly the largest size. It selects every event.
var wordyConfig = `{"query":{"items":[{"type_prefixes":["L","S"` +
	strings.Repeat(`,"`+strings.Repeat("p", 250)+`"`, 22) + `]}]}}`

// flooded is a node with the store "big", which has the largest things of each kind, and the store
// "quiet".
type flooded struct {
	t     *testing.T
	node  *testcluster.Node
	quiet *nats.Conn
	// visit uses the store "quiet" in a further way, if it is not nil.
	visit func()
}

func newFlooded(t *testing.T) *flooded {
	t.Setenv("GOMEMLIMIT", strconv.Itoa(memoryCap/4*3)) // as a node sets it under the cap
	c := testcluster.New(t, 1)
	c.ServeAPI()
	c.StartAll()
	c.CreateStore(c.Client(), "big")
	c.CreateStore(c.Client(), "quiet")
	f := &flooded{t: t, node: c.Nodes[0], quiet: c.Connect()}
	for range 20 {
		f.must("es.big.write.append.a", `{"events":[{"type":"Large","data":`+megabyte+`}]}`)
	}
	for part := range 2 {
		events := make([]string, 5000)
		for i := range events {
			events[i] = fmt.Sprintf(`{"type":"Small","stream":"%0500d"}`, part*len(events)+i)
		}
		f.must("es.big.write.append", `{"events":[`+strings.Join(events, ",")+`]}`)
	}
	f.must("es.big.write.append", `{"events":[{"type":"Small","stream":"b"},{"type":"Small","stream":"c"}]}`)
	f.must("es.big.write.snapshot.a", `{"version":0,"data":`+megabyte+`}`)
	f.must("es.quiet.write.append.a", `{"events":[{"type":"T"}]}`)
	return f
}

func (f *flooded) must(subject, payload string) {
	f.t.Helper()
	if m, err := f.quiet.Request(subject, []byte(payload), testcluster.Patience); err != nil {
		f.t.Errorf("%s: %v", subject, err)
	} else if refused := m.Header.Get(api.HeaderError); refused != "" {
		f.t.Errorf("%s: %s", subject, refused)
	}
}

// measure checks that the quiet store is answered while flood runs, and checks the node's memory. flood
// returns how many replies of each kind it got.
func (f *flooded) measure(what string, flood func() map[string]int) map[string]int {
	f.t.Helper()
	began, done, peak := time.Now(), make(chan map[string]int), 0
	ctx, stop := context.WithCancel(f.t.Context())
	defer stop()
	var sampler sync.WaitGroup
	sampler.Go(func() { // exits when ctx is done
		watch.Poll(ctx, 5*time.Millisecond, func() bool {
			now, _ := f.node.Memory() // a node that has ended fails the requests
			peak = max(peak, now)
			return false
		})
	})
	go func() { done <- flood() }() // exits when all requests are answered or time out
	for slowest := time.Duration(0); ; {
		asked := time.Now()
		f.must("es.quiet.write.append.a", `{"events":[{"type":"T"}]}`)
		f.must("es.quiet.read.stream.a", `{"limit":1}`)
		if f.visit != nil {
			f.visit()
		}
		slowest = max(slowest, time.Since(asked))
		select {
		case <-time.After(20 * time.Millisecond):
		case replies := <-done:
			stop()
			sampler.Wait()
			f.t.Logf("%-48s %4d MB, %5d ms, quiet store %4d ms, %v",
				what, peak/1e6, time.Since(began).Milliseconds(), slowest.Milliseconds(), replies)
			if peak == 0 || peak > memoryCap {
				f.t.Errorf("%s: the node has used %d MB", what, peak/1e6)
			}
			return replies
		}
	}
}

// flood sends n requests without waiting, and expects a reply to each.
func (f *flooded) flood(what, subject string, l costly, n int) {
	f.t.Helper()
	nc := f.node.Connect()
	defer nc.Close()
	kinds, inbox, payload := make(chan string, n), nats.NewInbox(), []byte(l.payload)
	sub, err := nc.Subscribe(inbox, func(m *nats.Msg) {
		name, _, _ := strings.Cut(m.Header.Get(api.HeaderError), ":")
		kinds <- cmp.Or(name, m.Header.Get("Status"), "ok")
	})
	if err != nil {
		f.t.Fatal(err)
	}
	sub.SetPendingLimits(-1, -1)
	replies := f.measure(what, func() map[string]int {
		for i := range n {
			// Ignore the error: a lost request shows up as a missing reply.
			nc.PublishRequest(strings.ReplaceAll(subject, "%", strconv.Itoa(i)), inbox, payload)
		}
		replies, late := map[string]int{}, time.After(testcluster.Patience)
		for range n {
			select {
			case kind := <-kinds:
				replies[kind]++
			case <-late:
				return replies
			}
		}
		return replies
	})
	usual := "ok"
	if l.refused != nil {
		usual = l.refused.Name
	}
	expected := replies[usual] + replies[api.ErrOverloaded.Name] + replies[api.ErrDiskBehind.Name]
	if l.races {
		expected += replies[api.ErrWrongVersion.Name] + replies[api.ErrTimeout.Name]
	}
	if replies[usual] == 0 || expected != n {
		f.t.Errorf("%s: the replies to %d requests are %v; want %s or overloaded", what, n, replies, usual)
	}
}

func subjectOf(v api.Verb, name string) string {
	return strings.TrimSuffix("es."+strings.Replace(v.Scope, api.ScopeStore, "big", 1)+"."+
		v.Class+"."+v.Verb+"."+name, ".")
}

// TestMemoryOfEveryVerb sends a thousand requests of each verb at once, and then requests each page a
// thousand times. With -v it prints the node's peak memory for each. Testing all of them takes minutes, so
// except under make soak it tests one of each kind.
func TestMemoryOfEveryVerb(t *testing.T) {
	f := newFlooded(t)
	for _, v := range api.Verbs {
		l, ok := costliest[v.Subject()]
		if !ok {
			t.Fatalf("costliest has no request of %s; add its most expensive one", v.Subject())
		}
		if e2e.Soaking ||
			slices.Contains([]string{"search", "subscription.create", "subscription.fetch", "fetch"}, v.Verb) {
			f.flood(v.Subject(), subjectOf(v, l.name), l, atOnce)
		}
	}
	for _, page := range []string{
		"/", "/found?q=b", "/metrics", "/readyz", "/console/", "/console/nodes",
		"/console/sign-in", "/console/action?do=balance",
		"events?q=" + url.QueryEscape(`"x y"`) + "&order=oldest", "event?position=1",
		"download?position=1", "streams?", "stream?name=a",
		"subscriptions?", "subscription?name=s0", "activity?",
	} {
		address := page
		if page[0] != '/' {
			address = "/console/" + page + "&store=big"
		}
		if e2e.Soaking || strings.HasPrefix(page, "events") {
			f.floodPage(address)
		}
	}
}

// floodPage asks for a page a thousand times at once. Except under make soak, the visitors disconnect once
// ten of them have an answer.
func (f *flooded) floodPage(address string) {
	f.t.Helper()
	replies := f.measure(address, func() map[string]int {
		var mu sync.Mutex // guards replies and answered
		var wg sync.WaitGroup
		replies, answered := map[string]int{}, 0
		ctx, leave := context.WithCancel(f.t.Context())
		defer leave()
		browser := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
		for range atOnce {
			wg.Go(func() {
				req, _ := http.NewRequestWithContext(ctx, "GET", "http://"+f.node.HTTP+address, nil)
				res, err := browser.Do(req)
				if err == nil {
					_, err = io.Copy(io.Discard, res.Body)
					res.Body.Close()
				}
				mu.Lock()
				defer mu.Unlock()
				if err == nil {
					replies[strconv.Itoa(res.StatusCode)]++
				} else if ctx.Err() == nil {
					replies[err.Error()]++
				}
				answered++
				if answered == 10 && !e2e.Soaking {
					leave()
				}
			})
		}
		wg.Wait()
		return replies
	})
	served := replies["200"]
	delete(replies, "200")
	delete(replies, "429")
	if served == 0 || len(replies) > 0 {
		f.t.Errorf("%s was served %d times, and otherwise answered with %v", address, served, replies)
	}
}

// TestMemoryOfLargeRequests: requests are limited by their encoded size, also while they wait, and by their
// size after decoding.
func TestMemoryOfLargeRequests(t *testing.T) {
	f := newFlooded(t)
	blanks, objects := strings.Repeat(" ", 1<<20), strings.Repeat("{},", 300_000)+"{}"
	f.flood("reads of 1 MiB that wait", "es.big.read.all",
		costly{payload: `{"after":10022,"wait_ms":3000}` + blanks}, atOnce)
	f.flood("reads that wait with a snapshot", "es.big.read.stream.a",
		costly{payload: `{"snapshot":true,"from":20,"wait_ms":3000}`}, atOnce)
	f.flood("queries of empty items", "es.big.read.query",
		costly{payload: `{"query":{"items":[` + objects + `]}}`, refused: api.ErrTooLarge}, atOnce)
	if !e2e.Soaking {
		return
	}
	f.flood("appends of empty events", "es.big.write.append.a",
		costly{payload: `{"events":[` + strings.Repeat(objects+",", 3) + `{}]}`, refused: api.ErrTooLarge}, atOnce/4)
	f.flood("submissions of 1 MiB", "es.config.submit.put.big",
		costly{payload: `{}` + blanks, refused: api.ErrTooLarge}, atOnce)
	f.flood("changes of 1 MiB", "es.cluster.write.undrain.n1",
		costly{payload: `{}` + blanks, refused: api.ErrTooLarge}, atOnce)
}

// TestManyFollowers: a node accepts 50,000 reads that wait, and they use none of the slots of other requests.
func TestManyFollowers(t *testing.T) {
	const followers = 50_000
	f := newFlooded(t)
	nc := f.node.Connect()
	replies, err := nc.SubscribeSync(nats.NewInbox())
	if err != nil {
		t.Fatal(err)
	}
	replies.SetPendingLimits(-1, -1)
	got := f.measure("followers", func() map[string]int {
		for range followers {
			nc.PublishRequest("es.big.read.all", replies.Subject, []byte(`{"after":10022,"wait_ms":60000}`))
		}
		nc.Flush()
		// a node admits reads in order, so all of the above are waiting once this returns.
		f.must("es.big.read.info", "")
		f.must("es.big.write.append.a", `{"events":[{"type":"T"}]}`)
		got := map[string]int{}
		for range followers {
			m, err := replies.NextMsg(testcluster.Patience)
			if err != nil {
				break
			}
			got[cmp.Or(m.Header.Get(api.HeaderErrorCode),
				strconv.Itoa(strings.Count(string(m.Data), `"position":10023`))+" event")]++
		}
		return got
	})
	if got["1 event"] != followers {
		t.Errorf("%d followers have got %v", followers, got)
	}
}

// TestClientsThatDoNotRead: what the node buffers for clients is bounded for all of them together.
func TestClientsThatDoNotRead(t *testing.T) {
	f := newFlooded(t)
	deaf := func(commands string) {
		conn, err := net.Dial("tcp", f.node.NATS)
		if err == nil {
			t.Cleanup(func() { conn.Close() })
			_, err = io.WriteString(conn, "CONNECT {\"verbose\":false}\r\n"+commands)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	// A message on this subject shows that the node has received everything that the client sent before it.
	ready, err := f.quiet.SubscribeSync("ready")
	if err != nil || f.quiet.Flush() != nil {
		t.Fatal(err)
	}
	const listeners = 20
	for range listeners {
		deaf("SUB es.big.event.> 1\r\nPUB ready 0\r\n\r\n")
		if _, err := ready.NextMsg(testcluster.Patience); err != nil {
			t.Fatal(err)
		}
	}
	f.measure("live events", func() map[string]int {
		for range 100 {
			f.must("es.big.write.append.a", `{"events":[{"type":"Large","data":`+megabyte+`}]}`)
		}
		return nil
	})
	for i := range listeners {
		deaf(fmt.Sprintf("SUB _INBOX.deaf%d 1\r\n", i) +
			strings.Repeat(fmt.Sprintf("PUB es.big.read.all _INBOX.deaf%d 0\r\n\r\n", i), 100) + "PUB ready 0\r\n\r\n")
		if _, err := ready.NextMsg(testcluster.Patience); err != nil {
			t.Fatal(err)
		}
	}
	f.measure("replies", func() map[string]int {
		// This request is served after the others, if at all.
		f.quiet.Request("es.big.read.info", nil, testcluster.Patience)
		return nil
	})
}

var wordySchema = `{"properties":{"E":{"description":"` + strings.Repeat("x", 500_000) + `"}}}`
