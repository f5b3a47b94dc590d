package e2e

import (
	"encoding/json"
	"errors"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// The header Expected-Version guards every change of a stream, whichever node is asked.
func TestTheHeaderGuardsStreamChanges(t *testing.T) {
	virtual(t, inSoak, func(t *testing.T) {
		c := testcluster.New(t, 3)
		c.StartAll()
		cl := c.Client()
		c.CreateStore(cl, "orders")
		for _, n := range c.Nodes {
			nc := n.Connect()
			for verb, body := range map[string]string{"delete": ``, "erase": `{}`, "truncate": `{"before":1}`, "metadata": `{"max_count":1}`} {
				stream := verb + "-" + n.Name
				if _, err := cl.Store("orders").Append(patiently(t), stream, []api.NewEvent{{Type: "T"}, {Type: "T"}}, client.Any); err != nil {
					t.Fatal(err)
				}
				ask := func(version, body string) *api.Error {
					t.Helper()
					m, err := nc.RequestMsgWithContext(patiently(t), &nats.Msg{
						Subject: "es.orders.write." + verb + "." + stream, Header: nats.Header{"Expected-Version": {version}}, Data: []byte(body),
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
