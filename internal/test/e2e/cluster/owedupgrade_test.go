package cluster

import (
	"context"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestFollowersThroughAnUpgrade: a view works with nodes of the last release, and what it has reported to
// them counts after the upgrade. A replica of that release applies a registration too.
func TestFollowersThroughAnUpgrade(t *testing.T) {
	old := testcluster.Released(t, testcluster.LastRelease)
	t.Parallel()
	c := testcluster.New(t, 3)
	c.Use(old)
	c.StartAll()
	s := newSleepers(t, c)
	st := s.Create("people", api.StoreOptions{})
	view := &client.View{
		Store: st, Name: "table",
		Apply: func(context.Context, client.Batch) error { return nil },
		Erase: func(context.Context, []api.Erasure, client.ErasureMark) error { return nil },
	}
	s.Must(nil, view.CatchUp(e2e.Patiently(t)))
	s.Must(st.EraseStream(e2e.Patiently(t), "s", api.EraseRequest{}))
	s.Must(nil, view.CatchUp(e2e.Patiently(t)))
	s.Must(nil, view.Status().ReportErr)

	c.Use(testcluster.Binary(t))
	s.RestartEach(c.Nodes[:1], func(*testcluster.Node) {})
	s.Must(s.Cl.Transfer(e2e.Patiently(t), "people", c.Nodes[0].Name))
	s.Must(st.Subscription("crm").Create(e2e.Patiently(t), api.SubscriptionConfig{}))
	s.Must(st.AckErased(e2e.Patiently(t), "crm", api.ErasedAckRequest{}))
	s.RestartEach(c.Nodes[1:], func(*testcluster.Node) {})
	for _, n := range c.Nodes {
		res, err := client.New(n.Connect()).Store("people").Erased(e2e.Patiently(t), api.ErasedRequest{})
		s.Must(res, err)
		if len(res.Followers) != 2 || res.Followers[0].State != api.FollowerOwing ||
			res.Followers[1].State != api.FollowerDone {
			t.Errorf("%s lists %+v", n.Name, res.Followers)
		}
	}
}
