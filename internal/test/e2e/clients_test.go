package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/signing"
	"github.com/quorate/quorate/internal/test/testcluster"
)

const clientsDir = "../../../clients"

// language says how programs that use one of the clients are run.
type language struct {
	name, client, driver string
	fence, example       string // of the example in the clients' README, and the file that it becomes
	runtime              string
}

var languages = []language{
	{"javascript", "quorate.mjs", "driver.mjs", "js", "example.mjs", "node"},
	{"python", "quorate.py", "driver.py", "python", "example.py", "python3"},
	{"java", "Quorate.java", "Driver.java", "java", "Example.java", "javac"},
}

func (l language) skip(t *testing.T) {
	t.Skipf("NOT RUN: there is no %s; make e2e installs it, as root on Debian", l.runtime)
}

// prepare copies the client beside its driver and its example, as a user would, and returns the folder.
func (l language) prepare(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	read := func(path ...string) []byte {
		text, err := os.ReadFile(filepath.Join(path...))
		succeeds(t)(nil, err)
		return text
	}
	example := regexp.MustCompile("(?s)```" + l.fence + "\n(.*?)```").FindSubmatch(read(clientsDir, "README.md"))
	if example == nil {
		t.Fatalf("the README has no example in %s", l.name)
	}
	for name, text := range map[string][]byte{l.client: read(clientsDir, l.name, l.client), l.driver: read("testdata/clients", l.driver), l.example: example[1]} {
		succeeds(t)(nil, os.WriteFile(filepath.Join(dir, name), text, 0o600))
	}
	if l.runtime == "javac" {
		cmd := exec.CommandContext(t.Context(), "javac", "-J-XX:TieredStopAtLevel=1", "--release", "17", l.client, l.driver, l.example)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}
	return dir
}

func (l language) command(t *testing.T, dir, file string) *exec.Cmd {
	args := []string{l.runtime, file}
	switch l.runtime {
	case "node":
		args = []string{"node", "--expose-gc", file}
	case "javac":
		args = []string{"java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-cp", ".", strings.TrimSuffix(file, ".java")}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*testcluster.Patience)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir = dir
	return cmd
}

// obj is a JSON object.
type obj = map[string]any

// driver is a program that calls one of the clients. It reads commands, one JSON object a line, and
// runs them side by side. Each has a number, "call", and an "op":
//
//	new      urls, token or tokens (which a function returns in turn), timeout, try_timeout, silence
//	append   client, store, stream, events, expected, conditions
//	request  client, subject, body
//	read     client, store, selection, take (leave the loop after so many events)
//	follow   client, store, selection
//	consume  client, store, subscription, failures
//	stop     target
//
// The handler of consume throws at the first so many events of the type Fails, and stops the consumer
// at the type Last. The driver prints a line for each event, each retry and each command's end.
type driver struct {
	language
	dir   string
	in    io.Writer
	ended chan struct{}
	mu    sync.Mutex
	calls []*driverCall
}

type driverEvent struct {
	api.Event
	Incarnation uint64
	Attempt     int
}

// driverEnd is how a command has ended.
type driverEnd struct {
	Result json.RawMessage
	Error  *api.Error
	Unsent []api.NewEvent // the events that the error of an append has
}

// driverCall is a command. That of "new" stands for its client.
type driverCall struct {
	d       *driver
	number  int
	op      string
	done    chan struct{}
	end     driverEnd
	events  []driverEvent
	retries []string // the URLs that have failed
}

// startDriver starts a driver that lives as long as t.
func startDriver(t *testing.T, l language) *driver {
	t.Helper()
	dir := l.prepare(t)
	cmd := l.command(t, dir, l.driver)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	in, err := cmd.StdinPipe()
	succeeds(t)(nil, err)
	out, err := cmd.StdoutPipe()
	succeeds(t)(nil, err)
	succeeds(t)(nil, cmd.Start())
	d := &driver{language: l, dir: dir, in: in, ended: make(chan struct{})}
	go func() {
		defer close(d.ended)
		err := d.listen(json.NewDecoder(out))
		cmd.Process.Kill()
		cmd.Wait()
		if t.Context().Err() == nil || stderr.Len() > 0 && t.Failed() {
			t.Errorf("the driver in %s has ended: %v\n%s", l.name, err, &stderr)
		}
	}()
	t.Cleanup(func() { <-d.ended })
	return d
}

