package clients

import (
	"crypto/sha256"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
)

func TestATransferThatARetryRepeatsWarnsOfItsKey(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		_, at := startAPI(t, 3)
		at = at.With("Idempotency-Key: k")
		at.Gets(200, "cluster.write.transfer.orders", "{}", "twice")
		if a := at.Gets(200, "cluster.write.transfer.orders", `{"to":"n2"}`); a.Warning != "" {
			t.Errorf("a transfer to a named node warns: %s", a.Warning)
		}
	})
}

// TestADoubtfulRequestSucceedsWithAWarning: the right form of each request gets none, at the leader or another node.
func TestADoubtfulRequestSucceedsWithAWarning(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		g, signer, _ := startSigned(t, 3)
		wide := signer.token(api.Admin, "tenant-mine", time.Hour)
		narrow := signer.narrow(api.StreamWriter, jwt.MapClaims{"streams": []string{"s"}})
		query := func(item string) string { return `{"query":{"items":[{` + item + `}]}}` }
		const event, identified = `{"events":[{"type":"A"}]}`, `{"events":[{"type":"A","id":"own"}]}`
		const cloud = "ce-type: A|ce-source: /s|Content-Type: application/json|"
		const structured = `{"specversion":"1.0","type":"A","source":"/s",`
		const envelope = "Content-Type: application/cloudevents+json|"
		const batch = "Content-Type: application/cloudevents-batch+json|"
		guarded := func(item string) string { return `"events":[{"type":"A"}],"conditions":[` + query(item) + `]}` }
		after := func(position int) string {
			return fmt.Sprintf(`"events":[{"type":"A"}],"conditions":[{"after":%d,`, position) +
				`"query":{"items":[{"tags":["n"]}]}}]}`
		}
		tagged := func(tags string) string { return `{"events":[{"type":"A","tags":[` + tags + `]}]}` }
		one := func(fields string) string { return `{"events":[{"type":"A",` + fields + `}]}` }
		inAppends := func(body string) string { return `{"appends":[{"stream":"s",` + body[1:] + `]}` }
		afterAPage := func(tag string) string {
			large := `"type":"A","data":"` + strings.Repeat("x", api.MaxPageBytes/2) + `"`
			return `{"events":[{"id":"p1",` + large + `},{"id":"p2",` + large + `},{"id":"p3",` + large +
				`,"tags":["` + tag + `"]}]}`
		}
		const sourced = `"metadata":{"ce-source":"/s"}`
		const browser = "User-Agent: Mozilla/5.0|Origin: https://a.example|Sec-Fetch-Site: same-origin"
		const asForm = "ce-type: A|Content-Type: application/x-www-form-urlencoded"
		with := func(role api.Role, claim string, value ...string) string {
			list := append([]string{}, value...)
			return signer.narrow(role, jwt.MapClaims{"streams": []string{"s", "42", "-42"}, "types": "*", claim: list})
		}
		long, long100K := strings.Repeat("c", api.MaxTraceHeader+1), strings.Repeat("c", 100<<10)
		const appends = `{"appends":[{"stream":"s","events":[{"type":"A"}]}]}`
		future := `{"from_time":"` + time.Now().Add(time.Hour).Format(time.RFC3339) + `"}`
		cases := []struct{ token, path, headers, body, warning string }{
			{wide, "write.append.s", "Idempotency-Key: k", event, ""},
			{wide, "write.append.s", "Idempotency-Key: own", identified, ""},
			{wide, "write.append.s", "Idempotency-Key: other", identified, "same ids"},
			{narrow, "write.append.s", "Idempotency-Key: other", identified, "same ids"},
			{wide, "write.append.s", "X-Idempotency-Key: k", event, "name it Idempotency-Key"},
			{wide, "write.append.s", `Idempotency-Key: ""`, event, "is empty"},
			{wide, "write.append.s", cloud + "ce-id: 1|ce-tags: vip", "{}", ""},
			{wide, "write.append.s", cloud + "ce-id: a%2Fb%20c", "{}", ""},
			{wide, "write.append.s", cloud + "ce-id: /a/b%20c", "{}", ""},
			{wide, "write.append.s", cloud + "ce-id: /a/b%2Fc", "{}", "seems not to encode"},
			{wide, "write.append.s", cloud + "ce-id: d|ce-dataschema: /a%20b", "{}", "seems not to encode"},
			{wide, "write.append.s", cloud + "ce-id: e|ce-subject: https://a.example/%7Bb%7D", "{}", "not to encode"},
			{wide, "write.append.s", cloud + "ce-id: 50%25 off", "{}", "not to encode"},
			{wide, "write.append.s", "X-Forwarded-For: ::1", event, "through a proxy"},
			{narrow, "write.append.s", "X-Forwarded-For: ::1", `{"events":[{"type":"A","data":{"id":7}}]}`, "a proxy"},
			{wide, "write.append.s", "X-Forwarded-For: ::1|X-Expected-Sequence: 99", event, "precondition is ignored"},
			{with(api.Writer, "types", "B"), "write.append.s", "X-Forwarded-For: ::1", event, "limit nothing"},
			{wide, "write.append.s", envelope, structured + `"id":{}}`, "neither a string nor a number"},
			{narrow, "write.append.s", envelope, structured + `"id":""}`, "id is empty"},
			{wide, "write.append.s", cloud + "ce-id: ", "{}", "id is empty"},
			{narrow, "write.append.s", cloud + "Idempotency-Key: e1|ce-id: ", "{}", ""},
			{narrow, "write.append.s", envelope + "Idempotency-Key: e2", structured + `"id":""}`, ""},
			{wide, "write.append.s", asForm, " 1", "white space is dropped"},
			{wide, "read.streams?after=a+1", "", "", "write a plus"},
			{narrow, "write.appends", "X-Real-IP: ::1", appends, "through a proxy"},
			{narrow, "write.append.s", "X-Forwarded-For: ::1|Idempotency-Key: p", event, ""},
			{wide, "write.append.s", "X-Forwarded-For: ::1", identified, ""},
			{wide, "write.append.s", "Idempotency-Key: t", tagged(`"a","b"`), ""},
			{narrow, "write.append.s", "Idempotency-Key: t", tagged(`"b","a"`), ""},
			{wide, "write.append.s", "Idempotency-Key: t", tagged(`"c"`), "other tags"},
			{wide, "write.appends", "", inAppends(one(`"id":"t","tags":["a","b"]`)), ""},
			{narrow, "write.appends", "", inAppends(one(`"id":"t","tags":["c"]`)), "other tags"},
			{wide, "write.append.s", "", one(`"id":"u","time":"2020-01-01T10:00:00.1234567+01:00"`), ""},
			{wide, "write.append.s", "", one(`"id":"u","time":"2020-01-01T09:00:00.1234567Z","metadata":{"a":1}`), ""},
			{wide, "write.append.s", "", one(`"id":"u","time":"2020-01-01T10:00:00Z"`), "another time"},
			{wide, "write.appends", "", inAppends(one(`"id":"u","time":"2020-01-01T10:00:00Z"`)), "another time"},
			{wide, "write.append.s", "Idempotency-Key: m|traceparent: a", one(`"metadata":{"a":[1, 2],"b":1}`), ""},
			{narrow, "write.append.s", "Idempotency-Key: m|traceparent: b", one(`"metadata":{"b":1,"a":[1,2]}`), ""},
			{narrow, "write.append.s", "Idempotency-Key: m", one(`"metadata":{"a":[1,2]}`), "other metadata"},
			{wide, "write.append.s", cloud + "ce-id: v|ce-time: 2020-01-01T10:00:00Z|ce-subject: a", "{}", ""},
			{narrow, "write.append.s", cloud + "ce-id: v|ce-time: 2021-01-01T10:00:00Z|ce-subject: a", "{}",
				"another time"},
			{wide, "write.append.s", cloud + "ce-id: v|ce-time: 2020-01-01T10:00:00Z|ce-subject: b", "{}", "subject"},
			{wide, "write.append.s", cloud + "Idempotency-Key: w|ce-time: 2020-01-01T10:00:00Z", "{}", ""},
			{wide, "write.append.s", cloud + "Idempotency-Key: w|ce-time: 2020-01-01T11:00:00+01:00", "{}", ""},
			{wide, "write.append.s", "Idempotency-Key: c|Correlation-Id: 1", event, ""},
			{wide, "write.append.s", "Idempotency-Key: c|Correlation-Id: 2", event, ""},
			{wide, "write.append.s", "Idempotency-Key: two", one(`"data":1},{"type":"A","metadata":{"a":1}`), ""},
			{wide, "write.append.s", "Idempotency-Key: two", one(`"data":1},{"type":"A","metadata":{"a":2}`),
				"other metadata"},
			{wide, "write.append.s", "Idempotency-Key: three", one(`"data":1},{"type":"A"},{"type":"A"`), ""},
			{wide, "write.append.s", "Idempotency-Key: three", one(`"data":1},{"type":"A"`), "another number"},
			{wide, "write.append.s", cloud + "ce-id: x|ce-order: 1|ce-knativebrokerttl: 2", "{}", ""},
			{narrow, "write.append.s", envelope, structured + `"id":"x","order":"1","data":{}}`, ""},
			{wide, "write.append.s", cloud + "ce-id: x|ce-order: 2", "{}", "another extension"},
			{wide, "write.append.s", cloud + "ce-id: x", "{}", "another extension"},
			{wide, "write.append.s", "", `{"expected_version":null,` + event[1:], ""},
			{narrow, "write.append.s", "Sec-Fetch-Mode: cors", `{"expected_version":null,` + identified[1:], "NaN"},
			{wide, "write.appends", "Sec-Fetch-Mode: cors", inAppends(`{"expected_version":null,` + event[1:]), "NaN"},
			{wide, "write.append.s", "User-Agent: axios/1", `{"expected_version": null,` + event[1:], "NaN"},
			{wide, "write.append.t", "", one(`"id":"None"`), "id seems to be a missing"},
			{wide, "write.appends", "", inAppends(one(`"id":"00000000-0000-0000-0000-000000000000"`)), "missing"},
			{wide, "write.append.s", "Idempotency-Key: src", one(sourced + `},{"type":"A",` + sourced), ""},
			{wide, "write.append.s", "Sec-Fetch-Mode: cors", one(`"id":"y","data":{"expected_version":null}`), ""},
			{wide, "write.append.s", "Idempotency-Key: undefined", event, "missing value"},
			{wide, "write.append.s", envelope + "ce-type: A", structured + `"id":"28","data":1,"data":2}`, "twice"},
			{narrow, "write.append.s", "", one(`"id":"x1","tags":["a"]`), ""},
			{wide, "write.append.t", "", one(`"id":"x2"`), ""},
			{narrow, "write.append.s", "", one(`"id":"x3"`), ""},
			{narrow, "write.append.s", "", one(`"id":"x1","tags":["a"]},{"type":"A","id":"x3"`), "cannot be compared"},
			{wide, "write.append.s", "Idempotency-Key: big", one(`"metadata":{"a":"` + long100K + `"}`), ""},
			{wide, "write.append.s", "Idempotency-Key: big", one(`"metadata":{"a":""}`), "cannot be compared"},
			{wide, "write.append.s", "", afterAPage("a"), ""},
			{wide, "write.append.s", "", afterAPage("b"), "other tags"},
			{wide, "write.metadata.s", "If-Match: *", "{}", "metadata does not change"},
			{wide, "read.event?id=a+b", "", "", "stands for a space"},
			{wide, "read.query?query=" + url.QueryEscape(`{"items": [{"tags":["a"]}]}`), "", "", ""},
			{wide, "read.query?query=" + url.QueryEscape(`{"items":[{"tags":["a b"]}]}`), "", "", "for a space"},
			{wide, "write.subscription.create.keyed", "Idempotency-Key: k", "{}", "twice"},
			{wide, "read.all", "", `{"streams": null}`, "is null"},
			{wide, "write.append.s", "X-History-Id: 1", event, ""},
			{wide, "write.append.s", "ES-Store-History: a", event, "precondition is ignored"},
			{wide, "write.append.s", "Last-Event-History: none", event, ""},
			{wide, "write.append.s", cloud + "ce-id: 2|ce-tags: [vip]", "{}", "brackets"},
			{narrow, "write.append.s", cloud + "ce-id: 3|ce-expectedversion: 0", "{}", "not checked"},
			{wide, "write.append.s", "", structured + `"id":"4","expectedversion":0}`, "not checked"},
			{wide, "write.append.s", "", structured + `"Id":"5"}`, ""},
			{wide, "write.append.s", "", structured + `"id":"6","Subject":"x"}`, "capital"},
			{wide, "write.append.s", cloud + "ce-id: 7|ce-time: 2020-01-01T10:00:00+01:00", "{}", ""},
			{wide, "write.append.s", cloud + "ce-id: 7a|ce-time: 2020-01-01T10:00:00+0100", "{}", "SDKs refuse"},
			{wide, "write.append.s", cloud + "ce-id: 8|ce-time: 2020-01-01T10:00:00", "{}", "present time"},
			{narrow, "write.append.s", "", structured + `"id":"9","time":"2020-01-01T10:00:00Z"}`, ""},
			{narrow, "write.append.s", "", structured + `"id":"10","time":"noon"}`, "present time"},
			{wide, "write.append.s", envelope + "ce-id: 11|ce-source: /s|ce-type: A", structured + `"id":"11"}`, ""},
			{wide, "write.append.s", envelope + "ce-id: 12", structured + `"data":1}`, "beside"},
			{wide, "write.append.s", envelope + "ce-id: 13|ce-type: A", `{"id":"13","type":"A"}`, ""},
			{wide, "write.append.s", envelope + "ce-id: 14|ce-type: A", `{"id":"sku","type":"book"}`, "no specversion"},
			{wide, "write.append.s", batch + "ce-id: 17|ce-type: A", "[]", "no specversion"},
			{wide, "write.append.s", batch + "ce-id: 18|ce-type: A", `[{"sku":1}]`, "no specversion"},
			{wide, "write.append.s", batch + "ce-id: 19|ce-type: A", "[" + structured + `"id":"19"}]`, ""},
			{wide, "write.append.s", cloud + "ce-id: 15", event, "stored as data"},
			{wide, "write.append.s", "ce-type: A|Content-Type: text/plain", event, "stored as data"},
			{wide, "write.append.s", "ce-type: A|Content-Type: text/plain", "\ufeff" + event, "stored as data"},
			{wide, "write.append.s", "ce-correlationid: c", event, ""},
			{wide, "write.append.s", "ce-correlationid: a%0Ab", event, "without its correlation"},
			{wide, "write.append.s", "Causation-Id: Jos\xe9", event, "without its correlation"},
			{wide, "write.append.s", "Causation-Id: " + long, event, ""},
			{narrow, "write.append.s", "Causation-Id: " + long, event, "without its correlation"},
			{narrow, "write.append.s", "Causation-Id: c|ce-correlationid: %20c|traceparent: " + long, event, ""},
			{narrow, "write.appends", "", `{"appends":[{"stream":"s","trace":{"causation-id":"` + long + `"},` +
				event[1:] + "]}", "without its correlation"},
			{wide, "write.appends", "ce-correlationid: c", appends, ""},
			{wide, "write.appends", "Causation-Id: Jos\xe9", appends, "without its correlation"},
			{wide, "write.appends", "Nats-TTL: 1h", appends, "Nats-TTL"},
			{wide, "write.append.s", cloud + "ce-datacontenttype: application/x+json", "{}", "differs"},
			{wide, "write.append.s", "Expected-Position: 1", event, "seems to have a precondition"},
			{wide, "write.append.s", "StoreIncarnation: 9", event, "seems to have a precondition"},
			{wide, "write.append.s", "Repeatability-Request-ID: 9", event, "name it Idempotency-Key"},
			{signer.narrow(api.Reader, jwt.MapClaims{"streams": "access"}), "read.all", "", "", "limit nothing"},
			{signer.narrow(api.Reader, jwt.MapClaims{"cnf": obj{"jkt": "a"}}), "read.all", "", "", "not checked"},
			{wide, "write.append.s", "If-Version: 1", event, "seems to have a precondition"},
			{wide, "write.append.s", "X-Envoy-Expected-Rq-Timeout-Ms: 1|X-Expected-Version: -2", event, ""},
			{wide, "write.metadata.s", "Idempotency-Key: a", `{"custom":{},"request_id":"b"}`, "has a request_id"},
			{wide, "read.query?query=", "", "", "counts as omitted"},
			{wide, "read.search?contains=" + url.QueryEscape(`["a"]`), "", "", "one text"},
			{with(api.StreamWriter, "streams:deny", "s"), "read.all", "", "", "seems to limit"},
			{wide, "write.append.s", envelope + "ce-tags: a", structured + `"id":"20","tags":"b"}`, "beside"},
			{wide, "write.append.s", envelope + "ce-tags: a", structured + `"id":"21","tags":"b,a"}`, ""},
			{wide, "write.append.s", envelope + "ce-datacontenttype: text/plain", structured + `"id":"22"}`, "beside"},
			{wide, "write.append.s", envelope + "ce-time: 2020-01-01T10:00:00+01:00",
				structured + `"id":"23","time":"2020-01-01T09:00:00Z"}`, ""},
			{wide, "write.append.s", envelope + "ce-time: 2020-01-01T10:00:00Z",
				structured + `"id":"24","time":"2020-01-01T09:00:00Z"}`, "beside"},
			{wide, "write.append.s", batch + "ce-x: a",
				"[" + structured + `"id":"25","x":"a"},` + structured + `"id":"26"}]`, "beside"},
			{wide, "write.append.s", cloud + "ce-id: 16", `{"day":1,"events":[{"type":"A"}]}`, ""},
			{wide, "write.append.s", "ES-EventId: 7", event, "as in ce-id"},
			{wide, "write.append.s", "Kurrent-EventId: 7", event, "as in ce-id"},
			{wide, "write.append.s", "Nats-TTL: 1h", event, "are ignored"},
			{wide, "write.snapshot.s", "", `{"version":0,"data":1,"metadata":null}`, ""},
			{wide, "write.metadata.s", "", `{"custom":null}`, ""},
			{with(api.StreamWriter, "streams", "*"), "write.appends", "",
				`{"appends":[{"stream":"s",` + guarded(`"types":[],"tags":["n"]`) + "]}", "empty list"},
			{wide, "write.append.s", "ce-type: A|ce-datacontenttype: application/json|Content-Type: text/plain",
				"\"Jos\xe9\"", "differs"},
			{wide, "write.append.s", "Tags: vip", event, "only for CloudEvents"},
			{wide, "write.append.s", "", "{" + guarded(`"types":["None"]`), ""},
			{wide, "write.append.s", "", "{" + guarded(`"types":["None*"]`), "no wildcards"},
			{wide, "write.appends", "", `{"appends":[{"stream":"s",` + guarded(`"tags":["n*"]`) + "]}", "no wildcards"},
			{wide, "write.append.s", "", "{" + after(1), ""},
			{wide, "write.append.s", "", "{" + after(1e9), "beyond"},
			{wide, "write.append.s", "Idempotency-Key: repeated", "{" + after(1e9), "beyond"},
			{wide, "write.appends", "", `{"appends":[{"stream":"s",` + after(1) + "]}", ""},
			{wide, "write.appends", "", `{"appends":[{"stream":"s",` + after(1) + `,{"stream":"s",` + after(1e9) + "]}",
				"beyond"},
			{wide, "write.append.s", asForm, "a=1", ""},
			{wide, "write.append.s", asForm, `{"a":NaN}`, "invalid JSON"},
			{wide, "read.types?prefix=A*", "", "", "no wildcards"},
			{wide, "write.append.s/", "", event, "slash"},
			{wide, "write.append.s%2F", "", event, ""},
			{narrow, "write.append.s", "", `{"expected_version":77,"expected_version":null,` + event[1:], "twice"},
			{wide, "write.appends", "", inAppends(`{"expected_version":7,"Expected_Version":-2,` + event[1:]), "twice"},
			{wide, "write.append.s", "", one(`"type":"A","data":{"a":1,"a":2}`), ""},
			{wide, "write.append.s", "ce-type: A", `{"a":1,"a":2}`, ""},
			{wide, "read.all", "", "\ufeff" + `{"after":1,"after":0}`, "twice"},
			{wide, "write.append.s", envelope, structured + `"id":"27","data":1,"data":2}`, "twice"},
			{wide, "read.stream.s?", "", "", "write it as %3F"},
			{narrow, "write.append.s", browser, event, "from a browser"},
			{narrow, "write.append.s", browser, identified, ""},
			{wide, "write.metadata.t", browser, "{}", "from a browser"},
			{wide, "write.metadata.t", browser + "|Idempotency-Key: b", "{}", ""},
			{wide, "write.snapshot_delete.s", "X-Forwarded-For: ::1", "{}", "through a proxy"},
			{wide, "write.snapshot_delete.s", "X-Forwarded-For: ::1", `{"up_to":0}`, ""},
			{wide, "write.append.s?", "", event, "write it as %3F"},
			{wide, "write.snapshot.s", "", `{"version":0,"data":1}`, ""},
			{wide, "write.snapshot.s", "", `{"data":1}`, "no version"},
			{wide, "write.subscription.create.a", "", query(`"stream_prefixes":["s"]`), ""},
			{wide, "write.subscription.update.a", "", query(`"stream_prefixes":["s.>"]`), "no wildcards"},
			{wide, "write.subscription.update.a", "Idempotency-Key: k", `{"max_attempts":3}`, "twice"},
			{wide, "write.subscription.update.a", "", `{"max_in_flight":1,"backoff_ms":5}`, "no order"},
			{wide, "write.subscription.create.b", "", future, "future"},
			{wide, "write.subscription.replay.b", "", `{"positions":[]}`, "all parked"},
			{wide, "write.subscription.replay.b", "", `{}`, ""},
			{wide, "write.subscription.nack.b", "Idempotency-Key: k", `{"positions":[99]}`, "twice"},
			{wide, "write.metadata.s", "Idempotency-Key: k", `{"custom":{}}`, ""},
			{wide, "read.all", "", query(`"types":["Order*"]`), "no wildcards"},
			{wide, "read.stream.s", "", query(`"types":[],"tags":["vip"]`), "empty list"},
			{narrow, "read.query", "", query(`"types":[],"tags":["vip"]`), "empty list"},
			{wide, "read.streams?prefix=s*", "", "", "no wildcards"},
			{wide, "read.search?types=A,B", "", "", "comma"},
			{wide, "read.search?tags=[vip]", "", "", "bracket"},
			{wide, "read.search?types=" + url.QueryEscape(`["A,B"]`), "", "", ""},
			{wide, "read.all?backward&limit=", "", "", ""},
			{wide, "read.all?backward=", "", "", "flag"},
			{signer.narrow(api.Reader, jwt.MapClaims{"streams": "s"}), "read.all", "", "", "limit nothing"},
			{signer.narrow(api.Reader, jwt.MapClaims{"custom:streams": "s"}), "read.all", "", "", "limit nothing"},
			{signer.narrow(api.Reader, jwt.MapClaims{"ext": obj{"streams": "s"}}), "read.all", "", "", "limit nothing"},
			{signer.narrow(api.Reader, jwt.MapClaims{"type": "user"}), "read.all", "", "", ""},
			{signer.narrow(api.StreamReader, jwt.MapClaims{"streams": []string{"s,t"}}), "read.all", "", "", "comma"},
			{with(api.StreamReader, "types", "*"), "read.all", "", "", ""},
			{with(api.StreamReader, "types"), "read.all", "", "", "seems to limit"},
			{signer.narrow(api.StreamReader, jwt.MapClaims{"streams": "s", "type": "A"}), "read.all", "", "", "seems"},
			{with(api.StreamWriter, "denied_types", "A"), "read.all", "", "", "seems to limit"},
			{with(api.StreamWriter, "deniedstreams", "s"), "read.all", "", "", "seems to limit"},
			{signer.narrow(api.Reader, jwt.MapClaims{"a": obj{"stream_prefix": "s"}}), "read.all", "", "", "nothing"},
			{with(api.StreamWriter, "upstream_idp", "a"), "read.all", "", "", ""},
			{with(api.StreamWriter, "stream_id", "a"), "write.append.s", "X-Idempotency-Key: k", event, "name it"},
			{signer.narrow(api.Reader, jwt.MapClaims{"a": []obj{{"streams": "s"}}}), "read.all", "", "", "nothing"},
			{with(api.StreamWriter, "stream_denylist", "s"), "read.all", "", "", "seems to limit"},
			{with(api.StreamWriter, "https://stream.example/plan", "gold"), "read.all", "", "", ""},
			{with(api.StreamWriter, "streams", "*"), "write.appends", "", `{"appends":[{"stream":"s",` + after(1e9) + "]}",
				"beyond"},
			{with(api.StreamReader, "event_types", "A"), "read.all", "", "", "seems to limit"},
			{with(api.StreamWriter, "types", "A"), "read.all", "", "", ""},
			{with(api.StreamWriter, "deniedStreams", "s"), "read.all", "", "", "seems to limit"},
			{with(api.StreamWriter, "allowed_events", "A"), "read.all", "", "", "seems to limit"},
			{with(api.StreamWriter, "readOnly", "yes"), "read.all", "", "", "seems to limit"},
			{with(api.StreamWriter, "streams_except", "s"), "read.all", "", "", "seems to limit"},
		}
		for _, node := range g.Nodes {
			for _, c := range cases {
				at := e2e.CallerAt(t, node).As(c.token).With(strings.FieldsFunc(c.headers, func(r rune) bool {
					return r == '|'
				})...)
				a := at.Gets(200, "tenant-mine."+c.path, c.body)
				if !strings.Contains(a.Warning, c.warning) || (a.Warning == "") != (c.warning == "") ||
					a.Header.Get(api.HeaderWarning) != a.Warning {
					t.Errorf("%s %s %s: %q in the header, and %s", c.path, c.headers, c.body,
						a.Header.Get(api.HeaderWarning), a.Body)
				}
			}
			e2e.CallerAt(t, node).As(wide).Gets(200, "tenant-mine.write.subscription.delete.a", "{}")
		}
		at := e2e.CallerAt(t, g.Nodes[0]).As(wide)
		at.Gets(200, "tenant-mine.write.append.s", structured+`"id":"5"}`, `"duplicate":true`)
		at.With("Idempotency-Key: src").Gets(200, "tenant-mine.write.append.s", one(sourced), "another number")
		at.Gets(200, "tenant-mine.read.event?id=14", "", `"type":"A"`, `"data":{"id":"sku","type":"book"}`)
		at.Gets(200, "tenant-mine.read.search?types=B&types="+url.QueryEscape(`["A"]`), "", `"type":"A"`)
		misled := e2e.CallerAt(t, g.Nodes[0]).As(signer.narrow(api.Reader, jwt.MapClaims{"streams": "s"})).
			Follows("tenant-mine.read.all")
		if misled.Next(); len(misled.Warnings) != 1 || !strings.Contains(misled.Warnings[0], "limit nothing") {
			t.Errorf("a follower with a wide token has the comments %q", misled.Warnings)
		}
		follows := func(path, body, warning string) {
			t.Helper()
			res, err := at.With("Accept: text/event-stream").Send("tenant-mine.read."+path, body)
			e2e.Succeeds(t)(nil, err)
			defer res.Body.Close()
			if got := res.Header.Get(api.HeaderWarning); !strings.Contains(got, warning) || warning == "" && got != "" {
				t.Errorf("a stream of %s has the warning %q", path, got)
			}
		}
		follows("all", query(`"type_prefixes":["Order*"]`), "no wildcards")
		follows("all?from_time="+time.Now().UTC().Format(time.RFC3339), "", "follow from the end")
		follows("all?from_time="+time.Now().Add(-time.Hour).UTC().Format(time.RFC3339), "", "")
		follows("stream.s?last_event_id=0", "", "skips version 0")
		follows("stream.s?last_event_id=0-0", "", "")
		follows("all?last_event_id=0", "", "")
		at = e2e.CallerAt(t, g.Nodes[0]).As(narrow)
		follows("all?last_event_id=1-1", "", "which streams")
		follows("all", "", "")
		at = e2e.CallerAt(t, g.Nodes[0]).As(wide)
		at.Gets(200, "tenant-mine.write.truncate.s", `{"before":3}`)
		at.With("Idempotency-Key: k").Gets(200, "tenant-mine.write.append.s", event, "cannot be compared")
		at.With("Idempotency-Key: k").Gets(200, "tenant-mine.write.append.s", one(`"data":1},{"type":"A"`),
			"another number")
		follows("stream.s", "", "")
		follows("stream.s?last_event_id=2", "", "")
		follows("stream.s?last_event_id=1", "", "removed")
		at.With("ES-HardDelete: true").Gets(200, "tenant-mine.write.delete.s", "{}", "hard deletion is ignored")
		follows("stream.s", "", "")
		follows("stream.s?last_event_id=1", "", "does not exist")
		at.Gets(200, "tenant-mine.write.erase.s", "{}")
		follows("stream.s", "", "forever")
		e2e.CallerAt(t, g.Nodes[0]).As(narrow).Gets(403, "tenant-mine.read.all?with_history", "")
	})
}

