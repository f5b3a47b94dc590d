package clients

import (
	"bufio"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
)

// TestAStreamSuitsItsLibrary: all other clients keep the usual form.
func TestAStreamSuitsItsLibrary(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		g, signer, _ := startSigned(t, 1)
		wide := e2e.CallerAt(t, g.Nodes[0]).As(signer.token(api.Writer, "tenant-mine", time.Hour))
		narrow := e2e.CallerAt(t, g.Nodes[0]).As(signer.narrow(api.StreamReader, jwt.MapClaims{"streams": "s"}))
		wide.Appends("tenant-mine", "s", "A")
		const browser, polyfill, plain = "User-Agent: Mozilla/5.0", "Cache-Control: no-cache", "text/event-stream"
		for i, c := range []struct {
			at                  e2e.Caller
			query, first, typed string
		}{
			{narrow, "", "id", plain},
			{narrow.With(browser), "", "data", plain},
			{narrow.With("Sec-Fetch-Mode: cors"), "", "data", plain},
			{narrow.With(polyfill), "", "data", plain},
			{wide.With(browser, polyfill), "", "id", plain},
			{wide.With(browser), "?history", "data", plain},
			{wide.With("User-Agent: python-requests/2.32.3"), "", "id", plain + "; charset=utf-8"},
		} {
			res, err := c.at.With("Accept: "+plain).Send("tenant-mine.read.stream.s"+c.query, "")
			e2e.Succeeds(t)(nil, err)
			var fields []string
			for lines := bufio.NewScanner(res.Body); len(fields) < 5 && lines.Scan(); {
				field, _, _ := strings.Cut(lines.Text(), ":")
				fields = append(fields, field)
			}
			res.Body.Close()
			second := map[string]string{"id": "data", "data": "id"}[c.first]
			if !slices.Equal(fields, []string{"retry", "", c.first, second, ""}) ||
				res.Header.Get("Content-Type") != c.typed {
				t.Errorf("case %d: %s has the fields %q", i, res.Header.Get("Content-Type"), fields)
			}
		}
	})
}

// TestATokenInTheURLBehindAGateway: the browser sends the gateway's password with each request.
func TestATokenInTheURLBehindAGateway(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		g, signer, _ := startSigned(t, 1)
		token := signer.narrow(api.StreamReader, jwt.MapClaims{"streams": "s"})
		with := func(password string) e2e.Caller {
			pair := base64.StdEncoding.EncodeToString([]byte("staging:" + password))
			return e2e.CallerAt(t, g.Nodes[0]).With("Authorization: Basic " + pair)
		}
		with("letmein").Gets(200, "tenant-mine.read.all?access_token="+token, "")
		with("letmein").Gets(403, "tenant-mine.read.stream.other?access_token="+token, "")
		e2e.CallerAt(t, g.Nodes[0]).As("of.a.gateway").Gets(200, "tenant-mine.read.all?access_token="+token, "")
		with("letmein").Gets(401, "tenant-mine.read.all", "")
		with(token).Gets(400, "tenant-mine.read.all?access_token="+token, "", "several tokens")
	})
}

