package clients

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestProvisioner: at every node, a provisioner can change the stores of its pattern and no others. Its
// request ids are separate from those of other users.
func TestProvisioner(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		g, must := e2e.StartGuarded(t, 3), e2e.Answered(t)
		signup, rival := g.AddUser("signup", e2e.GrantOf(api.Provisioner, "tenant-*")),
			g.AddUser("rival", e2e.GrantOf(api.Provisioner, "shop-*"))
		other := client.New(g.Nodes[0].Connect(rival.Login()))
		for i, node := range g.Nodes {
			ctx, cl := e2e.Patiently(t), client.New(node.Connect(signup.Login()))
			name := func(prefix string) string { return fmt.Sprint(prefix, i) }
			must(g.Admin.ChangeStoresOnce(ctx, e2e.PutsOf(name("admins"), name("payroll"))))
			for _, id := range []string{name("admins"), "rival." + name("r")} {
				if res, err := cl.Submission(ctx, id); !errors.Is(err, api.ErrSubmissionNotFound) &&
					!errors.Is(err, api.ErrBadName) {
					t.Errorf("the request %s of another user: %+v, %v", id, res, err)
				}
			}
			if _, err := cl.ChangeStoresOnce(ctx, e2e.PutsOf("rival.r", "tenant-x")); !errors.Is(err, api.ErrBadName) {
				t.Errorf("an id with another user's name: %v", err)
			}
			for _, outside := range []api.StoreChange{
				{Store: "outside", Put: &api.StorePut{}},
				{Store: name("payroll"), Delete: true},
			} {
				if _, err := cl.ChangeStores(ctx, api.StoreChange{Store: "tenant-x", Put: &api.StorePut{}},
					outside); !errors.Is(err, api.ErrForbidden) {
					t.Errorf("a transaction with %s: %v", outside.Store, err)
				}
			}
			if _, err := cl.StoreRecord(ctx, "tenant-x"); !errors.Is(err, api.ErrConfigNotFound) {
				t.Errorf("a store of a refused transaction: %v", err)
			}

			// Three users send the same request id, and each request is executed once.
			must(other.ChangeStoresOnce(ctx, e2e.PutsOf(name("admins"), name("shop-"))))
			txn := e2e.PutsOf(name("admins"), name("tenant-a"), name("tenant-b"))
			first, err := cl.ChangeStoresOnce(ctx, txn)
			must(first, err)
			if again, err := cl.ChangeStoresOnce(ctx, txn); err != nil || again.Position != first.Position ||
				again.RequestID != txn.RequestID {
				t.Errorf("sent again: %+v, %v; at first: %+v", again, err, first)
			}
			for id, asker := range map[string]*client.Client{txn.RequestID: cl, "signup." + txn.RequestID: g.Admin} {
				if res, err := asker.Submission(ctx, id); err != nil || res.Position != first.Position ||
					res.Submission != txn.RequestID {
					t.Errorf("the transaction %s: %+v, %v", id, res, err)
				}
			}
			if h, err := cl.StoreHistory(ctx, name("tenant-a"), api.ConfigHistoryRequest{}); err != nil ||
				len(h.Changes) != 1 || h.Changes[0].RequestID != txn.RequestID {
				t.Errorf("history: %+v, %v", h, err)
			}

			must(cl.SubmitDeleteStore(ctx, name("tenant-b"), api.ConfigSubmitDeleteRequest{RequestID: name("later")}))
			testcluster.Eventually(t, "the submission is written", func() error {
				res, err := cl.Submission(ctx, name("later"))
				if err == nil && res.State != api.SubmissionDone {
					err = fmt.Errorf("%+v", res)
				}
				return err
			})
			must(g.Admin.ChangeStoresOnce(ctx, e2e.PutsOf(name("later"), name("payroll"))))
			if _, err := cl.Store(name("tenant-a")).Append(ctx, "s",
				[]api.NewEvent{{Type: "T"}}, client.Any); !errors.Is(err, api.ErrForbidden) {
				t.Errorf("an append: %v", err)
			}
		}

		creds := e2e.CredsOf(t, signup)
		for _, c := range []struct {
			args, says string
			refused    bool
		}{
			{"store create tenant-c --max-streams 5 --replicas 1", "is created", false},
			{"store update tenant-c --description paid", "version 1", false},
			{"store list", "paid", false},
			{"config changes", "tenant-c updated", false},
			{"store delete tenant-c", "is deleted", false},
			{"store create orders", "--role provisioner --store orders", true},
			{"read tenant-a0", "--role reader", true},
		} {
			out, errs, code := g.Run(t, "", append(strings.Fields(c.args), "--creds", creds)...)
			if (code != 0) != c.refused || !strings.Contains(out+errs, c.says) ||
				strings.Contains(out+errs, "payroll") {
				t.Errorf("%s: exit code %d, want %q\n%s%s", c.args, code, c.says, out, errs)
			}
		}
	})
}