func (d *driver) listen(lines *json.Decoder) error {
	for {
		var line struct {
			driverEnd
			Call  int
			Event *driverEvent
			Retry string
			Done  bool
		}
		if err := lines.Decode(&line); err != nil {
			return err
		}
		d.mu.Lock()
		switch c := d.calls[line.Call]; {
		case line.Done:
			c.end = line.driverEnd
			close(c.done)
		case line.Event != nil:
			c.events = append(c.events, *line.Event)
		default:
			c.retries = append(c.retries, line.Retry)
		}
		d.mu.Unlock()
	}
}

func (d *driver) start(op string, fields obj) *driverCall {
	d.mu.Lock()
	c := &driverCall{d: d, number: len(d.calls), op: op, done: make(chan struct{})}
	d.calls = append(d.calls, c)
	d.mu.Unlock()
	command := obj{"op": op, "call": c.number}
	maps.Copy(command, fields)
	json.NewEncoder(d.in).Encode(command) // a driver that has ended is reported by startDriver
	return c
}

func (d *driver) connect(t *testing.T, urls []string, options obj) *driverCall {
	t.Helper()
	fields := obj{"urls": urls}
	maps.Copy(fields, options)
	return d.start("new", fields).succeeds(t)
}

// start has this client carry out a command.
func (c *driverCall) start(op string, fields obj) *driverCall {
	fields = maps.Clone(fields)
	fields["client"] = c.number
	return c.d.start(op, fields)
}

func (c *driverCall) wait() error {
	select {
	case <-c.done:
		if c.end.Error != nil {
			return c.end.Error
		}
		return nil
	case <-c.d.ended:
		return errors.New("the driver has ended")
	case <-time.After(testcluster.Patience):
		return errors.New("it does not end")
	}
}

func (c *driverCall) succeeds(t *testing.T) *driverCall {
	t.Helper()
	if err := c.wait(); err != nil {
		t.Fatalf("%s in %s: %v", c.op, c.d.name, err)
	}
	return c
}

func (c *driverCall) fails(t *testing.T, code int, name string) *api.Error {
	t.Helper()
	var e *api.Error
	if err := c.wait(); !errors.As(err, &e) || e.Code != code || e.Name != name || e.Description == "" {
		t.Fatalf("%s: got %v, want %d %s", c.op, err, code, name)
	}
	return e
}

// stop ends follow or consume, which must then return without an error.
func (c *driverCall) stop(t *testing.T) {
	t.Helper()
	c.d.start("stop", obj{"target": c.number}).succeeds(t)
	c.succeeds(t)
}

type driverAppended struct {
	api.AppendResponse
	IDs []string
}

func (c *driverCall) appended(t *testing.T) (a driverAppended) {
	t.Helper()
	succeeds(t)(nil, json.Unmarshal(c.succeeds(t).end.Result, &a))
	return a
}

func (c *driverCall) seen() (events []driverEvent, retries []string) {
	c.d.mu.Lock()
	defer c.d.mu.Unlock()
	return slices.Clip(c.events), slices.Clip(c.retries)
}

func (c *driverCall) positions() (positions []uint64) {
	events, _ := c.seen()
	for _, e := range events {
		positions = append(positions, e.Position)
	}
	return positions
}

// reaches waits until follow or consume has got the event at the position.
func (c *driverCall) reaches(t *testing.T, position uint64) *driverCall {
	t.Helper()
	testcluster.Eventually(t, fmt.Sprintf("%s in %s gets event %d", c.op, c.d.name, position), func() error {
		ended := false
		select {
		case <-c.done:
			ended = true
		default:
		}
		got := c.positions()
		if slices.Contains(got, position) {
			return nil
		}
		if ended {
			t.Fatalf("%s in %s has ended before event %d: %v", c.op, c.d.name, position, c.end.Error)
		}
		return fmt.Errorf("its last are %v", got[max(0, len(got)-10):])
	})
	return c
}

func mustEqual[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("%s: got %.2000s, want %.2000s", what, fmt.Sprintf("%+v", got), fmt.Sprintf("%+v", want))
	}
}

// exactJSON decodes JSON and keeps the digits of its numbers.
func exactJSON(t *testing.T, text []byte) (value any) {
	t.Helper()
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	succeeds(t)(nil, d.Decode(&value))
	return value
}

func ofTypes(types ...string) (events []obj) {
	for _, name := range types {
		events = append(events, obj{"type": name})
	}
	return events
}

func storedEvents(t *testing.T, s *client.Store) (events []api.Event) {
	t.Helper()
	for e, err := range s.ReadAll(t.Context(), client.ReadOptions{}) {
		succeeds(t)(nil, err)
		events = append(events, e)
	}
	return events
}

