package stores

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/quorate/quorate/raftnode"
)

// A store may fall asleep just after a stopping node has listed it.
func TestAHandOverEndsWithItsReplica(t *testing.T) {
	t.Parallel()
	c := newSleepers(t, 1, Config{})
	s := c.write("orders", "second")
	c.sleep()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := s.HandOver(ctx, ""); !errors.Is(err, raftnode.ErrClosed) || ctx.Err() != nil {
		t.Errorf("the hand-over of a closed replica ends with %v, and its context with %v", err, ctx.Err())
	}
}
