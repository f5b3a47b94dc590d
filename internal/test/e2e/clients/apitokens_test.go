package clients

import (
	"crypto/ed25519"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/golang-jwt/jwt/v5"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// teamSigner is a team's program. It signs with a different library from the one that the node verifies with.
type teamSigner struct{ key ed25519.PrivateKey }

func newTeamSigner() teamSigner {
	_, key, _ := ed25519.GenerateKey(nil)
	return teamSigner{key}
}

func signerOf(signers ...teamSigner) *api.Signer {
	all := &api.Signer{Issuer: "shop-app"}
	for _, s := range signers {
		x := base64.RawURLEncoding.EncodeToString(s.key.Public().(ed25519.PublicKey))
		all.Keys = append(all.Keys, json.RawMessage(`{"kty":"OKP","crv":"Ed25519","x":"`+x+`"}`))
	}
	return all
}

func (s teamSigner) token(role api.Role, store string, valid time.Duration) string {
	claims := jwt.MapClaims{
		"iss": "shop-app", "aud": "quorate", "exp": time.Now().Add(valid).Unix(), "store": store, "role": role,
	}
	token, _ := jwt.NewWithClaims(jwt.SigningMethodEdDSA, claims).SignedString(s.key)
	return token
}

// startSigned starts a cluster with two tenants. Their admin is the user "web", who has a signer of tokens.
func startSigned(t *testing.T, nodes int, flags ...string) (*e2e.Guarded, teamSigner, e2e.Caller) {
	boss, signer := e2e.NewIdentity(t), newTeamSigner()
	c := testcluster.New(t, nodes, append(flags, "--admin", boss.Key)...)
	c.ServeAPI()
	c.StartAll()
	c.Login = boss.Login()
	g := &e2e.Guarded{Cluster: c, Boss: boss, Admin: c.Client()}
	for _, store := range []string{"tenant-mine", "tenant-rival", "bills"} {
		g.CreateStore(g.Admin, store)
	}
	e2e.Succeeds(t)(g.Admin.PutUser(e2e.Patiently(t),
		"web", api.UserPutRequest{Signer: signerOf(signer), Grants: []api.Grant{e2e.GrantOf(api.Admin, "tenant-*")}}))
	return g, signer, e2e.CallerAt(t, c.Nodes[0])
}

// TestManyFetchesOfATenantLeaveTheSignersLink: their replies could overrun it, and cut off all other tenants.
func TestManyFetchesOfATenantLeaveTheSignersLink(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		g, signer, at := startSigned(t, 1)
		tenant := at.As(signer.token(api.Writer, "tenant-mine", time.Hour))
		tenant.Gets(200, "tenant-mine.write.subscription.create.w", "{}")
		hasLinks := func(n int) error {
			if !strings.Contains(e2e.MetricsOf(t, g.Nodes[0]), fmt.Sprintf("quorate_clients{user=\"web\"} %d\n", n)) {
				return fmt.Errorf("the signer does not have %d links", n)
			}
			return nil
		}
		e2e.Succeeds(t)(nil, hasLinks(1))
		const fetches = 12
		var waiting sync.WaitGroup
		for range fetches {
			waiting.Go(func() {
				a := tenant.Ask("tenant-mine.write.subscription.fetch.w", `{"limit":1,"wait_ms":60000}`)
				if !strings.Contains(a.Body, `"type":"A"`) {
					t.Errorf("a fetch gets %s", a.Body)
				}
			})
		}
		testcluster.Eventually(t, "the fetches have a link", func() error { return hasLinks(2) })
		tenant.Gets(200, "tenant-mine.write.append.s",
			`{"events":[`+strings.Repeat(`{"type":"A"},`, fetches-1)+`{"type":"A"}]}`)
		waiting.Wait()
	})
}

