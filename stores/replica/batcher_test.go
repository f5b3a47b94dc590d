package replica

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
)

// heldEntry is an entry that is committed when the test says so.
type heldEntry struct {
	appends int
	commit  chan struct{}
}

func (e *heldEntry) Wait() (any, error) {
	<-e.commit
	return fsm.Result{Append: make([]fsm.AppendResult, e.appends)}, nil
}

// heldBatcher is a batcher whose entries wait for the test.
type heldBatcher struct {
	*batcher
	entries  chan *heldEntry
	answered sync.WaitGroup
	mu       sync.Mutex
	order    []int // the order of the answers
}

func newHeldBatcher() *heldBatcher {
	d := &heldBatcher{entries: make(chan *heldEntry, 64)}
	d.batcher = newBatcher(&writer{core: &core{spec: Spec{Name: "orders"}, host: new(Host)}}, func(
		raw []byte,
	) (proposal, error) {
		cmds, err := fsm.Decode(raw)
		if err != nil {
			return nil, err
		}
		e := &heldEntry{appends: len(cmds), commit: make(chan struct{})}
		d.entries <- e
		return e, nil
	})
	return d
}

// come adds n appends of the given size, numbered from first.
func (d *heldBatcher) come(t *testing.T, first, n, size int) {
	t.Helper()
	d.answered.Add(n)
	for i := first; i < first+n; i++ {
		cmd := fsm.Append{Stream: "s", Expected: api.ExpectAny, Events: []fsm.EventRecord{{
			ID: fmt.Sprint(i), Type: "T", Data: make([]byte, size),
		}}}
		d.add(&pending{body: cmd.Body(), stream: "s", done: func(_ any, err *api.Error) {
			if err != nil {
				t.Error(err)
			}
			d.mu.Lock()
			d.order = append(d.order, i)
			d.mu.Unlock()
			d.answered.Done()
		}})
	}
}

// next returns the next entry, which must already have been proposed.
func (d *heldBatcher) next(t *testing.T, appends int) *heldEntry {
	t.Helper()
	select {
	case e := <-d.entries:
		if e.appends != appends {
			t.Fatalf("an entry of %d appends, want %d", e.appends, appends)
		}
		return e
	default:
		t.Fatalf("no entry, want one of %d appends", appends)
		return nil
	}
}

// gathers asserts that nothing was proposed.
func (d *heldBatcher) gathers(t *testing.T) {
	t.Helper()
	if len(d.entries) > 0 {
		t.Fatalf("an entry of %d appends, want none yet", (<-d.entries).appends)
	}
}

func TestBatcherGathers(t *testing.T) {
	d := newHeldBatcher()
	d.come(t, 0, 1, 100)
	first := d.next(t, 1) // proposed alone, at once
	d.come(t, 1, worthCommands-1, 100)
	d.gathers(t) // too few for a second entry while the first is in flight
	d.come(t, worthCommands, 1, 100)
	second := d.next(t, worthCommands)
	d.come(t, worthCommands+1, worthCommands+5, 100)
	d.gathers(t) // two are in flight
	close(first.commit)
	third := <-d.entries
	if third.appends != worthCommands+5 {
		t.Fatalf("an entry of %d appends, want all %d that waited", third.appends, worthCommands+5)
	}
	d.come(t, 2*worthCommands+6, 3, 100)
	d.gathers(t)
	close(second.commit) // three appends are too few for an entry while the third is in flight
	close(third.commit)
	close((<-d.entries).commit)
	d.answered.Wait()
	d.close()
	d.gathers(t)
	if got := len(d.order); got != 2*worthCommands+9 {
		t.Errorf("%d answers", got)
	}
}

