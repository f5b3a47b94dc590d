package clients

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// narrow returns a token for tenant-mine with the role and further claims.
func (s teamSigner) narrow(role api.Role, claims jwt.MapClaims) string {
	claims["iss"], claims["aud"], claims["exp"] = "shop-app", "quorate", time.Now().Add(time.Hour).Unix()
	claims["store"], claims["role"] = "tenant-mine", role
	token, _ := jwt.NewWithClaims(jwt.SigningMethodEdDSA, claims).SignedString(s.key)
	return token
}

// startNarrow fills tenant-mine. The stream a has the positions 2 and 5. All that is not an event of a is marked
// with the word secret, and the name of one such stream begins with a.
func startNarrow(t *testing.T) (*e2e.Guarded, teamSigner, e2e.Caller, e2e.Caller) {
	g, signer, at := startSigned(t, 3)
	admin := at.As(signer.token(api.Admin, "tenant-mine", time.Hour))
	const secret = `"type":"Tsecret","data":"secret","tags":["tsecret","both"],"metadata":{"m":"secret"}`
	for _, step := range [][2]string{
		{"append.a-secret", `{"events":[{"id":"taken",` + secret + `}]}`},
		{"append.a", `{"events":[{"id":"own","type":"A","tags":["both"]}]}`},
		{"append.secret", `{"events":[{` + secret + `}]}`},
		{"append.erased-secret", `{"events":[{"id":"erased",` + secret + `}]}`},
		{"append.a", `{"events":[{"type":"B"}]}`},
		{"erase.erased-secret", `{}`},
		{"snapshot.a", `{"version":0,"data":"secret"}`},
		{"metadata.a", `{"custom":{"c":"secret"}}`},
		{"subscription.create.a", `{"description":"secret"}`},
		{"subscription.fetch.a", `{}`},
		{"subscription.nack.a", `{"positions":[2],"park":true,"reason":"secret"}`},
	} {
		admin.Gets(200, "tenant-mine.write."+step[0], step[1])
	}
	return g, signer, at, admin
}

// TestAStreamTokenAtEveryRoute finds nothing but the events of the token's stream.
func TestAStreamTokenAtEveryRoute(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		_, signer, at, admin := startNarrow(t)
		bodies := []string{
			`{}`, `{"position":1}`, `{"id":"taken"}`, `{"snapshot":true}`, `{"snapshot_at":0}`, `{"backward":true}`,
			`{"query":{"all":true}}`, `{"query":{"items":[{"stream_prefixes":["s","a-"]},{"tags":["both"]}]}}`,
			`{"streams":["*"]}`, `{"streams":["a*"]}`, `{"STREAMS":null}`, `{"streams":["a"],"streams":["*"]}`,
			`{"after":1}`, `{"after":3}`, `{"after":4,"with_history":true}`, `{"from":1}`,
			`{"from_time":"2000-01-01T00:00:00Z"}`, "\xff\xfe{\x00}\x00",
			`{"events":[{"id":"taken","type":"A"}]}`, `{"events":[{"id":"taken","type":"A","stream":"a"}]}`,
			`{"events":[{"id":"erased","type":"A"}]}`,
			`{"appends":[{"stream":"a","events":[{"id":"taken","type":"A"}]}]}`,
		}
		hidden := []string{"secret", `"erasures"`}
		for _, position := range []string{"1", "3", "4"} {
			var info api.StoreInfoResponse
			body := admin.Gets(200, "tenant-mine.read.info?at="+position, "", `"history"`).Body
			if err := json.Unmarshal([]byte(body), &info); err != nil {
				t.Fatal(err)
			}
			hidden = append(hidden, string(info.History.Events()))
		}
		for _, claims := range []struct {
			role    api.Role
			streams string
			verbs   string
		}{
			{api.StreamReader, "a", "read.stream read.all read.query read.event"},
			{api.StreamWriter, "a", "read.stream read.all read.query read.event write.append write.appends"},
			{api.StreamWriter, "*", "read.stream read.all read.query read.event write.append write.appends"},
		} {
			tenant := at.As(signer.narrow(claims.role, jwt.MapClaims{"streams": []string{claims.streams}}))
			for _, v := range api.Verbs {
				path := exampleNames.Replace(strings.Replace(v.Subject(), "<store>", "tenant-mine", 1))
				open := v.Scope == api.ScopeStore && strings.Contains(claims.verbs+" ", v.Class+"."+v.Verb+" ")
				for i, body := range bodies {
					a := tenant.Ask(path, body)
					shows := func(text string) bool { return strings.Contains(a.Body, text) }
					if claims.streams == "a" && slices.ContainsFunc(hidden, shows) ||
						strings.Contains(a.Body, `"snapshot":`) || (i == 0 || !open) && open == (a.Status == 403) {
						t.Errorf("%v asks %s with %s: %s", claims, path, body, a.Body)
					}
				}
			}
		}
		admin.Gets(200, "tenant-mine.read.info", "", `"last_position":5,`)
	})
}

