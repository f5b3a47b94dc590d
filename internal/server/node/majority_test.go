package node_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/server/node"
	"github.com/quorate/quorate/internal/server/recovery"
	"github.com/quorate/quorate/internal/test/testcluster"
)

func sleepSoon(cfg *node.Config) { cfg.SleepAfter = 300 * time.Millisecond }

// fill creates a store on the given nodes, or on all if none is given, and appends an event.
func (c *cluster) fill(cl *client.Client, store string, nodes api.NodeNames) {
	c.t.Helper()
	if _, err := cl.CreateStore(c.t.Context(), store,
		api.ConfigPutRequest{Options: &api.StoreOptions{Nodes: nodes}}); err != nil {
		c.t.Fatal(err)
	}
	if _, err := cl.Store(store).Append(c.t.Context(), "s", []api.NewEvent{{Type: "T"}}, client.Any); err != nil {
		c.t.Fatal(err)
	}
}

// awaitSleep returns when no running node has a store open, other than config.
func (c *cluster) awaitSleep() {
	c.t.Helper()
	testcluster.Eventually(c.t, "all stores sleep", func() error {
		for _, n := range c.nodes {
			if n != nil && n.Stores().Sleep().Awake > 0 {
				return fmt.Errorf("%s has one awake", n.Name())
			}
		}
		return nil
	})
}

// awaitStranded returns when the lists of all running nodes and the alert agree that exactly these
// stores have no majority.
func (c *cluster) awaitStranded(want ...string) {
	c.t.Helper()
	testcluster.Eventually(c.t, fmt.Sprintf("%v have no majority", want), func() error {
		for _, n := range c.nodes {
			if n == nil {
				continue
			}
			var listed, alerted []string
			for _, l := range n.Leaders(c.t.Context(), api.LeadersRequest{}).Stores {
				if l.Leader == "" && !l.Asleep {
					listed = append(listed, l.Store)
				}
			}
			for _, a := range n.Alerts().Alerts {
				if a.Kind == api.AlertNoLeader {
					alerted = slices.Sorted(slices.Values(a.Stores))
				}
			}
			if !slices.Equal(listed, want) || !slices.Equal(alerted, want) {
				return fmt.Errorf("%s lists %v, and its alert names %v", n.Name(), listed, alerted)
			}
		}
		return nil
	})
}

func (c *cluster) alertSoon(cl *client.Client) {
	c.t.Helper()
	if _, err := cl.SetCluster(c.t.Context(),
		api.ClusterSetRequest{Thresholds: map[string]float64{api.AlertNoLeader: 0.1}}); err != nil {
		c.t.Fatal(err)
	}
}

