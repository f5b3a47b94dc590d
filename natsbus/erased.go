package natsbus

import (
	"context"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/stores"
)

// erased answers read.erased, which is about all nodes and about the deleted stores of the name.
func (rs *reads) erased(s *stores.Store, ctx context.Context, q api.ErasedRequest) (*api.ErasedResponse, *api.Error) {
	be := rs.backend.Load()
	var earlier []stores.Spec
	ask := api.ConfigHistoryRequest{ReadOptions: api.ReadOptions{Consistency: api.Local}}
	for more := s.Spec().Incarnation > 1 && (!q.ListOnly || q.Deleted > 0); more; {
		page, err := be.Config.History(ctx, s.Name(), ask)
		if err != nil {
			return nil, err
		}
		for _, c := range page.Changes {
			if c.Kind == configsvc.Created && c.Position < s.Spec().ID {
				earlier = append(earlier, stores.Spec{Name: s.Name(), ID: c.Position, Incarnation: c.Incarnation})
			}
		}
		ask.From, more = &page.Next, !page.End
	}
	nodes, _ := be.Directory.Nodes()
	return be.Stores.Erased(ctx, s, q, nodes, earlier)
}