// TestAStreamTokenCannotProbe: its replies are the same whether or not another stream has what it guesses.
func TestAStreamTokenCannotProbe(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		_, signer, at, admin := startNarrow(t)
		admin.Gets(200, "tenant-mine.write.append.secret", `{"events":[`+
			strings.Repeat(`{"type":"Many"},`, 9999)+`{"type":"Many"}]}`)
		tenant := at.As(signer.narrow(api.StreamWriter, jwt.MapClaims{"streams": "a"}))
		const event = `"events":[{"type":"A","stream":"a"}]`
		for _, probe := range [][4]string{
			{"read.stream.%s", "", "secret", "absent"},
			{"read.event?id=%s", "", "taken", "vacant"},
			{"read.event?id=%s", "", "erased", "vacant"},
			{"read.query", `{"limit":1,"query":{"items":[{"types":["%s"]}]}}`, "Tsecret", "Tabsent"},
			{"read.query", `{"limit":1,"query":{"items":[{"types":["%s"]}]}}`, "Many", "None"},
			{"read.all", `{"limit":1,"backward":true,"query":{"items":[{"tags":["%s"]}]}}`, "tsecret", "tabsent"},
			{"read.all", `{"limit":1,"query":{"items":[{"stream_prefixes":["%s"]}]}}`, "a-secret", "a-absent"},
			{"write.append", `{"events":[{"type":"A","stream":"%s"}]}`, "secret", "absent"},
			{"write.append.a", `{` + event + `,"conditions":[{"stream":"%s","version":-1}]}`, "secret", "absent"},
			{"write.append", `{` + event + `,"conditions":[{"query":{"items":[{"tags":["%s"]}]}}]}`,
				"tsecret", "tabsent"},
			{"write.appends", `{"appends":[{` + event + `},{"stream":"%s","events":[{"type":"A"}]}]}`,
				"secret", "absent"},
			{"write.append.a", `{"events":[{"type":"A","id":"%s"}]}`, "taken", "erased"},
		} {
			ask := func(guess string) string {
				fill := strings.NewReplacer("%s", guess)
				a := tenant.Ask("tenant-mine."+fill.Replace(probe[0]), fill.Replace(probe[1]))
				reply, _, _ := strings.Cut(a.Body, `"applied"`)
				return strings.ReplaceAll(reply, guess, "")
			}
			if right, wrong := ask(probe[2]), ask(probe[3]); right != wrong {
				t.Errorf("%v gets %s and %s", probe, right, wrong)
			}
		}
		admin.Gets(200, "tenant-mine.read.info", "", `"last_position":10005,`)
	})
}

