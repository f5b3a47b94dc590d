package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// tenant creates a store with a person and a subscription, and waits until all replicas have them.
func (x *eraser) tenant(store, who string) {
	x.t.Helper()
	x.CreateStore(x.cl, store)
	x.person(store, who)
	x.must(x.cl.Store(store).Subscription(who+"_subscription_").Create(x.ctx, api.SubscriptionConfig{}))
	x.WaitSame(store)
}

// awaitStoreGone searches each node as soon as it reports "gone".
func (x *eraser) awaitStoreGone(store, who string) {
	x.t.Helper()
	x.searchWhenGone(store, who, func() ([]api.ErasureNode, bool) {
		res, err := x.cl.StoreErased(x.ctx, store, api.StoreErasedRequest{})
		x.must(nil, err)
		return res.Nodes, res.Gone
	})
}

// folders returns the node's folders that match a pattern within its data directory.
func (x *eraser) folders(n *testcluster.Node, pattern string) []string {
	found, err := filepath.Glob(filepath.Join(n.Data, pattern))
	x.must(nil, err)
	return found
}

// emptyRemoved does what an operator may do to free space.
func (x *eraser) emptyRemoved(nodes ...*testcluster.Node) {
	for _, n := range nodes {
		x.must(nil, os.RemoveAll(filepath.Join(n.Data, "removed")))
	}
}

const erasedLogLine = "erased stores are scrubbed from the log"

func TestEraseAStore(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		x, backup := newEraser(t, testcluster.Start(t, 3)), t.TempDir()+"/live.qbk"
		for store, who := range map[string]string{
			"live": "ANNA", "deleted": "BERT", "emptied": "CARL", "again": "DORA", "stays": "STAYS",
		} {
			x.tenant(store, who)
		}
		x.run(0, "backup live "+backup)
		x.run(1, "store erase stay", "there never was a store")
		x.run(1, "store erased live", `no store "live" was erased`)
		x.run(1, "store erase --deleted live", "there is no deleted store")
		for _, n := range x.Nodes {
			x.finds("ANNA", n, ".wal", "store.db")
		}
		x.run(0, "store erase live",
			"Store live is erased forever, up to incarnation 1.\nn1  gone from every file\nn2  gone from every file\n"+
				"n3  gone from every file\nNo user has a role that names it.\nBackups that were made before 20",
			"The last one that was reported is of 20")
		x.findsNothing("ANNA", x.Nodes...)
		x.run(1, "store info live")
		x.run(0, "store erase live --json", `"changed":false`, `"gone":true`)
		x.run(0, "config history live", "deleted, erased up to 1")

		// This store's folders are already deleted, but raft.db still has its data.
		x.run(0, "store delete emptied")
		x.emptyRemoved(x.Nodes...)
		x.finds("CARL", x.Nodes[0], "raft.db")
		x.run(0, "store erase emptied", "The cluster knows of no backup")
		x.findsNothing("CARL", x.Nodes...)

		// The operator follows the hint of store delete after the name has been reused.
		stdout, stderr, code := x.Run(t, "", "store", "delete", "again")
		_, hint, _ := strings.Cut(stderr, "every file: quorate ")
		if code != 0 || stdout != "store again is deleted; every node keeps its files in DATA/removed\n" || hint == "" {
			t.Fatalf("store delete: exit code %d\n%s%s", code, stdout, stderr)
		}
		x.tenant("again", "EMIL")
		x.finds("DORA", x.Nodes[0], "removed/")
		for range 2 {
			x.run(0, hint, "up to incarnation 1.", "A later store of this name exists (incarnation 2)")
		}
		x.findsNothing("DORA", x.Nodes...)
		x.run(0, "read again EMIL_name_", "EMIL_data_")
		x.run(0, "stream erase again EMIL_name_") // no folder of the earlier store is kept

		// The name has three incarnations, and only the first is erased.
		x.run(0, "store delete deleted")
		x.tenant("deleted", "FRED")
		x.run(0, "store delete deleted")
		x.tenant("deleted", "GERD")
		x.run(0, "store erase deleted --incarnation 1")
		x.findsNothing("BERT", x.Nodes...)
		x.finds("FRED", x.Nodes[0], "removed/")
		x.run(0, "store erase deleted", "up to incarnation 3.")
		x.findsNothing("FRED", x.Nodes...)
		x.findsNothing("GERD", x.Nodes...)
		for _, n := range x.Nodes {
			if left := x.folders(n, "removed/*"); len(left) > 0 {
				t.Errorf("left: %v", left)
			}
		}

		// A restart repeats no erasure, and does not touch a store that was restored under an erased name.
		x.run(0, "restore live "+backup, "may be back")
		n1 := x.Nodes[0]
		n1.Stop()
		before := len(n1.Log())
		n1.Start()
		x.WaitReady()
		x.run(0, "store erased live --wait 1m", "n1  gone", "A later store of this name exists")
		if strings.Contains(n1.Log()[before:], erasedLogLine) {
			t.Error("the start has repeated an erasure")
		}
		x.run(0, "read live ANNA_name_", "ANNA_data_")
		x.finds("STAYS", n1, "store.db")
		var list []api.StoreErasure
		x.must(nil, json.Unmarshal([]byte(x.run(0, "store erased --json")), &list))
		if len(list) != 5 || list[0].Store != "live" || list[4].Incarnation != 3 {
			t.Errorf("the erasures: %+v", list)
		}
	})
}

