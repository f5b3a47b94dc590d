package clients

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// The header Expected-Version guards every change of a stream, whichever node is asked.
func TestTheHeaderGuardsStreamChanges(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.New(t, 3)
		c.StartAll()
		cl := c.Client()
		c.CreateStore(cl, "orders")
		for _, n := range c.Nodes {
			nc := n.Connect()
			for verb, body := range map[string]string{
				"delete": ``, "erase": `{}`, "truncate": `{"before":1}`, "metadata": `{"max_count":1}`,
			} {
				stream := verb + "-" + n.Name
				if _, err := cl.Store("orders").Append(e2e.Patiently(t), stream,
					[]api.NewEvent{{Type: "T"}, {Type: "T"}}, client.Any); err != nil {
					t.Fatal(err)
				}
				ask := func(version, body string) *api.Error {
					t.Helper()
					m, err := nc.RequestMsgWithContext(e2e.Patiently(t), &nats.Msg{
						Subject: "es.orders.write." + verb + "." + stream,
						Header:  nats.Header{"Expected-Version": {version}}, Data: []byte(body),
					})
					var reply api.Reply
					if err == nil {
						err = json.Unmarshal(m.Data, &reply)
					}
					if err != nil {
						t.Fatal(err)
					}
					return reply.Error
				}
				if err := ask("0", body); err == nil || !errors.Is(err, api.ErrWrongVersion) {
					t.Errorf("%s with an old version: %v", stream, err)
				}
				if err := ask("1", `{"expected_version":0}`); err == nil || !errors.Is(err, api.ErrBadRequest) {
					t.Errorf("%s with two versions: %v", stream, err)
				}
				if err := ask("1", body); err != nil {
					t.Errorf("%s: %v", stream, err)
				}
			}
		}
	})
}

// The header Expected-Version also guards every change of a record in the configuration.
func TestTheHeaderGuardsRecords(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c, _ := startAPI(t, 3)
		for _, n := range c.Nodes {
			at, user := e2e.CallerAt(t, n),
				`{"grants":[{"role":"reader","stores":["*"]}],"certificates":["`+n.Name+`"]}`
			for _, v := range []struct{ create, change, body string }{
				{"put", "put", `{"options":{"description":"new"}}`}, {"put", "delete", "{}"}, {"put", "erase", "{}"},
				{"user_put", "user_put", `{"grants":[]}`}, {"user_put", "user_delete", "{}"},
			} {
				name, first := "."+strings.ReplaceAll(v.change, "_", "")+n.Name, "{}"
				if v.create == "user_put" {
					first = strings.Replace(user, n.Name, name[1:], 1)
				}
				at.Gets(200, "config.write."+v.create+name, first)
				at.With("Expected-Version: 7").Gets(409, "config.write."+v.change+name,
					v.body, "wrong_expected_version")
				at.With("Expected-Version: 0").Gets(200, "config.write."+v.change+name, v.body)
			}
			at.With("Expected-Version: 7").Gets(400, "config.submit.delete.put"+n.Name,
				`{"expected_version":1}`, "send one")
			at.With("Expected-Version: 7").Gets(400, "config.write.txn",
				`{"changes":[{"store":"put`+n.Name+`","delete":true}]}`, "Expected-Version")
		}
	})
}