func TestWhatAStreamTokenMayDo(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		g, signer, at, admin := startNarrow(t)
		tenant := at.As(signer.narrow(api.StreamWriter,
			jwt.MapClaims{"streams": []string{"a", "cart.*"}, "types": []string{"A", "Cart*"}}))
		// More streams than are all woken by each event, so that one of them reads for the others.
		var all []*e2e.EventSource
		for range 10 {
			all = append(all, tenant.Follows("tenant-mine.read.all"))
		}
		whole := admin.Follows("tenant-mine.read.stream.secret?from=1")
		tenant.Gets(200, "tenant-mine.read.all?limit=1", "", `"events":[{"position":2,`, `"next":2`,
			`"selection":"`)
		tenant.Gets(200, "tenant-mine.read.query?query="+url.QueryEscape(`{"items":[{"types":["B"]}]}`), "",
			`"events":[{"position":5,`)
		tenant.Gets(200, "tenant-mine.read.all?streams=cart.1*", "", `"events":[]`)
		tenant.Gets(200, "tenant-mine.read.event?id=own", "", `"position":2`)

		admin.Appends("tenant-mine", "secret", "Later")
		tenant.Gets(200, "tenant-mine.read.all?after=5&wait_ms=100", "", `"events":[],"next":6`)
		tenant.Gets(200, "tenant-mine.write.append.cart.1",
			`{"events":[{"type":"CartFilled"}],"conditions":[{"stream":"a","version":1}]}`)
		whole.Has("1-1 Later")
		for _, s := range all {
			s.Has("1-2 A", "1-5 B", "1-7 CartFilled")
		}
		const cloudEvent = `{"specversion":"1.0","id":"1","source":"/","type":"%s"}`
		for typ, status := range map[string]int{"A": 200, "AB": 403} {
			tenant.Gets(status, "tenant-mine.write.append.a", `{"events":[{"type":"A"},{"type":"`+typ+`"}]}`)
			tenant.Gets(status, "tenant-mine.write.appends", `{"appends":[{"stream":"a","events":[{"type":"`+typ+`"}]}]}`)
			tenant.With("Ce-Type: "+typ).Gets(status, "tenant-mine.write.append.a", `{"events":[{"type":"A"}]}`)
			tenant.Gets(status, "tenant-mine.write.append.a", fmt.Sprintf(cloudEvent, typ))
			tenant.With("Content-Type: application/cloudevents-batch+json").
				Gets(status, "tenant-mine.write.append.a", "["+fmt.Sprintf(cloudEvent, typ)+"]")
		}
		tenant.Gets(403, "tenant-mine.write.append?name=secret", `{"events":[{"type":"A"}]}`)
		if !strings.Contains(e2e.MetricsOf(t, g.Nodes[0]), `quorate_forbidden_total{user="web"} 6`) {
			t.Error("the refusals are not counted")
		}

		tenant.Gets(403, "tenant-mine.write.append.a", `{"events":[{"type":"A","metadata":{"Quorate-User":"boss"}}]}`)
		// This event is too large until the leader has named the user in its metadata.
		tenant.Gets(413, "tenant-mine.write.appends", `{"appends":[{"stream":"secret","events":[{"type":"Z",`+
			`"metadata":{},"data":"`+strings.Repeat("x", 1<<20-3)+`"}]}]}`)
		tenant.Gets(413, "tenant-mine.write.append.a",
			`{"events":[{"type":"A","metadata":{"ce-x":"`+strings.Repeat("x", 16<<10)+`"}}]}`, "metadata")
		for types, status := range map[string]int{"*": 403, "$d*": 200} {
			at.As(signer.narrow(api.StreamWriter, jwt.MapClaims{"streams": "a", "types": types})).
				Gets(status, "tenant-mine.write.append.a", `{"events":[{"type":"$dropped"}]}`)
		}
		tenant.With("Content-Type: application/cloudevents-batch+json", "Ce-Type: Z").
			Gets(403, "tenant-mine.write.append.a", "[]", "does not include Z")
		admin.Gets(200, "tenant-mine.read.query", `{"query":{"items":[{"types":["Z"]}]}}`, `"events":[]`)
		for _, claim := range []string{
			"type", "Types", "event_types", "eventTypes", "type_prefixes", "x-types", "writeTypes",
		} {
			at.As(signer.narrow(api.StreamWriter, jwt.MapClaims{"streams": "a", claim: []string{"A"}})).
				Gets(401, "tenant-mine.read.all", "", "name it types")
		}
		at.As(signer.narrow(api.StreamWriter, jwt.MapClaims{"streams": "a", "b": obj{"c": obj{"type_prefixes": "A"}}})).
			Gets(401, "tenant-mine.read.all", "", "b.c.type_prefixes")
		for _, streams := range [][]string{{"*", "!admin-*"}, {"a", "!a"}, {"admin-1", "-admin-*"}, {"*", "-42"}} {
			at.As(signer.narrow(api.StreamReader, jwt.MapClaims{"streams": streams})).
				Gets(401, "tenant-mine.read.all", "", "excludes nothing")
		}
		at.As(signer.narrow(api.StreamReader, jwt.MapClaims{"streams": "a", "cnf": obj{"jkt": "a"}})).
			Gets(401, "tenant-mine.read.all", "", "claim cnf")
		for _, claim := range []string{"token_type", "token_use", "typ", "type"} {
			at.As(signer.narrow(api.StreamWriter, jwt.MapClaims{"streams": "a", "types": "*", claim: "Refresh"})).
				Gets(401, "tenant-mine.read.all", "", "refresh token")
		}
		const empty = `"events":[{"id":"empty","type":"A","data":null,"data_base64":""}]}`
		tenant.Gets(200, "tenant-mine.write.appends", `{"appends":[{"stream":"a",`+empty+"]}")
		tenant.Gets(200, "tenant-mine.write.append.a", "{"+empty, `"duplicate":true`)
		at.As(signer.narrow(api.StreamReader, jwt.MapClaims{"streams": "a", "types": "A"})).
			Gets(401, "tenant-mine.read.all", "", "limits only appends")
		at.As(signer.narrow(api.StreamWriter, jwt.MapClaims{"streams": "a"})).Gets(400, "tenant-mine.write.append.a",
			`{"events":[{"type":"A","time":"2020-01-01T00:00:00+24:00"}]}`, "offset of 24 hours")
		at.As(signer.narrow(api.StreamWriter, jwt.MapClaims{"streams": "a", "app": obj{"types": []string{"A"}}})).
			Gets(401, "tenant-mine.read.all", "", "app.types")
		at.As(signer.narrow(api.StreamWriter, jwt.MapClaims{"streams": "a", "type": "Bearer"})).
			Gets(403, "tenant-mine.write.append.a", `{"events":[{"type":"A","metadata":{"quorate-user":"x"}}]}`)
		at.As(signer.narrow(api.StreamWriter, jwt.MapClaims{"streams": "a", "types": []string{}})).
			Gets(403, "tenant-mine.write.append.a", `{"events":[{"type":"A"}]}`)
		at.As(signer.narrow(api.StreamWriter, jwt.MapClaims{"streams": "*"})).Gets(409, "tenant-mine.write.append.a",
			`{"events":[{"type":"A"}],"conditions":[{"query":{"items":[{"tags":["both"]}]}}]}`)
		for _, claims := range []jwt.MapClaims{{}, {"streams": []string{}}, {"streams": 1}, {"streams": "a*b"},
			{"streams": `["a"]`}, {"streams": "a,b"}} {
			at.As(signer.narrow(api.StreamReader, claims)).Gets(401, "tenant-mine.read.all", "", "streams")
		}
		// With the other roles, a provider's claims of these names mean nothing.
		at.As(signer.narrow(api.Reader, jwt.MapClaims{"streams": 1, "types": true})).
			Gets(200, "tenant-mine.read.all", "", "secret")

		// Headers about the cause never refuse an append.
		e2e.Succeeds(t)(g.Admin.CreateStore(t.Context(), "tenant-mine",
			api.ConfigPutRequest{Options: &api.StoreOptions{Limits: api.Limits{MaxEventBytes: 100}}}))
		testcluster.Eventually(t, "the limit applies", func() error {
			if a := admin.Ask("tenant-mine.write.append.b",
				`{"events":[{"type":"A","data":"`+strings.Repeat("x", 200)+`"}]}`); a.Status != 413 {
				return errors.New(a.Body)
			}
			return nil
		})
		tenant.With("Traceparent: 00-"+strings.Repeat("1", 32)+"-"+strings.Repeat("1", 16)+"-01").
			Gets(200, "tenant-mine.write.append.a", `{"events":[{"type":"A","data":"`+strings.Repeat("x", 70)+`"}]}`)
		tenant.With("Ce-Type: A", "Ce-Correlationid: "+strings.Repeat("c", 50), "Content-Type: application/json").
			Gets(200, "tenant-mine.write.append.a", `"`+strings.Repeat("x", 70)+`"`)
		tenant.Gets(400, "tenant-mine.read.all?streams=a,cart.1", "", "comma")
	})
}

