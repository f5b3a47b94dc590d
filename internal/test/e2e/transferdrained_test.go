package e2e

import (
	"errors"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/testcluster"
)

func TestNoTransferToADrainedNode(t *testing.T) {
	virtual(t, inSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 4, sleepSoon...))
		s.create("orders", api.StoreOptions{Nodes: "n1,n2,n3"})
		s.create("pair", api.StoreOptions{Nodes: "n1,n2"})
		s.Change(s.cl, "drain", "n2", api.MemberRequest{})
		s.refuses("cluster.write.transfer.orders", `{"to":"n2"}`, api.ErrBadRequest)
		s.refuses("cluster.write.transfer.config", `{"to":"n2"}`, api.ErrBadRequest)
		s.must(s.cl.Transfer(patiently(t), "pair", "n1"))
		s.refuses("cluster.write.transfer.pair", `{}`, api.ErrBadRequest)
		for range 6 {
			res, err := s.cl.Transfer(patiently(t), "orders", "")
			s.must(res, err)
			if res.Leader == "n2" {
				t.Fatal("the drained node was chosen")
			}
		}
		s.sleepThrough("a refused transfer", func() {
			s.refuses("cluster.write.transfer.orders", `{"to":"n2"}`, api.ErrBadRequest)
		}, "orders")
		s.Change(s.cl, "undrain", "n2", api.MemberRequest{})
		s.must(s.cl.Transfer(patiently(t), "orders", "n2"))

		s.Nodes[3].Stop() // n3 cannot leave while the node that gets its replica is down
		s.must(s.cl.ChangeMember(patiently(t), "remove", "n3", api.MemberRequest{}))
		if _, err := s.cl.Transfer(patiently(t), "orders", "n3"); !errors.Is(err, api.ErrBadRequest) {
			t.Errorf("a transfer to a node that is leaving: %v", err)
		}
	})
}