func TestASignedTokenHasOneStoreAndOneRole(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		g, signer, at := startSigned(t, 3, "--log-level", "debug")
		var secrets []string
		for _, role := range []api.Role{api.Reader, api.Writer, api.Consumer, api.Admin} {
			token := signer.token(role, "tenant-mine", time.Hour)
			secrets = append(secrets, token[strings.LastIndex(token, "."):])
			for _, v := range api.Verbs {
				ask := func(store string) e2e.Answer {
					// The body is invalid, so the request changes nothing.
					return at.As(token).Ask(exampleNames.Replace(strings.Replace(v.Subject(), "<store>", store, 1)),
						"[]")
				}
				own, rival, none := ask("tenant-mine"), ask("tenant-rival"), ask("tenant-never")
				if allowed := v.Scope == api.ScopeStore && v.Roles.Has(role); (own.Status != 403) != allowed ||
					strings.Contains(own.Body, "rival") {
					t.Errorf("a %s asks %s: %s", role, v.Subject(), own.Body)
				}
				if rival.Status != 403 || strings.ReplaceAll(rival.Body, "rival", "never") != none.Body {
					t.Errorf("a %s asks %s of other stores: %s and %s", role, v.Subject(), rival.Body, none.Body)
				}
			}
			at.Ask("tenant-mine.read.all?limit=x&access_token="+token, "")
			at.Gets(401, "tenant-mine.read.all?access_token="+token+"x", "")
		}
		at.As(signer.token(api.Reader, "bills", time.Hour)).Gets(403, "bills.read.all", "", "user web may not")

		// The token also narrows what a role allows within a request.
		const imported = `{"events":[{"type":"A","metadata":{"quorate-user":"boss"}}]}`
		writer, admin := at.As(signer.token(api.Writer, "tenant-mine", time.Hour)),
			at.As(signer.token(api.Admin, "tenant-mine", time.Hour))
		writer.With("Quorate-Token-Role: admin",
			`Nats-Request-Info: {"acc":"QUORATE_ADMIN"}`).Ask("tenant-mine.write.append.forged", imported)
		if a := writer.Ask("tenant-mine.read.stream.forged", ""); strings.Contains(a.Body, "boss") {
			t.Errorf("a writer has appended in another user's name: %s", a.Body)
		}
		admin.Gets(200, "tenant-mine.write.append.imported", imported)
		writer.Gets(200, "tenant-mine.read.stream.imported", "", `"quorate-user":"boss"`)
		writer.Appends("tenant-mine", "a", "A")
		writer.Gets(200, "tenant-mine.read.stream.a", "", `"quorate-user":"web"`)

		lasting := g.AddWithToken(t, api.Reader, "bills")
		at.As(lasting).Gets(200, "config.read.list", "", `"bills"`)
		at.With("Authorization: Basic "+base64.StdEncoding.EncodeToString([]byte("reader:"+lasting))).
			Gets(200, "bills.read.all", "")
		at.Gets(401, "bills.read.all?access_token="+lasting, "", "only a signed token")
		if a := at.Gets(401, "bills.read.all", ""); !strings.HasPrefix(a.Header.Get("WWW-Authenticate"), "Bearer") {
			t.Errorf("a stranger gets %v", a.Header)
		}
		g.Nodes[0].WaitLog("msg=audit user=web asks=tenant-mine.write.append name=a outcome=forbidden")
		if metrics := e2e.MetricsOf(t, g.Nodes[0]); !strings.Contains(metrics, `quorate_forbidden_total{user="web"}`) {
			t.Error("the refusals of a token are not counted")
		}
		for _, n := range g.Nodes {
			for _, secret := range append(secrets, lasting) {
				if strings.Contains(n.Log(), secret) {
					t.Errorf("%s has logged a token", n.Name)
				}
			}
		}
	})
}

func TestStreamsEndWithTheirTokens(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		g, first, at := startSigned(t, 3)
		put := func(r api.UserPutRequest) { t.Helper(); e2e.Succeeds(t)(g.Admin.PutUser(e2e.Patiently(t), "web", r)) }
		follow := func(s teamSigner, valid time.Duration) *e2e.EventSource {
			return at.Follows("tenant-mine.read.all?access_token=" + s.token(api.Reader, "tenant-mine", valid))
		}
		follow(first, 20*time.Second).Has("unauthorized", "end")
		at.As(first.token(api.Reader, "tenant-mine", 10*time.Second)).
			Gets(401, "tenant-mine.read.all?wait_ms=40000", "", "expired")

		second, all := newTeamSigner(), follow(first, time.Hour)
		put(api.UserPutRequest{Signer: signerOf(first, second)}) // adding keys, rights and stores ends no stream
		put(api.UserPutRequest{Grants: []api.Grant{e2e.GrantOf(api.Admin, "tenant-*"), e2e.GrantOf(api.Reader, "*")}})
		g.CreateStore(g.Admin, "tenant-new")
		at.As(second.token(api.Writer, "tenant-mine", time.Hour)).Appends("tenant-mine", "a", "A")
		all.Has("1-1 A")

		put(api.UserPutRequest{Signer: signerOf(second)})
		all.Has("not_ready", "end")
		at.As(first.token(api.Reader, "tenant-mine", time.Hour)).Gets(401, "tenant-mine.read.all", "", "no key")
		if _, err := g.Admin.PutUser(e2e.Patiently(t),
			"other", api.UserPutRequest{Signer: signerOf(first)}); !errors.Is(err, api.ErrBadRequest) {
			t.Errorf("a second user with the issuer: %v", err)
		}

		g.KillAll()
		g.StartAll()
		all = follow(second, time.Hour)
		put(api.UserPutRequest{Signer: &api.Signer{}})
		all.Has("1-1 A", "not_ready", "end")
		at.As(second.token(api.Reader, "tenant-mine", time.Hour)).Gets(401, "tenant-mine.read.all",
			"", "no user has a signer")
	})
}