// TestChangesOfTheConfigurationThroughAProxy: a repetition could remove what was created since.
func TestChangesOfTheConfigurationThroughAProxy(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		_, at := startAPI(t, 1)
		const token = "a-token-of-the-boss"
		put := `{"tokens":["%x"],"grants":[{"role":"cluster-admin"}]}`
		at.Gets(200, "config.write.user_put.boss", fmt.Sprintf(put, sha256.Sum256([]byte(token))))
		at.Gets(200, "config.write.user_put.other", fmt.Sprintf(put, sha256.Sum256(nil)))
		proxied := at.As(token).With("X-Forwarded-For: ::1")
		proxied.Gets(200, "config.write.user_delete.other", "{}", "through a proxy")
		proxied.Gets(200, "config.submit.delete.orders", "{}", "through a proxy")
	})
}

// TestNoWarningHidesAnother: the API, the node that forwards and the leader each find some.
func TestNoWarningHidesAnother(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		g, signer, _ := startSigned(t, 3)
		tagged := func(tag string) string { return `{"events":[{"id":"1","type":"A","tags":["` + tag + `"]}]}` }
		for _, role := range []api.Role{api.Writer, api.StreamWriter} {
			token := signer.narrow(role, jwt.MapClaims{"streams": "s", "denied_streams": "t"})
			for _, node := range g.Nodes {
				at := e2e.CallerAt(t, node).As(token)
				at.Gets(200, "tenant-mine.write.append.s", tagged("a"))
				a := at.With("Expected-Sequence: 41", "Nats-TTL: 1h", "Idempotency-Key: k", "Tags: c").
					Gets(200, "tenant-mine.write.append.s", tagged("b"))
				for _, want := range []string{"claim", "precondition", "Nats-TTL", "same ids", "Tags", "other tags"} {
					if !strings.Contains(a.Warning, want) {
						t.Errorf("%s at %s: %q is missing from %q", role, node.Name, want, a.Warning)
					}
				}
				if strings.Count(a.Warning, " | ") != 5 || a.Header.Get(api.HeaderWarning) != a.Warning ||
					strings.Count(string(a.Body), `"warning"`) != 1 {
					t.Errorf("%s at %s: %v and %s", role, node.Name, a.Header, a.Body)
				}
			}
		}
	})
}