// TestClients runs the same scenario through the clients in JavaScript, Python and Java.
func TestClients(t *testing.T) {
	t.Parallel()
	boss := newIdentity(t)
	c := testcluster.New(t, 3, "--admin", boss.key)
	urls := c.ServeAPI()
	c.StartAll()
	c.Login = boss.login()
	g := &guarded{c, boss, c.Client()}
	token := g.addWithToken(t, api.Writer, "orders*")
	var drivers []*driver
	for _, l := range languages {
		if _, err := exec.LookPath(l.runtime); err != nil {
			t.Run(l.name, l.skip)
			continue
		}
		d := startDriver(t, l)
		drivers = append(drivers, d)
		t.Run(l.name+"/example", func(t *testing.T) {
			g.CreateStore(g.admin, "orders")
			defer g.admin.DeleteStore(t.Context(), "orders", api.ConfigDeleteRequest{})
			cmd := l.command(t, d.dir, l.example)
			cmd.Env = append(os.Environ(), "QUORATE_API="+strings.Join(urls, ","), "QUORATE_TOKEN="+token)
			var stderr bytes.Buffer
			cmd.Stderr = &stderr
			if out, err := cmd.Output(); err != nil || string(out) != "0 OrderPlaced 12\nmail for order-1\n" {
				t.Errorf("%v\n%s%s", err, out, &stderr)
			}
		})
		t.Run(l.name+"/verbs", func(t *testing.T) { clientVerbs(t, g, d, urls, token) })
	}
	if len(drivers) > 0 {
		clientsThroughRestarts(t, g, drivers, urls)
	}
}

// TestClientsWithFaults gives the same clients the answers that real nodes do not give on demand.
func TestClientsWithFaults(t *testing.T) {
	t.Parallel()
	for _, l := range languages {
		t.Run(l.name, func(t *testing.T) {
			if _, err := exec.LookPath(l.runtime); err != nil {
				l.skip(t)
			}
			clientFaults(t, startDriver(t, l))
		})
	}
}