func TestADiskThatStoresDependOn(t *testing.T) {
	t.Parallel()
	c := start(t, 3, sleepSoon)
	cl, ctx, ended := c.client(0), t.Context(), []string{"lone", "pair"}
	c.alertSoon(cl)
	c.fill(cl, "lone", "n3")
	c.fill(cl, "pair", "n1,n3")
	c.fill(cl, "orders", "")
	c.awaitSleep()
	res, err := cl.ChangeMember(ctx, "drain", "n3", api.MemberRequest{Plan: true})
	if err != nil || res.Ends > 0 || !strings.Contains(strings.Join(res.Steps, "\n"), "lone, pair") {
		t.Fatalf("the plan of drain: %+v, %v", res, err)
	}
	c.kill(2)
	c.awaitStranded(ended...)
	local := api.InfoRequest{Consistency: api.Local}
	if raw, _ := api.Marshal(local); strings.Contains(ask(t, c.conn(0), "es.pair.read.info", string(raw)),
		`"asleep":true`) {
		t.Error("read.info calls a store asleep that cannot wake")
	}
	refuses := func(verb string, r api.MemberRequest) error {
		if _, err := cl.ChangeMember(ctx, verb, "n3", r); !errors.Is(err, api.ErrBadRequest) {
			return fmt.Errorf("%s: got %v", verb, err)
		}
		r.Plan = true
		if res, err := cl.ChangeMember(ctx, verb, "n3", r); err != nil || !slices.Equal(res.Ended, ended) {
			return fmt.Errorf("the plan of %s: %+v, %v", verb, res, err)
		}
		return nil
	}
	if err := refuses("remove", api.MemberRequest{Lost: true}); err != nil {
		t.Fatal(err)
	}

	c.cfgs[2].Data = t.TempDir()
	started := make(chan struct{})
	go func() { // ends when the node serves
		defer close(started)
		c.startAs(t, 2, c.cfgs[2])
	}()
	testcluster.Eventually(t, "replace is refused", func() error { return refuses("replace", api.MemberRequest{}) })
	res, err = cl.ChangeMember(ctx, "replace", "n3", api.MemberRequest{AcceptLoss: true})
	<-started
	if err != nil || res.Ends != 2 || res.Replicas != 1 {
		t.Fatalf("replace: %+v, %v", res, err)
	}
	testcluster.Eventually(t, "the new node is ready, and waits for nothing", func() error {
		info, err := cl.ClusterInfo(ctx)
		if err != nil {
			return err
		}
		h, n3 := c.nodes[2].Health(), info.Nodes[2]
		if !h.Ready || h.Problems["no_leader"] != 2 || h.Problems["copying"] > 0 || n3.Replicas != 1 || n3.Lost != 2 {
			return fmt.Errorf("%+v, %+v", h, n3)
		}
		return nil
	})
	c.awaitStranded(ended...)
	if refused := c.appendOnce(1, "lone"); !strings.HasPrefix(refused, api.ErrNoLeader.Name) ||
		!strings.Contains(refused, "lost") {
		t.Errorf("a write gets %q", refused)
	}
	m, err := c.conn(1).Request("es.config.write.put.lone",
		[]byte(`{"options":{"nodes":["n1"]}}`), testcluster.Patience)
	if err != nil || !strings.HasPrefix(m.Header.Get(api.HeaderError), api.ErrBadRequest.Name) {
		t.Errorf("a move gets %+v, %v", m, err)
	}
	if got := ask(t, c.conn(1), "es.pair.read.all", `{"consistency":"local"}`); !strings.Contains(got, `"type":"T"`) {
		t.Errorf("the replica that is left returns %s", got)
	}
	for _, store := range ended {
		if _, err := cl.DeleteStore(ctx, store, api.ConfigDeleteRequest{}); err != nil {
			t.Fatal(err)
		}
	}
	c.awaitStranded()
}

// appendOnce sends an append to a node without retrying it, and returns the error, or "".
func (c *cluster) appendOnce(i int, store string) string {
	c.t.Helper()
	m, err := c.conn(i).Request("es."+store+".write.append.s",
		[]byte(`{"events":[{"type":"T"}]}`), testcluster.Patience)
	if err != nil {
		c.t.Fatal(err)
	}
	return m.Header.Get(api.HeaderError)
}

func TestMajoritiesAfterARecovery(t *testing.T) {
	t.Parallel()
	c := start(t, 3, sleepSoon)
	cl := c.client(0)
	c.alertSoon(cl)
	c.fill(cl, "orders", "")
	c.fill(cl, "gone", "n3")
	c.awaitSleep()
	for i := range c.nodes {
		c.kill(i)
	}
	disk, err := recovery.Open(c.cfgs[0].Data)
	if err != nil {
		t.Fatal(err)
	}
	decision, err := disk.Decide(nil, []string{"n2", "n3"})
	if err == nil {
		err = disk.Recover(decision)
	}
	if err := errors.Join(err, disk.Close()); err != nil {
		t.Fatal(err)
	}
	for range 2 { // the second start opens no store
		c.kill(0)
		c.startAs(t, 0, c.cfgs[0])
		c.awaitSleep()
		c.awaitStranded("gone")
	}
	if wakes := c.nodes[0].Stores().Sleep().Wakes; wakes > 0 {
		t.Errorf("counting woke %d stores", wakes)
	}
	for _, store := range []string{"orders", "gone"} {
		if _, err := cl.DeleteStore(t.Context(), store, api.ConfigDeleteRequest{}); err != nil {
			t.Errorf("delete %s: %v", store, err)
		}
	}
}