// TestAMisleadingTokenIsLoggedOnce: a page with EventSource sees no warning.
func TestAMisleadingTokenIsLoggedOnce(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		g, signer, _ := startSigned(t, 1)
		for _, stream := range []string{"a", "b"} {
			e2e.CallerAt(t, g.Nodes[0]).As(signer.narrow(api.Reader, jwt.MapClaims{"streams": stream})).
				Follows("tenant-mine.read.all")
		}
		if n := strings.Count(g.Nodes[0].Log(), "limit nothing"); n != 1 {
			t.Errorf("the log has the warning %d times", n)
		}
	})
}

// TestAConnectedFollowerIsWarned: there are too many followers for each change to wake them all.
func TestAConnectedFollowerIsWarned(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		_, at := startAPI(t, 1)
		at.Appends("orders", "s", "A")
		for range 10 {
			at.Follows("orders.read.stream.other")
		}
		s := at.Follows("orders.read.stream.s")
		s.Has("1-0 A")
		at.Gets(200, "orders.write.metadata.s", `{"max_count":1}`)
		at.Appends("orders", "s", "B")
		s.Has("1-1 B")
		at.Gets(200, "orders.write.append.s", `{"events":[{"type":"C"},{"type":"D"}]}`)
		s.Has("1-3 D", ":")
		at.Gets(200, "orders.write.erase.s", "{}")
		s.Has(":")
		if w := s.Warnings; len(w) != 2 || !strings.Contains(w[0], "removed") || !strings.Contains(w[1], "forever") {
			t.Errorf("the warnings are %q", w)
		}
	})
}