// clientVerbs tries every call of a client against nodes that are well.
func clientVerbs(t *testing.T, g *guarded, d *driver, urls []string, token string) {
	store := "orders-" + d.name
	g.CreateStore(g.admin, store)
	q := d.connect(t, urls, obj{"token": token})
	add := func(stream string, expected int64, events any) *driverCall {
		return q.start("append", obj{"store": store, "stream": stream, "events": events, "expected": expected})
	}
	read := func(selection obj) *driverCall { return q.start("read", obj{"store": store, "selection": selection}) }

	first := add("order-1", -1, ofTypes("A", "B")).appended(t)
	mustEqual(t, "versions and positions", fmt.Sprint(first.FirstVersion, first.Version, first.FirstPosition, first.Position, len(first.IDs)), "0 1 1 2 2")
	again := add("order-1", -1, []obj{{"type": "A", "id": first.IDs[0]}, {"type": "B", "id": first.IDs[1]}}).appended(t)
	mustEqual(t, "the same ids again", fmt.Sprint(again.Duplicate, again.Position), "true 2")
	mustEqual(t, "actual version", add("order-1", 0, ofTypes("A")).fails(t, 409, "wrong_expected_version").ActualVersion, new(int64(1)))
	q.start("append", obj{"store": store, "stream": "x", "events": ofTypes("A"), "conditions": []obj{{"stream": "order-1", "version": 0}}}).fails(t, 409, "condition_failed")
	add("order-1", 1, ofTypes("A", "B", "A")).succeeds(t)

	mustEqual(t, "pages of the store", read(obj{"limit": 2}).succeeds(t).positions(), []uint64{1, 2, 3, 4, 5})
	mustEqual(t, "pages of a stream", read(obj{"stream": "order-1", "from": 1, "limit": 3}).succeeds(t).positions(), []uint64{2, 3, 4, 5})
	mustEqual(t, "pages backward", read(obj{"stream": "order-1", "backward": true, "limit": 2}).succeeds(t).positions(), []uint64{5, 4, 3, 2, 1})
	onlyA := obj{"items": []obj{{"types": []string{"A"}}}}
	mustEqual(t, "pages of a query", read(obj{"query": onlyA, "after": 1, "limit": 1}).succeeds(t).positions(), []uint64{3, 5})
	read(obj{"stream": "none"}).fails(t, 404, "stream_not_found")
	selected := q.start("follow", obj{"store": store, "selection": obj{"query": onlyA, "after": 1}})
	selected.reaches(t, 5).stop(t)
	mustEqual(t, "following a query", selected.positions(), []uint64{3, 5})

	const odd = `a/b//c?d#e%2F+&;\"ü名😀.x/./y`
	data := []byte(`{"text":"Grüße 名 😀 \u2028 \" \\ \n \r \u0000 12345678901234567890","big":[9007199254740993,-123456789012345678901234567890],` +
		`"__proto__":{"":[0.5,null,true,{}]},"long":"` + strings.Repeat("€", 200_000) + `"}`)
	follower := q.start("follow", obj{"store": store, "selection": obj{"stream": odd}})
	add(odd, -1, []obj{{"type": "Ödd", "data": json.RawMessage(data)}}).succeeds(t)
	follower.reaches(t, 6).stop(t)
	info, err := g.admin.Store(store).Info(t.Context())
	succeeds(t)(nil, err)
	stored := driverEvent{Event: storedEvents(t, g.admin.Store(store))[5], Incarnation: info.Incarnation}
	for how, e := range map[string]driverEvent{"stored": stored, "followed": follower.events[0], "read": read(obj{"stream": odd}).succeeds(t).reaches(t, 6).events[0]} {
		mustEqual(t, how, []any{e.Stream, e.Type, e.Incarnation, exactJSON(t, e.Data)}, []any{odd, "Ödd", info.Incarnation, exactJSON(t, data)})
	}
	add("big", -2, []obj{{"type": "A", "data": strings.Repeat("x", api.MaxAppendRequest)}}).fails(t, 413, "payload_too_large")

	// Nothing comes again by itself within an hour, so each second delivery is the work of a nack.
	work := g.admin.Store(store).Subscription("work")
	q.start("request", obj{"subject": store + ".write.subscription.create.work", "body": obj{"after": 6, "ack_wait_ms": 3600_000, "max_attempts": 2}}).succeeds(t)
	consume := func(failures int) *driverCall {
		return q.start("consume", obj{"store": store, "subscription": "work", "failures": failures})
	}
	add("jobs", -1, ofTypes("Last", "Fails")).succeeds(t)
	mustEqual(t, "a consumer that stops", consume(0).succeeds(t).positions(), []uint64{7})
	consumer := consume(2)
	testcluster.Eventually(t, "the event that fails is parked", func() error {
		res, err := work.Info(t.Context())
		if err == nil && (res.Parked != 1 || res.Cursor != 8) {
			err = fmt.Errorf("%+v", res)
		}
		return err
	})
	consumer.stop(t)
	mustEqual(t, "deliveries", consumer.positions(), []uint64{8, 8})
	parked, err := work.ParkedPage(t.Context(), 0, 1)
	succeeds(t)(nil, err)
	if reason := parked.Events[0].Reason; !strings.HasSuffix(reason, "€€€") {
		t.Errorf("the reason is %q", reason)
	}
	q.start("consume", obj{"store": store, "subscription": "none"}).fails(t, 404, "subscription_not_found")

	stranger := d.connect(t, urls, obj{"token": "wrong"})
	for op, fields := range map[string]obj{"append": {"stream": "x", "events": ofTypes("A")}, "read": {}, "follow": {}, "consume": {"subscription": "work"}} {
		fields["store"] = "foreign"
		q.start(op, fields).fails(t, 403, "forbidden")
		stranger.start(op, fields).fails(t, 401, "unauthorized")
		fields["store"] = store + ".write.delete.x"
		q.start(op, fields).fails(t, 400, "bad_name")
	}
	large := slices.Repeat([]obj{{"type": "A", "data": strings.Repeat("x", 1_000_000)}}, 4) // refused before the node has read it
	d.connect(t, urls, obj{"tokens": []string{"wrong", token}}).start("append", obj{"store": store, "stream": "big", "events": large}).succeeds(t)

	succeeds(t)(g.admin.DeleteStore(t.Context(), store, api.ConfigDeleteRequest{}))
	g.CreateStore(g.admin, store)
	add("order-1", -1, ofTypes("A", "B")).succeeds(t)
	q.start("follow", obj{"store": store, "selection": obj{"after": 1, "incarnation": info.Incarnation}}).fails(t, 409, "position_unknown")
}

