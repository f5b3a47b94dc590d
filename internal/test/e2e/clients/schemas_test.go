package clients

import (
	"errors"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

const shopSchema = `{"additionalProperties":false,"properties":{"Placed":{"type":"object","description":"A <b>sale.",` +
	`"properties":{"total":{"type":"integer","description":"In cents."},"Total":{}}}}}`

// TestEveryFormOfAnAppendIsChecked at a node that does not lead, over NATS and HTTP.
func TestEveryFormOfAnAppendIsChecked(t *testing.T) {
	t.Parallel()
	c := testcluster.New(t, 3)
	c.ServeAPI()
	c.StartAll()
	cl, nc, at := c.Client(), c.Nodes[1].Connect(), e2e.CallerAt(t, c.Nodes[1])
	c.CreateStore(cl, "shop")
	e2e.Lead(t, c, cl, "shop", c.Nodes[0].Name)
	at.Gets(200, "config.write.schema_put.s", `{"stores":["sh*"],"schema":`+shopSchema+`}`, `"created":true`)

	at.Gets(200, "config.read.schemas?name=s", "", "In cents.")

	const good, bad = `{"type":"Placed","data":{"total":1}}`, `{"type":"Placed","data":{"total":"secret"}}`
	const cloud = `{"specversion":"1.0","id":"1","source":"/s","type":"Placed","data":{"total":"secret"}}`
	forms := []struct {
		subject, body string
		event         int
		headers       []string
	}{
		{"append.a", `{"events":[` + good + `,` + bad + `]}`, 1, nil},
		{"append", `{"events":[{"stream":"a",` + good[1:] + `,{"stream":"b",` + bad[1:] + `]}`, 1, nil},
		{"append.a", cloud, 0, []string{"Content-Type: application/cloudevents+json"}},
		{"append.a", "[" + cloud + "]", 0, []string{"Content-Type: application/cloudevents-batch+json"}},
		{"append.a", `{"total":"secret"}`, 0, []string{
			"ce-specversion: 1.0", "ce-id: 2", "ce-source: /s", "ce-type: Placed", "Content-Type: application/json",
		}},
	}
	for _, f := range forms {
		_, err := e2e.Request[api.AppendResponse](t, nc, "es.shop.write."+f.subject, f.body,
			strings.Split(strings.Join(f.headers, ": "), ": ")...)
		want := api.SchemaViolation{Schema: "s", Event: f.event, Type: "Placed", Path: "/total", Rule: "type"}
		if !errors.Is(err, api.ErrSchemaViolation) || *err.Violation != want ||
			strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %+v", f.body, err)
		}
		at.With(f.headers...).Gets(400, "shop.write."+f.subject, f.body, "schema_violation", `"path":"/total"`)
	}
	at.Gets(400, "shop.write.append.a", `{"events":[{"type":"Placed","data_base64":"e30="}]}`, "must be JSON")
	at.Gets(200, "shop.write.appends", `{"appends":[{"stream":"a","events":[`+bad+`]},{"stream":"b","events":[`+good+`]}]}`,
		"schema_violation", `"position":1`)
	e2e.WantStored(t, cl.Store("shop"), `b Placed {"total":1}`)

	at.Gets(200, "config.write.schema_put.s", `{"warn":true,"schema":`+shopSchema+`}`, `"version":1`)
	at.Gets(200, "shop.write.append.a", `{"events":[`+bad+`]}`)
	if metrics := e2e.MetricsOf(t, c.Nodes[0]); !strings.Contains(metrics, `quorate_schema_violations_total{schema="s"} 13`) {
		t.Errorf("13 appends have not fitted:\n%s", metrics)
	}
	at.Gets(200, "shop.write.append.a", `{"events":[{"type":"Stray"}]}`)
	visitor := e2e.NewVisitor(t, c.Nodes[2])
	for _, text := range []string{"only counts", "Placed", "A &lt;b&gt;sale.", "total", "In cents.", "Stray"} {
		visitor.EventuallySees("types?store=shop", text)
	}
}

