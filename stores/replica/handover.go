package replica

import (
	"context"
	"errors"
	"time"

	"github.com/quorate/quorate/raftnode"
)

// handOverRetry is how long HandOver waits for a new leader. If this node then leads again, it repeats the
// transfer.
const handOverRetry = 500 * time.Millisecond

// HandOver repeats a leadership transfer until another member leads: the member named by to, or the best
// one. The chosen member may lose the election, and this node may then be elected again. It returns
// ErrClosed if the replica closes meanwhile, as when its store falls asleep.
func (s *core) HandOver(ctx context.Context, to string) error {
	moved := func(l raftnode.Leadership) bool { return l.Role == raftnode.Follower && l.Leader != "" }
	for {
		var err error
		if s.Leadership().Role != raftnode.Follower {
			err = s.Transfer(to)
		}
		if errors.Is(err, raftnode.ErrAllStop) {
			return err
		}
		wait, cancel := context.WithTimeout(ctx, handOverRetry)
		_, werr := s.WaitLeadership(wait, moved)
		cancel()
		if werr == nil || errors.Is(werr, raftnode.ErrClosed) {
			return werr
		}
		if ctx.Err() != nil {
			return errors.Join(ctx.Err(), err)
		}
	}
}
