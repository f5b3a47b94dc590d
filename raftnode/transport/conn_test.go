package transport

import (
	"errors"
	"testing"
	"time"
)

// A process that was paused while a peer owed it an answer pings that peer before it gives up.
func TestOnlyAnUnansweredPingBreaksAConnection(t *testing.T) {
	const timeout = time.Hour // so long that the timer never fires; the test calls sweep itself
	var b book
	x := listen(t, &b, "n1~a", ioTimeout(timeout))
	hung(t, &b, "n2~b")
	c, err := x.link("n2~b", kindControl).get(t.Context().Done())
	if err != nil {
		t.Fatal(err)
	}
	c.mu.Lock()
	c.asked = time.Now()
	c.arm()
	c.mu.Unlock()
	for _, step := range []struct {
		what   string
		passes time.Duration
		broken error
	}{
		{"after the pause", 4 * timeout, nil},
		{"while the ping has time", timeout / 4, nil},
		{"when its time is up", timeout / 4, errSilent},
	} {
		c.mu.Lock()
		c.check.Stop()
		c.asked = c.asked.Add(-step.passes)
		c.mu.Unlock()
		c.sweep()
		c.mu.Lock()
		broken := c.broken
		c.mu.Unlock()
		if !errors.Is(broken, step.broken) {
			t.Fatalf("%s: got %v, want %v", step.what, broken, step.broken)
		}
	}
}