// TestRequiringUsersIsReverted: the node has started without users.
func TestRequiringUsersIsReverted(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		c, at := startAPI(t, 1)
		const token = "a-token-of-the-boss"
		put := fmt.Sprintf(`{"tokens":["%x"],"grants":[{"role":"cluster-admin"}]}`, sha256.Sum256([]byte(token)))
		at.Gets(200, "config.write.user_put.boss", put)
		at.As(token).Gets(200, "config.write.auth", `{"required":true}`)
		at.Gets(401, "orders.read.info", "")
		at.As(token).Gets(200, "config.write.auth", `{"required":false}`)
		at.Gets(200, "orders.read.info", "")
		if !strings.Contains(e2e.MetricsOf(t, c.Nodes[0]), "\nquorate_auth_required 0\n") {
			t.Error("the metrics still say that users are required")
		}
		if a := at.With("Idempotency-Key: k").Gets(200, "config.write.user_delete.boss", "{}"); a.Warning != "" {
			t.Errorf("a key that is used gets the warning %q", a.Warning)
		}
	})
}

// TestAWarningForKnativeIsLoggedOnce: its replies have no body, and it shows no header.
func TestAWarningForKnativeIsLoggedOnce(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		c, at := startAPI(t, 1)
		for _, subject := range []string{"a", "b", "c"} {
			at.With("Prefer: reply", "ce-type: A", "ce-source: /s", "ce-id: 1", "ce-subject: "+subject).
				Gets(202, "orders.write.append.s", "{}")
		}
		c.Nodes[0].WaitLog("with another subject")
		if n := strings.Count(c.Nodes[0].Log(), "its sender does not read"); n != 1 {
			t.Errorf("the log has %d warnings", n)
		}
	})
}
