package stores

import (
	"context"
	"slices"
	"time"

	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/replica"
)

// askWait is how long a step waits for other nodes.
const askWait = 10 * time.Second

// leaders finds the leaders of stores, and asks them about this node's replicas.
type leaders struct {
	node *raftnode.Node
	all  func() []string // see Config.Peers
}

// peers returns the servers to ask about a store's members. Any server may lead the store, regardless of its
// current record.
func (l leaders) peers(spec replica.Spec) []string {
	all := append(slices.Clone(spec.Wanted), spec.Members...)
	if l.all != nil {
		all = append(all, l.all()...)
	}
	slices.Sort(all)
	all = slices.DeleteFunc(slices.Compact(all), func(id string) bool { return slices.Contains(spec.Readers, id) })
	return append(all, spec.Readers...) // readers come last, since they may be far away
}

// ask sends this node's membership request to the store's leader.
func (l leaders) ask(ctx context.Context, spec replica.Spec, wish raftnode.Wish) (raftnode.Standing, error) {
	ctx, cancel := context.WithTimeout(ctx, askWait)
	defer cancel()
	return l.node.Ask(ctx, spec.Group(), l.peers(spec), wish)
}