// expiringTokens returns a writer's signed token for each lifetime.
func expiringTokens(t *testing.T, g *guarded, store string, lives ...time.Duration) (tokens []string) {
	pem, err := signing.NewKey()
	succeeds(t)(nil, err)
	key, err := signing.PrivateKey(pem)
	succeeds(t)(nil, err)
	public, err := signing.PublicKeys(pem)
	succeeds(t)(nil, err)
	succeeds(t)(g.admin.PutUser(t.Context(), "signer", api.UserPutRequest{
		Signer: &api.Signer{Issuer: "shop", Keys: public}, Grants: []api.Grant{{Role: api.Writer, Stores: []string{store}}},
	}))
	for _, life := range lives {
		token, err := signing.Sign(key, signing.Claims{Issuer: "shop", Audience: api.DefaultAudience, Store: store, Role: api.Writer, Expires: time.Now().Add(life)})
		succeeds(t)(nil, err)
		tokens = append(tokens, token)
	}
	return tokens
}

// clientsThroughRestarts has all clients append, follow and consume in one store, while its leader is
// killed, every node is restarted, and their first token expires.
func clientsThroughRestarts(t *testing.T, g *guarded, drivers []*driver, urls []string) {
	const store = "orders-shared"
	g.CreateStore(g.admin, store)
	leader := g.Node(g.Leader(g.admin, store).Leader)
	at := slices.Index(g.Nodes, leader)
	nodes, urls := slices.Concat(g.Nodes[at:], g.Nodes[:at]), slices.Concat(urls[at:], urls[:at])
	tokens := expiringTokens(t, g, store, 4*time.Second, time.Hour)

	type user struct {
		*driver
		clients            []*driverCall // one for each of the three tasks, so that each has to leave the leader by itself
		follower, consumer *driverCall
		ids                []string // of the acknowledged events
		position           atomic.Uint64
	}
	var users []*user
	var appenders sync.WaitGroup
	var enough atomic.Bool
	finish := func() { enough.Store(true); appenders.Wait() }
	defer finish()
	for _, d := range drivers {
		u := &user{driver: d}
		users = append(users, u)
		for range 3 {
			u.clients = append(u.clients, d.connect(t, urls, obj{"tokens": tokens}))
		}
		succeeds(t)(g.admin.Store(store).Subscription(d.name).Create(t.Context(), api.SubscriptionConfig{
			AckWaitMS: 2000, MaxAttempts: -1, Query: &api.Query{Items: []api.QueryItem{{Types: []string{"Fails"}, Tags: []string{d.name}}}},
		}))
		u.follower = u.clients[0].start("follow", obj{"store": store})
		u.consumer = u.clients[1].start("consume", obj{"store": store, "subscription": d.name, "failures": 1})
		appenders.Go(func() {
			for !enough.Load() {
				events := []obj{{"type": "A"}, {"type": "Fails", "tags": []string{d.name}}}
				call := u.clients[2].start("append", obj{"store": store, "stream": d.name, "events": events, "expected": len(u.ids) - 1})
				var a driverAppended
				if err := call.wait(); err != nil || json.Unmarshal(call.end.Result, &a) != nil {
					t.Errorf("append in %s after %d events: %v", d.name, len(u.ids), err)
					return
				}
				u.ids = append(u.ids, a.IDs...)
				u.position.Store(a.Position)
			}
		})
	}
	progress := func() {
		t.Helper()
		info, err := g.admin.Store(store).Info(t.Context())
		succeeds(t)(nil, err)
		for _, u := range users {
			testcluster.Eventually(t, u.name+" appends", func() error {
				if u.position.Load() < info.LastPosition+30 {
					return fmt.Errorf("it is at %d, and the store was at %d", u.position.Load(), info.LastPosition)
				}
				return nil
			})
		}
		for _, u := range users {
			position := u.position.Load()
			u.follower.reaches(t, position)
			u.consumer.reaches(t, position)
		}
	}

	progress()
	succeeds(t)(g.admin.Transfer(t.Context(), store, leader.Name)) // in case it has lost the store meanwhile
	leader.Kill()
	progress()
	leader.Start()
	g.WaitReady()
	for _, n := range slices.Concat(nodes[1:], nodes[:1]) { // in the order in which the clients move
		mustEqual(t, "exit code of "+n.Name, n.Stop(), 0)
		progress()
		n.Start()
		g.WaitReady()
	}
	for _, u := range users {
		u.connect(t, urls, obj{"token": tokens[0]}).start("follow", obj{"store": store}).fails(t, 401, "unauthorized")
	}
	progress()
	finish()

	events := storedEvents(t, g.admin.Store(store))
	last := events[len(events)-1].Position
	for _, u := range users {
		var all, own, followed []string
		for _, e := range events {
			all = append(all, e.ID)
			if e.Stream == u.name {
				own = append(own, e.ID)
			}
		}
		mustEqual(t, "the events that "+u.name+" has appended", own, u.ids)
		u.follower.reaches(t, last).stop(t)
		for _, e := range u.follower.events {
			followed = append(followed, e.ID)
		}
		mustEqual(t, "the events that "+u.name+" has followed", followed, all)

		testcluster.Eventually(t, u.name+" has acknowledged every event", func() error {
			res, err := g.admin.Store(store).Subscription(u.name).Info(t.Context())
			if err == nil && res.Cursor < u.position.Load() {
				err = fmt.Errorf("%+v", res)
			}
			return err
		})
		u.consumer.stop(t)
		handled := map[string]bool{}
		for _, e := range u.consumer.events[1:] { // the handler has thrown at the first
			handled[e.ID] = true
		}
		for i := 1; i < len(own); i += 2 {
			mustEqual(t, fmt.Sprintf("%s has handled version %d", u.name, i), handled[own[i]], true)
		}
		for i, c := range u.clients {
			_, retries := c.seen()
			mustEqual(t, fmt.Sprintf("the nodes that client %d in %s has left", i, u.name), slices.Compact(slices.Sorted(slices.Values(retries))), slices.Sorted(slices.Values(urls)))
		}
	}
	t.Logf("%d events", len(events))
}