func TestHeadersOfAStreamToken(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		_, signer, at, _ := startNarrow(t)
		tenant := at.As(signer.narrow(api.StreamWriter, jwt.MapClaims{"streams": "a"}))
		tenant.With("Correlation-Id: c", "Causation-Id: "+strings.Repeat("x", 513)).
			Gets(200, "tenant-mine.write.append.a", `{"events":[{"type":"A"}]}`)
		tenant.Gets(200, "tenant-mine.read.event?position=6", "", `"web","correlation-id":"c"}`)
		tenant.With("Ce-Correlationid: c%20").
			Gets(200, "tenant-mine.write.appends", `{"appends":[{"stream":"a","events":[{"type":"A"}]}]}`)
		tenant.Gets(200, "tenant-mine.read.stream.a?backward&limit=1", "", `"correlation-id":"c "}`)
		tenant.With("Content-Type: application/cloudevents-batch+json", "Store-Incarnation: 9").
			Gets(409, "tenant-mine.write.append.a", "[]", "another cluster")
	})
}

// TestMarksOfAStreamToken: the plain mark of another stream's event would reveal its version and its time.
func TestMarksOfAStreamToken(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		_, signer, at, admin := startNarrow(t)
		tenant := at.As(signer.narrow(api.StreamWriter, jwt.MapClaims{"streams": "a"}))
		admin.Appends("tenant-mine", "secret", "S")
		const path = "tenant-mine.read.all?after=5&history&streams=a"
		narrow, wide := tenant.Follows(path), admin.Follows(path)
		narrow.Has(":")
		wide.Has(":")
		own := narrow.LastID
		for _, plain := range []string{wide.LastID, admin.Follows("tenant-mine.read.all?after=5&history").Next()} {
			if !strings.HasPrefix(own, "1-6-6.") || own == plain {
				t.Fatalf("the token gets the id %s, and an admin %s", own, plain)
			}
			tenant.With("Last-Event-ID: "+plain, "Accept: text/event-stream").Gets(409, path, "")
		}
		admin.Appends("tenant-mine", "a", "C")
		for _, caller := range []e2e.Caller{tenant, admin} {
			if next := caller.With("Last-Event-ID: " + own).Follows(path).Next(); !strings.HasPrefix(next, "1-7-") {
				t.Errorf("after %s comes %s", own, next)
			}
		}
	})
}