// TestAPausedNodeRefusesARevokedToken: the requests have queued at the node before it continues.
func TestAPausedNodeRefusesARevokedToken(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		g, signer, other := startSigned(t, 3)
		paused, token := g.Nodes[2], signer.token(api.Writer, "tenant-mine", time.Hour)
		for _, store := range []string{"config", "tenant-mine"} {
			e2e.Succeeds(t)(g.Admin.Transfer(e2e.Patiently(t), store, "n1"))
		}
		at := e2e.CallerAt(t, paused).As(token)
		at.Appends("tenant-mine", "a", "A")
		admin := client.New(g.Nodes[0].Connect())
		following := at.Follows("tenant-mine.read.all")
		following.Has("1-1 A")
		paused.Signal(syscall.SIGSTOP)
		e2e.Succeeds(t)(admin.PutUser(e2e.Patiently(t), "web", api.UserPutRequest{Signer: signerOf(newTeamSigner())}))
		other.As(token).Gets(401, "tenant-mine.read.all", "")
		e2e.AppendAs(t, admin, "tenant-mine", "secret")
		var requests sync.WaitGroup
		for range 10 {
			requests.Go(func() {
				a := at.Ask("tenant-mine.write.append.a", `{"events":[{"type":"B"}]}`)
				if a.Status != 401 && !strings.Contains(a.Body, "does not know yet who may") {
					t.Errorf("the revoked token gets %s", a.Body)
				}
			})
		}
		time.AfterFunc(100*time.Millisecond, func() { paused.Signal(syscall.SIGCONT) })
		requests.Wait()
		following.Has("not_ready", "end")
	})
}

// TestANodeThatStartsAloneRefusesTokens: a key may have been dropped while it was down.
func TestANodeThatStartsAloneRefusesTokens(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		c, signer := testcluster.New(t, 3), newTeamSigner()
		c.ServeAPI()
		c.StartAll()
		cl, must := c.Client(), e2e.Succeeds(t)
		must(cl.CreateStore(e2e.Patiently(t), "tenant-mine", api.ConfigPutRequest{}))
		must(cl.PutUser(e2e.Patiently(t), "web",
			api.UserPutRequest{Signer: signerOf(signer), Grants: []api.Grant{e2e.GrantOf(api.Writer, "tenant-*")}}))
		at, token := e2e.CallerAt(t, c.Nodes[2]), signer.token(api.Writer, "tenant-mine", time.Hour)
		at.As(token).Appends("tenant-mine", "a", "A")
		at.As(token).Gets(200, "tenant-mine.read.all", "")
		c.Nodes[2].Stop()
		c.Nodes[0].Kill()
		c.Nodes[1].Kill()
		c.Nodes[2].Start()
		const local = "tenant-mine.read.all?consistency=local"
		testcluster.Eventually(t, "the node serves", func() error {
			res, err := at.Send(local, "")
			if err == nil && res.Body.Close() == nil && res.StatusCode != 200 {
				err = errors.New(res.Status)
			}
			return err
		})
		at.As(token).Gets(503, local, "", "does not know yet who may")
	})
}

// TestSignersThroughAnUpgrade: signers work while an upgrade is unfinished, whichever release leads.
func TestSignersThroughAnUpgrade(t *testing.T) {
	old := testcluster.Released(t, testcluster.LastRelease)
	t.Parallel()
	c, must, signer := testcluster.New(t, 3), e2e.Succeeds(t), newTeamSigner()
	all := c.Nodes
	c.Nodes = all[:2]
	c.ServeAPI()
	c.Nodes = all
	all[0].Start()
	all[1].Start()
	c.Use(old)
	all[2].Start()
	c.WaitReady()
	s, at := e2e.NewSleepers(t, c), e2e.CallerAt(t, all[0])
	c.CreateStore(s.Cl, "orders")
	must(s.Cl.Transfer(e2e.Patiently(t), "orders", "n3"))
	follower := at.Follows("orders.read.all")
	at.Appends("orders", "a", "A")
	follower.Has("1-1 A")
	must(s.Cl.Transfer(e2e.Patiently(t), api.ConfigStore, "n1"))
	put := api.UserPutRequest{Signer: signerOf(signer), Grants: []api.Grant{e2e.GrantOf(api.Reader, "orders")}}
	must(s.Cl.PutUser(e2e.Patiently(t), "web", put))
	must(s.Cl.Transfer(e2e.Patiently(t), api.ConfigStore, "n3"))
	must(s.Cl.PutUser(e2e.Patiently(t),
		"web", api.UserPutRequest{Grants: []api.Grant{e2e.GrantOf(api.Writer, "orders")}}))
	at.As(signer.token(api.Writer, "orders", time.Hour)).Appends("orders", "a", "B")
	at.As(signer.token(api.Reader, "orders", time.Hour)).Gets(403, "orders.write.append.a", "{}")
}

