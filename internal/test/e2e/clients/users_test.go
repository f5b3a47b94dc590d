package clients

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// may states the design's rule: a verb's entry names the roles that may use it, a store's verbs apply to the
// stores that a grant names, and the other verbs apply to the cluster.
func may(v api.Verb, role api.Role, covered bool) bool {
	switch {
	case role == api.ClusterAdmin, v.Roles == api.Everybody:
		return true
	case !v.Roles.Has(role):
		return false
	case v.Scope == api.ScopeStore || v.Name == "<store>" && role != api.Monitor:
		return covered
	}
	return true
}

// TestEveryVerbAgainstEveryRole sends every verb as every role, at every node, both to stores that the role
// covers and to others. A new verb is included automatically.
func TestEveryVerbAgainstEveryRole(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		g := e2e.StartGuarded(t, 3)
		for _, store := range []string{"orders", "tenant-a", "acme"} {
			g.CreateStore(g.Admin, store)
		}
		stores := []struct {
			name    string
			covered bool
		}{{"orders", true}, {"tenant-a", true}, {"acme", false}, {"nowhere", false}}
		type question struct {
			subject string
			allowed bool
			answers *nats.Subscription
		}
		asked, refused := 0, 0
		for _, role := range api.AllRoles() {
			grant := api.Grant{Role: role}
			if role.OfStores() {
				grant.Stores = []string{"orders", "tenant-*"}
			}
			user := g.AddUser("a-"+string(role), grant)
			for _, node := range g.Nodes {
				nc := node.Connect(user.Login())
				var questions []question
				for _, v := range api.Verbs {
					for _, s := range stores {
						subject := strings.NewReplacer("<store>", s.name, "<stream>", "a", "<name>", "a", "<node>",
							"n9", "<user>", "u", "<id>", "i").Replace(v.Subject())
						if strings.Contains(subject, "<") {
							t.Fatalf("say what stands for the name in %s", v.Subject())
						}
						answers, err := nc.SubscribeSync(nc.NewInbox())
						if err == nil {
							// No verb accepts this body, so nothing is changed.
							err = nc.PublishRequest("es."+subject, answers.Subject, []byte("[]"))
						}
						if err != nil {
							t.Fatal(err)
						}
						questions = append(questions, question{subject, may(v, role, s.covered), answers})
					}
				}
				for _, q := range questions {
					m, err := q.answers.NextMsg(testcluster.Patience)
					if err != nil {
						t.Fatalf("%s at %s asks %s: %v", role, node.Name, q.subject, err)
					}
					var reply api.Reply
					if err := json.Unmarshal(m.Data, &reply); err != nil || reply.Error == nil {
						t.Fatalf("%s at %s asks %s: %v, %s; a refusal of [] was expected",
							role, node.Name, q.subject, err, m.Data)
					}
					if got := !errors.Is(reply.Error, api.ErrForbidden); got != q.allowed {
						t.Errorf("%s at %s asks %s: allowed is %v, want %v (%v)",
							role, node.Name, q.subject, got, q.allowed, reply.Error)
					}
					asked++
					if !q.allowed {
						refused++
					}
				}
				for _, q := range questions {
					if n, _, _ := q.answers.Pending(); n > 0 {
						t.Errorf("%s at %s asks %s and is answered %d times", role, node.Name, q.subject, n+1)
					}
				}
			}
		}
		if refused < asked/4 || refused > asked*3/4 {
			t.Errorf("%d of %d were refused: what is this test about?", refused, asked)
		}
	})
}

// TestEveryPublishedSubjectAgainstEveryRole subscribes to everything that is published as every role, and to
// subjects that no role may receive.
func TestEveryPublishedSubjectAgainstEveryRole(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		g := e2e.StartGuarded(t, 1)
		for _, store := range []string{"orders", "acme"} {
			g.CreateStore(g.Admin, store)
		}
		hears := map[string]string{ // the design's table, by the subject token after the prefix
			"event": "reader writer admin", "cloudevent": "reader writer admin", "push": "writer consumer admin",
			"config": "monitor", "cluster": "monitor",
		}
		for _, role := range api.AllRoles() {
			grant := api.Grant{Role: role}
			if role.OfStores() {
				grant.Stores = []string{"orders", "later-*"}
			}
			nc := g.Nodes[0].Connect(g.AddUser("a-"+string(role), grant).Login(),
				nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
			check := func(subject string, want bool) {
				t.Helper()
				sub, err := nc.SubscribeSync(subject)
				if err == nil {
					err = nc.Flush() // the server refuses a subscription before it answers the flush
				}
				if err != nil {
					t.Fatal(err)
				}
				err = nc.LastError()
				refused := err != nil && strings.Contains(err.Error(), fmt.Sprintf("%q", subject))
				if refused == want {
					t.Errorf("%s subscribes to %s: allowed is %v, want %v", role, subject, !refused, want)
				}
				sub.Unsubscribe()
			}
			for _, p := range api.Published {
				first, rest, _ := strings.Cut(p, ".")
				class, _, _ := strings.Cut(rest, ".")
				if first != api.ScopeStore {
					class = first
				}
				if hears[class] == "" {
					t.Fatalf("say who may hear %s", p)
				}
				listed := role == api.ClusterAdmin || slices.Contains(strings.Fields(hears[class]), string(role))
				for _, store := range []string{"orders", "acme"} {
					subject := "es." + strings.NewReplacer("<store>", store, "<stream>", "a", "<name>", "a", "<kind>",
						"a", "<node>", "n1").Replace(p)
					check(subject, listed && (store == "orders" || first != api.ScopeStore || role == api.ClusterAdmin))
				}
			}
			for _, subject := range []string{
				">", "es.>", "es.*.write.>", "es.orders.>", "es.orders.write.>", "es.orders.read.>", "_R_.>",
				"_QUORATE_READ.>", "_QUORATE_WRITE.>", "$SYS.>", "$SRV.>", "$QUORATE.>", "hello", "node.>",
			} {
				check(subject, false)
			}
			check("_INBOX.>", true)
			check("es.*.event.>", role == api.ClusterAdmin)
		}
		// Events of a new store arrive on connections that are already open.
		nc := g.Nodes[0].Connect(g.AddUser("eve", api.Grant{Role: api.Reader, Stores: []string{"later-*"}}).Login())
		g.CreateStore(g.Admin, "later-a")
		sub, err := nc.SubscribeSync("es.later-a.event.>")
		if err == nil {
			err = nc.Flush()
		}
		if err == nil {
			err = nc.LastError()
		}
		if err != nil {
			t.Fatalf("a store of the user's pattern has come: %v", err)
		}
		e2e.AppendAs(t, g.Admin, "later-a", "s")
		if _, err := sub.NextMsg(testcluster.Patience); err != nil {
			t.Errorf("a live event of a store that came later: %v", err)
		}
	})
}