// A few large appends are worth an entry too, and an entry has a limit.
func TestBatcherCountsBytes(t *testing.T) {
	d := newHeldBatcher()
	d.come(t, 0, 1, 1)
	first := d.next(t, 1)
	d.come(t, 1, 1, worthBytes)
	second := d.next(t, 1)
	d.come(t, 2, 3, entryBytes/2)
	close(first.commit)
	third := <-d.entries
	if third.appends != 1 {
		t.Errorf("an entry of %d appends, want 1: two are more than an entry may have", third.appends)
	}
	close(second.commit)
	close(third.commit)
	for d.left() > 0 {
		close((<-d.entries).commit)
	}
	for len(d.entries) > 0 {
		close((<-d.entries).commit)
	}
	d.answered.Wait()
	d.close()
	if d.size != 0 {
		t.Errorf("%d bytes wait at a door where nothing does", d.size)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if !slices.Equal(d.order, []int{0, 1, 2, 3, 4}) {
		t.Errorf("answers of %v", d.order)
	}
}

func (d *heldBatcher) left() int {
	d.batcher.mu.Lock()
	defer d.batcher.mu.Unlock()
	return len(d.waiting)
}

// Changes are answered in order, even by different goroutines. So a subscription's worker receives its
// progress before any result that depends on that progress.
func TestBatcherAnswersInOrder(t *testing.T) {
	d := newHeldBatcher()
	d.come(t, 0, 1, 1)
	first := d.next(t, 1)
	d.come(t, 1, worthCommands, 1)
	second := d.next(t, worthCommands)
	close(second.commit)
	for range 1000 { // time for the second entry's goroutine to answer, if it fails to wait
		runtime.Gosched()
	}
	close(first.commit)
	d.answered.Wait()
	d.close()
	if !slices.IsSorted(d.order) {
		t.Errorf("answers in the order %v", d.order)
	}
}

// refusedEntry is an entry that raft does not accept.
type refusedEntry struct{ known chan struct{} }

func (e refusedEntry) Wait() (any, error) {
	<-e.known
	return nil, raftnode.ErrNotLeader
}

// Once an append is refused because the leadership moves, the appends after it are refused too, even if the
// replica leads again. A node that forwards them thus keeps their order.
func TestBatcherRefusesWhatStandsBehind(t *testing.T) {
	e := refusedEntry{make(chan struct{})}
	proposed := 0
	s := openLone(t, options{})
	b := newBatcher(s.writer, func([]byte) (proposal, error) {
		proposed++
		if proposed == 1 {
			return e, nil
		}
		return &heldEntry{appends: 1, commit: closedChannel()}, nil
	})
	answers := make(chan *api.Error, 4)
	enter := func() {
		cmd := fsm.Append{Stream: "s", Expected: api.ExpectAny, Events: []fsm.EventRecord{{ID: "1", Type: "T"}}}
		b.add(&pending{body: cmd.Body(), stream: "s", done: func(_ any, err *api.Error) { answers <- err }})
	}
	for range 3 {
		enter()
	}
	close(e.known)
	for i := range 3 {
		if err := <-answers; !errors.Is(err, api.ErrNoLeader) {
			t.Errorf("append %d, behind a refused one: %v", i, err)
		}
	}
	b.close()
	enter()
	if err := <-answers; err != nil || proposed != 2 {
		t.Errorf("what comes when all are answered: %v, %d entries proposed", err, proposed)
	}
}

func closedChannel() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}

// A leadership transfer waits for the entries in flight. Appends that arrive meanwhile are proposed
// when it is over.
func TestBatcherPauses(t *testing.T) {
	d := newHeldBatcher()
	d.come(t, 0, 1, 1)
	first := d.next(t, 1)
	paused := make(chan func())
	go func() { paused <- d.pause() }()
	for d.isPaused() == false {
		runtime.Gosched()
	}
	d.come(t, 1, 2, 1)
	select {
	case <-paused:
		t.Fatal("it does not wait for what is in flight")
	default:
	}
	close(first.commit)
	resume := <-paused
	d.gathers(t)
	resume()
	close(d.next(t, 2).commit)
	d.answered.Wait()
	d.close()
}

func (d *heldBatcher) isPaused() bool {
	d.batcher.mu.Lock()
	defer d.batcher.mu.Unlock()
	return d.paused
}
