package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/internal/server/cluster"
	"github.com/quorate/quorate/raftnode"
)

func TestMovesOf(t *testing.T) {
	when := time.Now()
	view := func(leader, previous string, since time.Duration) raftnode.Leadership {
		return raftnode.Leadership{Leader: leader, Previous: previous, Since: when.Add(since)}
	}
	all := []raftnode.Leadership{
		view("b~1", "", -time.Hour),             // never led by the dead node
		view("b~1", "c~1", -time.Hour),          // moved long ago
		view("b~1", "c~1", time.Second),         // moved now
		view("a~1", "c~1", -2*time.Second),      // handed over before it stopped
		view("c~1", "a~1", -time.Hour),          // the store has not noticed the death yet
		view("", "c~1", time.Second),            // no new leader yet
		view("a~1", "b~1", 10*time.Millisecond), // moved, but not because of the dead node
	}
	if got, want := movesOf(all, cluster.Change{Name: "c", Left: true}, when),
		(moves{moved: 2, leaderless: 1, waiting: 2}); got != want {
		t.Errorf("stopped: got %+v, want %+v", got, want)
	}
	if got, want := movesOf(all, cluster.Change{Name: "c", Last: when.Add(-time.Second)}, when),
		(moves{moved: 1, leaderless: 1, waiting: 2}); got != want {
		t.Errorf("dead: got %+v, want %+v", got, want)
	}
	if got, want := movesOf(all, cluster.Change{Name: "c", Up: true}, when),
		(moves{moved: 2, leaderless: 1, waiting: 1}); got != want {
		t.Errorf("back: got %+v, want %+v", got, want)
	}
}

func TestLinesAboutAMemberKeepTheirOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lines memberLines
		logged := make(chan string)
		lines.add("b", func() { time.Sleep(movesPause); logged <- "b is down" })
		lines.add("b", func() { logged <- "b is back" })
		lines.add("c", func() { time.Sleep(movesLook); logged <- "c is down" })
		for _, want := range []string{"c is down", "b is down", "b is back"} {
			if got := <-logged; got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}
	})
}
