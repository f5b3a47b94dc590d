package cluster

import (
	"errors"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

func TestNoTransferToADrainedNode(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 4, e2e.SleepSoon...))
		s.Create("orders", api.StoreOptions{Nodes: "n1,n2,n3"})
		s.Create("pair", api.StoreOptions{Nodes: "n1,n2"})
		s.Change(s.Cl, "drain", "n2", api.MemberRequest{})
		s.refuses("cluster.write.transfer.orders", `{"to":"n2"}`, api.ErrBadRequest)
		s.refuses("cluster.write.transfer.config", `{"to":"n2"}`, api.ErrBadRequest)
		s.Must(s.Cl.Transfer(e2e.Patiently(t), "pair", "n1"))
		s.refuses("cluster.write.transfer.pair", `{}`, api.ErrBadRequest)
		for range 6 {
			res, err := s.Cl.Transfer(e2e.Patiently(t), "orders", "")
			s.Must(res, err)
			if res.Leader == "n2" {
				t.Fatal("the drained node was chosen")
			}
		}
		s.SleepThrough("a refused transfer", func() {
			s.refuses("cluster.write.transfer.orders", `{"to":"n2"}`, api.ErrBadRequest)
		}, "orders")
		s.Change(s.Cl, "undrain", "n2", api.MemberRequest{})
		s.Must(s.Cl.Transfer(e2e.Patiently(t), "orders", "n2"))

		s.Nodes[3].Stop() // n3 cannot leave while the node that gets its replica is down
		s.Must(s.Cl.ChangeMember(e2e.Patiently(t), "remove", "n3", api.MemberRequest{}))
		if _, err := s.Cl.Transfer(e2e.Patiently(t), "orders", "n3"); !errors.Is(err, api.ErrBadRequest) {
			t.Errorf("a transfer to a node that is leaving: %v", err)
		}
	})
}