// TestSchemaCommands: the life of a schema, with roles, an import and a backup.
func TestSchemaCommands(t *testing.T) {
	t.Parallel()
	g, fresh := e2e.StartGuarded(t, 1), e2e.StartGuarded(t, 1)
	sh := e2e.NewReaderShell(t, "NATS_URL="+g.Nodes[0].URL(), "NATS_CREDS="+e2e.CredsOf(t, g.Boss),
		"SCHEMA="+shopSchema,
		"FRESH=--server="+fresh.Nodes[0].URL()+" --creds="+e2e.CredsOf(t, fresh.Boss))
	sh.Paste(`echo "$SCHEMA" > v0.json; sed 's/integer/string/' v0.json > text.json
		printf 'properties:\r\n  Placed: {type: object, requierd: [total]}\r\n' > open.yaml
		for s in t-a t-b other; do quorate store create $s; quorate append $s o Placed '{"total":1}'; done
		quorate append t-b o Placed '{"total":"1"}'; quorate append t-b o Placed '{"total":"2"}'; quorate append t-b o Old 1
		quorate auth add signup --role provisioner --store 't-*'; quorate auth add a --role writer --store t-a
		quorate auth add stranger --role admin --store other`)

	sh.PasteSaying(`! quorate schema check 't-*' v0.json | tr -s ' '`, "Placed 2 t-b 2 /total must be an integer",
		"Old 1 t-b 4 the schema does not allow", "Checked 5 events in 2 stores; misfits: 3.")
	sh.PasteSaying(`quorate schema check 't-*' open.yaml`, "did you mean required?", "without naming them: Old (1)")
	sh.PasteSaying(`! quorate schema check 'tenant-*' v0.json; ! quorate --creds signup.creds schema check t-a v0.json`,
		"nothing was checked", "could not be read to the end")
	sh.PasteSaying(`quorate --creds a.creds schema check t-a v0.json; ! quorate --creds a.creds schema check 't-*' v0.json`,
		"may not see every store")

	sh.PasteSaying(`quorate schema put shop v0.json --store 't-*' --plan; ! quorate schema get shop
		! quorate schema put shop v0.json; ! quorate --creds a.creds schema put shop v0.json --store t-a
		! quorate --creds signup.creds schema put shop v0.json --store '*'`,
		"would be at version 0", "there is no schema shop", "needs stores", "needs the role provisioner",
		"may not change schema shop")
	sh.PasteSaying(`quorate --creds signup.creds schema put shop - --store 't-*' < v0.json
		quorate schema get shop | quorate schema put shop -; ! quorate schema put shop text.json
		! quorate schema put shop v0.json --expected-version none; ! quorate schema put all v0.json --store '*'`,
		"is at version 0", "is unchanged at version 0", "Placed: /total changes from an integer to a string",
		"wrong_expected_version", "* overlaps t-* of schema shop")
	sh.PasteSaying(`! quorate schema put trial text.json --store t-b,t-c
		quorate schema put trial text.json --store t-b,t-c --force
		quorate append t-b o Placed '{"total":"3"}'; ! quorate append t-a o Placed '{"total":"3"}'
		! quorate schema delete trial`,
		"no store matches t-c yet", "forced: in t-b, which moves from schema shop to trial",
		"from schema trial to shop")

	// Users see the schemas of their own stores only.
	sh.PasteSaying(`quorate --creds a.creds schema get --store t-a --types; ! quorate --creds a.creds schema get trial
		! quorate --creds a.creds schema get trial 0; ! quorate --creds a.creds schema get --store t-b
		! quorate --creds a.creds schema history trial`, "In cents.", "there is no schema trial", "no role in store t-b")
	if out := sh.Paste(`quorate --creds stranger.creds schema list --json`); strings.TrimSpace(out) != "[]" {
		t.Errorf("a user of another store sees %s", out)
	}

	// An import is checked, and a copy and a restore are not.
	sh.PasteSaying(`quorate export t-b b.ndjson; quorate store create t-d; ! quorate import t-d b.ndjson
		quorate store copy t-b t-copy`, "schema_violation", "line 2")
	sh.PasteSaying(`quorate schema put gone v0.json --store other; quorate backup --all log --keep-for 1d
		quorate schema delete gone; quorate schema put shop text.json --force --warn; quorate backup --all log --keep-for 1d
		quorate $FRESH restore --all log; quorate $FRESH restore --all log; quorate $FRESH schema list | tr -s ' '
		quorate $FRESH schema put trial text.json; ! quorate $FRESH append t-b o Placed '{"total":4}'`,
		"is unchanged", "2 schemas", "shop 0 warn", "schema trial")
	sh.PasteSaying(`quorate $FRESH schema delete trial`, "schema shop takes over in t-b, t-c")
	sh.PasteSaying(`quorate schema put gone v0.json --store other --plan`, "not compared with its earlier versions")
	sh.PasteSaying(`quorate schema history gone | tr -s ' '; quorate schema get shop 0; ! quorate schema get shop 2`,
		"gone 1 deleted", "gone 0 refuse", `"type": "integer"`, "has no version 2")
}