// A node is down while stores are erased. The stores are asleep, have moved off that node, exist only on that
// node, or have a reader.
func TestEraseAStoreWhileANodeIsAway(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		x := newEraser(t, testcluster.Start(t, 3, e2e.SleepSoon...))
		tenants := map[string]string{
			"asleep": "GONEANNA", "moved": "GONEBERT", "alone": "GONECARL", "read": "GONEDORA", "again": "GONEEMIL",
		}
		for store, who := range tenants {
			x.tenant(store, who)
		}
		n3, far := x.Nodes[2], x.Add()
		far.Start()
		x.Change(x.cl, "add", far.Name, api.MemberRequest{Reader: new(true)})
		x.run(0, "store update moved --nodes n1,n2")
		x.run(0, "store update alone --nodes n3")
		x.run(0, "store update read --readers "+far.Name)
		x.finds("GONEBERT", n3, "removed/")
		x.finds("GONECARL", x.Nodes[0], "removed/")
		x.finds("GONECARL", x.Nodes[1], "removed/")
		x.finds("GONEDORA", far, "store.db")
		s := newSleepers(t, x.Cluster)
		record, err := x.cl.StoreRecord(x.ctx, "asleep")
		x.must(nil, err)
		s.Folders["asleep"] = fmt.Sprint(record.ID, "-1")
		s.Closed("asleep")

		const all = "GONE[A-Z]+" // a fixed prefix makes the search fast
		n3.Kill()
		// With an incarnation, the client repeats a request that it has sent to the dead node.
		if res, err := x.cl.EraseStore(x.ctx, "alone", api.StoreEraseRequest{Incarnation: 1}); err != nil ||
			!strings.Contains(res.Warning, "do not reuse the name") {
			t.Errorf("the erasure of a store whose only node is away: %+v, %v", res, err)
		}
		for store := range tenants {
			x.run(1, "store erase "+store, "n2  gone from every file\nn3  down",
				"quorate store erased --wait 1m "+store)
		}
		x.findsNothing(all, x.Nodes[0], x.Nodes[1], far)
		x.CreateStore(x.cl, "again")
		x.person("again", "STAYS")
		x.finds("GONEANNA", n3, "store.db")
		n3.Start()
		x.awaitNothing(all, n3)
		for store := range tenants {
			x.awaitStoreGone(store, all)
		}
		x.finds("STAYS", n3, "store.db")
	})
}

// The erasures of many stores share a few scrubs of the log.
func TestEraseManyStores(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		const count = 100
		x := newEraser(t, testcluster.Start(t, 1))
		n := x.Nodes[0]
		for i := range count {
			x.CreateStore(x.cl, fmt.Sprint("s", i))
			x.must(x.cl.Store(fmt.Sprint("s", i)).Append(x.ctx, "ANNA_name_", []api.NewEvent{{Type: "T"}}, client.Any))
		}
		for i := range count {
			x.must(x.cl.EraseStore(x.ctx, fmt.Sprint("s", i), api.StoreEraseRequest{}))
		}
		x.awaitStoreGone(fmt.Sprint("s", count-1), "ANNA")
		if scrubs := strings.Count(n.Log(), erasedLogLine); scrubs == 0 || scrubs > count/4 {
			t.Errorf("%d erasures took %d scrubs", count, scrubs)
		}
	})
}

// The power is cut at some point of an erasure, and again when all nodes have reported "gone".
func TestEraseAStoreThroughPowerCuts(t *testing.T) {
	t.Parallel()
	disks, c := onDisks(t)
	c.StartAll()
	x := newEraser(t, c)
	c.CreateStore(x.cl, "orders")
	clients := testcluster.NewClients(c, "orders", 3, 2)
	rounds := 1
	if e2e.Soaking {
		rounds = 12
	}
	for round := range rounds {
		who := fmt.Sprintf("ANNA%02d", round)
		x.tenant("tenant", who)
		clients.Start()
		x.must(x.cl.EraseStore(x.ctx, "tenant", api.StoreEraseRequest{}))
		clients.WaitAcks(5 + 30*round)
		powerCut(t, disks, c.Nodes)
		clients.Stop()
		c.WaitReady()
		x.awaitStoreGone("tenant", who)
		powerCut(t, disks, c.Nodes)
		x.findsNothing(who, c.Nodes...)
		c.WaitReady()
		clients.Check()
	}
}

