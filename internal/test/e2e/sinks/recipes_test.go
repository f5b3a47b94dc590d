package sinks

import (
	"fmt"
	"strings"
	"testing"
	"time"

	natsserver "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// awkward is data that careless tools change.
const awkward = `{"n":9007199254740993,"text":"a\\b \"ü\"\n"}`

func TestRecipesForPostgres(t *testing.T) {
	t.Parallel()
	e2e.Needs(t, "psql")
	database := testcluster.StartPostgres(t)
	const stream = "0f0e0d0c-0000-4000-8000-000000000001"
	for name, sql := range map[string]struct{ first, later string }{
		"table": {`
			create table events (id bigint primary key, stream_id uuid, type text, created_at timestamptz, data json, metadata jsonb);
			insert into events values (10, :'stream', 'paid', now(), E'[1,\n 2]', null), (9, :'stream', 'placed', :'time', :'data', '{"by":"Shop"}');`,
			`insert into events values (11, :'stream', 'shipped', now(), '{}', null);`},
		"marten": {`
			create table mt_events (seq_id bigint primary key, stream_id uuid, version bigint, type varchar(500), timestamp timestamptz,
				data jsonb, tenant_id varchar default '*DEFAULT*', id uuid default gen_random_uuid(),
				mt_dotnet_type varchar default 'Shop.Event, Shop', is_archived boolean default false);
			insert into mt_events values (10, :'stream', 2, 'paid', now(), '[1,2]'), (9, :'stream', 1, 'placed', :'time', :'data'),
				(8, gen_random_uuid(), 8, 'tombstone', now(), '{}');
			insert into mt_events values (7, :'stream', 1, 'placed', now(), '{}', 'another tenant');`,
			`insert into mt_events values (11, :'stream', 3, 'shipped', now(), '{}');`},
	} {
		t.Run(name, func(t *testing.T) {
			const when = "2015-01-02T03:04:05.678901Z"
			c := testcluster.Start(t, 1)
			sh := e2e.NewReaderShell(t, "NATS_URL="+c.Nodes[0].URL(), "DATABASE_URL="+database.URL, "PGTZ=Asia/Kolkata")
			sh.Paste("quorate store create shop")
			for _, statements := range []string{sql.first, sql.later} {
				sh.Paste(fmt.Sprintf("psql $DATABASE_URL -v ON_ERROR_STOP=1 -v stream=%s -v time=%s -v "+
					"data='%s' <<'END'\n%s\nEND", stream, when, awkward, statements))
				sh.Paste(e2e.Recipe(t, "guides/importing.md", name))
			}
			first := e2e.WantStored(t, c.Client().Store("shop"), stream+" placed "+awkward,
				stream+" paid [1,2]", stream+" shipped {}")[0]
			if first.Time.UTC().Format(time.RFC3339Nano) != when || !strings.Contains(string(first.Metadata), "Shop") {
				t.Errorf("the first event has the time %v and the metadata %s", first.Time, first.Metadata)
			}
		})
	}
}

// startOrdersStream runs a NATS server with the JetStream stream ORDERS.
func startOrdersStream(t *testing.T) (url string, js nats.JetStreamContext) {
	t.Helper()
	s, err := natsserver.NewServer(&natsserver.Options{
		Host: "127.0.0.1", Port: -1, JetStream: true, StoreDir: t.TempDir(), NoSigs: true,
	})
	if err != nil {
		t.Fatal(err)
	}
	s.Start()
	t.Cleanup(func() { s.Shutdown(); s.WaitForShutdown() })
	if !s.ReadyForConnections(testcluster.Patience) {
		t.Fatal("JetStream has not started")
	}
	nc, err := nats.Connect(s.ClientURL(), nats.Timeout(testcluster.Patience))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	if js, err = nc.JetStream(nats.MaxWait(testcluster.Patience)); err == nil {
		_, err = js.AddStream(&nats.StreamConfig{Name: "ORDERS", Subjects: []string{"orders.>"}, FirstSeq: 41})
	}
	if err != nil {
		t.Fatal(err)
	}
	return s.ClientURL(), js
}

func TestRecipeForJetStream(t *testing.T) {
	t.Parallel()
	e2e.Needs(t, "jq")
	url, js := startOrdersStream(t)
	c := testcluster.Start(t, 1)
	sh := e2e.NewReaderShell(t, "NATS_URL="+c.Nodes[0].URL(), "JETSTREAM_URL="+url, "NATS_TIMEOUT=1m")
	sh.Install("nats", e2e.NATSCLI(t))
	sh.Paste("quorate store create shop")
	for _, messages := range [][]*nats.Msg{{
		{Subject: "orders.1", Header: nats.Header{"Type": {"Placed"}, "Till": {"seven"}}, Data: []byte(awkward)},
		{
			Subject: "orders.2",
			Header:  nats.Header{"ce-type": {"Scanned"}, "Content-Type": {"image/png"}},
			Data:    []byte("\x89\x00"),
		},
	}, {
		{Subject: "orders.1"},
	}} {
		for _, m := range messages {
			if _, err := js.PublishMsg(m); err != nil {
				t.Fatal(err)
			}
		}
		sh.Paste(e2e.Recipe(t, "guides/importing.md", "jetstream"))
	}
	first := e2e.WantStored(t, c.Client().Store("shop"), "orders.1 Placed "+awkward,
		"orders.2 Scanned \x89\x00", "orders.1 Message ")[0]
	stored, err := js.GetMsg("ORDERS", 41)
	if err != nil {
		t.Fatal(err)
	}
	metadata := string(first.Metadata)
	if first.ID != "41" || !first.Time.Equal(stored.Time.Truncate(time.Microsecond)) ||
		!strings.Contains(metadata, "seven") || !strings.Contains(metadata, "/jetstream/ORDERS") {
		t.Errorf("message 41 of %v is event %s of %v, with %s", stored.Time, first.ID, first.Time, metadata)
	}
}

func TestRecipeForCloudEvents(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, 1)
	sh := e2e.NewReaderShell(t, "NATS_URL="+c.Nodes[0].URL())
	commands := e2e.Recipe(t, "guides/importing.md", "cloudevents")
	sh.Paste("for store in shop tills all; do quorate store create $store; done")
	first := strings.Split(commands, "\n")[1] // appended by hand, so the import must recognize it as a duplicate
	if reply, err := c.Connect().Request("es.shop.write.append.order-1", []byte(first),
		testcluster.Patience); err != nil || strings.Contains(string(reply.Data), `"error"`) {
		t.Fatal(reply, err)
	}
	for _, command := range []string{
		"import shop", "import tills --stream-attribute source", "append all sales --ndjson",
	} {
		sh.Paste(strings.Replace(commands, "import shop", command, 1))
	}
	e2e.WantStored(t, c.Client().Store("shop"), "order-1 OrderPlaced 12", "order-2 OrderPlaced 30")
	e2e.WantStored(t, c.Client().Store("tills"), "/till/1 OrderPlaced 12", "/till/2 OrderPlaced 30")
	e2e.WantStored(t, c.Client().Store("all"), "sales OrderPlaced 12", "sales OrderPlaced 30")
}