// TestAPageRevealsNoTimeOfAnotherStream: the read looks at the whole stream, whatever the store's time index says.
func TestAPageRevealsNoTimeOfAnotherStream(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		_, signer, at, admin := startNarrow(t)
		tenant := at.As(signer.narrow(api.StreamReader, jwt.MapClaims{"streams": "a"}))
		in := func(hours time.Duration) string { return time.Now().Add(hours * time.Hour).UTC().Format(time.RFC3339) }
		admin.Gets(200, "tenant-mine.write.append.secret", `{"events":[{"type":"S","time":"`+in(2)+`"}]}`)
		admin.Appends("tenant-mine", "a", "A", "A")
		const path = "tenant-mine.read.stream.a?backward&from_time="
		before := tenant.Gets(200, path+in(1), "")
		after := tenant.Gets(200, path+in(3), "")
		const next = `"next":0,`
		if !strings.Contains(before.Body, next) || !strings.Contains(after.Body, next) {
			t.Errorf("before the other stream's event, the page is %s, and after it %s", before.Body, after.Body)
		}
	})
}

// TestARenewedTokenMissesNoStream: resuming would skip the earlier events of a stream that the new token adds.
func TestARenewedTokenMissesNoStream(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		_, signer, at, admin := startNarrow(t)
		with := func(streams ...string) e2e.Caller {
			return at.As(signer.narrow(api.StreamReader, jwt.MapClaims{"streams": streams}))
		}
		const all, one = "tenant-mine.read.all?history", "tenant-mine.read.stream.a?history"
		for _, c := range []struct {
			path    string
			renewed e2e.Caller
			resumes bool
		}{
			{all, with("b", "a"), true}, {all, with("a", "b", "secret"), false}, {all, with("*"), false},
			{all, admin, false}, {all + "&streams=a", with("a", "secret"), true}, {one, with("a", "secret"), true},
		} {
			first := with("a", "b").Follows(c.path)
			first.Next()
			renewed := c.renewed.With("Last-Event-ID: " + first.LastID)
			if !c.resumes {
				renewed.With("Accept: text/event-stream").Gets(409, c.path, "", "other streams")
			} else if got, want := renewed.Follows(c.path).Next(), first.Next(); got != want {
				t.Errorf("%s resumes with %s, want %s", c.path, got, want)
			}
		}
	})
}

func TestAStreamTokenExpiresDuringARequest(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		_, signer, at, admin := startNarrow(t)
		token, _ := jwt.NewWithClaims(jwt.SigningMethodEdDSA, jwt.MapClaims{
			"iss": "shop-app", "aud": "quorate", "exp": time.Now().Add(time.Second).Unix(),
			"store": "tenant-mine", "role": api.StreamReader, "streams": "a",
		}).SignedString(signer.key)
		defer time.AfterFunc(1500*time.Millisecond, func() {
			admin.Ask("tenant-mine.write.append.a", `{"events":[{"type":"Late"}]}`)
		}).Stop()
		at.As(token).Gets(401, "tenant-mine.read.stream.a?min_position=6", "", "continue with a new one")
	})
}