// 0.3.0 has deleted the stores. A node that is away during the upgrade delays their erasure.
func TestEraseAStoreThroughAnUpgrade(t *testing.T) {
	old, present := testcluster.Released(t, testcluster.Release030), testcluster.Binary(t)
	t.Parallel()
	c := testcluster.New(t, 3)
	c.Use(old)
	c.StartAll()
	x, n3 := newEraser(t, c), c.Nodes[2]
	for store, who := range map[string]string{"deleted": "GONEANNA", "again": "GONEBERT"} {
		x.tenant(store, who)
		x.must(x.cl.DeleteStore(x.ctx, store, api.ConfigDeleteRequest{}))
	}
	x.tenant("again", "STAYS")
	x.emptyRemoved(c.Nodes[0])
	x.finds("GONEANNA", c.Nodes[0], ".wal")

	c.KillAll()
	c.Use(present)
	c.Nodes[0].Start()
	c.Nodes[1].Start()
	x.cl = client.New(c.Nodes[0].Connect(nats.RetryOnFailedConnect(true)))
	for _, store := range []string{"deleted", "again"} {
		x.must(x.cl.EraseStore(e2e.Patiently(t), store, api.StoreEraseRequest{Deleted: true}))
		x.must(x.cl.AckStoreErased(e2e.Patiently(t), store, api.StoreErasedAckRequest{Follower: "crm", Incarnation: 1}))
	}
	if res, err := x.cl.StoreErased(x.ctx, "deleted", api.StoreErasedRequest{}); err != nil || res.Gone ||
		res.Nodes[2].State != api.ErasureDown {
		t.Fatalf("while a node is away: %+v, %v", res, err)
	}
	n3.Start()
	c.WaitReady()
	x.awaitStoreGone("again", "GONE[A-Z]+")
	x.run(0, "read again STAYS_name_", "STAYS_data_")
	x.run(0, "store erased again --follower crm")
}