func TestRecipeForReactions(t *testing.T) {
	t.Parallel()
	e2e.Needs(t, "jq")
	c := testcluster.Start(t, 1)
	out := e2e.NewReaderShell(t, "NATS_URL="+c.Nodes[0].URL()).Paste(e2e.Recipe(t, "start/retries.md", "reaction"))
	events := e2e.WantStored(t, c.Client().Store("billing"), `order-1 OrderPaid {"total":12}`,
		`invoices InvoiceIssued {"total":12}`)
	if events[1].ID != "invoice/"+events[0].ID || !strings.Contains(out, "already") {
		t.Errorf("%s has caused %s:\n%s", events[0].ID, events[1].ID, out)
	}
}

func TestRecipeForBackups(t *testing.T) {
	t.Parallel()
	e2e.Needs(t, "openssl", "gzip")
	c := testcluster.Start(t, 1)
	sh := e2e.NewReaderShell(t, "NATS_URL="+c.Nodes[0].URL())
	sh.Paste("quorate store create books; quorate append books order-1 Placed '" + awkward + "'")
	sh.Paste(e2e.Recipe(t, "operations/backup.md", "pipe"))
	e2e.WantStored(t, c.Client().Store("books-piped"), "order-1 Placed "+awkward)
	sh.Paste("quorate backup books whole; ! head -c $(($(wc -c < whole) - 20)) whole | quorate restore books - --check")
}