// mockNodes are two servers that answer the requests to either with the next step of one script, and
// repeat its last step.
type mockNodes struct {
	urls []string
	mu   sync.Mutex
	got  []mockRequest
}

type mockRequest struct {
	node                    int
	verb, body, token, last string
	at                      time.Time
}

func startMockNodes(t *testing.T, script ...http.HandlerFunc) *mockNodes {
	m := &mockNodes{}
	for node := range 2 {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body) // a short one fails the comparisons
			m.mu.Lock()
			step := script[min(len(m.got), len(script)-1)]
			m.got = append(m.got, mockRequest{node, strings.TrimPrefix(r.URL.Path, "/v1/s."), string(body),
				strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "), r.Header.Get("Last-Event-ID"), time.Now()})
			m.mu.Unlock()
			step(w, r)
		}))
		t.Cleanup(func() { server.CloseClientConnections(); server.Close() })
		m.urls = append(m.urls, server.URL)
	}
	return m
}

func (m *mockNodes) requests() []mockRequest {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clip(m.got)
}

// each returns one field of all requests.
func (m *mockNodes) each(field func(mockRequest) any) string {
	var all []string
	for _, r := range m.requests() {
		all = append(all, fmt.Sprint(field(r)))
	}
	return strings.Join(all, ",")
}

func (m *mockNodes) await(t *testing.T, requests int) {
	t.Helper()
	testcluster.Eventually(t, fmt.Sprint("there are ", requests, " requests"), func() error {
		if got := m.requests(); len(got) < requests {
			return fmt.Errorf("there are %+v", got)
		}
		return nil
	})
}