// TestAStreamTokenDuringAnUpgrade: a node of the last release refuses the token, and never answers for it with the
// events of other streams.
func TestAStreamTokenDuringAnUpgrade(t *testing.T) {
	old := testcluster.Released(t, testcluster.LastRelease)
	t.Parallel()
	c, signer := testcluster.New(t, 3), newTeamSigner()
	c.ServeAPI()
	c.Use(old)
	c.StartAll()
	cl := c.Client()
	e2e.Succeeds(t)(cl.CreateStore(e2e.Patiently(t), "tenant-mine",
		api.ConfigPutRequest{Options: &api.StoreOptions{Nodes: "n3"}}))
	e2e.Succeeds(t)(cl.PutUser(e2e.Patiently(t),
		"web", api.UserPutRequest{Signer: signerOf(signer), Grants: []api.Grant{e2e.GrantOf(api.Writer, "tenant-*")}}))
	e2e.AppendAs(t, cl, "tenant-mine", "secret")
	upgrade := func(nodes ...*testcluster.Node) {
		c.Use(testcluster.Binary(t))
		for _, n := range nodes {
			n.Stop()
			n.Start()
			c.WaitReady()
		}
	}
	token := signer.narrow(api.StreamWriter, jwt.MapClaims{"streams": "a"})
	upgrade(c.Nodes[0])
	c.WaitOld(c.Nodes[0], "n2", "n3")
	e2e.CallerAt(t, c.Nodes[2]).As(token).Gets(401, "tenant-mine.read.all", "", "role")
	tenant := e2e.CallerAt(t, c.Nodes[0]).As(token)
	tenant.Appends("tenant-mine", "a", "A")
	tenant.Gets(403, "tenant-mine.write.append.secret", `{"events":[{"type":"A"}]}`)
	// Its fetches do not say whether they need an acknowledgement.
	local := e2e.CallerAt(t, c.Nodes[0])
	local.Gets(200, "tenant-mine.write.subscription.create.s", "{}")
	local.Gets(200, "tenant-mine.write.subscription.fetch.s", "{}", `"position":2`)
	local.Gets(200, "tenant-mine.read.subscription.s", "", `"lag":2`)
	// It cannot warn of a key that it ignores.
	local.With("Idempotency-Key: k").Gets(200, "tenant-mine.write.metadata.a", `{"custom":{}}`, "may take effect twice")
	local.With("Nats-Msg-Id: k").Gets(200, "tenant-mine.write.metadata.a", `{"custom":{}}`, "may take effect twice")
	local.With("Idempotency-Key: k").Gets(200, "config.submit.put.other", "{}", "may take effect twice")
	local.Gets(200, "config.write.put.padded", "{}")
	local.With("If-None-Match: *").Gets(200, "padded.write.append.seat", `{"events":[{"type":"A"}]}`, "0.4.0 ignores")
	local.With(`If-Match: "0"`, "Expected-Version: 0").
		Gets(200, "padded.write.append.seat", `{"events":[{"type":"A"}]}`, "even if the stream was deleted")
	local.With("Ce-Type: A", "Ce-Id: 7%20").Gets(200, "padded.write.append.a", "{}", "may be stored twice")
	// The leader would read these differently.
	tenant.Gets(400, "tenant-mine.write.appends",
		`{"appends":[{"stream":"secret","events":[{"type":"A","tags":["\ud83d"]}]}]}`)
	tenant.With("Content-Type: application/cloudevents+json, application/json", "Ce-Type: Z").
		Gets(200, "tenant-mine.write.append.a", `{"specversion":"1.0","id":"1","type":"B"}`)
	// The leader would compare an event that has a source with the removed events of other streams.
	tenant.Gets(api.ErrFeature.Code, "tenant-mine.write.append.a",
		`{"events":[{"type":"A","metadata":{"ce\u002dsource":"/"}}]}`, "source")
	tenant.Gets(200, "tenant-mine.read.event?position=3", "", `"type":"B"`)
	tenant.Gets(200, "tenant-mine.read.event?position=1", "", `"events":[]`)
	tenant.Gets(api.ErrFeature.Code, "tenant-mine.read.all", "", "upgrade n2, n3")
	upgrade(c.Nodes[1:]...)
	testcluster.Eventually(t, "the token reads the store", func() error {
		if a := tenant.Ask("tenant-mine.read.all", ""); !strings.Contains(a.Body, `"events":[{"position":2,`) {
			return errors.New(a.Body)
		}
		return nil
	})
	// The cluster can still go back to a release that cannot remember a request id.
	local.Gets(api.ErrFeature.Code, "tenant-mine.write.delete.a", `{"request_id":"r"}`, "request_id")
	local.With("Idempotency-Key: r").Gets(200, "tenant-mine.write.delete.a", "{}", `"changed":true`)
}