// TestUsersFollowTheirStores: a user's request that waits for changes is not ended by changes to other
// stores, and misses no change to a store that the user is granted meanwhile.
func TestUsersFollowTheirStores(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		g, must := e2e.StartGuarded(t, 1), e2e.Answered(t)
		ctx, nc := e2e.Patiently(t), g.Nodes[0].Connect(g.AddUser("a", e2e.GrantOf(api.Reader, "a-*")).Login())
		cl := client.New(nc)
		// waitDuring sends a request that waits for changes, calls its argument meanwhile, and returns the
		// reply.
		var after uint64
		waitDuring := func(waitMS int, meanwhile func()) (got []string) {
			t.Helper()
			replies, err := nc.SubscribeSync(nc.NewInbox())
			must(replies, err)
			must(nil, nc.PublishRequest("es.config.read.changes", replies.Subject,
				fmt.Appendf(nil, `{"after":%d,"wait_ms":%d}`, after, waitMS)))
			must(cl.Whoami(ctx))
			meanwhile()
			m, err := replies.NextMsg(testcluster.Patience)
			must(m, err)
			var res api.ConfigChangesResponse
			if err := json.Unmarshal(m.Data, &res); err != nil || res.Error != nil {
				t.Fatalf("%s: %v", m.Data, err)
			}
			for _, c := range res.Changes {
				got = append(got, fmt.Sprint(c.Store, "+", c.More))
			}
			after = res.Next
			return got
		}
		if got := waitDuring(60_000, func() {
			g.CreateStore(g.Admin, "x")
			g.AddUser("other", e2e.GrantOf(api.Reader, "x"))
			must(g.Admin.ChangeStoresOnce(ctx, e2e.PutsOf("", "y", "a-1", "z", "a-2", "x")))
		}); !slices.Equal(got, []string{"a-1+1", "a-2+0"}) {
			t.Errorf("got %v", got)
		}
		if got := waitDuring(60_000, func() {
			must(g.Admin.PutUser(ctx, "a",
				api.UserPutRequest{Grants: []api.Grant{e2e.GrantOf(api.Reader, "a-*", "granted")}}))
			g.CreateStore(g.Admin, "granted")
		}); !slices.Equal(got, []string{"granted+0"}) {
			t.Errorf("after a grant: got %v", got)
		}
		last, err := g.Admin.ChangeStoresOnce(ctx, e2e.PutsOf("", "x", "y"))
		must(last, err)
		if got := waitDuring(20, func() {}); got != nil || after < last.Position {
			t.Errorf("got %v and next %d, want none and %d", got, after, last.Position)
		}
		var watched []string
		for c, err := range cl.WatchStores(ctx, 0) {
			must(nil, err)
			if len(watched) == 2 {
				must(g.Admin.DeleteStore(ctx, "a-1", api.ConfigDeleteRequest{}))
			}
			watched = append(watched, c.Store)
			if c.Kind == "deleted" {
				break
			}
		}
		if !slices.Equal(watched, []string{"a-1", "a-2", "granted", "a-1"}) {
			t.Errorf("watched %v", watched)
		}
		if _, err := cl.StoreChanges(ctx, api.ConfigChangesRequest{After: 1 << 40, WaitMS: 1}); !errors.Is(err,
			api.ErrPositionUnknown) {
			t.Errorf("a position of another cluster: %v", err)
		}
	})
}