// A fetch whose client has left uses up no attempt, and delays no event until ack_wait_ms.
func TestAnAbandonedFetchOfAUser(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		g, signer, at := startSigned(t, 3)
		token := signer.token(api.Admin, "tenant-mine", time.Hour)
		at.As(token).Gets(200, "tenant-mine.write.subscription.create.work", `{"ack_wait_ms":600000}`)
		for i, n := range g.Nodes {
			at := e2e.CallerAt(t, n).As(token)
			hasty := at
			hasty.Client = &http.Client{Timeout: time.Second}
			if _, err := hasty.Send("tenant-mine.write.subscription.fetch.work", `{"wait_ms":30000}`); err == nil {
				t.Fatal("the fetch has not waited")
			}
			// During this fetch, the node notices that the first client has left.
			at.Gets(200, "tenant-mine.write.subscription.fetch.work", `{"wait_ms":500}`, `"events":[]`)
			at.Appends("tenant-mine", n.Name, "For"+n.Name)
			testcluster.Eventually(t, "the next fetch gets the event", func() error {
				a := at.Gets(200, "tenant-mine.write.subscription.fetch.work", `{"wait_ms":1000}`)
				if !strings.Contains(a.Body, "For"+n.Name) || !strings.Contains(a.Body, `"attempt":1`) {
					return errors.New(a.Body)
				}
				return nil
			})
			at.Gets(200, "tenant-mine.write.subscription.ack.work", fmt.Sprintf(`{"positions":[%d]}`, i+1))
		}
	})
}

// A removed node does not learn of new users, so it must not claim that a user does not exist.
func TestARemovedNodeSendsItsHTTPClientsAway(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		g, _, _ := startSigned(t, 4)
		e2e.Succeeds(t)(g.Admin.SetCluster(e2e.Patiently(t), api.ClusterSetRequest{Replicas: 3}))
		e2e.Succeeds(t)(g.Admin.ChangeMember(e2e.Patiently(t), "remove", "n4", api.MemberRequest{}))
		at := e2e.CallerAt(t, g.Nodes[3]).As("a-later-token")
		testcluster.Eventually(t, "n4 answers 503", func() error {
			if a := at.Ask("tenant-mine.read.all", ""); a.Status != http.StatusServiceUnavailable {
				return errors.New(a.Body)
			}
			return nil
		})
	})
}

// TestABrowserFollowsItsStore: EventSource resumes automatically after a restart, and a page of another site
// can do nothing even with a token.
func TestABrowserFollowsItsStore(t *testing.T) {
	t.Parallel()
	browser := needBrowser(t)
	page := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `<!doctype html><pre id=log></pre><script>
const given = new URLSearchParams(location.search), at = given.get('at'), token = given.get('token');
const say = text => log.append(text + ';');
const source = new EventSource(at + 'tenant-mine.read.all?access_token=' + token);
source.onmessage = m => say(m.lastEventId + ' ' + JSON.parse(m.data).type);
source.onerror = () => source.readyState == EventSource.CLOSED && say('closed');
fetch(at + 'tenant-mine.write.append.a', {method: 'POST', headers: {Authorization: 'Bearer ' + token, 'Idempotency-Key': location.port},
  body: '{"events":[{"type":"FromPage"}]}'}).catch(() => say('refused'));
</script>`)
	})
	shop, stranger := httptest.NewServer(page), httptest.NewServer(page)
	defer shop.Close()
	defer stranger.Close()
	g, signer, at := startSigned(t, 3, "--api-origin", shop.URL)
	token := signer.token(api.Writer, "tenant-mine", time.Hour)
	b, query := openTab(t, browser, 800), "/?at="+at.URL+"&token="+token
	b.do(chromedp.Navigate(stranger.URL + query))
	b.says("#log", "refused;")
	b.says("#log", "closed;")
	b.do(chromedp.Navigate(shop.URL + query))
	b.says("#log", "1-1 FromPage;")

	g.Nodes[0].Kill()
	other := e2e.CallerAt(t, g.Nodes[1]).As(token)
	other.Appends("tenant-mine", "a", "Missed")
	g.Nodes[0].Start()
	b.says("#log", "1-1 FromPage;1-2 Missed;")
	other.Appends("tenant-mine", "a", "Live")
	b.says("#log", "1-1 FromPage;1-2 Missed;1-3 Live;")
}