func clientFaults(t *testing.T, d *driver) {
	type steps = []http.HandlerFunc
	reply := func(status int, body string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status); io.WriteString(w, body) }
	}
	errorBody := func(code int, name, more string) string {
		return fmt.Sprintf(`{"type":"t","error":{"code":%d,"name":%q,"description":"d"%s}}`, code, name, more)
	}
	refuse := func(code int, name string) http.HandlerFunc { return reply(code, errorBody(code, name, "")) }
	hang := func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }
	drop := func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }
	stream := func(text string, then ...http.HandlerFunc) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "text/event-stream")
			w.Header().Set("Transfer-Encoding", "identity")
			io.WriteString(w, "retry: 1000\n\n: \n\n"+text)
			w.(http.Flusher).Flush()
			for _, step := range then {
				step(w, r)
			}
		}
	}
	event := func(position int) string { return fmt.Sprintf("id: 7-%d\ndata: {\"position\":%[1]d}\n\n", position) }
	ok, unauthorized := reply(200, `{"type":"t"}`), refuse(401, "unauthorized")
	nodeOf, tokenOf := func(r mockRequest) any { return r.node }, func(r mockRequest) any { return r.token }
	one := obj{"store": "s", "stream": "x", "events": ofTypes("A")}
	write, read := obj{"subject": "s.write.delete.x"}, obj{"subject": "s.read.info"}
	nobody := fmt.Sprint("http://127.0.0.1:", testcluster.FreePorts(t, 1)[0])
	// No try ends by a time-out, however slow the machine is, unless a case says so.
	connect := func(t *testing.T, urls []string, options obj) *driverCall {
		all := obj{"try_timeout": 30_000}
		maps.Copy(all, options)
		return d.connect(t, urls, all)
	}

	for name, c := range map[string]struct {
		op      string
		fields  obj
		options obj
		script  steps
		nodes   string // that were asked, in order
		code    int
		err     string
	}{
		"an append is repeated":                   {"append", one, nil, steps{drop, reply(502, "<html>"), refuse(504, "outcome_unknown"), refuse(503, "no_leader"), ok}, "0,1,0,1,0", 0, ""},
		"forbidden is final":                      {"append", one, nil, steps{refuse(403, "forbidden")}, "0", 403, "forbidden"},
		"a refusal after a lost answer":           {"append", one, nil, steps{drop, refuse(403, "forbidden")}, "0,1", 504, "outcome_unknown"},
		"a conflict after a lost answer":          {"append", one, nil, steps{drop, refuse(409, "wrong_expected_version")}, "0,1", 409, "wrong_expected_version"},
		"a pause beyond the deadline":             {"append", one, nil, steps{reply(429, errorBody(429, "rate_limited", `,"retry_after_ms":60000`))}, "0", 429, "rate_limited"},
		"a proxy refuses":                         {"append", one, nil, steps{reply(404, "<html>")}, "0", 404, "http_error"},
		"a read is repeated":                      {"request", read, nil, steps{drop, reply(200, `{"type":`), refuse(504, "timeout"), ok}, "0,1,0,1", 0, ""},
		"a write is repeated after refusals":      {"request", write, nil, steps{refuse(503, "no_leader"), refuse(429, "overloaded"), ok}, "0,1,0", 0, ""},
		"a write without an answer":               {"request", write, nil, steps{drop}, "0", 504, "outcome_unknown"},
		"a write with a proxy's 503":              {"request", write, nil, steps{reply(503, "upstream reset")}, "0", 504, "outcome_unknown"},
		"a fixed token is tried once":             {"request", read, obj{"token": "a"}, steps{unauthorized}, "0", 401, "unauthorized"},
		"a fresh token is tried once":             {"request", read, obj{"tokens": []string{"a", "b", "c"}}, steps{unauthorized}, "0,0", 401, "unauthorized"},
		"no token after a lost answer":            {"append", one, obj{"tokens": []string{"a"}}, steps{drop, unauthorized}, "0,1", 504, "outcome_unknown"},
		"a fresh token expires during the outage": {"request", read, obj{"tokens": []string{"a", "b", "c"}}, steps{unauthorized, drop, unauthorized, ok}, "0,0,1,1", 0, ""},
	} {
		t.Run(name, func(t *testing.T) {
			m := startMockNodes(t, c.script...)
			if call := connect(t, m.urls, c.options).start(c.op, c.fields); c.err == "" {
				call.succeeds(t)
			} else {
				call.fails(t, c.code, c.err)
			}
			mustEqual(t, "nodes", m.each(nodeOf), c.nodes)
			for _, r := range m.requests() {
				mustEqual(t, "the body of a retry", r.body, m.requests()[0].body)
			}
		})
	}

	t.Run("a node does not answer", func(t *testing.T) {
		silent, well := startMockNodes(t, hang), startMockNodes(t, ok)
		connect(t, []string{silent.urls[0], well.urls[0]}, obj{"try_timeout": 200}).start("append", one).succeeds(t)
	})
	t.Run("a node is down", func(t *testing.T) {
		connect(t, []string{nobody, startMockNodes(t, ok).urls[0]}, nil).start("request", write).succeeds(t)
		connect(t, []string{nobody}, obj{"timeout": 200}).start("append", one).fails(t, 503, "unreachable")
	})
	t.Run("an unknown outcome has the ids", func(t *testing.T) {
		m := startMockNodes(t, drop, refuse(503, "no_leader"))
		call := connect(t, m.urls, obj{"timeout": 300}).start("append", one)
		call.fails(t, 504, "outcome_unknown")
		m.await(t, 1)
		var sent api.AppendRequest
		succeeds(t)(nil, json.Unmarshal([]byte(m.requests()[0].body), &sent))
		mustEqual(t, "the event has an id", sent.Events[0].ID != "", true)
		mustEqual(t, "the error's events", call.end.Unsent, sent.Events)
	})
	t.Run("the node says how long to pause", func(t *testing.T) {
		m := startMockNodes(t, reply(429, errorBody(429, "rate_limited", `,"retry_after_ms":300`)), ok)
		connect(t, m.urls, nil).start("append", one).succeeds(t)
		if pause := m.requests()[1].at.Sub(m.requests()[0].at); pause < 290*time.Millisecond {
			t.Errorf("the pause was %v", pause)
		}
	})
	t.Run("pages are read when they are needed", func(t *testing.T) {
		m := startMockNodes(t, reply(200, `{"type":"t","events":[],"next":4,"incarnation":7}`), reply(200, `{"type":"t","events":[{"position":5}],"next":5,"incarnation":7}`))
		connect(t, m.urls, nil).start("read", obj{"store": "s", "take": 1}).succeeds(t)
		mustEqual(t, "nodes", m.each(nodeOf), "0,0")
		mustEqual(t, "the second request", exactJSON(t, []byte(m.requests()[1].body)), exactJSON(t, []byte(`{"after":4,"incarnation":7}`)))
	})
	t.Run("follow resumes", func(t *testing.T) {
		failed := func(code int, name string) string { return "event: error\ndata: " + errorBody(code, name, "") + "\n\n" }
		m := startMockNodes(t, stream(event(1)+event(2)[:20]), stream(strings.TrimSuffix(event(2), "\n")), reply(502, "<html>"),
			stream(event(2)+failed(401, "unauthorized")), stream(failed(401, "unauthorized")), stream(event(3)+failed(503, "shutting_down")), stream(failed(409, "position_unknown")))
		call := connect(t, m.urls, obj{"tokens": []string{"a", "b", "c"}}).start("follow", obj{"store": "s"})
		call.fails(t, 409, "position_unknown")
		mustEqual(t, "events", call.positions(), []uint64{1, 2, 3})
		mustEqual(t, "Last-Event-ID", m.each(func(r mockRequest) any { return r.last }), ",7-1,7-1,7-1,7-2,7-2,7-3")
		mustEqual(t, "tokens", m.each(tokenOf), "a,a,a,a,b,c,c")
		mustEqual(t, "nodes", m.each(nodeOf), "0,1,0,1,1,1,0")
	})
	t.Run("follow leaves a silent node", func(t *testing.T) {
		silent, well := startMockNodes(t, stream("", hang)), startMockNodes(t, stream(event(1), hang))
		connect(t, []string{silent.urls[0], well.urls[0]}, obj{"silence": 300}).start("follow", obj{"store": "s"}).reaches(t, 1).stop(t)
	})
	t.Run("stopping closes the connection", func(t *testing.T) {
		for op, step := range map[string]http.HandlerFunc{"follow": stream("", hang), "consume": hang} {
			closed := make(chan struct{})
			m := startMockNodes(t, func(w http.ResponseWriter, r *http.Request) { step(w, r); close(closed) }, hang)
			call := connect(t, m.urls, obj{"try_timeout": 600_000, "timeout": 600_000, "silence": 600_000}).start(op, obj{"store": "s", "subscription": "w"})
			m.await(t, 1)
			call.stop(t)
			if d.runtime == "node" && op == "consume" { // Node 18 may be unable to close it before the response begins
				continue
			}
			select {
			case <-closed:
			case <-time.After(testcluster.Patience):
				t.Fatalf("%s has left its connection open", op)
			}
		}
	})
	t.Run("consume says which delivery it means", func(t *testing.T) {
		batch := reply(200, `{"type":"t","id":9,"events":[{"position":1,"type":"Fails","attempt":3},{"position":2,"type":"Last","attempt":1},{"position":3,"type":"A","attempt":2}]}`)
		m := startMockNodes(t, drop, batch, ok, drop, ok)
		connect(t, m.urls, nil).start("consume", obj{"store": "s", "subscription": "w", "failures": 1}).succeeds(t)
		mustEqual(t, "requests", m.each(func(r mockRequest) any {
			body := exactJSON(t, []byte(r.body)).(obj)
			delete(body, "reason")
			return fmt.Sprint(strings.Split(r.verb, ".")[2], " ", body)
		}), "fetch map[limit:10 wait_ms:10000],fetch map[limit:10 wait_ms:10000],nack map[attempts:[3] id:9 positions:[1]],"+
			"ack map[id:9 positions:[2]],ack map[id:9 positions:[2]],nack map[attempts:[2] id:9 positions:[3] unseen:true]")
	})
}