// checkPagesOfUsers expects the users u0, u1 and u2.
func checkPagesOfUsers(ctx context.Context, t *testing.T, cl *client.Client) {
	t.Helper()
	for r, want := range map[api.UsersRequest]string{
		{}: "u0 u1 u2 next ", {Limit: 2}: "u0 u1 next u1", {After: "u1", Limit: 1}: "u2 next ",
		{User: "u1"}: "u1 next ", {User: "u"}: "next ",
	} {
		res, err := cl.UsersPage(ctx, r)
		e2e.Answered(t)(res, err)
		got := ""
		for _, u := range res.Users {
			got += u.User + " "
		}
		got += "next " + res.Next
		if got != want {
			t.Errorf("%+v: got %q, want %q", r, got, want)
		}
	}
	if _, err := cl.UsersPage(ctx, api.UsersRequest{Limit: -1}); !errors.Is(err, api.ErrBadRequest) {
		t.Errorf("a negative limit: %v", err)
	}
}

// TestUsersBeyondOneMessage: the client lists all users even though they do not fit in one message.
func TestUsersBeyondOneMessage(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		g := e2e.StartGuarded(t, 1)
		large := slices.Repeat([]api.Grant{
			e2e.GrantOf(api.Provisioner, slices.Repeat([]string{strings.Repeat("s", 64)}, 256)...),
		}, 56)
		for i := range 10 {
			if i == 3 {
				checkPagesOfUsers(e2e.Patiently(t), t, g.Admin)
			}
			g.AddUser(fmt.Sprint("u", i), large...)
		}
		if page, err := g.Admin.UsersPage(e2e.Patiently(t), api.UsersRequest{}); err != nil ||
			len(page.Users) != 8 || page.Next != "u7" {
			t.Fatalf("the first page does not end with u7: %v", err)
		}
		if all, err := g.Admin.Users(e2e.Patiently(t)); err != nil || len(all.Users) != 10 ||
			all.Users[9].User != "u9" || !all.Required {
			t.Errorf("not all 10 users are listed: %v", err)
		}
	})
}

// TestProvisionerThroughAnUpgrade: the role works while an upgrade is unfinished. A node that is downgraded
// still serves, and lets a provisioner do no more than it may.
func TestProvisionerThroughAnUpgrade(t *testing.T) {
	old := testcluster.Released(t, testcluster.LastRelease)
	t.Parallel()
	c, must := testcluster.New(t, 3), e2e.Answered(t)
	c.Use(old)
	c.StartAll()
	s := e2e.NewSleepers(t, c)
	for i := range 3 {
		must(s.Cl.PutUser(e2e.Patiently(t), fmt.Sprint("u", i), api.UserPutRequest{}))
	}
	checkPagesOfUsers(e2e.Patiently(t), t, s.Cl)

	who := e2e.NewIdentity(t)
	put := api.UserPutRequest{Keys: []string{who.Key}, Grants: []api.Grant{e2e.GrantOf(api.Provisioner, "tenant-*")}}
	c.Use(testcluster.Binary(t))
	s.RestartEach(c.Nodes[:2], func(*testcluster.Node) {})
	must(s.Cl.Transfer(e2e.Patiently(t), api.ConfigStore, c.Nodes[0].Name))
	must(s.Cl.PutUser(e2e.Patiently(t), "signup", put))
	s.RestartEach(c.Nodes[2:], func(*testcluster.Node) {})
	must(client.New(c.Nodes[0].Connect(who.Login())).ChangeStoresOnce(e2e.Patiently(t),
		e2e.PutsOf("r", "tenant-a", "tenant-b")))

	c.Use(old)
	s.RestartEach(c.Nodes[2:], func(*testcluster.Node) {})
	cl := client.New(c.Nodes[2].Connect(who.Login()))
	if list, err := cl.Stores(e2e.Patiently(t)); err != nil || len(list) != 2 {
		t.Errorf("the old node lists %v, %v", list, err)
	}
	if _, err := cl.Store("tenant-a").Info(e2e.Patiently(t)); !errors.Is(err, api.ErrForbidden) {
		t.Errorf("the old node lets a provisioner look into a store: %v", err)
	}
}
