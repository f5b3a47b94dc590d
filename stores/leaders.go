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

// peers returns the servers to ask about a store's members: any of them may lead it, whatever its
// record says now.
func (l leaders) peers(spec replica.Spec) []string {
	all := append(slices.Clone(spec.Wanted), spec.Members...)
	if l.all != nil {
		all = append(all, l.all()...)
	}
	slices.Sort(all)
	all = slices.DeleteFunc(slices.Compact(all), func(id string) bool { return slices.Contains(spec.Readers, id) })
	return append(all, spec.Readers...) // they may be far away
}

// ask tells the store's leader what this node wants.
func (l leaders) ask(ctx context.Context, spec replica.Spec, wish raftnode.Wish) (raftnode.Standing, error) {
	ctx, cancel := context.WithTimeout(ctx, askWait)
	defer cancel()
	return l.node.Ask(ctx, spec.Group(), l.peers(spec), wish)
}