// TestATokenAppendsOnlyPortableJSON: one event that a consumer cannot decode would fail those of other tenants.
func TestATokenAppendsOnlyPortableJSON(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		g, signer, _ := startSigned(t, 1)
		wide := e2e.CallerAt(t, g.Nodes[0]).As(signer.token(api.Writer, "tenant-mine", time.Hour))
		narrow := e2e.CallerAt(t, g.Nodes[0]).As(signer.narrow(api.StreamWriter, jwt.MapClaims{"streams": "s"}))
		nested := func(n int) string { return strings.Repeat("[", n) + strings.Repeat("]", n) }
		for value, status := range map[string]int{
			nested(49): 200, `["\ud83d\ude00",{"a":"\u0000"},-1.7976931348623157E+308,5e-324,12345678901234567890123]`: 200,
			`{"a":1,"\u0061":2}`: 400, `{"\u0000a":1}`: 400, `{"` + strings.Repeat("a", 1001) + `":1}`: 400,
			"1.8e308": 400, "1e-9999999999": 400,
			nested(51): 400, `"\ud83d"`: 400, `{"\ud83d":1}`: 400, "1e999": 400, "0." + strings.Repeat("1", 999): 400,
		} {
			event := `"events":[{"type":"A","data":` + value + `}]}`
			wide.Gets(200, "tenant-mine.write.append.s", "{"+event)
			narrow.Gets(status, "tenant-mine.write.append.s", "{"+event)
			narrow.Gets(status, "tenant-mine.write.appends", `{"appends":[{"stream":"s",`+event+"]}")
			narrow.Gets(status, "tenant-mine.write.append.s", `{"events":[{"type":"A","metadata":{"a":`+value+`}}]}`)
			narrow.With("ce-type: A", "Content-Type: application/json").
				Gets(status, "tenant-mine.write.append.s", value)
		}
		for label, status := range map[string]int{
			`"content-type":"application/json"`: 400, `"ce-datacontenttype":"application/a+json"`: 400,
			`"content-type":"text/json"`: 400, `"ce-source":"http://my app/%zz"`: 400, `"ce-dataschema":"::"`: 400,
			`"ce-source":" /es/tenant-other"`: 400, `"ce-dataschema":"v1"`: 400, `"ce-dataschema":"urn:a:v1"`: 200,
			`"ce-time":"2020-01-01 10:00:00+00"`: 400, `"ce-time":"2020-01-01T10:00:00.5+01:00"`: 200,
			`"ce-source":"/es/tenant-other"`: 403, `"ce-source":"/estate"`: 200,
			`"content-type":"image/png"`: 200, `"by":"web"`: 200,
		} {
			event := `{"events":[{"type":"A","data_base64":"e2JhZA==","metadata":{` + label + `}}]}`
			wide.Gets(200, "tenant-mine.write.append.s", event)
			narrow.Gets(status, "tenant-mine.write.append.s", event)
		}
		narrow.With("ce-type: A", "Content-Type: text/json").Gets(200, "tenant-mine.write.append.s", `{"n":1}`)
	})
}

// TestAFetchWithoutAcksThroughAProxy: the node cannot see whether the proxy's client has got the events.
func TestAFetchWithoutAcksThroughAProxy(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		g, signer, _ := startSigned(t, 1)
		direct := e2e.CallerAt(t, g.Nodes[0]).As(signer.token(api.Writer, "tenant-mine", time.Hour))
		proxied := direct.With("X-Forwarded-For: ::1")
		direct.Appends("tenant-mine", "s", "A")
		for i, c := range []struct {
			at     e2e.Caller
			config string
			warns  bool
		}{{proxied, `{"ack":"none"}`, true}, {proxied, "{}", false}, {direct, `{"ack":"none"}`, false}} {
			direct.Gets(200, fmt.Sprint("tenant-mine.write.subscription.create.s", i), c.config)
			a := c.at.Gets(200, fmt.Sprint("tenant-mine.write.subscription.fetch.s", i), `{"wait_ms":5000}`, `"type":"A"`)
			if strings.Contains(a.Warning, "proxy") != c.warns || a.Header.Get(api.HeaderWarning) != a.Warning {
				t.Errorf("case %d: %q in the header, and %s", i, a.Header.Get(api.HeaderWarning), a.Body)
			}
		}
	})
}

// TestATokenWithABrokenName: a signer in JavaScript has cut a name inside an emoji.
func TestATokenWithABrokenName(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		g, signer, _ := startSigned(t, 1)
		ask := func(status int, streams, types string) {
			t.Helper()
			claims := jwt.MapClaims{"streams": json.RawMessage(streams), "types": json.RawMessage(types)}
			e2e.CallerAt(t, g.Nodes[0]).As(signer.narrow(api.StreamWriter, claims)).
				Gets(status, "tenant-mine.read.all", "")
		}
		ask(200, `["ann\ud83d\ude00"]`, `["A"]`)
		ask(401, `["ann\ud83d"]`, `["A"]`)
		ask(401, `["ann"]`, `["A\ud83d*"]`)
	})
}
