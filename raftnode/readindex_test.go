package raftnode

import (
	"context"
	"errors"
	"testing"
	"time"
)

// A round must end with its context even if the presumed leader does not answer, or Close would wait
// for it forever.
func TestAReadRoundEndsWithItsContext(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	f := c.followers(c.allTake(t, "a"))[0]
	if err := f.group.LinearizableRead(testContext(t)); err != nil { // connects to the leader
		t.Fatal(err)
	}
	c.silence(f, true)
	defer c.silence(f, false)
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	got := make(chan error, 1)
	go func() {
		_, err := f.group.askLeader(ctx)
		got <- err
	}()
	timeout := time.NewTimer(patience)
	defer timeout.Stop()
	select {
	case err := <-got:
		if !errors.Is(err, ErrNoLeader) && !errors.Is(err, context.Canceled) {
			t.Fatalf("got %v", err)
		}
	case <-timeout.C:
		t.Fatal("the round goes on after its context was done")
	}
}

// The leader hangs while a follower asks it for a read index. The read must continue with the next leader as
// soon as that leader serves, rather than fail when the round times out after three seconds.
func TestAReadWhoseLeaderHangsAsksTheNextOne(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3)
	for _, m := range c.members {
		m.ioTimeout = time.Hour // only a new leader ends the request to the old one
	}
	c.start()
	leader := c.allTake(t, "a")
	reader := c.followers(leader)[0]
	if err := reader.group.LinearizableRead(testContext(t)); err != nil {
		t.Fatal(err)
	}
	c.isolate(leader, true)
	if _, err := reader.group.askLeader(testContext(t)); err != nil {
		t.Error(err)
	}
	c.isolate(leader, false)
}