// Followers of erasures list, await and acknowledge the erasures of the stores that they have a role for.
func TestFollowersOfErasedStores(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		g := e2e.StartGuarded(t, 3)
		x := newEraser(t, g.Cluster)
		user := func(name string, role api.Role, stores ...string) *client.Client {
			return client.New(g.Connect(g.AddUser(name, api.Grant{Role: role, Stores: stores}).Login()))
		}
		signup, feed, app := user("signup", api.Provisioner, "tenant-*"), user("feed", api.Consumer, "tenant-*"),
			user("app", api.Admin, "tenant-2")
		for _, store := range []string{"tenant-1", "other", "tenant-2", "tenant-3"} {
			g.CreateStore(g.Admin, store)
		}
		refused := func(want *api.Error) func(any, error) {
			return func(_ any, err error) {
				t.Helper()
				if !errors.Is(err, want) {
					t.Errorf("got %v, want %s", err, want.Name)
				}
			}
		}
		lists := func(cl *client.Client, r api.StoreErasuresRequest, want ...string) (next uint64) {
			t.Helper()
			var got []string
			for end := false; !end; {
				page, err := cl.StoreErasures(x.ctx, r)
				x.must(nil, err)
				for _, e := range page.Erasures {
					got = append(got, fmt.Sprint(e.Store, "/", e.Incarnation))
				}
				r.After, end = page.Next, page.End
			}
			if !slices.Equal(got, want) {
				t.Errorf("%+v lists %v, want %v", r, got, want)
			}
			return r.After
		}
		ack := func(store, follower string, incarnation uint64) (any, error) {
			return feed.AckStoreErased(x.ctx, store,
				api.StoreErasedAckRequest{Follower: follower, Incarnation: incarnation})
		}
		refused(api.ErrForbidden)(signup.EraseStore(x.ctx, "other", api.StoreEraseRequest{}))
		refused(api.ErrForbidden)(app.EraseStore(x.ctx, "tenant-2", api.StoreEraseRequest{}))
		refused(api.ErrConfigNotFound)(ack("tenant-1", "crm", 1))
		x.must(signup.EraseStore(x.ctx, "tenant-1", api.StoreEraseRequest{}))
		x.must(g.Admin.EraseStore(x.ctx, "other", api.StoreEraseRequest{}))
		x.must(signup.EraseStore(x.ctx, "tenant-2", api.StoreEraseRequest{}))
		lists(g.Admin, api.StoreErasuresRequest{Limit: 1}, "tenant-1/1", "other/1", "tenant-2/1")
		lists(g.Admin, api.StoreErasuresRequest{Stores: "*-2"}, "tenant-2/1")
		lists(app, api.StoreErasuresRequest{}, "tenant-2/1")
		refused(api.ErrBadName)(feed.StoreErasures(x.ctx, api.StoreErasuresRequest{Stores: "[a"}))
		refused(api.ErrPositionUnknown)(feed.StoreErasures(x.ctx, api.StoreErasuresRequest{After: 1000}))
		refused(api.ErrForbidden)(app.StoreErased(x.ctx, "tenant-1", api.StoreErasedRequest{}))
		refused(api.ErrForbidden)(ack("other", "crm", 1))
		refused(api.ErrBadRequest)(ack("tenant-1", "crm", 2))
		refused(api.ErrBadName)(ack("tenant-1", "c.r.m", 1))

		x.must(ack("tenant-1", "crm", 1))
		x.must(ack("tenant-1", "crm", 1))
		g.KillAll()
		g.StartAll()
		next := lists(feed, api.StoreErasuresRequest{Follower: "crm"}, "tenant-2/1")
		for cl, want := range map[*client.Client][]string{signup: {"crm"}, feed: nil} {
			if res, err := cl.StoreErased(x.ctx, "tenant-1", api.StoreErasedRequest{}); err != nil ||
				len(res.Nodes) != 3 || !slices.Equal(res.Followers, want) {
				t.Errorf("the proof: %+v, %v; want the followers %v", res, err, want)
			}
		}

		// Other changes do not end a wait. The next erasure of the same name must be acknowledged again.
		waited := make(chan []api.StoreErasure, 1)
		go func() { // exits when the answer arrives
			page, err := feed.StoreErasures(x.ctx,
				api.StoreErasuresRequest{Follower: "crm", After: next, WaitMS: api.MaxWait})
			if err != nil {
				t.Error(err)
				page = &api.StoreErasuresResponse{}
			}
			waited <- page.Erasures
		}()
		g.CreateStore(g.Admin, "tenant-1")
		x.must(g.Admin.DeleteStore(x.ctx, "tenant-3", api.ConfigDeleteRequest{}))
		erased, err := signup.EraseStore(x.ctx, "tenant-1", api.StoreEraseRequest{})
		x.must(nil, err)
		if got := <-waited; len(got) != 1 || got[0] != erased.Erasure || got[0].Incarnation != 2 || !erased.Deleted {
			t.Errorf("the wait has ended with %+v, want %+v", got, erased)
		}
		for i := 1; i < api.MaxStoreErasureFollowers; i++ {
			x.must(ack("tenant-1", fmt.Sprint("f", i), 2))
		}
		refused(api.ErrTooLarge)(ack("tenant-1", "more", 2))
		x.must(ack("tenant-1", "crm", 2))

		tokens := map[api.Role]string{
			api.ClusterAdmin: g.AddWithToken(t, api.ClusterAdmin),
			api.Provisioner:  g.AddWithToken(t, api.Provisioner, "tenant-*"),
		}
		as := func(role api.Role, code int, command string, texts ...string) {
			t.Helper()
			g.StartCommand(t, []string{"NATS_USER=" + string(role), "NATS_PASSWORD=" + tokens[role]},
				strings.Fields(command)...).Ends(code, texts...)
		}
		as(api.ClusterAdmin, 0, "store erased tenant-2", "Users that still name it: app. Remove")
		as(api.Provisioner, 0, "store erase tenant-3", "n3  gone", "that was not checked: only a cluster admin")
		as(api.Provisioner, 1, "store erased tenant-2 --follower crm",
			"not acknowledged yet by crm; check the spelling", "quorate store erased --wait 1m --follower=crm tenant-2")
		as(api.Provisioner, 2, "store erase tenant-2 --follower crm!", `--follower "crm!": `)
		as(api.Provisioner, 2, "store erased tenant-2 --follower crm!", `--follower "crm!": `)
		as(api.Provisioner, 0, "store erased tenant-1 --follower crm")

		backup := filepath.Join(t.TempDir(), "backup")
		g.CreateStore(g.Admin, "tenant-4")
		as(api.ClusterAdmin, 0, "backup tenant-4 "+backup)
		as(api.Provisioner, 1, "restore tenant-5 "+backup, "needs the role admin")
		refused(api.ErrConfigNotFound)(g.Admin.StoreRecord(x.ctx, "tenant-5"))
	})
}
